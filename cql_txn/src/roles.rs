//! Roles and permissions, by Cassandra's rules.
//!
//! The whole [`Catalog`] is stored under one reserved key, next to the schema. A [`Command`] is a transaction on that
//! key. The client port checks reads and writes of rows against cached [`Rights`], so those transactions never touch it.

mod apply;
mod catalog;
pub(crate) mod command;
mod hardened;
mod list;
mod needs;
mod rights;
mod unreadable;

pub use catalog::{ADMIN, Actor, Catalog, Role};
pub use command::{Command, ROLES_TABLE, roles_key};
pub use cql_syntax::roles::{
    GrantFilter, Listing, Permission, Permissions, Resource, RoleChange, RoleLimits, RoleOptions, RoleStatement,
    Secret, parse,
};
pub use hardened::is_object_of;
pub use needs::Need;
pub use rights::Rights;
pub use unreadable::Unreadable;
