//! The proxies of [`cli::links`] between the processes of a test, which are numbered from zero.

use crate::e2e::cluster::processes::Processes;
use protocol::NodeId;
use std::time::Duration;

/// The links between all nodes. Dropping it closes the proxies.
pub(crate) struct Links(cli::links::Links);

fn id(index: usize) -> NodeId {
    NodeId(index as u32 + 1)
}

impl Links {
    pub(crate) fn open() -> Self {
        Self(cli::links::Links::open().expect("the proxies start"))
    }

    /// Puts a node that has not started yet behind a proxy.
    pub(crate) fn add(&self, processes: &mut Processes, node: usize) {
        let (listed, moved) = processes.move_peer_port(node);
        self.0.add(id(node), listed, moved).expect("a reserved port");
    }

    pub(crate) fn silence(&self, from: usize, to: usize) {
        self.0.silence((id(from), id(to)));
    }

    pub(crate) fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.0.throttle((id(from), id(to)), delay);
    }

    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.0.close((id(from), id(to)));
    }

    pub(crate) fn heal(&self) {
        self.0.heal();
    }

    pub(crate) fn hits(&self) -> u64 {
        self.0.hits()
    }
}

/// All ordered pairs of distinct nodes.
pub(crate) fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |from| (0..count).map(move |to| (from, to))).filter(|(from, to)| from != to)
}
