//! Permissions and sets of them.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

/// An action on a resource. The order gives the bit in a stored set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Permission {
    /// Create a keyspace, table, type or role.
    Create,
    /// Alter a table or role.
    Alter,
    /// Drop a keyspace, table, type or role.
    Drop,
    /// Read rows.
    Select,
    /// Insert, update, delete and truncate.
    Modify,
    /// Grant and revoke.
    Authorize,
    /// List roles and their permissions.
    Describe,
    /// Applies to no supported resource.
    Execute,
    /// Stored so that grants exported from Cassandra load; it has no effect.
    Unmask,
    /// Stored so that grants exported from Cassandra load; it has no effect.
    SelectMasked,
}

impl Permission {
    const ALL: [(Self, &'static str); 10] = [
        (Self::Create, "CREATE"),
        (Self::Alter, "ALTER"),
        (Self::Drop, "DROP"),
        (Self::Select, "SELECT"),
        (Self::Modify, "MODIFY"),
        (Self::Authorize, "AUTHORIZE"),
        (Self::Describe, "DESCRIBE"),
        (Self::Execute, "EXECUTE"),
        (Self::Unmask, "UNMASK"),
        (Self::SelectMasked, "SELECT_MASKED"),
    ];

    /// The CQL keyword.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// A set of permissions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Permissions(u16);

impl Permissions {
    pub(crate) const ALL: Self = Self((1 << Permission::ALL.len()) - 1);

    /// The set of `permissions`.
    pub fn of(permissions: &[Permission]) -> Self {
        Self(permissions.iter().fold(0, |bits, permission| bits | (1 << *permission as u16)))
    }

    /// Whether the set has `permission`.
    pub fn contains(self, permission: Permission) -> bool {
        self.0 & (1 << permission as u16) != 0
    }

    /// Whether the set has no permission.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The members, in the order of [`Permission`].
    pub fn iter(self) -> impl Iterator<Item = Permission> {
        Permission::ALL
            .into_iter()
            .map(|(permission, _)| permission)
            .filter(move |permission| self.contains(*permission))
    }
}

impl BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Permissions {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Permissions {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Display for Permissions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.iter().map(Permission::name).collect::<Vec<_>>().join(", "))
    }
}
