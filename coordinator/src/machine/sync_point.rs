//! Sync points advance the GC watermark. All replicas of some shards stop admitting transactions below a bound, compare
//! what they have applied, and garbage-collect the periods on which they agree.
//!
//! A sync point needs neither consensus nor recovery. An interrupted one has only raised the admission watermark, and
//! the next one continues. See `docs/internals/protocol.md`.

use super::subject::{Round, Subject};
use super::{Coordinator, Phase};
use super::{Env, Transition};
use protocol::message::{Close, Forget, Missed, Period, Recount, Recounted, ReplyVerb, Settle, Settled, Verb};
use protocol::{
    Cardinality, Domain, Effects, Epoch, NodeClock, Now, ReplicaSet, Size, TxnKind, TxnShape, VotingGroup, invariant,
};
use protocol::{Hlc, Hooks, Key, Micros, Mutant, NodeId, Note, Range, TxnId};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum periods compared transaction by transaction in one sync point.
const RECOUNTED_MAX: Size = Size::new("recounted periods", 64, 2);

/// The current round of a sync point, with the replies so far.
#[derive(Debug)]
enum SyncRound {
    /// Replicas stop admitting new transactions below the bound.
    Close,
    /// Replicas report their counts for each period.
    Settle(BTreeMap<NodeId, Settled>),
    /// Replicas list the applied transactions of the periods whose counts differ.
    Recount(BTreeMap<NodeId, Recounted>),
}

impl<H: Hooks> Coordinator<H> {
    /// Starts a sync point for each replica set in which this node has the lowest id. A sync point needs every replica,
    /// so no other node has to take over when this one is down.
    pub(super) fn sync_own_shards(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        let sets = self.config.topology.replica_sets().iter();
        let own = sets.filter(|set| set.nodes.iter().next() == Some(self.config.node)).cloned().collect();
        self.sync_to_lag(turn, out, own);
    }

    /// Starts the sync points of the replica sets whose first shard is one of `ranges`.
    pub(super) fn sync_for_peer(&mut self, turn: (Now, &NodeClock), out: &mut Effects, ranges: &[Range]) {
        let sets = self.config.topology.replica_sets().iter();
        let wanted = sets.filter(|set| set.ranges.first().is_some_and(|first| ranges.contains(first)));
        self.sync_to_lag(turn, out, wanted.cloned().collect());
    }

    fn sync_to_lag(&mut self, turn: (Now, &NodeClock), out: &mut Effects, sets: Vec<ReplicaSet>) {
        // Replicas cap a bound from the future at their own time, and would then reject the transactions in flight.
        let reading = turn.1.read(turn.0).0;
        let is_far_ahead = reading > (turn.0.wall + self.config.max_clock_skew).0;
        let time = if is_far_ahead { turn.0.wall.0 } else { reading };
        let past = time.saturating_sub(self.config.sync_point_lag.0);
        self.start_sync_points(turn, out, sets, Hlc(past));
    }

    /// Starts sync points for the shards that overlap `ranges`, without this node.
    pub(super) fn sync_without_self(
        &mut self,
        turn: (Now, &NodeClock),
        out: &mut Effects,
        bound: Hlc,
        ranges: &[Range],
    ) {
        let is_wanted = |range: &Range| ranges.iter().any(|wanted| wanted.meets(range));
        let mut sets = self.config.topology.replica_sets().to_vec();
        sets.retain_mut(|set| {
            set.ranges.retain(is_wanted);
            let was_member = set.nodes.remove(self.config.node);
            was_member && !set.nodes.is_empty() && !set.ranges.is_empty()
        });
        self.start_sync_points(turn, out, sets, bound);
    }

    fn start_sync_points(&mut self, turn: (Now, &NodeClock), out: &mut Effects, sets: Vec<ReplicaSet>, bound: Hlc) {
        let bound = Hlc(bound.0 - bound.0 % self.config.period.0);
        for set in sets {
            let Some(subject) = self.sync_subject(turn, &set) else { return };
            self.open(turn, out, subject, |subject, env| Phase::SyncPoint(SyncPoint::start(subject, env, set, bound)));
        }
    }

