//! Prepares *moments* for local reads: snapshots that near replicas can serve without a message to another region.
//!
//! While a table gets local reads, the nearest replicas pin its rows at the start of each period, T. Four times a period
//! the coordinator *surveys* the replicas. Each raises its vote floor to the last T, and tallies its transactions with a
//! lower id.
//!
//! - **Completeness.** Take replicas that suffice for the feed, and have finished all those transactions. One of them has
//!   applied each write that ever commits below T. A near replica with the same tally has therefore applied them all, and
//!   is a *holder* of the moment. This is the check of named writes in an ordinary snapshot, made once for all keys.
//! - **Age.** The replies also have the replicas' highest time. If that is below T, the moment has every transaction that
//!   was acknowledged before the survey was sent. The age counts from then, by the monotonic clock. A wrong clock can
//!   therefore make a moment useless, but never make it seem newer.
//!
//! A transaction that cannot finish stops new moments in its replication group, and reads then go the ordinary way.

use crate::Point;
use crate::poll::{message, request_id};
use feed::Env;
use feed::coverage::{self, Keys};
use protocol::message::{Reply, ReplyVerb, SnapshotId, SnapshotReply, SnapshotStep, Survey, Surveyed};
use protocol::{Blames, Epoch, Hlc, Hooks, Micros, Mutant, NodeId, NodeSet, Now, Range, Shard, TableId, TxnId};
use std::collections::{BTreeMap, VecDeque};

/// The surveys of each period.
const SURVEYS: u64 = 4;

/// A table's moments end when it has had no local read for this many periods, and no read's bound is still running.
const WANTED_PERIODS: u64 = 60;

/// The most surveys of a group that are in flight, and the most whose highest time is remembered.
const ROUNDS_MAX: usize = 16;
const MARKS_MAX: usize = 64;

/// The most moments of a group that are kept for new reads, which may still be starting on an earlier one.
const RECENT_MAX: usize = 3;

/// The most moments that a node keeps for further pages.
const PAGED_MAX: usize = 32;

/// The tables of one statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    /// Their replication group.
    pub group: u8,
    /// Each with a digest of its definition. A moment from before a change is not used.
    pub tables: Vec<(TableId, u64)>,
}

/// A moment that is ready for a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Recent {
    /// Its id and time.
    pub point: Point,
    /// The moment's age. The moment has every transaction that was acknowledged longer ago.
    pub age: Micros,
}

struct Demand {
    digest: u64,
    began: Micros,
    until: Micros,
    /// Every write that was acknowledged before `began`, such as those that built a view, is below this time.
    since: Option<Hlc>,
}

#[derive(Default)]
struct Moment {
    at: Hlc,
    /// Those that all holders have pinned.
    tables: Vec<TableId>,
    /// The replica sets in whose shards a node has had the right tally, in the current topology.
    matches: Vec<(NodeId, NodeSet)>,
    holders: NodeSet,
    /// Whether each shard has a holder.
    is_complete: bool,
    /// The nodes that were blamed in the group when the moment became complete, and that it therefore does not rely on.
    blamed: NodeSet,
    /// The time before which every acknowledged transaction is in the moment.
    fresh_at: Option<Micros>,
}

struct Round {
    id: TxnId,
    sent: Micros,
    at: Option<Hlc>,
    tables: Vec<TableId>,
    answers: BTreeMap<NodeId, Surveyed>,
    has_news: bool,
    has_mark: bool,
}

/// The state of one replication group.
#[derive(Default)]
struct Group {
    demands: BTreeMap<TableId, Demand>,
    reshaped: Epoch,
    due: Micros,
    rounds: VecDeque<Round>,
    /// When a survey was sent, and the highest time in its replies.
    marks: VecDeque<(Micros, Hlc)>,
    /// Oldest first.
    moments: Vec<Moment>,
}

/// The state machine of one node. Nothing of it is stored.
pub struct Moments {
    period: Micros,
    groups: BTreeMap<u8, Group>,
    /// The moments whose reads have further pages, each with the time until which it is kept.
    paged: BTreeMap<Hlc, Micros>,
}

impl Moments {
    /// `period` is that of the stores' ledgers.
    pub const fn new(period: Micros) -> Self {
        Self { period, groups: BTreeMap::new(), paged: BTreeMap::new() }
    }

