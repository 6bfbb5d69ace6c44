//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod administration;
mod backlog;
mod backups;
mod capture;
mod changes;
mod checker_cycles;
mod checker_large;
mod checker_self_test;
mod conditions;
mod crashes;
mod default_mix;
mod feed;
mod hardened;
mod hardened_mutants;
mod latency;
mod mixed;
mod mutants;
mod programs;
mod quorum_queue;
mod quorum_ranges;
mod refills;
mod replay;
mod runs;
mod scripted;
mod serial;
mod serial_model;
mod shrink;
mod signed_pages;
mod upgrades;

/// The simulator allocates a lot, and the program uses this allocator too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