    /// Runs only the first round of a sync point, on all nodes and shards, so that no node admits ids up to `id`.
    pub(super) fn close_everywhere(&mut self, turn: (Now, &NodeClock), out: &mut Effects, id: Hlc) {
        let topology = &self.config.topology;
        let ranges = topology.shards().iter().map(|shard| shard.range).collect();
        let set = ReplicaSet { nodes: topology.voters(), generations: Vec::new(), ranges };
        let bound = Hlc((id.0 + 1).next_multiple_of(self.config.period.0));
        let Some(subject) = self.sync_subject(turn, &set) else { return };
        self.open(turn, out, subject, |subject, env| {
            Phase::SyncPoint(SyncPoint { is_for_lookup: true, ..SyncPoint::start(subject, env, set, bound) })
        });
    }

    fn sync_subject(&self, turn: (Now, &NodeClock), set: &ReplicaSet) -> Option<Subject> {
        let domain = Domain::Range;
        let kind = TxnKind::ExclusiveSyncPoint;
        let shape = TxnShape { domain, kind, cardinality: Cardinality::Any, ..TxnShape::default() };
        let id = self.config.new_id(turn, shape)?;
        Some(Subject::range(id, [VotingGroup::of(set.nodes.clone())].into(), None, Micros(u64::MAX)))
    }
}

/// The state of one sync point.
#[derive(Debug)]
pub(super) struct SyncPoint {
    set: ReplicaSet,
    bound: Hlc,
    asked: SyncRound,
    round: Round,
    /// It ends after its first round, because garbage collection would leave the lookup without an answer.
    is_for_lookup: bool,
}

