//! Checks the stamps of a PreAccept before the vote, and holds the request while a rival is unfinished.
//!
//! A request waits only for a transaction with a lower id, so no two wait for each other. Otherwise the store objects, and
//! the coordinator tries again with a higher id. [`crate::recent_writes`] has the argument.

use super::{CommandStore, ReplyTo, Turn};
use crate::recent_writes::{Obstacle, Outcome, RecentWrites};
use protocol::message::{PreAccept, ReplyVerb, Request, Verb};
use protocol::stamp::{Objection, Stamp, partition_id};
use protocol::{Blob, Hooks, Key, Micros, Mutant, Now, Scope, Status, Topology, TxnId, bundle};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The store objects to further requests.
const HELD_MAX: usize = 4096;

/// The most earlier topologies that the store remembers.
const TOPOLOGIES_MAX: usize = 16;

struct Held {
    /// `None` once that transaction has finished at some key.
    awaited: Option<TxnId>,
    reply_to: ReplyTo,
    request: Request,
}

#[derive(Default)]
pub(super) struct Stamps {
    recent: RecentWrites,
    held: BTreeMap<TxnId, Held>,
    /// Whether some held request awaits nothing.
    pub(super) has_released: bool,
    /// The monotonic time of the start, if the store has run before and so has lost its records.
    pub(super) restarted_at: Option<Micros>,
    /// The topologies in which a shard began to move, each with the monotonic time at which the next one replaced it.
    before_moves: VecDeque<(Micros, Arc<Topology>)>,
}

impl<H: Hooks> CommandStore<H> {
    /// Returns the request if the store may vote on it now. Otherwise it holds or answers it.
    pub(super) fn check_stamps(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: &Scope,
        pre_accept: PreAccept,
    ) -> Option<PreAccept> {
        let id = reply_to.txn_id;
        if pre_accept.stamps.is_empty() || self.stamps.recent.is_unfinished(id) {
            return Some(pre_accept);
        }
        let own = self.own_keys(id, scope.keys());
        let mut partitions: SmallVec<[u64; 16]> = own.iter().map(partition_id).collect();
        partitions.sort_unstable();
        let owns = |partition| partitions.binary_search(&partition).is_ok();
        let admitted = if self.may_have_missed_rivals(turn.now, &pre_accept.stamps, &own) {
            Err(Obstacle::Objection(Objection::TooOld))
        } else {
            self.stamps.recent.admit(id, &pre_accept.stamps, owns, turn.now.wall)
        };
        let objection = match admitted {
            Ok(()) => return Some(pre_accept),
            Err(Obstacle::Objection(_)) if self.hooks.mutant(Mutant::AppliedRivalIgnored) => return Some(pre_accept),
            Err(Obstacle::Awaits(_)) if self.hooks.mutant(Mutant::UnfinishedRivalIgnored) => return Some(pre_accept),
            Err(Obstacle::Awaits(rival)) if rival < id && self.stamps.held.len() < HELD_MAX => {
                let request = Request { txn_id: id, scope: scope.clone(), verb: Verb::PreAccept(pre_accept) };
                self.stamps.held.insert(id, Held { awaited: Some(rival), reply_to, request });
                return None;
            }
            Err(Obstacle::Awaits(_)) => Objection::Unfinished,
            Err(Obstacle::Objection(objection)) => objection,
        };
        self.answer(turn, reply_to, ReplyVerb::Objection(objection), false);
        None
    }

