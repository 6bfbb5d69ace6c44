//! Sync points advance the GC watermark. All replicas of some shards stop admitting transactions below a bound, compare
//! what they have applied, and garbage-collect the periods on which they agree.
//!
//! A sync point needs neither consensus nor recovery. An interrupted one has only raised the admission watermark, and
//! the next one continues. See `docs/protocol.md`.

use super::subject::{Round, Subject};
use super::{Env, Step};
use protocol::message::{Close, Forget, Missed, Period, Recount, Recounted, ReplyVerb, Settle, Settled, Verb};
use protocol::{Hlc, Hooks, Key, Micros, Mutant, NodeId, Note, Range, TxnId};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum periods compared transaction by transaction in one sync point.
const RECOUNTED_MAX: usize = 64;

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

/// The state of one sync point.
#[derive(Debug)]
pub(super) struct SyncPoint {
    ranges: Vec<Range>,
    bound: Hlc,
    asked: SyncRound,
    round: Round,
}

impl SyncPoint {
    /// Starts a sync point for `ranges` below `bound`, which must be a multiple of the period length.
    pub(super) fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, ranges: Vec<Range>, bound: Hlc) -> Self {
        let close = Verb::Close(Close { ranges: ranges.clone(), bound });
        let round = Round::start(subject, env, subject.groups.clone(), close);
        Self { ranges, bound, asked: SyncRound::Close, round }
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
    ) -> Step {
        match (&mut self.asked, verb) {
            (SyncRound::Close, ReplyVerb::Closed(closed)) => {
                let length = env.config.period.0;
                self.bound = self.bound.min(Hlc(closed.bound.0 - closed.bound.0 % length));
            }
            (SyncRound::Settle(heard), ReplyVerb::Settled(counts)) => drop(heard.insert(from, counts)),
            (SyncRound::Recount(heard), ReplyVerb::Recounted(recounted)) => drop(heard.insert(from, recounted)),
            _ => return Step::Stay,
        }
        self.round.tracker.succeed(from);
        let is_content = env.hooks.mutant(Mutant::SettledByOne);
        if !self.round.tracker.missing().is_empty() && !is_content {
            return Step::Stay;
        }
        match std::mem::replace(&mut self.asked, SyncRound::Close) {
            SyncRound::Close => {
                let settle = Verb::Settle(Settle { ranges: self.ranges.clone(), bound: self.bound });
                self.ask(subject, env, SyncRound::Settle(BTreeMap::new()), settle)
            }
            SyncRound::Settle(heard) => self.compare(subject, env, &heard),
            SyncRound::Recount(heard) => {
                send_missed(subject, env, &heard);
                Step::End
            }
        }
    }

    /// Resends the round, or abandons the sync point. Garbage collection needs a reply from every replica.
    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Step {
        if self.round.repeat(subject, env) { Step::Stay } else { Step::End }
    }

    fn ask<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, asked: SyncRound, verb: Verb) -> Step {
        self.asked = asked;
        self.round = Round::start(subject, env, subject.groups.clone(), verb);
        Step::Stay
    }

    /// Advances the GC watermark up to the first period that has open transactions or differs between replicas.
    fn compare<H: Hooks>(
        &mut self,
        subject: &Subject,
        env: &mut Env<'_, H>,
        heard: &BTreeMap<NodeId, Settled>,
    ) -> Step {
        let length = env.config.period.0;
        let gc_before = heard.values().map(|one| one.gc_before).max().unwrap_or_default();
        let first = gc_before.0 / length;
        let mut numbers: BTreeSet<u64> = BTreeSet::new();
        for one in heard.values() {
            numbers.extend(one.periods.iter().map(|period| period.number).filter(|number| *number >= first));
        }
        let at = |one: &Settled, number: u64| {
            let place = one.periods.binary_search_by_key(&number, |period| period.number);
            place.map_or(Period { number, ..Period::default() }, |place| one.periods[place])
        };
        let differs = |number: &u64| {
            let mut all = heard.values().map(|one| at(one, *number));
            let first = all.next().unwrap_or_default();
            first.open > 0 || all.any(|other| other != first)
        };
        let obstacles: Vec<u64> = numbers.into_iter().filter(differs).collect();
        let bound = obstacles.first().map_or(self.bound, |number| Hlc(number * length));
        if bound > Hlc(0) && heard.values().any(|one| one.gc_before < bound) {
            env.note(Note::Settled);
            env.send(subject.replicas(), subject.request(Verb::Forget(Forget { ranges: self.ranges.clone(), bound })));
        }
        let is_over = |number: &u64| heard.values().all(|one| at(one, *number).open == 0);
        // A replica that was down differs in many periods, so list several instead of only the first.
        let periods: Vec<u64> = obstacles.into_iter().filter(is_over).take(RECOUNTED_MAX).collect();
        if periods.is_empty() {
            return Step::End;
        }
        env.note(Note::Recounted);
        let recount = Verb::Recount(Recount { ranges: self.ranges.clone(), periods });
        self.ask(subject, env, SyncRound::Recount(BTreeMap::new()), recount)
    }
}

/// Sends each replica the ids that other replicas have applied and it has not.
fn send_missed<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, heard: &BTreeMap<NodeId, Recounted>) {
    let sets: BTreeMap<NodeId, BTreeSet<&(Key, TxnId)>> =
        heard.iter().map(|(node, one)| (*node, one.applied.iter().collect())).collect();
    let all: BTreeSet<&(Key, TxnId)> = sets.values().flatten().copied().collect();
    for (node, own) in &sets {
        let applied: Vec<(Key, TxnId)> = all.difference(own).map(|missed| (*missed).clone()).collect();
        if !applied.is_empty() {
            env.send([*node].into_iter().collect(), subject.request(Verb::Missed(Missed { applied })));
        }
    }
}
