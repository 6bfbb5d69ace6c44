//! One node: the rooms joined, started and stopped in order. It decides nothing.
//!
//! Everything of a node lives on the thread that starts it (an actix arbiter): its stores, its coordinator, the switch between them and
//! the links. The journal, its reader and the row checkpoint have threads of their own, and so may the client port.
//!
//! ```text
//! clients ─ ClientPort ═ NodeBackend ─ Desk ─ CoordinatorActor ─┐
//!                                                               Switch ─ Link ─ peers
//!            NodeLog (journal) ─ CommandStoreActor × stores ────┘      ▲ FrameDoor ─ Listener
//! ```
//!
//! `Observer` asks all of them when somebody looks: the tables of keyspace `accord`, `/metrics`, `accordd status`.

mod clients;
mod observability;
mod peers;
mod schema;
mod startup;
mod storage;

pub use observability::counters::Figures;
pub use startup::local::LocalCluster;
pub use startup::setup::NodeSetup;
pub use startup::start::{Fatal, Node};
pub use startup::thread::{NodeReport, NodeThread};
pub use storage::rebuild::rebuild;

use std::backtrace::Backtrace;
use tracing::error;

/// Exit code of a process that must not go on.
pub const EXIT_FATAL: i32 = 70;

/// Ends the process: what the stores or the journal found makes going on wrong.
pub fn stop_process(why: &str) {
    last_words(&format!("the node stops: {why}"));
    std::process::exit(EXIT_FATAL);
}

/// From now on a panic anywhere ends the process: an actor that vanished silently would be worse.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        last_words(&format!("a bug, please report it: {panic}\n{}", Backtrace::capture()));
        std::process::abort();
    }));
}

/// The same for the threads of nodes only, in a program that has panics of its own, as tests do.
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

/// Why the process ends, whatever the log leaves out.
fn last_words(why: &str) {
    if tracing::enabled!(tracing::Level::ERROR) { error!("{why}") } else { eprintln!("{why}") }
}