    /// Whether no table has had a local read lately. [`Self::advance`] then does nothing.
    pub fn is_idle(&self) -> bool {
        self.groups.is_empty()
    }

    /// The newest moment of the `wanted` tables, if it is at most `within` old. Further ones are made from now on.
    pub fn find(
        &mut self,
        now: Now,
        (wanted, within): (&Wanted, Micros),
        blames: &Blames,
        hooks: &impl Hooks,
    ) -> Option<Recent> {
        let group = self.groups.entry(wanted.group).or_default();
        let until = now.mono + within.max(Micros(WANTED_PERIODS * self.period.0));
        let mut since = Some(Hlc(0));
        for &(table, digest) in &wanted.tables {
            let new = || Demand { digest, began: now.mono, until, since: None };
            let demand = group.demands.entry(table).or_insert_with(new);
            if demand.digest != digest {
                *demand = new();
            }
            demand.until = demand.until.max(until);
            since = since.zip(demand.since).map(|(one, other)| one.max(other));
        }
        let has_tables = |moment: &Moment| wanted.tables.iter().all(|(table, _)| moment.tables.contains(table));
        let moment = group.moments.iter().rfind(|moment| moment.is_complete && has_tables(moment))?;
        if blames.within(Range::whole(wanted.group)).without(&moment.blamed).count_in(&moment.holders) > 0 {
            return None;
        }
        // Values expire by the moment's time, so that counts too.
        let mut age = now.wall - Micros(moment.at.0);
        if !hooks.mutant(Mutant::LocalReadTrustsClock) {
            age = age.max(now.mono - moment.fresh_at.filter(|_| since.is_some_and(|since| since <= moment.at))?);
        }
        (age <= within).then_some(Recent { point: Point { id: SnapshotId::of_moment(moment.at), at: moment.at }, age })
    }

    /// The replicas that are known to have all writes of `group` below `at`.
    pub fn holders(&self, group: u8, at: Hlc) -> NodeSet {
        let moment = self.groups.get(&group).and_then(|group| group.moments.iter().find(|moment| moment.at == at));
        moment.map(|moment| moment.holders.clone()).unwrap_or_default()
    }

    /// Keeps the moment with the time `at` for a further page.
    pub fn keep(&mut self, at: Hlc, until: Micros) {
        self.paged.insert(at, until);
        if self.paged.len() > PAGED_MAX
            && let Some((&first_due, _)) = self.paged.iter().min_by_key(|(_, until)| **until)
        {
            self.paged.remove(&first_due);
        }
    }

    /// Stops making moments of the tables that are no longer transactional.
    pub fn retain_tables(&mut self, is_transactional: impl Fn(TableId) -> bool) {
        for group in self.groups.values_mut() {
            group.demands.retain(|table, _| is_transactional(*table));
        }
    }

    /// Takes a reply. One to another request is ignored.
    pub fn take(&mut self, from: NodeId, reply: Reply) {
        let mut rounds = self.groups.values_mut().flat_map(|group| &mut group.rounds);
        if let Some(round) = rounds.find(|round| round.id == reply.txn_id)
            && let ReplyVerb::SnapshotReply(SnapshotReply::Surveyed(answer)) = reply.verb
        {
            round.answers.insert(from, answer);
            round.has_news = true;
        }
    }

    /// Whether replies with this id still count.
    pub fn awaits(&self, id: TxnId) -> bool {
        self.groups.values().flat_map(|group| &group.rounds).any(|round| round.id == id)
    }

    /// The longest time between two calls of [`Self::advance`].
    pub const fn interval(&self) -> Micros {
        Micros(self.period.0 / SURVEYS / 2)
    }

