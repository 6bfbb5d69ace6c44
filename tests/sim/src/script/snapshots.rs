//! Snapshots in a scripted run. [`Script::finish`] compares what they have read with the history.

use super::Script;
use protocol::{Micros, NodeId};
use snapshot::Error;
use std::collections::BTreeMap;

impl Script {
    /// Opens a snapshot through `node`, and returns its number.
    pub fn open_snapshot(&mut self, node: u32) -> Result<usize, Error> {
        let number = self.world.open_snapshot(NodeId(node));
        self.world.await_snapshot(number).map(|_| number)
    }

    /// Like [`Self::open_snapshot`], for a role.
    pub fn open_snapshot_as(&mut self, node: u32, role: &str) -> Result<usize, Error> {
        let number = self.world.open_snapshot_as(NodeId(node), Some(role));
        self.world.await_snapshot(number).map(|_| number)
    }

    /// Like [`Self::open_snapshot`], for a statement that has not asked for one.
    pub fn open_statement_snapshot(&mut self, node: u32) -> Result<usize, Error> {
        let number = self.world.open_statement_snapshot(NodeId(node));
        self.world.await_snapshot(number).map(|_| number)
    }

    /// Sends the request that has opened a snapshot again, and returns the number of the copy's snapshot.
    pub fn repeat_opening(&mut self, number: usize, node: u32) -> Result<usize, Error> {
        let number = self.world.repeat_opening(number, NodeId(node));
        self.world.await_snapshot(number).map(|_| number)
    }

    /// Has the client of a snapshot come back to `node` with its token.
    pub fn resume_snapshot(&mut self, number: usize, node: u32) {
        let request = self.world.resume_snapshot(number, NodeId(node));
        self.world.await_snapshot(request).expect("the replicas answer");
    }

    /// Has `node` send the last page of a snapshot.
    pub fn finish_snapshot(&mut self, number: usize, node: u32) {
        self.world.finish_snapshot(number, NodeId(node));
        self.world.await_snapshot(number).expect("the replicas answer");
    }

    /// The snapshots that `node` holds, each with the reason if it is only retained.
    pub fn held_snapshots(&self, node: u32) -> BTreeMap<usize, Option<&'static str>> {
        self.world.held_snapshots(NodeId(node))
    }

    /// Lets `node` make moments for local reads during this many periods.
    pub fn make_moments(&mut self, node: u32, periods: u64) {
        self.world.make_moments(NodeId(node), 10 * periods);
    }

    /// Reads all lists through that node, if it has a moment that is at most `ticks` old.
    pub fn read_locally(&mut self, ticks: u64) -> Option<Result<BTreeMap<u32, Vec<u32>>, Error>> {
        let number = self.world.read_locally(Micros::from_millis(ticks))?;
        Some(self.world.await_snapshot(number))
    }

    /// Reads all lists of a snapshot through `node`. Returns them by key number.
    pub fn read_snapshot(&mut self, number: usize, node: u32) -> Result<BTreeMap<u32, Vec<u32>>, Error> {
        self.world.read_snapshot(number, NodeId(node));
        self.world.await_snapshot(number)
    }
}
