//! Starts and stops a node, as a process or as a thread of a local cluster.

mod base;
mod catch_up;
mod cluster_roles;
pub(super) mod hardened_only;
mod import;
mod key_reload;
pub(super) mod local;
mod migration;
mod ports;
mod probing;
pub(super) mod rebuild;
mod relay;
pub(super) mod reload;
mod reservations;
mod security;
mod services;
pub(super) mod start;
mod tasks;
pub(super) mod thread;
mod timekeeping;
pub(super) mod tls_reload;
mod workers;
