//! Lists the keys in a token range by asking a quorum of every shard.
//!
//! A listing is not a transaction: it is not recorded, has no dependents, and can be retried. It sees every write
//! acknowledged before it started, because that write's quorum intersects its own.

use super::range::ReadingRange;
use super::subject::{Round, Subject};
use super::suspects::Prospect;
use super::{Env, Phase, Transition};
use protocol::message::{KeysListed, ListKeys, RangeRead, ReplyVerb, Verb};
use protocol::{Blob, Effect, Hooks, Micros, Mutant, NodeId, NotApplied};

/// The phase that collects key lists.
#[derive(Debug)]
pub(super) struct ListingKeys {
    pub(super) list: ListKeys,
    /// What to run on the listed partitions, if they are many.
    pub(super) body: Option<Blob>,
    round: Round,
    listed: Option<KeysListed>,
}

impl ListingKeys {
    pub(super) fn start<H: Hooks>(
        subject: &Subject,
        env: &mut Env<'_, H>,
        list: ListKeys,
        body: Option<Blob>,
    ) -> Phase {
        let mut round = Round::idle(subject.groups.clone(), env);
        if env.hooks.mutant(Mutant::ListsOneReplica) {
            round.tracker = round.tracker.sparing(usize::MAX / 2);
        }
        Phase::List(Self { round: round.begin(subject, env, Verb::ListKeys(list.clone())), list, body, listed: None })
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
        let listed = match verb {
            // A partial page without a key gives no position to continue from, so it counts as a failure.
            ReplyVerb::KeysListed(listed) if listed.is_all || !listed.keys.is_empty() => listed,
            ReplyVerb::KeysListed(_) | ReplyVerb::Unavailable(_) => {
                self.round.tracker.fail(from);
                if self.round.tracker.is_impossible() {
                    return end(subject, env, Err(NotApplied::Unavailable));
                }
                return self.advance(subject, env);
            }
            _ => return Transition::Stay,
        };
        if self.round.tracker.has(from) {
            return Transition::Stay;
        }
        self.round.tracker.succeed(from);
        self.listed = Some(match self.listed.take() {
            Some(so_far) => so_far.join(listed),
            None => listed,
        });
        self.advance(subject, env)
    }

    fn is_complete<H>(&self, env: &Env<'_, H>) -> bool {
        self.round.tracker.is_reached() && !self.awaits_unblamed(env)
    }

    fn advance<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let is_complete = self.is_complete(env);
        match self.listed.take_if(|_| is_complete) {
            Some(listed) => self.conclude(subject, env, listed),
            None => Transition::Stay,
        }
    }

    /// Whether only blamed replicas of some shard have answered, and another one may still do so.
    fn awaits_unblamed<H>(&self, env: &Env<'_, H>) -> bool {
        let topology = &env.config.topology;
        !topology.blames().is_empty()
            && topology.shards_in(self.list.range).any(|(_, shard)| {
                let sources = topology.blames().sources(shard.range, shard.latest().current.voters());
                let silent = self.round.tracker.silent();
                !sources.iter().any(|node| self.round.tracker.has(node))
                    && sources.iter().any(|node| silent.contains(node) && env.prospect(node) != Prospect::Unreachable)
            })
    }

    fn conclude<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>, listed: KeysListed) -> Transition {
        match self.body.take().filter(|_| listed.keys.len() >= env.config.range_keys_min.max(1)) {
            Some(body) => Transition::Enter(ReadingRange::start(subject, env, self.list.clone(), body, Some(listed))),
            None => end(subject, env, Ok(listed.into())),
        }
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if !self.is_complete(env) && self.round.repeat(subject, env) {
            return Transition::Stay;
        }
        match self.listed.take().filter(|_| self.round.tracker.is_reached()) {
            Some(of_blamed) => self.conclude(subject, env, of_blamed),
            None => end(subject, env, Err(NotApplied::Unavailable)),
        }
    }
}

pub(super) fn end<H>(subject: &mut Subject, env: &mut Env<'_, H>, listed: Result<RangeRead, NotApplied>) -> Transition {
    if let Some(request) = subject.client.take() {
        env.out.push(Effect::Listed { request, listed });
    }
    Transition::End
}
