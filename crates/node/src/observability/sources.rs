//! The parts of a node that its metrics, virtual tables and health checks read.

use super::facts::facts;
use super::vitals::Samples;
use crate::backups::Backups;
use crate::checks::Checks;
use crate::clock::Clock;
use crate::feeds::Feeds;
use crate::health::Health;
use crate::health::verdict::Verdict;
use crate::mode_change::ModeChanges;
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::quorum_service::QuorumService;
use crate::schema::board::SchemaBoard;
use crate::storage::log::NodeLog;
use crate::topology::TopologyService;
use crate::workers::Worker;
use journal::Timings;
use row_store::disk::RowStore;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// No service holds this, so a service cannot reach another through it.
pub(crate) struct Sources {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) backups: Rc<Backups>,
    pub(crate) feeds: Rc<Feeds>,
    pub(crate) checks: Rc<Checks>,
    pub(crate) mode_changes: Rc<ModeChanges>,
    pub(crate) log: Arc<NodeLog>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) health: Rc<Health>,
    pub(crate) rows: Arc<RowStore>,
    pub(crate) time: Clock,
    pub(crate) samples: RefCell<Samples>,
}

impl Sources {
    /// Returns the reason if the node is not ready for clients.
    pub(crate) fn not_ready(&self) -> Option<String> {
        Verdict::of(&facts(self)).not_ready()
    }

    /// The times of the syncs and of the row reads, for all kinds of table.
    pub(crate) fn disk_timings(&self) -> (Timings, Timings) {
        let (syncs, reads) = self.quorum.disk_timings();
        (syncs + self.log.sync_timings(), reads + self.rows.read_timings())
    }
}
