//! The journals of a scripted run.

use super::Script;
use protocol::NodeId;

impl Script {
    /// From now on, messages and deltas pass through their encodings, and the stores of a node share records.
    pub fn use_encodings(&mut self) {
        self.world.options.has_encodings = true;
    }

    /// The number of synced records in the journal of `node`.
    pub fn journal_len(&self, node: u32) -> usize {
        self.world.nodes[node as usize - 1].synced
    }

    /// Starts to compact the first `count` records of `node`. The counter "log compacted" rises when they are deleted.
    pub fn compact(&mut self, node: u32, count: usize) {
        self.world.compact(NodeId(node), count);
    }
}
