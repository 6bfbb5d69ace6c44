//! Holds back a node's writes to claimed partitions, and tracks those in flight, for which the next claim waits.

use super::{Claim, ClaimEffect, Claims, Contention, KeySet, Owner, Position};
use protocol::{Key, Micros};

/// Further writes start at once. The client port limits their bytes.
const WRITES_MAX: usize = 4096;

/// A write that [`Claims::enter`] has taken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WriteId(u64);

/// One write, or those of a claim group.
#[derive(Debug)]
pub(super) struct Writes {
    /// Those without an answer.
    ids: Vec<WriteId>,
    owner: Option<Owner>,
    position: Position,
    keys: KeySet,
    /// `None` once they have started.
    held_since: Option<Micros>,
    /// Present if a [`ClaimEffect::Wake`] starts the write.
    waiter: Option<Owner>,
}

impl Writes {
    pub(super) fn holds(&self, waiter: Owner) -> bool {
        self.waiter == Some(waiter) && self.held_since.is_some()
    }

    pub(super) fn precede(&self, claim: &Claim) -> bool {
        (self.held_since.is_none() || self.position < claim.position) && self.keys.meets(&claim.keys)
    }
}

impl Claims {
    /// Takes a write before its coordinator does. With `None` it starts at once. Otherwise it waits for
    /// [`ClaimEffect::Start`], and [`Self::on_answered`] must follow.
    pub fn enter(&mut self, keys: &[Key], owner: Option<Owner>) -> Option<WriteId> {
        if owner == Some(Owner::PASSED) { None } else { self.track(keys, owner, None) }
    }

    /// Like [`Self::enter`], for a write outside a claim group that has yet to take permits. The owner of a claim may need the
    /// same permits, so the write waits first, for a [`ClaimEffect::Wake`] of the returned owner. In either case it goes on
    /// as one of [`Owner::PASSED`].
    pub fn enter_early(&mut self, keys: &[Key], owner: Option<Owner>) -> Option<(WriteId, Owner)> {
        protocol::invariant!(!self.is_in_claim_group(owner), "the writes of a claim group start together");
        let waiter = self.new_owner();
        Some((self.track(keys, owner, Some(waiter))?, waiter))
    }

    fn track(&mut self, keys: &[Key], owner: Option<Owner>, waiter: Option<Owner>) -> Option<WriteId> {
        let keys = KeySet::of(keys);
        let id = WriteId(self.next_time());
        if owner.is_some_and(|owner| self.gather(owner, id, &keys)) {
            return Some(id);
        }
        let is_claimed = self.is_claimed(&keys);
        if self.writes.len() >= WRITES_MAX || !is_claimed && self.contention(&keys) == Contention::None {
            return None;
        }
        if is_claimed && owner.is_some_and(|owner| owner.is_transaction() && self.position_of(owner).is_none()) {
            // This COMMIT will probably conflict. A client that does not count its attempts would never get a claim.
            self.remember(&keys, Contention::Hot);
        }
        self.hold(vec![id], owner, keys, waiter);
        Some(id)
    }

    /// Reports that a write has ended, or will get no answer.
    pub fn on_answered(&mut self, id: WriteId) {
        let Some(index) = self.writes.iter().position(|writes| writes.ids.contains(&id)) else { return };
        self.writes[index].ids.retain(|other| *other != id);
        if self.writes[index].ids.is_empty() {
            self.writes.remove(index);
            self.advance();
        }
    }

    pub(super) fn hold(&mut self, ids: Vec<WriteId>, owner: Option<Owner>, keys: KeySet, waiter: Option<Owner>) {
        let position = owner.and_then(|owner| self.position_of(owner)).unwrap_or_else(|| self.last_position());
        self.writes.push(Writes { ids, owner, position, keys, held_since: Some(self.now), waiter });
        self.try_to_start(self.writes.len() - 1);
    }

    pub(super) fn start_writes(&mut self) {
        for index in 0..self.writes.len() {
            self.try_to_start(index);
        }
    }

    fn try_to_start(&mut self, index: usize) {
        let Writes { ids, owner, position, keys, held_since: Some(since), waiter } = &self.writes[index] else {
            return;
        };
        if !self.live().any(|claim| self.now - *since < claim.wait_max() && claim.blocks(*owner, *position, keys)) {
            self.effects.push(waiter.map_or_else(|| ClaimEffect::Start(ids.clone()), ClaimEffect::Wake));
            self.writes[index].held_since = None;
        }
    }
}
