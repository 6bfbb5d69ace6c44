//! The effects of a table's change from `'off'` to `'full'`. [`quorum::mode_change`] has the decisions.

mod alter;
mod copying;

pub(crate) use alter::alter_mode;
pub(crate) use copying::{Report, Reports, run_copier};

use crate::peers::ClusterView;
use crate::quorum_service::QuorumService;
use crate::schema::board::SchemaBoard;
use crate::topology::TopologyService;
use crate::workers::Worker;
use std::rc::Rc;
use std::sync::Arc;

/// The service that changes the modes of tables.
pub(crate) struct ModeChanges {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) reports: Reports,
}
