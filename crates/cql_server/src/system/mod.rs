//! System tables: cluster and schema metadata for drivers, and node state for operators (keyspace `accord`).
//!
//! Reads are answered from memory and run no transaction.

pub(crate) mod auth;
pub(crate) mod cancel_snapshot;
mod comments;
mod describe;
mod dropped;
pub(crate) mod estimates;
pub(crate) mod feed;
pub(crate) mod jobs;
pub(crate) mod outcomes;
pub(crate) mod requests;
mod rows;
mod select;
pub(crate) mod statistics;
mod tables;
mod traces;
pub(crate) mod view_builds;
pub(crate) mod views;
mod virtual_read;
mod virtual_tables;

pub(crate) use describe::Describe;
pub(crate) use rows::{CQL_VERSION, View};
pub(crate) use select::{Filter, SystemSelect};
pub(crate) use tables::{Source, SystemTable, is_system_keyspace};
pub(crate) use virtual_read::VirtualRead;
