//! Checks the stamps of a PreAccept before the vote, and holds the request while a rival is unfinished.
//!
//! A request waits only for a transaction with a lower id, so no two wait for each other. Otherwise the store objects, and
//! the coordinator tries again with a higher id. [`crate::recent_writes`] has the argument.

use super::{CommandStore, ReplyTo, Turn};
use crate::recent_writes::{IDLE_AFTER, Obstacle, Outcome, RecentWrites};
use crate::watermarks;
use protocol::message::{PreAccept, ReplyVerb, Request, Verb};
use protocol::stamp::{Doubts, Objection, Stamp, partition_id};
use protocol::{
    Blob, Hooks, Key, Micros, Mutant, Now, Placement, Replicas, Scope, Status, Topology, TxnId, TxnKind, bundle,
};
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
    pub(super) recent: RecentWrites,
    held: BTreeMap<TxnId, Held>,
    /// Whether some held request awaits nothing.
    pub(super) has_released: bool,
    /// The monotonic time from which on the store knows its votes and its topologies, unless it has always.
    known_since: Option<Micros>,
    /// The last topologies before a shard needed a further quorum, each with the monotonic time at which it ended.
    before_moves: VecDeque<(Micros, Arc<Topology>)>,
}

impl<H: Hooks> CommandStore<H> {
    /// Returns the request if the store may vote on it now. Otherwise it holds or answers it.
    pub(super) fn check_stamps(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: &Scope,
        mut pre_accept: PreAccept,
    ) -> Option<PreAccept> {
        let id = reply_to.txn_id;
        if pre_accept.stamps.is_empty() || self.stamps.recent.is_unfinished(id) {
            return Some(pre_accept);
        }
        if self.hooks.mutant(Mutant::FirstAgeTrusted) {
            for (_, stamp) in &mut pre_accept.stamps {
                stamp.sent_after = stamp.sent_at;
            }
        }
        let own = self.own_keys(id, scope.keys());
        let mut partitions: SmallVec<(u64, &Key), 16> = own.iter().map(|key| (partition_id(key), key)).collect();
        partitions.sort_unstable_by_key(|(partition, _)| *partition);
        let key_of = |partition| Some(partitions[partitions.binary_search_by_key(&partition, |(id, _)| *id).ok()?].1);
        let owns = |partition| key_of(partition).is_some();
        let known_at = |partition| match key_of(partition).and_then(|key| self.keys.get(key)) {
            Some(cfk) if !self.hooks.mutant(Mutant::OvertakenAttemptAdmitted) => cfk.entries(),
            _ => &[],
        };
        self.stamps.recent.evict(turn.now.wall);
        let admitted = if self.may_have_missed_rivals(turn.now, id, &pre_accept.stamps, &own) {
            Err(Obstacle::Objection(Objection::TooOld))
        } else if let Some(rival) = self.unrecorded_write_at(&own) {
            Err(Obstacle::Awaits(rival))
        } else {
            self.stamps.recent.admit(id, &pre_accept.stamps, owns, known_at, turn.now.wall)
        };
        let objection = match admitted {
            Ok(()) => {
                if let Some(diff) = self.stamps.recent.clients.reserve(&pre_accept.stamps, turn.now.wall) {
                    turn.out.append(watermarks::record_id(self.config.node, id.hlc()), diff);
                }
                return Some(pre_accept);
            }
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

    /// The doubts that go with the vote on `pre_accept`, whose stamps the store has admitted.
    pub(super) fn doubts(&self, id: TxnId, pre_accept: &PreAccept) -> Doubts {
        if pre_accept.stamps.iter().all(|(_, stamp)| stamp.flags & Stamp::RENEWS == 0) {
            return Doubts::default();
        }
        let mut doubts = self.stamps.recent.doubts(id);
        doubts.is_overtaken &= !self.hooks.mutant(Mutant::OvertakenAttemptVotedFast);
        doubts
    }

    /// Whether one of the writes was sent before the store started, or when other replicas decided on one of the `keys`.
    fn may_have_missed_rivals(&self, now: Now, id: TxnId, stamps: &[(u8, Stamp)], keys: &[Key]) -> bool {
        let age_by = |sent: fn(&Stamp) -> u64| {
            now.wall - Micros(stamps.iter().map(|(_, stamp)| sent(stamp)).min().unwrap_or(u64::MAX))
        };
        let highest_age = age_by(|stamp| stamp.sent_after);
        let was_sent_before = |time: Micros| highest_age > now.mono - time;
        // The journal has kept the reservations of the clients that were not idle, so a likely age suffices for those.
        let age = age_by(|stamp| stamp.sent_at).max(highest_age - IDLE_AFTER);
        let precedes_start = self.stamps.known_since.is_some_and(|since| age > now.mono - since);
        if precedes_start && !self.hooks.mutant(Mutant::RestartKeepsRivals) {
            return true;
        }
        // Only two majorities of the same replicas are sure to meet. During a move, a write still needs the earlier ones.
        let has_moved = |earlier: &Topology, key: &Key| {
            let shards = earlier.shard_of(key.routing).zip(self.config.topology.shard_of(key.routing));
            shards.is_some_and(|(was, is)| {
                !is.placement(id.epoch()).deciding_sets().any(|set| needs_quorum_of(was.latest(), set))
            })
        };
        let mut since_sent = self.stamps.before_moves.iter().rev().take_while(|(until, _)| was_sent_before(*until));
        since_sent.any(|(_, earlier)| keys.iter().any(|key| has_moved(earlier, key)))
    }

    /// An unfinished write to one of the `keys` whose stamps the store may have lost.
    fn unrecorded_write_at(&self, keys: &[Key]) -> Option<TxnId> {
        let unrecorded = &self.stamps.recent.unrecorded;
        if unrecorded.is_empty() {
            return None;
        }
        let entries = keys.iter().filter_map(|key| self.keys.get(key)).flat_map(|cfk| cfk.entries());
        let unfinished = entries.filter(|entry| !entry.status.is_done() && !entry.is_applied_early);
        unfinished.map(|entry| entry.id).find(|id| unrecorded.contains(id))
    }

    /// Notes that the store has run before, and has lost its records.
    pub(super) fn note_restart(&mut self, now: Micros) {
        self.stamps.known_since = Some(now);
        let unfinished = self.commands.iter().filter(|(_, tracked)| !tracked.command.status().is_terminal());
        self.stamps.recent.unrecorded =
            unfinished.map(|(id, _)| *id).filter(|id| id.kind() == TxnKind::Write).collect();
    }

    /// Remembers the current topology, if a shard of the store needs a further quorum in `next`.
    pub(super) fn note_moves(&mut self, now: Micros, next: &Topology) {
        // A command that the store has dropped with its keys never finishes here.
        self.stamps.recent.unrecorded.retain(|id| self.commands.contains_key(id));
        let current = &self.config.topology;
        let own = next.shards().iter().filter(|shard| shard.has_voter(self.config.node));
        let mut sets = own.flat_map(|shard| shard.latest().deciding_sets().map(|set| (shard.range, set)));
        if sets.any(|(range, set)| current.shards_in(range).any(|(_, was)| !needs_quorum_of(was.latest(), set))) {
            if self.stamps.before_moves.len() == TOPOLOGIES_MAX {
                self.stamps.known_since = self.stamps.before_moves.pop_front().map(|(until, _)| until);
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
    pub(super) fn finish_stamps(&mut self, id: TxnId, now: Now) {
        let unrecorded = &mut self.stamps.recent.unrecorded;
        if !unrecorded.is_empty() && unrecorded.remove(&id) {
            self.release_held(id);
        }
        self.finish_stamps_where(id, now, |_| true);
    }

    /// Records that the split bundle `id` is applied at `keys`, so that no write to them waits for its other keys.
    pub(super) fn finish_stamps_at(&mut self, id: TxnId, now: Now, keys: &[Key]) {
        self.finish_stamps_where(id, now, |partition| keys.iter().any(|key| partition_id(key) == partition));
        self.release_held(id);
    }

    fn finish_stamps_where(&mut self, id: TxnId, now: Now, is_finished: impl Fn(u64) -> bool) {
        if !self.stamps.recent.is_unfinished(id) {
            return;
        }
        let outcomes = self.outcomes_of(id);
        let is_invalidated = self.known(id).status() == Status::Invalidated;
        let unknown = if is_invalidated { Outcome::NoEffect } else { Outcome::MaybeApplied };
        self.stamps.recent.finish(id, now.wall, |member, partition| match is_finished(partition) {
            true => outcomes.get(usize::from(member)).copied().unwrap_or(unknown),
            false => Outcome::Unfinished,
        });
        self.release_held(id);
    }

    /// The outcome of each member of `id`; empty if the store has no result. A deferred member runs again with the same
    /// stamp, so even a split bundle must tell it from an applied one.
    fn outcomes_of(&self, id: TxnId) -> SmallVec<Outcome, { bundle::MEMBERS_MAX }> {
        let command = self.known(id);
        let outcome_of = |result: Option<&Blob>| match result {
            Some(result) if self.semantics.has_taken_effect(result) => Outcome::Applied,
            _ => Outcome::NoEffect,
        };
        let of_members = |result: &Blob| bundle::results(result).iter().map(|own| outcome_of(own.as_ref())).collect();
        let of_parts = || {
            let (body, at, keys) = (&command.txn()?.body, command.execute_at()?, command.route()?.keys());
            Some(bundle::execute_parts(&*self.semantics, body, (id, at), keys, &command.parts()?.data).result)
        };
        match command.outcome().map(|outcome| &outcome.result) {
            Some(result) if result.kind == bundle::KIND => of_members(result),
            Some(result) => [outcome_of(Some(result))].into(),
            None => of_parts().as_ref().map(of_members).unwrap_or_default(),
        }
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
        let released = self.stamps.held.iter().filter(|(_, held)| held.awaited.is_none());
        for id in Vec::from_iter(released.map(|(id, _)| *id)) {
            if let Some(Held { reply_to, request, .. }) = self.stamps.held.remove(&id) {
                self.on_request(turn, reply_to.from, reply_to.ticket, request);
            }
        }
    }
}

fn needs_quorum_of(placement: &Placement, replicas: &Replicas) -> bool {
    placement.deciding_sets().any(|set| set.nodes == replicas.nodes)
}
