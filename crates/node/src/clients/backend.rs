//! The node's services, which run on its first worker.

use super::ClusterView;
use crate::Fatal;
use crate::backups::Pins;
use crate::clock::Clock;
use crate::observability::console::Console;
use crate::observability::health::verdict::Verdict;
use crate::observability::health::{self, Health};
use crate::observability::observer::Observer;
use crate::peers::admission::Admission;
use crate::quorum_service::QuorumService;
use crate::schema::board::SchemaBoard;
use crate::storage::log::NodeLog;
use crate::topology::TopologyService;
use crate::workers::Worker;
use cql_server::{VirtualRow, VirtualTable};
use journal::Timings;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_local;

/// The parts of a node that client requests use.
pub(crate) struct NodeBackend {
    pub(crate) worker: Rc<Worker>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) pins: Pins,
    pub(crate) feeds: crate::feeds::Feeds,
    pub(crate) checks: crate::checks::Checks,
    pub(crate) mode_changes: crate::mode_change::Reports,
    pub(crate) log: Arc<NodeLog>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) time: Clock,
    pub(crate) health: Rc<Health>,
    /// Set once the actors that the observer queries have started.
    pub(crate) observer: OnceCell<Rc<Observer>>,
    /// Set with the observer.
    pub(crate) console: OnceCell<Rc<Console>>,
    pub(crate) fatal: Fatal,
}

impl NodeBackend {
    pub(crate) fn is_stopping(&self) -> bool {
        self.worker.is_stopping()
    }

    /// Returns the reason if the node is not ready for clients.
    pub(crate) fn not_ready(&self) -> Option<String> {
        Verdict::of(&health::facts(self)).not_ready()
    }

    /// The times of the syncs and of the row reads, for all kinds of table.
    pub(crate) fn disk_timings(&self) -> (Timings, Timings) {
        let (syncs, reads) = self.quorum.disk_timings();
        let transactional_reads = self.observer.get().map(|observer| observer.rows.read_timings());
        (syncs + self.log.sync_timings(), reads + transactional_reads.unwrap_or_default())
    }

    /// Calls `answer` once with all rows of `table`.
    pub(crate) fn snapshot(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        match self.observer.get().map(Rc::clone) {
            Some(observer) => drop(spawn_local(async move { answer(observer.rows(table).await) })),
            None => answer(Vec::new()),
        }
    }
}
