//! Coordinates a range read: a quorum of every shard names the recent writes, and then one replica of each shard reads.
//!
//! The two rounds are those of an ephemeral read, for many keys at once. If a reader fails, the partitions are only
//! listed, and the client reads each of them.

use super::list::{ListingKeys, end};
use super::subject::{Round, Subject};
use super::suspects::Prospect;
use super::{Env, Phase, Transition};
use protocol::message::{
    GetRangeDeps, KeysListed, ListKeys, ListedWithDeps, RangeDeps, RangeRead, ReadRange, ReplyVerb, Verb,
};
use protocol::{Blob, Hooks, Key, Micros, Mutant, NodeId, NodeSet, NotApplied, Range, RoutingKey};
use std::collections::BTreeMap;

/// The readers get this many times `rpc_timeout`, because a cold disk takes long for a range.
const READ_TIMEOUT_FACTOR: u64 = 4;

/// The phase that collects deps and then rows.
#[derive(Debug)]
pub(super) struct ReadingRange {
    pub(super) list: ListKeys,
    pub(super) body: Blob,
    /// The partitions that an index has listed. No others are read.
    listed: Option<KeysListed>,
    round: Round,
    named: RangeDeps,
    /// The readers that have not replied. It is empty during the first round.
    readers: NodeSet,
    found: RangeRead,
}

impl ReadingRange {
    pub(super) fn start<H: Hooks>(
        subject: &Subject,
        env: &mut Env<'_, H>,
        list: ListKeys,
        body: Blob,
        listed: Option<KeysListed>,
    ) -> Phase {
        let keys = listed.as_ref().map(|listed| listed.keys.clone()).unwrap_or_default();
        let verb = Verb::GetRangeDeps(GetRangeDeps { list: Box::new(list.clone()), keys });
        Phase::Range(Box::new(Self {
            list,
            body,
            listed,
            round: Round::start(subject, env, subject.groups.clone(), verb),
            named: RangeDeps::default(),
            readers: NodeSet::new(),
            found: RangeRead::default(),
        }))
    }

    /// Skips the first round, because the `round` of the listing has named the writes at all of its keys.
    pub(super) fn after_listing<H: Hooks>(
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        (list, body): (ListKeys, Blob),
        round: Round,
        ListedWithDeps { listed, deps }: ListedWithDeps,
    ) -> Transition {
        let mut phase = Self {
            list,
            body,
            listed: Some(listed),
            round,
            named: RangeDeps { deps, through: None },
            readers: NodeSet::new(),
            found: RangeRead::default(),
        };
        match phase.read(subject, env) {
            Transition::Stay => Transition::Enter(Phase::Range(Box::new(phase))),
            ended => ended,
        }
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
        let is_first_round = self.readers.is_empty();
        match verb {
            ReplyVerb::RangeDeps(named) if is_first_round && !self.round.tracker.has(from) => {
                self.round.tracker.succeed(from);
                self.named = std::mem::take(&mut self.named).join(named);
                if self.round.tracker.is_reached() {
                    return self.read(subject, env);
                }
            }
            ReplyVerb::Unavailable(_) if is_first_round => {
                self.round.tracker.fail(from);
                if self.round.tracker.is_impossible() {
                    return end(subject, env, Err(NotApplied::Unavailable));
                }
            }
            ReplyVerb::RangeRead(found) if self.readers.contains(from) => {
                self.readers.remove(from);
                self.found = std::mem::take(&mut self.found).join(found);
                if self.readers.is_empty() {
                    let found = std::mem::take(&mut self.found).up_to(self.named.through.take());
                    return end(subject, env, Ok(found));
                }
            }
            ReplyVerb::Unavailable(_) if self.readers.contains(from) => return self.only_list(subject, env),
            _ => {}
        }
        Transition::Stay
    }

    /// Stops waiting for a reader that has become unreachable.
    pub(super) fn on_suspicions<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.readers.count_in(&env.laggards.suspicions().unreachable) > 0 {
            return self.only_list(subject, env);
        }
        Transition::Stay
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if !self.readers.is_empty() {
            return self.only_list(subject, env);
        }
        if self.round.repeat(subject, env) { Transition::Stay } else { end(subject, env, Err(NotApplied::Unavailable)) }
    }

    /// Starts the second round.
    fn read<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if env.hooks.mutant(Mutant::RangeReadPassesDeps) {
            self.named.through = None;
        }
        if let Some(listed) = self.listed.as_ref().filter(|listed| !listed.is_all) {
            self.named.through = listed.keys.last().cloned();
        }
        let Some(assigned) = self.assign(subject, env) else { return self.only_list(subject, env) };
        for (node, ranges) in assigned {
            let mut read = ReadRange {
                condition: None,
                list: Box::new(self.list.clone()),
                ranges,
                keys: Vec::new(),
                named: RangeDeps { through: self.named.through.clone(), ..RangeDeps::default() },
                body: self.body.clone(),
            };
            if let Some(listed) = &self.listed {
                read.keys = listed.keys.iter().filter(|key| read.takes(key)).cloned().collect();
                if read.keys.is_empty() {
                    continue;
                }
            }
            read.named.deps = self.named.deps.slice(|key: &Key| read.takes(key));
            self.readers.insert(node);
            self.round.send_to(subject, env, node, Verb::ReadRange(read));
        }
        if self.readers.is_empty() {
            return self.only_list(subject, env);
        }
        self.round.due = env.now.mono + Micros(env.config.rpc_timeout.0 * READ_TIMEOUT_FACTOR);
        Transition::Stay
    }

    /// Divides the range among few readers, preferably this node and those that have just replied. Returns `None` if a
    /// shard has no reader.
    fn assign<H>(&self, subject: &Subject, env: &Env<'_, H>) -> Option<BTreeMap<NodeId, Vec<Range>>> {
        let whole = self.list.range;
        let is_wanted = |range: &Range| {
            let start = range.start.map(|token| RoutingKey { group: range.group, token });
            self.list.after.as_ref().is_none_or(|after| after.routing <= range.last())
                && self.named.through.as_ref().is_none_or(|last| start < Some(last.routing))
        };
        let mut assigned: BTreeMap<NodeId, Vec<Range>> = BTreeMap::new();
        for (_, shard) in env.config.topology.shards_in(whole).filter(|(_, shard)| is_wanted(&shard.range)) {
            let range =
                Range { start: shard.range.start.max(whole.start), end: shard.range.end.min(whole.end), ..whole };
            let readers = shard.nodes().iter().filter(|node| shard.has_reader(*node)).collect();
            let blamed = env.config.topology.blames().within(shard.range);
            let rank = |node: &NodeId| {
                (
                    env.prospect(*node) == Prospect::Unreachable && !self.round.tracker.has(*node),
                    blamed.contains(*node),
                    env.prospect(*node),
                    env.laggards.distances().to(*node),
                    !self.round.tracker.has(*node),
                    *node != env.config.node,
                    !assigned.contains_key(node),
                )
            };
            let reader = env.by_preference(&readers, &[], subject.txn_id).into_iter().min_by_key(rank)?;
            let ranges = assigned.entry(reader).or_default();
            match ranges.last_mut() {
                Some(last) if Some(last.end) == range.start => last.end = range.end,
                _ => ranges.push(range),
            }
        }
        Some(assigned)
    }

    fn only_list<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        match self.listed.take() {
            Some(listed) => end(subject, env, Ok(listed.into())),
            None => Transition::Enter(ListingKeys::start(subject, env, self.list.clone(), None, false)),
        }
    }
}
