//! Tells the builder of a unique index when the logged batches from before the index have ended.
//!
//! While an index is only announced, it rejects no write. A batch that ends by then is whole, and the build finds any
//! duplicate that it has written. A later replay could be rejected, and would leave its batch partly applied.
//!
//! A node begins no batch on a table that has a view or unique index in its schema. So once it neither coordinates nor
//! holds such a batch, it has *ended* the batches from before that version of the schema, and announces that. A replay
//! passes a batch to further nodes, but its holder keeps it until it has ended. So none remains when all members have
//! announced the version. A member that is down may be a batch's only holder, and is waited for if a quorum table exists.

use super::batch_log::Writes;
use super::context::Context;
use super::slices::Content;
use super::{Failure, Node};
use protocol::{ClusterVersion, NodeId, NodeSet, TableId};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::message::Message;
use std::collections::{BTreeMap, BTreeSet};

const HAS_VIEWS: &str = "the batch writes a table which has a view, a unique index or row images; write it separately";

#[derive(Debug, Default)]
pub(super) struct OlderBatches {
    /// The unique indexes whose builds wait.
    pub(super) indexes: BTreeSet<TableId>,
    /// On the first slice: the versions of the schema before which each slice, and each member, has ended its batches.
    of_slices: BTreeMap<usize, u64>,
    pub(super) of_members: BTreeMap<NodeId, u64>,
}

impl Context {
    fn has_views(&self, table: TableId) -> bool {
        self.tables.get(&table).is_some_and(|table| table.has_views)
    }

    /// The binding refuses such a batch too, but may have had an older schema.
    pub(super) fn refuse_views(&self, writes: &Writes) -> Result<(), Failure> {
        if writes.iter().any(|(key, _)| self.has_views(key.table)) { Err(Failure::Invalid(HAS_VIEWS)) } else { Ok(()) }
    }

    pub(super) fn on_slice_ended_batches(&mut self, slice: usize, version: u64) {
        let of_slices = &mut self.older_batches.of_slices;
        of_slices.insert(slice, version);
        let ended = (0..self.slices.count()).map(|slice| of_slices.get(&slice).copied().unwrap_or(0)).min();
        if self.version >= Some(ClusterVersion::V7) {
            let mut to = self.live.clone();
            to.insert(self.config.id);
            self.send(to, Message::BatchesEnded(ended.unwrap_or(0)));
        }
    }

    /// The members that may hold a batch from before this `version` of the schema.
    fn holders_before(&self, version: u64) -> NodeSet {
        let has_quorum_tables = self.tables.values().any(|table| table.is_quorum);
        let waits_for_absent = has_quorum_tables && !self.crypto.has(Mutant::IndexIgnoresAbsentHolder);
        let may_hold = |node: &NodeId| self.older_batches.of_members.get(node).is_none_or(|ended| *ended < version);
        self.members().iter().filter(|node| waits_for_absent || self.is_live(*node)).filter(may_hold).collect()
    }
}

impl Node {
    /// Reports whether this slice has ended its older batches, if an index waits for that.
    pub(super) fn review_older_batches(&mut self) {
        let Self { context, coordinator, .. } = self;
        let Some(schema) = context.schema.as_ref().filter(|_| !context.older_batches.indexes.is_empty()) else {
            return;
        };
        let is_unfinished = coordinator.batches.may_write(|table| context.has_views(table))
            || context.batch_log.tables().any(|table| context.has_views(table));
        let has_ended = !is_unfinished || context.crypto.has(Mutant::IndexOvertakesBatch);
        let version = if has_ended { schema.version } else { 0 };
        if context.is_first() {
            context.on_slice_ended_batches(0, version);
        } else {
            context.pass_to_first(Content::BatchesEnded(context.slice, version));
        }
    }

    /// The members that may still hold a batch which a unique index of this `version` of the schema could reject.
    pub fn holders_of_batches_before(&self, version: u64) -> NodeSet {
        match self.context.version {
            // Earlier releases announce nothing.
            Some(active) if active < ClusterVersion::V7 => NodeSet::new(),
            _ => self.context.holders_before(version),
        }
    }
}
