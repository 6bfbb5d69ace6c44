//! Asks the other nodes for the bound of a rebuild, and then follows their progress towards it.
//!
//! The bound is above every id that the lost disk knew and that can still matter:
//!
//! - An id of another node is below that node's clock reservation, which a `Close` without ranges returns. Any member
//!   may coordinate, and may hold a lost vote that no replica knows of, so all members must answer.
//! - An id of the lost node is in a period that some replica reports to `Settle`. Otherwise it is invalidated, or it died
//!   with its coordinator: a peer closes the connection of the lost process when it admits the rebuild.
//!
//! The lost process casts no more votes, so each answer is valid by itself, and the lowest of a node's answers counts.
//!
//! A fenced node is asked but not awaited, unless a shard of this node needs it. It may still run and coordinate, and
//! hold a lost vote for an id ahead of all other clocks. A replica votes only for ids within the maximum skew of its
//! clock, so that skew is added to the other answers until the fenced node has given its own.

use super::{PAUSE, without_wall};
use crate::CoordinatorConfig;
use protocol::message::{Close, Message, ReplyVerb, Request, Settle, Settled, Verb};
use protocol::{
    Cardinality, Domain, Effect, Effects, Epoch, Hlc, Micros, NodeClock, NodeId, NodeSet, RESERVATION, Range, Scope,
    Shard, Topology, TxnId, TxnKind, TxnShape,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How far a node's ids may be ahead of its wall clock: one reservation plus a margin.
pub(super) const LEAD: Micros = Micros(RESERVATION.0 + RESERVATION.0 / 4);

/// A time above every id.
pub(super) const END: Hlc = Hlc(u64::MAX / 4);

/// A peer that has not answered for this long is reported as silent.
const SILENCE_MAX: Micros = Micros::from_secs(3);

/// What one peer has answered.
#[derive(Default)]
struct Answers {
    /// Above the ids that the peer had issued when the disk was lost.
    issued: Option<Hlc>,
    /// Above the ids that the peer has recorded and not invalidated.
    recorded: Option<Hlc>,
    /// Its latest clock reading.
    time: Hlc,
    /// Its latest counts, in the current topology.
    counts: Settled,
    heard_at: Micros,
}

impl Answers {
    fn bound(&self) -> Option<Hlc> {
        Some(self.issued?.max(self.recorded?))
    }
}

pub(super) struct Survey {
    config: CoordinatorConfig,
    /// Counts up from `first`. Its values only identify requests, and are far below the ids of transactions.
    clock: NodeClock,
    first: Hlc,
    /// The peers without whose answers the bound is unknown.
    required: NodeSet,
    answers: BTreeMap<NodeId, Answers>,
    next_round: Micros,
}

impl Survey {
    pub(super) fn new(config: CoordinatorConfig, nonce: u32) -> Self {
        let first = Hlc(nonce.into());
        let clock = NodeClock::new(config.node, Epoch(1), first);
        clock.reserved(END);
        let required = required(&config.topology, config.node);
        Self { config, clock, first, required, answers: BTreeMap::new(), next_round: Micros(0) }
    }

    pub(super) fn set_topology(&mut self, topology: Arc<Topology>) {
        self.required = required(&topology, self.config.node);
        self.config.topology = topology;
        // The counts concern other shards, as do the replies that are still to come.
        self.first = self.clock.last();
        let fenced = &self.config.topology.map().fenced;
        self.answers.retain(|node, _| self.required.contains(*node) || fenced.contains(*node));
        for answers in self.answers.values_mut() {
            answers.counts = Settled::default();
        }
    }

    /// The shards of `peer`, without those that a fenced node keeps from collecting garbage and that this node lacks.
    fn ranges_of(&self, peer: NodeId) -> impl Iterator<Item = Range> {
        let topology = &self.config.topology;
        let is_live = |shard: &&Shard| shard.has_voter(self.config.node) || !topology.has_fenced_voter(shard);
        topology.shards().iter().filter(move |shard| shard.has_voter(peer)).filter(is_live).map(|shard| shard.range)
    }

    /// Starts the next round if it is due. Neither request changes a replica's state.
    pub(super) fn ask(&mut self, now: Micros, peers: &NodeSet, out: &mut Effects) {
        if now < self.next_round || peers.is_empty() {
            return;
        }
        self.next_round = now + PAUSE;
        let kind = TxnKind::ExclusiveSyncPoint;
        let shape = TxnShape { domain: Domain::Range, kind, cardinality: Cardinality::Any, ..TxnShape::default() };
        let Some(txn_id) = self.config.new_id((without_wall(now), &self.clock), shape) else { return };
        for peer in peers.iter().filter(|peer| *peer != self.config.node) {
            let close = Verb::Close(Close { ranges: Vec::new(), bound: END });
            let settle = Verb::Settle(Settle::new(self.ranges_of(peer).collect(), END));
            for verb in [close, settle] {
                let message = Message::Request(Request { txn_id, scope: Scope::nowhere(), verb });
                out.push(Effect::Send { to: [peer].into_iter().collect(), message });
            }
        }
    }

    /// Whether `id` is that of a request of the survey.
    pub(super) fn has_asked(&self, id: TxnId) -> bool {
        id.kind().is_sync_point() && self.first < id.hlc() && id.hlc() <= self.clock.last()
    }

    /// Takes a reply of `from`.
    pub(super) fn on_reply(&mut self, now: Micros, from: NodeId, verb: ReplyVerb) {
        let answers = self.answers.entry(from).or_default();
        match verb {
            ReplyVerb::Closed(closed) => {
                lower(&mut answers.issued, closed.bound);
                answers.time = Hlc(closed.bound.0.saturating_sub(RESERVATION.0));
            }
            ReplyVerb::Settled(counts) => {
                lower(&mut answers.recorded, recorded_before(&counts, self.config.period));
                answers.counts = counts;
            }
            _ => return,
        }
        answers.heard_at = now;
    }

    /// The bound, and the node whose answer determines it. `None` until all required peers have answered.
    pub(super) fn bound(&self) -> Option<(NodeId, Hlc)> {
        if self.required.iter().any(|node| self.answers.get(&node).and_then(Answers::bound).is_none()) {
            return None;
        }
        let mut fenced = self.config.topology.map().fenced.iter().filter(|node| *node != self.config.node);
        let has_all_fenced = fenced.all(|node| self.answers.get(&node).and_then(Answers::bound).is_some());
        let margin = if has_all_fenced { Micros(0) } else { self.config.fenced_lead };
        let bounds = self.answers.iter().filter_map(|(node, answers)| {
            let unheard = Hlc(answers.issued?.0.saturating_add(margin.0));
            Some((*node, answers.bound()?.max(unheard)))
        });
        Some(bounds.max_by_key(|(_, bound)| *bound).unwrap_or((self.config.node, Hlc(1))))
    }

    fn of_required(&self) -> impl Iterator<Item = (NodeId, &Answers)> {
        self.required.iter().filter_map(|node| Some((node, self.answers.get(&node)?)))
    }

    /// The required peer with the slowest clock, and its latest reading.
    pub(super) fn slowest(&self) -> (NodeId, Hlc) {
        let times = self.of_required().map(|(node, answers)| (node, answers.time));
        times.min_by_key(|(_, time)| *time).unwrap_or((self.config.node, Hlc(0)))
    }

    /// The required peers that have not answered, or have ceased to.
    pub(super) fn silent(&self, now: Micros) -> NodeSet {
        let is_heard = |answers: &Answers| answers.bound().is_some() && now < answers.heard_at + SILENCE_MAX;
        self.required.iter().filter(|node| !self.answers.get(node).is_some_and(is_heard)).collect()
    }

    /// The required peers that have not reported a GC watermark of `bound` in all their shards.
    pub(super) fn watermarks_below(&self, bound: Hlc) -> NodeSet {
        let has_reached = |node| self.answers.get(&node).is_some_and(|answers| answers.counts.gc_before >= bound);
        self.required.iter().filter(|node| !has_reached(*node) && self.ranges_of(*node).next().is_some()).collect()
    }

    /// The required peer with the most unfinished transactions below `bound`, and their number, counted once per key.
    pub(super) fn most_unfinished(&self, bound: Hlc) -> Option<(NodeId, u64)> {
        let end = bound.0 / self.config.period.0;
        let open = |counts: &Settled| counts.periods.iter().filter(|of| of.number < end).map(|of| of.open).sum();
        let counts = self.of_required().map(|(node, answers)| (node, open(&answers.counts)));
        counts.filter(|(_, count)| *count > 0).max_by_key(|(_, count)| *count)
    }
}

fn lower(known: &mut Option<Hlc>, answer: Hlc) {
    *known = Some(known.map_or(answer, |known| known.min(answer)));
}

/// The members that are not fenced, and all replicas of the shards of `node`.
fn required(topology: &Topology, node: NodeId) -> NodeSet {
    let owners: NodeSet = topology.nodes().iter().map(|(owner, _)| *owner).collect();
    let mut required = owners.union(&topology.voters()).without(&topology.map().fenced);
    for set in topology.replica_sets().iter().filter(|set| set.nodes.contains(node)) {
        required = required.union(&set.nodes);
    }
    required.remove(node);
    required
}

/// A time above every transaction that is unfinished, applied or garbage-collected according to `counts`.
fn recorded_before(counts: &Settled, period: Micros) -> Hlc {
    let used = counts.periods.iter().filter(|of| of.open > 0 || of.applied > 0);
    let ends = used.map(|of| Hlc(of.number.saturating_add(1).saturating_mul(period.0)));
    let watermarks = counts.ahead.iter().map(|(_, watermark)| *watermark);
    ends.chain(watermarks).fold(counts.gc_before, Hlc::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::{Closed, Period};
    use protocol::{Replicas, ShardMap};

    const SECOND: u64 = 1_000_000;

    fn survey_of_node_1() -> Survey {
        let nodes: Vec<_> = (1..=3).map(NodeId).zip(Topology::even_tokens(3)).collect();
        Survey::new(CoordinatorConfig::new(NodeId(1), Arc::new(Topology::ring(Epoch(1), &nodes).unwrap())), 7)
    }

    fn answer(survey: &mut Survey, node: u32, clock: u64, periods: &[Period]) {
        let closed = ReplyVerb::Closed(Closed { bound: Hlc(clock * SECOND) });
        let settled = ReplyVerb::Settled(Settled { periods: periods.to_vec(), ..Settled::default() });
        for verb in [closed, settled] {
            survey.on_reply(Micros(0), NodeId(node), verb);
        }
    }

    #[test]
    fn the_bound_is_the_highest_reservation_once_every_member_has_answered() {
        let mut survey = survey_of_node_1();
        answer(&mut survey, 2, 100, &[]);
        assert_eq!((survey.bound(), survey.silent(Micros(0))), (None, [NodeId(3)].into_iter().collect()));
        answer(&mut survey, 3, 105, &[]);
        answer(&mut survey, 3, 106, &[]);
        assert_eq!(survey.bound(), Some((NodeId(3), Hlc(105 * SECOND))));
    }

    #[test]
    fn an_id_ahead_of_all_clocks_counts_until_it_is_invalidated() {
        let mut survey = survey_of_node_1();
        let period = Period { number: 9000, ..Period::default() };
        answer(&mut survey, 2, 100, &[Period { open: 1, ..period }]);
        answer(&mut survey, 3, 101, &[]);
        assert_eq!(survey.bound(), Some((NodeId(2), Hlc(9001 * SECOND))));
        answer(&mut survey, 2, 102, &[period]);
        assert_eq!(survey.bound(), Some((NodeId(3), Hlc(101 * SECOND))));
    }

    #[test]
    fn the_bound_covers_the_ids_of_a_fenced_node_that_does_not_answer() {
        let mut survey = survey_of_node_1();
        let fenced = NodeSet::from_iter([NodeId(3)]);
        let replicas = Replicas { fenced: fenced.clone(), ..Replicas::of((1..=3).map(NodeId).collect()) };
        let shards = vec![Shard::new(Range::whole(3), replicas)];
        let map = ShardMap { fenced, shards, ..survey.config.topology.map().clone() };
        survey.set_topology(Arc::new(Topology::new(map).unwrap()));
        answer(&mut survey, 2, 100, &[]);
        assert_eq!(survey.bound(), Some((NodeId(2), Hlc(110 * SECOND))));
        answer(&mut survey, 3, 104, &[]);
        assert_eq!(survey.bound(), Some((NodeId(3), Hlc(104 * SECOND))));
    }
}