    /// Call it after each reply, and at the [interval](Self::interval).
    pub fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>) {
        let now = env.now.mono;
        self.paged.retain(|_, until| now < *until);
        for (number, group) in &mut self.groups {
            group.demands.retain(|_, demand| now < demand.until);
            let shards = Vec::from_iter(env.topology.shards_in(Range::whole(*number)).map(|(_, shard)| shard));
            if shards.is_empty() || group.demands.is_empty() {
                group.demands.clear();
                continue;
            }
            if group.reshaped != env.topology.reshaped() {
                group.reshaped = env.topology.reshaped();
                group.rounds.clear();
                for moment in &mut group.moments {
                    moment.matches.clear();
                }
            }
            group.evaluate(&shards, env);
            group.drop_old_moments(&self.paged);
            if now >= group.due {
                group.due = now + Micros(self.period.0 / SURVEYS);
                group.survey(*number, &shards, self.period, &self.paged, env);
            }
        }
        self.groups.retain(|_, group| !group.demands.is_empty());
    }
}

/// The replicas of `shard` that are up and that no check has blamed.
fn able_readers<H>(shard: &Shard, env: &Env<'_, H>) -> NodeSet {
    let blamed = env.topology.blames().within(shard.range);
    shard
        .nodes()
        .iter()
        .filter(|node| shard.has_reader(*node) && env.nodes.contains(node) && !blamed.contains(*node))
        .collect()
}

impl Group {
    fn survey<H>(
        &mut self,
        group: u8,
        shards: &[&Shard],
        period: Micros,
        paged: &BTreeMap<Hlc, Micros>,
        env: &mut Env<'_, H>,
    ) {
        let Some(id) = request_id(env) else { return };
        let mut asked = NodeSet::new();
        let mut nearest = NodeSet::new();
        for shard in shards {
            asked = asked.union(&coverage::deciders(shard));
            let readers = able_readers(shard, env);
            nearest = nearest.union(&readers.without(&env.distances.beyond(env.distances.to_nearest(&readers, 1))));
        }
        // A request with a lower id that arrives after the floor has risen loses the fast path.
        let delayed = env.clock.read(env.now).0.saturating_sub(period.0 / SURVEYS + env.distances.farthest().0);
        let at = Hlc(delayed - delayed % period.0.max(1));
        let is_known = self
            .moments
            .iter()
            .any(|moment| moment.at == at && moment.is_complete && nearest.without(&moment.holders).is_empty());
        let at = (!is_known).then_some(at);
        let tables = Vec::from_iter(self.demands.keys().copied());
        let mut kept = Vec::from_iter(paged.keys().copied());
        kept.extend(self.moments.iter().rfind(|moment| moment.is_complete).map(|moment| moment.at));
        for node in asked.iter().filter(|node| env.nodes.contains(node)) {
            let mut survey = Survey { group, at, tables: Vec::new(), kept: Vec::new() };
            if nearest.contains(node) {
                survey.tables.clone_from(&tables);
                survey.kept.clone_from(&kept);
            }
            env.out.push((node, message(id, SnapshotId::of_moment(Hlc(0)), SnapshotStep::Survey(survey))));
        }
        if self.rounds.len() == ROUNDS_MAX {
            self.rounds.pop_front();
        }
        let answers = BTreeMap::new();
        self.rounds.push_back(Round { id, sent: env.now.mono, at, tables, answers, has_news: false, has_mark: false });
    }

    fn evaluate<H: Hooks>(&mut self, shards: &[&Shard], env: &Env<'_, H>) {
        let mut rounds = std::mem::take(&mut self.rounds);
        for round in rounds.iter_mut().filter(|round| round.has_news) {
            round.has_news = false;
            let answered = round.answers.keys().copied().collect();
            if !shards.iter().all(|shard| coverage::suffices(shard, Keys::All, &answered, env.hooks)) {
                continue;
            }
            if !std::mem::replace(&mut round.has_mark, true) {
                self.mark(round);
            }
            if let Some(at) = round.at {
                self.find_holders(at, round, shards, env);
            }
        }
        self.rounds = rounds;
        for moment in &mut self.moments {
            let below = self.marks.iter().filter(|(_, highest)| *highest < moment.at);
            moment.fresh_at = moment.fresh_at.max(below.map(|(sent, _)| *sent).max());
        }
    }

    fn mark(&mut self, round: &Round) {
        let highest = round.answers.values().map(|answer| answer.highest).max().unwrap_or_default();
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back((round.sent, highest));
        for demand in self.demands.values_mut().filter(|demand| demand.began <= round.sent) {
            demand.since.get_or_insert(Hlc(highest.0 + 1));
        }
    }

