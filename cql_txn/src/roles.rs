//! Roles and permissions, by Cassandra's rules.
//!
//! The whole [`Catalog`] is stored under one reserved key, next to the schema. A [`Command`] is a transaction on that
//! key. The client port checks reads and writes of rows against cached [`Rights`], so those transactions never touch it.

mod apply;
mod catalog;
mod change;
pub(crate) mod command;
mod list;
mod needs;
mod permission;
mod resource;
mod rights;

pub use crate::parser::roles::parse;
pub use catalog::{ADMIN, Actor, Catalog, Role, Secret};
pub use change::{RoleChange, RoleOptions};
pub use command::{Command, ROLES_TABLE, roles_key};
pub use list::{GrantFilter, Listing};
pub use needs::Need;
pub use permission::{Permission, Permissions};
pub use resource::Resource;
pub use rights::Rights;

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
