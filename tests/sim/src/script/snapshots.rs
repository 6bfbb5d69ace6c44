//! Snapshots in a scripted run. [`Script::finish`] compares what they have read with the history.

use super::Script;
use protocol::NodeId;
use snapshot::Error;
use std::collections::BTreeMap;

impl Script {
    /// Opens a snapshot through `node`, and returns its number.
    pub fn open_snapshot(&mut self, node: u32) -> Result<usize, Error> {
        let number = self.world.open_snapshot(NodeId(node));
        self.world.await_snapshot(number).map(|_| number)
    }

    /// Reads all lists of a snapshot through `node`. Returns them by key number.
    pub fn read_snapshot(&mut self, number: usize, node: u32) -> Result<BTreeMap<u32, Vec<u32>>, Error> {
        self.world.read_snapshot(number, NodeId(node));
        self.world.await_snapshot(number)
    }
}