    fn find_holders<H: Hooks>(&mut self, at: Hlc, round: &Round, shards: &[&Shard], env: &Env<'_, H>) {
        let index = self.moments.partition_point(|moment| moment.at < at);
        if self.moments.get(index).is_none_or(|moment| moment.at != at) {
            let tables = round.tables.clone();
            let moment = Moment { at, tables, ..Moment::default() };
            self.moments.insert(index, moment);
        }
        let moment = &mut self.moments[index];
        for (&node, answer) in round.answers.iter().filter(|(_, answer)| answer.is_pinned) {
            if moment.holders.contains(node) {
                continue;
            }
            moment.tables.retain(|table| round.tables.contains(table));
            for (replicas, tally) in answer.tallies.iter().filter(|(_, tally)| tally.open == 0) {
                let is_same = |other: &Surveyed| {
                    other.is_closed && other.tally(replicas) == Some(*tally)
                        || env.hooks.mutant(Mutant::LocalReadSkipsComparison)
                };
                let same = round.answers.iter().filter(|(_, other)| is_same(other)).map(|(node, _)| *node).collect();
                let mut of_replicas = shards.iter().filter(|shard| shard.nodes() == replicas);
                let found = (node, replicas.clone());
                if !moment.matches.contains(&found)
                    && of_replicas.all(|shard| coverage::suffices(shard, Keys::All, &same, env.hooks))
                {
                    moment.matches.push(found);
                }
            }
            if answer.tallies.iter().all(|(replicas, _)| moment.matches.contains(&(node, replicas.clone()))) {
                moment.holders.insert(node);
            }
        }
        if shards.iter().all(|shard| able_readers(shard, env).count_in(&moment.holders) > 0) {
            let blames = env.topology.blames();
            moment.is_complete = true;
            moment.blamed = shards.iter().fold(NodeSet::new(), |all, shard| all.union(&blames.within(shard.range)));
        }
    }

    fn drop_old_moments(&mut self, paged: &BTreeMap<Hlc, Micros>) {
        let times = self.moments.iter().rev().filter(|moment| moment.is_complete).map(|moment| moment.at);
        let recent = Vec::from_iter(times.take(RECENT_MAX));
        let is_surveyed = |at: Hlc| self.rounds.iter().any(|round| round.at == Some(at));
        self.moments
            .retain(|moment| recent.contains(&moment.at) || paged.contains_key(&moment.at) || is_surveyed(moment.at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_serves_no_read_once_its_holder_is_blamed() {
        let table = TableId(64);
        let wanted = Wanted { group: 3, tables: [(table, 0)].into_iter().collect() };
        let mut moments = Moments::new(Micros::from_secs(1));
        let now = Now { mono: Micros(5), wall: Micros(5) };
        let find = |moments: &mut Moments, blames: &Blames| {
            moments.find(now, (&wanted, Micros::from_secs(9)), blames, &protocol::NoHooks).is_some()
        };
        let mut blames = Blames::default();
        assert!(!find(&mut moments, &blames));
        let group = moments.groups.get_mut(&3).unwrap();
        group.demands.get_mut(&table).unwrap().since = Some(Hlc(0));
        let holders = [NodeId(1)].into_iter().collect();
        let fresh_at = Some(now.mono);
        group.moments.push(Moment { tables: vec![table], holders, is_complete: true, fresh_at, ..Moment::default() });
        for (node, serves) in [(2, true), (1, false)] {
            blames.add(NodeId(node), table, protocol::Blame { group: 3, rows: None, since: Epoch(1) });
            assert_eq!(find(&mut moments, &blames), serves);
        }
    }

    #[test]
    fn moments_are_wanted_for_a_minute_or_the_longest_bound() {
        let mut moments = Moments::new(Micros::from_secs(1));
        let wanted = Wanted { group: 3, tables: vec![(TableId(1), 0)] };
        let now = Now { mono: Micros(0), wall: Micros(0) };
        for (within, until) in [(5, 60), (3600, 3600), (5, 3600)] {
            moments.find(now, (&wanted, Micros::from_secs(within)), &Blames::default(), &protocol::NoHooks);
            assert_eq!(moments.groups[&3].demands[&TableId(1)].until, Micros::from_secs(until));
        }
    }
}
