//! Metrics, health checks and virtual tables.

mod access;
pub(super) mod console;
pub(super) mod counters;
mod exposition;
pub(super) mod health;
pub(super) mod http;
pub(super) mod latency;
mod memory;
mod metrics;
pub(super) mod observer;
pub(super) mod quorum;
pub(super) mod sizes;
pub(super) mod tables;
pub(super) mod vitals;
