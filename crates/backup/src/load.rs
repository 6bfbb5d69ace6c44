//! Decides which node gets which entries during a restore, and where an interrupted restore continues.
//!
//! A node stores a mark only after the entries that it got before are durable. A restart loses later entries, but it also
//! breaks the command's connection, which ends the attempt. So every node has all parts up to the lowest mark. Entries
//! merge idempotently, so loading a part again is harmless.

use crate::BackupId;
use crate::part::{self, PartId};
use crate::wire::{Mark, Request};
use protocol::{Entry, Hooks, Key, Mutant, NodeId, Size, Topology};
use std::collections::BTreeMap;

/// The size of the entries in one request, apart from its last.
const BATCH_BYTES: Size = Size::new("batch of a restore", 512 << 10, 100);

/// The nodes make their progress durable after this many parts.
const PARTS_PER_MARK: u64 = 8;

/// Requests that are sent at once. All must succeed before the next round is sent, or the attempt ends.
pub type LoadRound = Vec<(NodeId, Request)>;

/// One attempt to load the parts of a backup.
#[derive(Debug)]
pub struct Load {
    backup: BackupId,
    placement: i64,
    nodes: Vec<NodeId>,
    loaded: u64,
    total: u64,
    /// The most parts that a mark counts.
    marked_max: u64,
}

impl Load {
    /// Starts to load `total` parts into a cluster with this [`crate::placement`]. `marks` has every node's stored mark.
    pub fn new(
        backup: BackupId,
        placement: i64,
        total: u64,
        marks: &BTreeMap<NodeId, Option<Mark>>,
        hooks: &impl Hooks,
    ) -> Self {
        let marked = marks.values().map(|mark| mark.map_or(0, |mark| mark.parts));
        let loaded = if hooks.mutant(Mutant::RestoreResumesAtHighestMark) { marked.max() } else { marked.min() };
        Self {
            backup,
            placement,
            nodes: marks.keys().copied().collect(),
            loaded: loaded.unwrap_or(0),
            total,
            marked_max: total,
        }
    }

    /// Has every attempt load all that follows the first `parts`. The segments of a moment may differ between two attempts,
    /// so a count does not say which of them a node has.
    #[must_use]
    pub fn skipping_at_most(self, parts: u64) -> Self {
        Self { loaded: self.loaded.min(parts), marked_max: parts, ..self }
    }

    /// The number of parts that need not be given to [`Self::rounds`].
    pub fn loaded(&self) -> u64 {
        self.loaded
    }

    /// The requests that load the next part. `None` if `topology` has no shard for one of its entries.
    pub fn rounds(&mut self, id: PartId, entries: Vec<(Key, Entry)>, topology: &Topology) -> Option<Vec<LoadRound>> {
        let mut rounds = Vec::new();
        let mut batches = BTreeMap::<NodeId, (usize, Vec<(Key, Entry)>)>::new();
        let mut entries = entries.into_iter().peekable();
        while let Some(entry) = entries.next() {
            let mut is_full = false;
            for node in topology.shard_of(entry.0.routing)?.nodes().iter() {
                let (bytes, batch) = batches.entry(node).or_default();
                *bytes += part::weight(&entry);
                is_full |= *bytes >= BATCH_BYTES.get();
                batch.push(entry.clone());
            }
            if is_full || entries.peek().is_none() {
                let load = |(node, (_, batch))| (node, Request::Load(self.backup, self.placement, id.stage, batch));
                rounds.push(std::mem::take(&mut batches).into_iter().map(load).collect());
            }
        }
        self.loaded += 1;
        if self.loaded.is_multiple_of(PARTS_PER_MARK) && self.loaded < self.marked_max + PARTS_PER_MARK
            || self.loaded == self.total
        {
            let mark = Mark { backup: self.backup, parts: self.loaded.min(self.marked_max) };
            rounds.push(self.nodes.iter().map(|node| (*node, Request::Mark(mark))).collect());
        }
        Some(rounds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Stage;
    use protocol::{Bytes, Epoch, NoHooks, TableId, Token};

    #[test]
    fn a_large_part_is_split_and_the_last_one_is_marked() {
        let backup = BackupId(1);
        let topology = Topology::ring(Epoch(1), &[(NodeId(1), Token(0))]).expect("a ring");
        let mut load = Load::new(backup, 0, 1, &[(NodeId(1), None)].into(), &NoHooks);
        let id = PartId { backup, stage: Stage::Transactional, number: 0 };
        let entry =
            |group| (Key::new(group, TableId(64), b"k"), (Bytes::default(), vec![0; BATCH_BYTES.get() / 2].into()));
        assert_eq!(load.rounds(id, vec![entry(2)], &topology), None, "one node has no second replica");
        let request = |count| vec![(NodeId(1), Request::Load(backup, 0, id.stage, vec![entry(1); count]))];
        let mark = vec![(NodeId(1), Request::Mark(Mark { backup, parts: 1 }))];
        assert!(load.rounds(id, vec![entry(1); 3], &topology) == Some(vec![request(2), request(1), mark]));
    }
}
