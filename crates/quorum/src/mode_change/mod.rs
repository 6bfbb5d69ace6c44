//! Changes a quorum table into a transactional one while it serves clients, one token range after another.
//!
//! The schema holds the state, a [`cql_txn::mode_change::ModeChange`]. For each range, the [`Copier`] of one node:
//!
//! 1. *Freezes* it in the schema. Coordinators then hold the statements on it (see [`Routes`]).
//! 2. Waits until every replica has persisted that schema, so that none can restart without it.
//! 3. Raises the table's guard in Accord, which voids the transactions of earlier steps, and deletes what those have left.
//! 4. Reads the range from **all** replicas, because a write may be on only one. A replica *fences* the range before it
//!    answers: it refuses all reads and writes of it, whatever their coordinator knows.
//! 5. Writes the merged entries with transactions.
//! 6. Ends the step in the schema. What it has copied is *converted*, and Accord serves it. The rest *thaws*.
//!
//! Steps 1 and 6 are compare-and-sets. Any node may therefore thaw a range whose owner has failed, and that owner can no
//! longer convert it. Until step 6, the quorum replicas have the only valid rows, so a thaw loses nothing.

mod attempt;
mod copier;
mod listing;
mod routes;
mod turn;

pub use copier::{Copier, Task, TaskResult, View};
pub use listing::{ListLeg, RoutedList};
pub use quorum_protocol::message::PageRequest;
pub use routes::{Leg, Route, Routed, Routes};
