//! Rebuilds a node that lost its disk. The node has lost its votes, so it must not vote until the rebuild ends.
//!
//! First the other replicas advance their GC watermark past every transaction that the node may have voted on. Each of
//! those is then applied or can never commit. The node then copies their rows and starts its journal with that
//! watermark, which makes it equivalent to a replica that garbage-collected the same history.

use crate::{Coordinator, CoordinatorConfig, CoordinatorInput};
use protocol::message::{FetchRows, Message, Reply, ReplyVerb, Request, RowsFetched, Verb};
use protocol::{
    Bytes, Cardinality, Domain, Effect, Effects, Hlc, Hooks, Inbox, Key, Machine, Micros, Mutant, NodeClock, NodeId,
    NodeSet, Now, Participants, Range, Scope, Semantics, TxnId, TxnKind, TxnShape,
};
use std::sync::Arc;

/// Interval between sync points, and the timeout of a page request.
const PAUSE: Micros = Micros::from_millis(500);

/// The initial watermarks of some rebuilt shards. `command_store::rebuilt` turns them into journal records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The shards.
    pub ranges: Vec<Range>,
    /// The GC watermark. The copied rows include every transaction below it.
    pub gc_before: Hlc,
    /// No write in the copied rows executed later than this.
    pub latest: Hlc,
}

/// Copy progress for the shards of one replica set.
#[derive(Debug)]
struct ReplicaSet {
    ranges: Vec<Range>,
    /// The other replicas. They are tried in rotation.
    others: Vec<NodeId>,
    asked: Option<TxnId>,
    asked_at: Micros,
    timeouts: usize,
    after: Option<Key>,
    latest: Hlc,
    is_done: bool,
}

/// The state machine that rebuilds one node.
pub struct Rebuild<H> {
    coordinator: Coordinator<H>,
    bound: Hlc,
    replica_sets: Vec<ReplicaSet>,
    next_sync_point: Micros,
    rows: Vec<(Key, Bytes)>,
}

impl<H: Hooks> Rebuild<H> {
    /// Starts a rebuild. `bound` must be above every transaction id that the node may have voted on.
    pub fn new(config: CoordinatorConfig, semantics: Arc<dyn Semantics>, hooks: H, bound: Hlc) -> Self {
        let node = config.node;
        let bound = if hooks.mutant(Mutant::RebuiltAtOnce) { Hlc(0) } else { bound };
        let bound = Hlc(bound.0.next_multiple_of(config.period.0));
        let shared = config.topology.replica_sets().into_iter().filter(|(nodes, _)| nodes.contains(node));
        let set = |(nodes, ranges): (NodeSet, Vec<Range>)| {
            let others: Vec<NodeId> = nodes.iter().filter(|other| *other != node).collect();
            // Data without another replica cannot be restored.
            let is_done = others.is_empty();
            let (asked, asked_at, timeouts) = (None, Micros(0), 0);
            ReplicaSet { ranges, others, asked, asked_at, timeouts, after: None, latest: bound, is_done }
        };
        let replica_sets = shared.map(set).collect();
        let coordinator = Coordinator::new(config, semantics, hooks);
        Self { coordinator, bound, replica_sets, next_sync_point: Micros(0), rows: Vec::new() }
    }

    /// Processes replies and sends the next requests. The host must also call this periodically, to trigger retries.
    pub fn turn(&mut self, now: Now, hlc: &NodeClock, replies: Vec<(NodeId, Reply)>, out: &mut Effects) {
        let mut inbox: Inbox<CoordinatorInput> = Vec::new();
        for (from, reply) in replies {
            match reply.verb {
                ReplyVerb::RowsFetched(page) => self.take_page(reply.txn_id, page),
                verb => inbox.push(CoordinatorInput::Reply { from, reply: Reply { verb, ..reply } }),
            }
        }
        if now.mono >= self.next_sync_point && self.replica_sets.iter().any(|set| set.after.is_none()) {
            self.next_sync_point = now.mono + PAUSE;
            inbox.push(CoordinatorInput::SettleWithout { bound: self.bound });
        }
        self.coordinator.turn(now, hlc, inbox, out);
        for set in &mut self.replica_sets {
            set.ask(now, hlc, out);
        }
    }

    /// Accepts a page only if the sender's GC watermark has reached the rebuild's bound.
    fn take_page(&mut self, id: TxnId, page: RowsFetched) {
        let Some(set) = self.replica_sets.iter_mut().find(|set| set.asked == Some(id)) else { return };
        if page.gc_before < self.bound {
            return;
        }
        set.asked = None;
        set.latest = set.latest.max(page.latest);
        set.after = page.rows.last().map(|(key, _)| key.clone()).or(set.after.take());
        set.is_done = page.is_all;
        self.rows.extend(page.rows);
    }

    /// Takes the rows received since the last call.
    pub fn take_rows(&mut self) -> Vec<(Key, Bytes)> {
        std::mem::take(&mut self.rows)
    }

    /// Returns the initial watermarks once all rows have arrived.
    pub fn restored(&self) -> Option<Vec<Restored>> {
        let restored =
            |set: &ReplicaSet| Restored { ranges: set.ranges.clone(), gc_before: self.bound, latest: set.latest };
        let is_done = self.replica_sets.iter().all(|set| set.is_done);
        is_done.then(|| self.replica_sets.iter().map(restored).collect())
    }
}

impl ReplicaSet {
    /// Requests the next page. Uses the same replica until a request times out.
    fn ask(&mut self, now: Now, hlc: &NodeClock, out: &mut Effects) {
        if self.is_done || (self.asked.is_some() && now.mono < self.asked_at + PAUSE) {
            return;
        }
        let shape = TxnShape {
            domain: Domain::Range,
            kind: TxnKind::EphemeralRead,
            cardinality: Cardinality::Any,
            ..TxnShape::default()
        };
        let Some(id) = hlc.txn_id(now, shape) else { return };
        self.timeouts += usize::from(self.asked.is_some());
        (self.asked, self.asked_at) = (Some(id), now.mono);
        let fetch = FetchRows { ranges: self.ranges.clone(), after: self.after.clone() };
        let scope = Scope::Part(Participants::of_keys(Vec::new()));
        let message = Message::Request(Request { txn_id: id, scope, verb: Verb::FetchRows(fetch) });
        let to = [self.others[self.timeouts % self.others.len()]].into_iter().collect();
        out.push(Effect::Send { to, message });
    }
}
