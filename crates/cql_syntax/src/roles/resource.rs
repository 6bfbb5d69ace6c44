//! The hierarchy of objects on which permissions are granted.

use super::Permission::{Alter, Authorize, Create, Describe, Drop, Execute};
use super::Permissions;
use cql_value::keyword::is_system_keyspace;
use cql_value::quote_name;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An object, or a group of objects. A permission on a group covers its present and future members.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Resource {
    /// Every keyspace except the system keyspaces.
    AllKeyspaces,
    /// A keyspace and its contents.
    Keyspace(String),
    /// The tables and types of a keyspace.
    AllTables(String),
    /// A table, by keyspace and name.
    Table(String, String),
    /// Every role.
    AllRoles,
    /// One role.
    Role(String),
}

impl Resource {
    /// This resource and the groups that cover it.
    pub fn chain(&self) -> Vec<Self> {
        std::iter::successors(Some(self.clone()), Self::parent).collect()
    }

    fn parent(&self) -> Option<Self> {
        match self {
            Self::AllKeyspaces | Self::AllRoles => None,
            Self::Keyspace(keyspace) => (!is_system_keyspace(keyspace)).then_some(Self::AllKeyspaces),
            Self::AllTables(keyspace) => Some(Self::Keyspace(keyspace.clone())),
            Self::Table(keyspace, _) => Some(Self::AllTables(keyspace.clone())),
            Self::Role(_) => Some(Self::AllRoles),
        }
    }

    /// The keyspace that is or contains this resource.
    pub fn keyspace(&self) -> Option<&str> {
        match self {
            Self::Keyspace(keyspace) | Self::AllTables(keyspace) | Self::Table(keyspace, _) => Some(keyspace),
            Self::AllKeyspaces | Self::AllRoles | Self::Role(_) => None,
        }
    }

    /// The permissions that `GRANT ALL` gives.
    pub fn applicable(&self) -> Permissions {
        match self {
            Self::AllKeyspaces | Self::Keyspace(_) | Self::AllTables(_) => {
                Permissions::ALL - Permissions::of(&[Describe, Execute])
            }
            Self::Table(..) => Permissions::ALL - Permissions::of(&[Create, Describe, Execute]),
            Self::AllRoles => Permissions::of(&[Create, Alter, Drop, Authorize, Describe]),
            Self::Role(_) => Permissions::of(&[Alter, Drop, Authorize, Describe]),
        }
    }

    /// The name in the `system_auth` tables.
    pub fn path(&self) -> String {
        match self {
            Self::AllKeyspaces => "data".to_owned(),
            Self::Keyspace(keyspace) => format!("data/{keyspace}"),
            Self::AllTables(keyspace) => format!("data/{keyspace}/*"),
            Self::Table(keyspace, table) => format!("data/{keyspace}/{table}"),
            Self::AllRoles => "roles".to_owned(),
            Self::Role(name) => format!("roles/{name}"),
        }
    }

    /// The resource as GRANT spells it.
    pub(super) fn cql(&self) -> String {
        match self {
            Self::AllKeyspaces => "ALL KEYSPACES".to_owned(),
            Self::Keyspace(keyspace) => format!("KEYSPACE {}", quote_name(keyspace)),
            Self::AllTables(keyspace) => format!("ALL TABLES IN KEYSPACE {}", quote_name(keyspace)),
            Self::Table(keyspace, table) => format!("TABLE {}.{}", quote_name(keyspace), quote_name(table)),
            Self::AllRoles => "ALL ROLES".to_owned(),
            Self::Role(name) => format!("ROLE {}", quote_name(name)),
        }
    }
}

/// The name in LIST PERMISSIONS and in errors.
impl fmt::Display for Resource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AllKeyspaces => write!(out, "<all keyspaces>"),
            Self::Keyspace(keyspace) => write!(out, "<keyspace {keyspace}>"),
            Self::AllTables(keyspace) => write!(out, "<all tables in {keyspace}>"),
            Self::Table(keyspace, table) => write!(out, "<table {keyspace}.{table}>"),
            Self::AllRoles => write!(out, "<all roles>"),
            Self::Role(name) => write!(out, "<role {name}>"),
        }
    }
}
