//! Lists the keys in a token range by asking a quorum of every shard.
//!
//! A listing is not a transaction: it is not recorded, has no dependents, and can be retried. It sees every write
//! acknowledged before it started, because that write's quorum intersects its own.
//!
//! A replica can also name the recent writes at the keys that it lists, which saves the first round of a range read. That
//! holds only if the replicas of each key agree on it: one that omits a key may know of a write that ended its match.

use super::range::ReadingRange;
use super::subject::{Round, Subject};
use super::suspects::Prospect;
use super::{Env, Phase, Transition};
use protocol::message::{KeysListed, ListKeys, ListWithDeps, ListedWithDeps, RangeRead, ReplyVerb, Verb};
use protocol::{Blob, Deps, Effect, Hooks, Key, Micros, Mutant, NodeId, NotApplied};

/// The phase that collects key lists.
#[derive(Debug)]
pub(super) struct ListingKeys {
    pub(super) list: ListKeys,
    /// What to run on the listed partitions, if they are many.
    pub(super) body: Option<Blob>,
    round: Round,
    listed: Option<KeysListed>,
    /// The replies, if they name writes.
    named: Vec<(NodeId, ListedWithDeps)>,
}

impl ListingKeys {
    pub(super) fn start<H: Hooks>(
        subject: &Subject,
        env: &mut Env<'_, H>,
        list: ListKeys,
        body: Option<Blob>,
        names_deps: bool,
    ) -> Phase {
        let mut round = Round::idle(subject.groups.clone(), env);
        if env.hooks.mutant(Mutant::ListsOneReplica) {
            round.tracker = round.tracker.sparing(usize::MAX / 2);
        }
        let verb = if names_deps && body.is_some() {
            Verb::ListWithDeps(ListWithDeps(Box::new(list.clone())))
        } else {
            Verb::ListKeys(list.clone())
        };
        Phase::List(Self { round: round.begin(subject, env, verb), list, body, listed: None, named: Vec::new() })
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
        // A partial page without a key gives no position to continue from, so it counts as a failure.
        let is_usable = |listed: &KeysListed| listed.is_all || !listed.keys.is_empty();
        let (listed, named) = match verb {
            ReplyVerb::KeysListed(listed) if is_usable(&listed) => (listed, None),
            ReplyVerb::ListedWithDeps(named) if is_usable(&named.listed) => (named.listed.clone(), Some(named)),
            ReplyVerb::KeysListed(_) | ReplyVerb::ListedWithDeps(_) | ReplyVerb::Unavailable(_) => {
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
        self.named.extend(named.map(|named| (from, named)));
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

    /// The writes at `keys`, if each replica that has answered has named them for all of its keys.
    fn named_writes<H: Hooks>(&self, env: &Env<'_, H>, keys: &[Key]) -> Option<Deps> {
        let has_all = |(node, named): &(NodeId, ListedWithDeps)| {
            let is_own = |key: &&Key| {
                env.config
                    .topology
                    .shard_of(key.routing)
                    .is_none_or(|of| of.has_voter(*node) || of.nodes().contains(*node))
            };
            let own = &named.listed.keys;
            own.starts_with(keys) || keys.iter().filter(is_own).all(|key| own.binary_search(key).is_ok())
        };
        let is_agreed =
            !self.named.is_empty() && (self.named.iter().all(has_all) || env.hooks.mutant(Mutant::ListingsNotCompared));
        is_agreed.then(|| self.named.iter().fold(Deps::NONE, |all, (_, named)| all.union(&named.deps)))
    }

    fn conclude<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>, listed: KeysListed) -> Transition {
        if !listed.keys.is_empty()
            && let Some(deps) = self.named_writes(env, &listed.keys)
            && let Some(body) = self.body.take()
        {
            let round = std::mem::replace(&mut self.round, Round::idle(subject.groups.clone(), env));
            let named = ListedWithDeps { listed, deps };
            return ReadingRange::after_listing(subject, env, (self.list.clone(), body), round, named);
        }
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
