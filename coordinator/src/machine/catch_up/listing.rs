//! Lists the transactions of some periods that a peer has applied and this node has not.

use super::CatchUpEnv;
use super::survey::Gap;
use crate::CoordinatorConfig;
use protocol::message::{Recount, Recounted, Verb};
use protocol::{Key, NodeId, NodeSet, Participants, Range, Scope, TxnId};
use rustc_hash::FxHashSet;
use std::collections::VecDeque;

/// A transaction to fetch.
#[derive(Debug)]
pub(super) struct Missing {
    pub(super) id: TxnId,
    pub(super) keys: Vec<Key>,
    /// One peer for each replica set among `keys`, because a replica stores deps only for its own keys.
    pub(super) sources: NodeSet,
}

/// The position in one node's list for one shard and period.
#[derive(Debug)]
struct Cursor {
    /// The request in flight. `None` if the clock could not issue an id; it is then sent with the next retry.
    request: Option<TxnId>,
    node: NodeId,
    range: Range,
    period: u64,
    /// Index into `Listing::gaps`.
    gap: usize,
    after: Option<Key>,
}

/// The paged `Recount` requests for some gaps. Each shard is listed separately, which gets the most entries from a
/// peer that does not support paging.
#[derive(Debug)]
pub(super) struct Listing {
    gaps: Vec<Gap>,
    cursors: Vec<Cursor>,
    local: FxHashSet<(Key, TxnId)>,
    /// The peers' entries, each with its index into `gaps`.
    remote: Vec<(TxnId, Key, usize)>,
}

impl Listing {
    pub(super) fn start(cx: &mut CatchUpEnv<'_>, gaps: Vec<Gap>) -> Self {
        let mut cursors = Vec::new();
        for (gap, Gap { period, ranges, sources, .. }) in gaps.iter().enumerate() {
            for &range in ranges {
                for node in [cx.config.node, sources[0]] {
                    cursors.push(Cursor { request: None, node, range, period: *period, gap, after: None }.send(cx));
                }
            }
        }
        Self { gaps, cursors, local: FxHashSet::default(), remote: Vec::new() }
    }

    pub(super) fn resend(&mut self, cx: &mut CatchUpEnv<'_>) {
        self.cursors = self.cursors.drain(..).map(|cursor| cursor.send(cx)).collect();
    }

    pub(super) fn on_page(&mut self, cx: &mut CatchUpEnv<'_>, request: TxnId, mut page: Recounted) {
        let Some(index) = self.cursors.iter().position(|cursor| cursor.request == Some(request)) else { return };
        let cursor = Cursor { request: None, ..self.cursors.swap_remove(index) };
        let after = page.cut_to_page();
        if cursor.node == cx.config.node {
            self.local.extend(page.applied);
        } else {
            self.remote.extend(page.applied.into_iter().map(|(key, id)| (id, key, cursor.gap)));
        }
        if after.is_some() {
            self.cursors.push(Cursor { after, ..cursor }.send(cx));
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cursors.is_empty()
    }

    /// Returns the missing transactions in id order, spread evenly over the peers that have them.
    pub(super) fn into_missing(mut self, config: &CoordinatorConfig) -> VecDeque<Missing> {
        self.remote.retain(|(id, key, _)| config.topology.votes(config.node, id.epoch(), key));
        self.remote.sort_unstable_by_key(|(id, ..)| *id);
        let mut missing = VecDeque::new();
        for entries in self.remote.chunk_by(|one, other| one.0 == other.0) {
            if entries.iter().all(|(id, key, _)| self.local.contains(&(key.clone(), *id))) {
                continue;
            }
            let source = |gap: &Gap| gap.sources[missing.len() % gap.sources.len()];
            let sources = entries.iter().map(|(.., gap)| source(&self.gaps[*gap])).collect();
            let keys = entries.iter().map(|(_, key, _)| key.clone()).collect();
            missing.push_back(Missing { id: entries[0].0, keys, sources });
        }
        missing
    }
}

impl Cursor {
    /// Requests the page at this position.
    fn send(self, cx: &mut CatchUpEnv<'_>) -> Self {
        let request = self.request.or_else(|| cx.request_id());
        if let Some(id) = request {
            let scope = Scope::Part(Participants::of_keys(self.after.iter().cloned().collect()));
            cx.send(
                [self.node],
                id,
                scope,
                Verb::Recount(Recount { ranges: vec![self.range], periods: vec![self.period] }),
            );
        }
        Self { request, ..self }
    }
}
