//! Metrics, health checks and virtual tables.

mod access;
pub(super) mod console;
mod exposition;
mod facts;
pub(super) mod http;
mod index_builds;
mod memory;
mod metrics;
pub(super) mod observer;
pub(super) mod quorum;
mod sites;
pub(super) mod sizes;
pub(super) mod sources;
pub(super) mod tables;
pub(super) mod vitals;
pub(super) mod watch;
