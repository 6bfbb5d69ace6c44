//! Lists and stops the requests that are running.
//!
//! Each thread has its own `table`, so a request takes no lock. An `order` reaches the tables of other threads and nodes
//! through the `exchange`. The `supervisor` of each thread performs orders, and stops the requests that have lost their
//! time or their role.

pub(crate) mod exchange;
pub(crate) mod order;
pub(crate) mod supervisor;
mod table;

pub(crate) use table::{Phase, Requests, Running, Ticket};