impl SyncPoint {
    /// Starts a sync point for `set` below `bound`, which must be a multiple of the period length.
    pub(super) fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, set: ReplicaSet, bound: Hlc) -> Self {
        invariant!(bound.0.is_multiple_of(env.config.period.0), "replicas compare whole periods");
        let close = Verb::Close(Close { ranges: set.ranges.clone(), bound });
        let round = Round::start(subject, env, subject.groups.clone(), close);
        Self { set, bound, asked: SyncRound::Close, round, is_for_lookup: false }
    }

    pub(super) fn due(&self) -> Micros {
        self.round.due
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        match (&mut self.asked, verb) {
            (SyncRound::Close, ReplyVerb::Closed(closed)) => {
                // A replica closes no further than its own clock, and counts are final only where all have closed.
                let length = env.config.period.0;
                self.bound = self.bound.min(Hlc(closed.bound.0 - closed.bound.0 % length));
            }
            (SyncRound::Settle(heard), ReplyVerb::Settled(counts)) => {
                heard.insert(from, counts);
            }
            (SyncRound::Recount(heard), ReplyVerb::Recounted(recounted)) => {
                heard.insert(from, recounted);
            }
            _ => return Transition::Stay,
        }
        self.round.tracker.succeed(from);
        // A quorum is not enough: a silent replica may still need the records that the others would drop.
        if !self.round.tracker.missing().is_empty() && !env.hooks.mutant(Mutant::SettledByOne) {
            return Transition::Stay;
        }
        match std::mem::replace(&mut self.asked, SyncRound::Close) {
            SyncRound::Close if self.is_for_lookup => {
                // The bound may fall, but a lookup of a later id closes again.
                env.closure.bound = (self.bound, subject.txn_id.epoch());
                Transition::End
            }
            SyncRound::Close => {
                let settle = Verb::Settle(Settle::new(self.set.ranges.clone(), self.bound));
                self.ask(subject, env, SyncRound::Settle(BTreeMap::new()), settle)
            }
            SyncRound::Settle(heard) => self.compare(subject, env, &heard),
            SyncRound::Recount(heard) => {
                send_missed(subject, env, &heard);
                Transition::End
            }
        }
    }

    /// Resends the round, or abandons the sync point. Garbage collection needs a reply from every replica.
    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.round.repeat(subject, env) { Transition::Stay } else { Transition::End }
    }

    fn ask<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, asked: SyncRound, verb: Verb) -> Transition {
        self.asked = asked;
        self.round = Round::start(subject, env, subject.groups.clone(), verb);
        Transition::Stay
    }

    /// Advances the GC watermark up to the first period that has open transactions or differs between replicas.
    fn compare<H: Hooks>(
        &mut self,
        subject: &Subject,
        env: &mut Env<'_, H>,
        heard: &BTreeMap<NodeId, Settled>,
    ) -> Transition {
        let length = env.config.period.0;
        invariant!(
            self.set.nodes.iter().all(|node| heard.contains_key(&node)) || env.hooks.has_mutant(),
            "the GC watermark advances only on the counts of every replica"
        );
        // Any replica's watermark was agreed by all, even if some have missed the message that raised it.
        let gc_before = heard.values().map(|one| one.gc_before).max().unwrap_or_default();
        let first = gc_before.0 / length;
        even_out(subject, env, heard);
        let periods = heard.values().flat_map(|one| &one.periods);
        let keys: BTreeSet<(u64, Epoch)> = periods.map(Period::key).filter(|(number, _)| *number >= first).collect();
        let differs = |key: &&(u64, Epoch)| {
            let voters = heard.iter().filter(|(node, _)| self.set.has_voter(key.1, **node));
            let mut all = voters.map(|(_, one)| one.at(**key));
            let first = all.next().unwrap_or_default();
            first.open > 0 || all.any(|other| other != first)
        };
        let mut obstacles: Vec<u64> = keys.iter().filter(differs).map(|(number, _)| *number).collect();
        obstacles.dedup();
        let bound = obstacles.first().map_or(self.bound, |number| Hlc(number * length));
        if bound > Hlc(0) && heard.values().any(|one| one.gc_before < bound) {
            invariant!(bound.0.is_multiple_of(length), "the GC watermark splits no period");
            env.note(Note::Settled);
            env.send(
                subject.replicas(),
                subject.request(Verb::Forget(Forget { ranges: self.set.ranges.clone(), bound })),
            );
        }
        let is_over = |number: &u64| {
            let mut keys = keys.range((*number, Epoch(0))..(*number + 1, Epoch(0)));
            keys.all(|key| heard.values().all(|one| one.at(*key).open == 0))
        };
        // A replica that was down differs in many periods, so list several instead of only the first.
        let periods: Vec<u64> = obstacles.into_iter().filter(is_over).take(RECOUNTED_MAX.get()).collect();
        if periods.is_empty() {
            return Transition::End;
        }
        env.note(Note::Recounted);
        let recount = Verb::Recount(Recount { ranges: self.set.ranges.clone(), periods });
        self.ask(subject, env, SyncRound::Recount(BTreeMap::new()), recount)
    }
}

/// Passes on the watermarks of ranges that are ahead of the others, so that all replicas count the same transactions.
fn even_out<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, heard: &BTreeMap<NodeId, Settled>) {
    let mut ahead: BTreeMap<Hlc, BTreeSet<Range>> = BTreeMap::new();
    for (range, bound) in heard.values().flat_map(|one| &one.ahead) {
        ahead.entry(*bound).or_default().insert(*range);
    }
    for (bound, ranges) in ahead {
        env.send(subject.replicas(), subject.request(Verb::Forget(Forget { ranges: Vec::from_iter(ranges), bound })));
    }
}

/// Sends each replica the ids that other replicas have applied and it has not.
fn send_missed<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, heard: &BTreeMap<NodeId, Recounted>) {
    let sets: BTreeMap<NodeId, BTreeSet<&(Key, TxnId)>> =
        heard.iter().map(|(node, one)| (*node, one.applied.iter().collect())).collect();
    let all: BTreeSet<&(Key, TxnId)> = sets.values().flatten().copied().collect();
    for (node, own) in &sets {
        let missed = all.difference(own).filter(|(key, id)| env.config.topology.votes(*node, id.epoch(), key));
        let applied: Vec<(Key, TxnId)> = missed.map(|missed| (*missed).clone()).collect();
        if !applied.is_empty() {
            env.send([*node].into_iter().collect(), subject.request(Verb::Missed(Missed { applied })));
        }
    }
}