    /// Whether one of the writes was sent before the store started, or before it got one of the `keys`.
    fn may_have_missed_rivals(&self, now: Now, stamps: &[(u8, Stamp)], keys: &[Key]) -> bool {
        let oldest = stamps.iter().map(|(_, stamp)| stamp.sent_at).min().unwrap_or(u64::MAX);
        let age = now.wall - Micros(oldest);
        let was_sent_before = |time: Micros| age > now.mono - time;
        if self.stamps.restarted_at.is_some_and(was_sent_before) && !self.hooks.mutant(Mutant::RestartKeepsRivals) {
            return true;
        }
        // During a move, a write also needs the votes of the earlier replicas, which have the records.
        let has_moved_here = |earlier: &Topology, key: &Key| {
            earlier.shard_of(key.routing).is_some_and(|shard| !shard.has_voter(self.config.node))
                && self.config.topology.shard_of(key.routing).is_some_and(|shard| !shard.is_moving())
        };
        let mut since_sent = self.stamps.before_moves.iter().rev().take_while(|(until, _)| was_sent_before(*until));
        since_sent.any(|(_, earlier)| keys.iter().any(|key| has_moved_here(earlier, key)))
    }

    /// Remembers the current topology, if the store gets keys in `next`.
    pub(super) fn note_gained_keys(&mut self, now: Micros, next: &Topology) {
        let node = self.config.node;
        let current = &self.config.topology;
        let mut own = next.shards().iter().filter(|shard| shard.has_voter(node));
        if own.any(|shard| current.shards_in(shard.range).any(|(_, earlier)| !earlier.has_voter(node))) {
            if self.stamps.before_moves.len() == TOPOLOGIES_MAX {
                self.stamps.before_moves.pop_front();
            }
            self.stamps.before_moves.push_back((now, Arc::clone(current)));
        }
    }

    /// Ends the hold of the PreAccept of `id`, whose coordinator has sent another request.
    pub(super) fn end_hold(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        if let Some(held) = self.stamps.held.remove(&id) {
            self.answer(turn, held.reply_to, ReplyVerb::Objection(Objection::Unfinished), false);
        }
    }

    /// Records what the members of `id`, which is applied or invalidated, have done.
    pub(super) fn finish_stamps(&mut self, id: TxnId) {
        if !self.stamps.recent.is_unfinished(id) {
            return;
        }
        let command = self.known(id);
        let outcome_of = |result: Option<&Blob>| match result {
            Some(result) if self.semantics.has_taken_effect(result) => Outcome::Applied,
            _ => Outcome::NoEffect,
        };
        let mut outcomes = SmallVec::<[Outcome; bundle::MEMBERS_MAX]>::new();
        match command.outcome().map(|outcome| &outcome.result) {
            Some(result) if result.kind == bundle::KIND => {
                outcomes.extend(bundle::results(result).iter().map(|result| outcome_of(result.as_ref())));
            }
            Some(result) => outcomes.push(outcome_of(Some(result))),
            None => {}
        }
        let unknown = if command.status() == Status::Invalidated { Outcome::NoEffect } else { Outcome::MaybeApplied };
        self.stamps.recent.finish(id, |member, _| outcomes.get(usize::from(member)).copied().unwrap_or(unknown));
        self.release_held(id);
    }

    /// Records that the split bundle `id` is applied at `keys`, so that no write to them waits for its other keys.
    pub(super) fn finish_stamps_at(&mut self, id: TxnId, keys: &[Key]) {
        let is_applied = |partition| keys.iter().any(|key| partition_id(key) == partition);
        let outcome_of = |_, partition| if is_applied(partition) { Outcome::MaybeApplied } else { Outcome::Unfinished };
        self.stamps.recent.finish(id, outcome_of);
        self.release_held(id);
    }

    fn release_held(&mut self, rival: TxnId) {
        for held in self.stamps.held.values_mut().filter(|held| held.awaited == Some(rival)) {
            held.awaited = None;
            self.stamps.has_released = true;
        }
    }

    /// Serves the requests whose rivals have finished, in the order of their ids.
    pub(super) fn serve_released(&mut self, turn: &mut Turn<'_>) {
        if !std::mem::take(&mut self.stamps.has_released) {
            return;
        }
        let released: Vec<_> = self.stamps.held.extract_if(.., |_, held| held.awaited.is_none()).collect();
        for (_, Held { reply_to, request, .. }) in released {
            self.on_request(turn, reply_to.from, reply_to.ticket, request);
        }
    }
}
