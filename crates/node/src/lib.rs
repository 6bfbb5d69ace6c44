//! Assembles the crates into a node, and starts and stops it.
//!
//! Each worker thread runs the parts below, and all share one journal and one row store, which have threads of their own.
//!
//! ```text
//! clients ─ ClientPort ═ Worker ─ RequestQueue ─ CoordinatorActor ─┐
//!                                                                  Switch ─ Link ─ peers
//!       StoreLog (journal) ─ CommandStoreActor × stores ───────────┘      ▲ InboundHandler
//! ```
//!
//! `Observer` queries these parts for the `accord` virtual tables, `/metrics` and `accordd status`.
//!
//! The modules have an order, which `tests/tidy.rs` holds. Each service has only the handles that it uses, and only
//! `startup` knows how they are connected.

mod backups;
mod checks;
mod clients;
pub mod clock;
mod counters;
pub mod entropy;
mod error;
mod failpoint;
mod feeds;
mod health;
pub mod identities;
mod inbound;
pub mod keys;
mod links;
mod lock;
pub mod logging;
pub mod memory;
mod mode_change;
mod observability;
mod peers;
mod quorum_service;
mod rounds;
mod schema;
mod setup;
mod sites;
mod snapshots;
mod startup;
mod storage;
mod topology;
mod views;
mod workers;

pub use backups::StoppedNode;
pub use counters::ProtocolCounts;
pub use error::Error;
pub use health::verdict;
pub use peers::admission::is_lost_directory;
pub use quorum_service::probe_hints;
pub use setup::{FileState, NodeSetup};
pub use setup::{keep_files_private, read_key, read_secrets};
pub use sites::{configured_sites, misplaced_warning};
pub use startup::hardened_only::{HardenedOnly, arm_fallback, disarm_fallback, fall_back, fallback_reason};
pub use startup::local::LocalCluster;
pub use startup::rebuild::{RebuildReport, is_being_rebuilt, rebuild};
pub use startup::reload::ConfigFile;
pub use startup::start::Node;
pub use startup::thread::{NodeReport, NodeThread};
pub use startup::tls_reload::{expiry_warnings, keep_tls_current};
pub use topology::removed_nodes;

use std::backtrace::Backtrace;
use tracing::error;

/// The future of a public entry point. The body of an `async fn` is compiled again in every crate that awaits it, with
/// that crate's optimisation level. Boxed, it is compiled once, here.
pub type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;

/// Callback that receives the reason why the node must stop.
pub type Fatal = std::rc::Rc<dyn Fn(String)>;

/// What transactions do, and how their rows are stored.
pub const LANGUAGE: cluster::WithMetadata<cql_txn::CqlSemantics> = cluster::WithMetadata(cql_txn::CqlSemantics);

/// Exit code for a condition under which the node cannot continue safely.
pub const EXIT_FATAL: i32 = 70;

/// Logs `why` and exits with [`EXIT_FATAL`]. A node that has hardened tables goes on to serve only those.
pub fn stop_process(why: &str) {
    log_exit_reason(&format!("fatal error, stopping the node: {why}"));
    fall_back(why);
    std::process::exit(EXIT_FATAL);
}

/// Installs a panic hook that aborts the process, so that a node never runs on without one of its actors.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        quorum_service::contain_panic(panic);
        log_exit_reason(&format!("internal error, please report this bug: {panic}\n{}", Backtrace::capture()));
        fall_back(&panic.to_string());
        std::process::abort();
    }));
}

/// Like [`abort_on_panic`], but only for node and journal threads, so that test assertions can still unwind.
pub fn abort_on_panic_of_a_node() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        before(panic);
        let thread = std::thread::current();
        if thread.name().is_some_and(|name| name.starts_with("node-") || name.starts_with("journal")) {
            std::process::abort();
        }
    }));
}

/// Logs `why`, or prints it to stderr if error logging is disabled.
fn log_exit_reason(why: &str) {
    if tracing::enabled!(tracing::Level::ERROR) { error!("{why}") } else { eprintln!("{why}") }
}
