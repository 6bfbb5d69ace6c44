//! Starts and stops a node, as a process or as a thread of a local cluster.

pub(super) mod base;
mod catch_up;
pub(super) mod failpoint;
pub(super) mod hardened_only;
pub(super) mod local;
pub(super) mod ports;
mod probing;
mod reservations;
mod security;
pub(super) mod setup;
pub(super) mod start;
pub(super) mod tasks;
pub(super) mod thread;
pub(super) mod tls_reload;
mod workers;
