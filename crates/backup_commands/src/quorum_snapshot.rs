//! Has the nodes take snapshots of their quorum tables just before a backup's point, and record the logged batches around
//! them. [`quorum::backups`] explains the steps.

use crate::nodes::Nodes;
use crate::omissions::{self, Troubled};
use crate::text::plain;
use backup::wire::{QuorumStep, Request};
use backup::{BackupId, Coverage, Manifest, Stage};
use cql_txn::Schema;
use protocol::NodeSet;
use quorum::backups::LOG;
use serde::{Deserialize, Serialize};

/// Whether a logged batch can write some table.
pub(crate) fn may_have_batches(schema: &Schema) -> bool {
    schema.tables().any(|(_, table)| Stage::Quorum.has(table) || table.keeps_deletions())
}

/// Which nodes have the snapshots and the recordings, and how many of them must be read.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct QuorumSnapshot {
    pub(crate) pinned: NodeSet,
    pub(crate) recorded: NodeSet,
    pub(crate) logs: Coverage,
    rows: Coverage,
    /// Why nodes were left out.
    #[serde(skip)]
    failures: String,
}

impl QuorumSnapshot {
    /// Takes the steps before the point.
    pub(crate) async fn begin(nodes: &Nodes, id: BackupId) -> Self {
        let mut snapshot = Self::default();
        let recording = snapshot.step(nodes, nodes.available(), id, QuorumStep::Record).await;
        snapshot.pinned = snapshot.step(nodes, recording, id, QuorumStep::Pin(nodes.cluster.epoch())).await;
        snapshot.recorded = snapshot.step(nodes, snapshot.pinned.clone(), id, QuorumStep::Seal).await;
        snapshot
    }

    /// Returns the nodes that have taken the step. The others can still serve the other kinds of table.
    async fn step(&mut self, nodes: &Nodes, asked: NodeSet, id: BackupId, step: QuorumStep) -> NodeSet {
        let mut done = NodeSet::new();
        for (node, result) in nodes.try_each(asked.iter().map(|node| (node, Request::Quorum(id, step)))).await {
            match result {
                Ok(_) => drop(done.insert(node)),
                Err(why) => self.failures += &format!("; node {}: {why}", node.0),
            }
        }
        done
    }

    /// Stops the recordings, and notes in the manifest what they lack. `schema` is that of the point, and `nodes` still has
    /// the one from before the snapshots. An error is a reason to try again.
    pub(crate) async fn end(
        &mut self,
        nodes: &Nodes,
        manifest: &mut Manifest,
        schema: &Schema,
        may_omit: bool,
    ) -> Result<(), String> {
        self.recorded = self.step(nodes, self.recorded.clone(), manifest.id, QuorumStep::Stop).await;
        let copied = omissions::copied(manifest, schema);
        // A change of mode may have copied some writes of a late batch, which leaves no receipt.
        for (keyspace, table) in copied.tables().filter(|(_, table)| Stage::Transactional.has(table)) {
            if table.mode_change().is_some() || table.keeps_deletions() && !nodes.schema.is_transactional(table.id) {
                return Err(plain(format!("table {}.{} is new or is changing its mode", keyspace.name, table.name)));
            }
        }
        self.rows = Coverage::of_quorum_tables(&nodes.cluster, &copied);
        let mut troubled = Troubled::new();
        for shard in &self.rows.0 {
            if let Err(why) = Coverage(vec![shard.clone()]).check(&self.pinned) {
                troubled.insert(shard.0.group, why + &self.failures);
            }
        }
        if !may_omit && let Some((_, why)) = troubled.pop_first() {
            return Err(why);
        }
        omissions::record(manifest, schema, Stage::Quorum, &troubled);

        // Two logs have each batch, and they may be those of any members.
        let members: NodeSet = nodes.cluster.metadata.nodes().map(|(node, _)| node).collect();
        let mut needed = members.len().saturating_sub(1).max(1);
        if members.count_in(&self.recorded) < needed {
            manifest.unread_batch_logs = members.without(&self.recorded).iter().map(|node| node.0).collect();
            needed = 0;
        }
        if let Some(doubt) = manifest.doubt_about_batches() {
            nodes.env.log(&format!("warning: {doubt}{}", self.failures));
        } else {
            // A batch leaves the logs once two replicas have each partition, so a second one must not fail during the copy.
            for (_, replicas, needed) in &mut self.rows.0 {
                *needed = (*needed).max(replicas.count_in(&members).saturating_sub(1));
            }
            let holds_rows = |node: &_| self.rows.0.iter().any(|(_, replicas, _)| replicas.contains(*node));
            for node in members.without(&self.pinned).iter().filter(holds_rows) {
                nodes.env.log(&format!(
                    "warning: the quorum tables of node {} are not read; if it has been the only replica that was up, \
                     the backup may lack the writes of that time, or have a logged batch in part",
                    node.0
                ));
            }
        }
        self.logs = Coverage(vec![(LOG.1, members, needed)]);
        Ok(())
    }

    /// The shards of the quorum tables in `copied`, with their replicas at the time of the snapshots.
    pub(crate) fn rows(&self, copied: &Schema) -> Coverage {
        let tables = copied.tables().filter(|(_, table)| Stage::Quorum.has(table));
        let groups = Vec::from_iter(tables.map(|(keyspace, _)| keyspace.replication.group()));
        Coverage(self.rows.0.iter().filter(|(range, ..)| groups.contains(&range.group)).cloned().collect())
    }

    /// Keeps only the nodes that still have their snapshots. Returns whether a backup at `stage` can go on with them.
    pub(crate) async fn renew(&mut self, nodes: &Nodes, id: BackupId, stage: Stage, copied: &Schema) -> bool {
        self.pinned = self.step(nodes, self.pinned.clone(), id, QuorumStep::Renew).await;
        self.recorded = self.recorded.iter().filter(|node| self.pinned.contains(*node)).collect();
        let has_logs = stage != Stage::Batches || self.logs.check(&self.recorded).is_ok();
        stage == Stage::Hardened || has_logs && self.rows(copied).check(&self.pinned).is_ok()
    }
}
