//! Statements on roles and permissions.

mod change;
mod limits;
mod permission;
mod resource;

pub use crate::parser::roles::parse;
pub use change::{RoleChange, RoleOptions};
pub use limits::RoleLimits;
pub use permission::{Permission, Permissions};
pub use resource::Resource;

use serde::{Deserialize, Serialize};
use std::fmt;

/// A parsed statement about roles or permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoleStatement {
    /// CREATE, ALTER, DROP, GRANT or REVOKE.
    Change {
        /// The change, which lacks the hash of `password`.
        change: RoleChange,
        /// A clear-text password. It is kept apart from the change so that it cannot reach a journal or a peer.
        password: Option<Secret>,
    },
    /// LIST.
    List(Listing),
}

/// A LIST statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Listing {
    /// LIST ROLES
    Roles {
        /// The OF clause.
        of: Option<String>,
        /// Whether indirectly granted roles are included.
        is_recursive: bool,
    },
    /// LIST USERS
    Users,
    /// LIST SUPERUSERS
    Superusers,
    /// LIST PERMISSIONS
    Permissions(GrantFilter),
}

/// The clauses of LIST PERMISSIONS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrantFilter {
    /// The permissions to list.
    pub permissions: Permissions,
    /// The ON clause.
    pub on: Option<Resource>,
    /// The OF clause.
    pub of: Option<String>,
    /// Whether grants on the groups that cover `on` are included.
    pub is_recursive: bool,
}

/// A password or its hash. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Secret(***)")
    }
}
