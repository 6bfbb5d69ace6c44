//! Decides which snapshots count against the limit, and which one gives way to a new one.
//!
//! A snapshot is *open* or *retained*. Only open ones count. A retained one can be read like an open one, but its client
//! probably no longer needs it, so it is the first to be evicted. A wrong guess here therefore never changes a result.
//!
//! Each copy of a first request opens its own snapshot. Copies cannot share one: a replica cannot tell a copy from a
//! new request, which must see later writes. The client comes back with one token, and so shows which are duplicates.

use super::{PinnedSnapshot, Pins, Turn};
use protocol::message::{SnapshotId, SnapshotLoss, SnapshotOrigin, SnapshotTerms};
use protocol::{Effect, Micros, PinQuery, RowQuery};
use std::collections::BTreeMap;

/// The store remembers this many confirmations, to recognize a copy that arrives after its original was confirmed.
const CONFIRMATIONS_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum PinState {
    /// Open, and its client has not come back with the token. It counts as a duplicate from this time on.
    Unconfirmed(Option<Micros>),
    /// Open, and its client has come back.
    Confirmed,
    /// Retained, because the client of an equal request has confirmed another. It opens again if its own client comes.
    Duplicate,
    /// Retained, because the reply with its last page may be lost.
    Finished,
    /// Retained, because another role has taken its place.
    Displaced,
    /// Retained for local reads. Moments have a limit of their own.
    Moment,
    /// Retained for statements that are running. These have a limit of their own too.
    Statement,
}

impl PinState {
    pub(super) fn duplicate_at(self) -> Option<Micros> {
        if let Self::Unconfirmed(at) = self { at } else { None }
    }
}

/// The first request of a client that carried its token.
pub(super) struct Confirmation {
    /// See [`SnapshotOrigin::digest`].
    digest: u64,
    /// The client's timestamp of that request.
    sent: Option<i64>,
    /// Twice the time that the client took to come back. Other clients with an equal request get that long.
    timeout: Micros,
}

impl Confirmation {
    /// Whether `origin` may be a copy of the confirmed snapshot's first request, which the client sent before this one.
    /// `None` if the timestamps cannot tell.
    fn follows(&self, origin: &SnapshotOrigin) -> Option<bool> {
        if self.digest != origin.digest {
            return Some(false);
        }
        Some(origin.sent? <= self.sent?)
    }
}

impl PinnedSnapshot {
    /// Why the snapshot is only retained; `None` if it is open.
    pub fn retained_as(&self) -> Option<&'static str> {
        match self.state {
            PinState::Unconfirmed(_) | PinState::Confirmed => None,
            PinState::Duplicate => Some("duplicate"),
            PinState::Finished => Some("finished"),
            PinState::Displaced => Some("displaced"),
            PinState::Moment => Some("local_reads"),
            PinState::Statement => Some("statement"),
        }
    }

    fn is_open(&self) -> bool {
        self.retained_as().is_none()
    }

    fn set_state(&mut self, turn: &mut Turn<'_>, id: SnapshotId, state: PinState) {
        let was_open = self.is_open();
        self.state = state;
        if self.is_open() != was_open {
            turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, PinQuery::SetRetained(was_open))));
        }
    }
}

impl Pins {
    pub(super) fn first_state(&self, origin: Option<SnapshotOrigin>, now: Micros) -> PinState {
        let is_of_original =
            |confirmation: &&Confirmation| origin.is_some_and(|origin| confirmation.follows(&origin) == Some(true));
        PinState::Unconfirmed(self.confirmations.iter().find(is_of_original).map(|original| now + original.timeout))
    }

    /// Returns whether the store has the snapshot.
    pub(super) fn confirm(&mut self, turn: &mut Turn<'_>, id: SnapshotId, sent: Option<i64>) -> bool {
        let Some(pin) = self.held.get_mut(&id) else { return false };
        if !matches!(pin.state, PinState::Unconfirmed(_) | PinState::Duplicate) {
            return true;
        }
        pin.set_state(turn, id, PinState::Confirmed);
        let Some(SnapshotOrigin { digest, .. }) = pin.origin else { return true };
        let confirmation = Confirmation { digest, sent, timeout: Micros(2 * (turn.now.mono - pin.pinned).0) };
        for other in self.held.values_mut() {
            let may_be_copy = other.origin.is_some_and(|origin| confirmation.follows(&origin) != Some(false));
            if may_be_copy && matches!(other.state, PinState::Unconfirmed(_)) {
                other.state = PinState::Unconfirmed(Some(other.pinned + confirmation.timeout));
            }
        }
        self.confirmations.truncate(CONFIRMATIONS_MAX - 1);
        self.confirmations.push_front(confirmation);
        true
    }

    /// Returns whether the store has the snapshot.
    pub(super) fn finish(&mut self, turn: &mut Turn<'_>, id: SnapshotId) -> bool {
        let Some(pin) = self.held.get_mut(&id) else {
            self.remember_end(id, SnapshotLoss::Unknown);
            return false;
        };
        pin.set_state(turn, id, PinState::Finished);
        true
    }

    pub(super) fn retain_duplicates(&mut self, turn: &mut Turn<'_>) {
        for (id, pin) in &mut self.held {
            if pin.state.duplicate_at().is_some_and(|at| at <= turn.now.mono) {
                pin.set_state(turn, *id, PinState::Duplicate);
            }
        }
    }

    /// Frees a place for a new snapshot. Returns false if its role has its share of a full store.
    pub(super) fn admit(&mut self, turn: &mut Turn<'_>, terms: &SnapshotTerms) -> bool {
        self.retain_duplicates(turn);
        let count_max = terms.count_max as usize;
        if self.open_count() >= count_max {
            let Some(id) = self.next_to_displace(terms.role.as_deref()) else { return false };
            self.held.get_mut(&id).expect("it was chosen from these").set_state(turn, id, PinState::Displaced);
        }
        // Duplicates that have opened again may exceed the limit, so the total needs its own.
        while (self.client_count() - self.open_count() > count_max || self.client_count() >= 2 * count_max)
            && let Some(evicted) = self.next_to_evict()
        {
            self.end(turn, |id, _| (id == evicted).then_some(SnapshotLoss::Evicted));
        }
        true
    }

    fn client_count(&self) -> usize {
        self.held.keys().filter(|id| id.is_of_client()).count()
    }

    fn open_count(&self) -> usize {
        self.held.values().filter(|pin| pin.is_open()).count()
    }

    /// The newest snapshot of the role with the most open ones, unless `role` would then have more than that role.
    /// The order is that of the snapshots' times, so that all replicas choose the same.
    fn next_to_displace(&self, role: Option<&str>) -> Option<SnapshotId> {
        let mut by_role = BTreeMap::<Option<&str>, Vec<_>>::new();
        for (id, pin) in self.held.iter().filter(|(_, pin)| pin.is_open()) {
            let order = (pin.state != PinState::Confirmed, pin.at.is_none(), pin.at);
            by_role.entry(pin.terms.role.as_deref()).or_default().push((order, *id));
        }
        let own = by_role.get(&role).map_or(0, Vec::len);
        let largest = by_role.into_values().max_by_key(Vec::len).filter(|largest| largest.len() > own + 1)?;
        largest.into_iter().max().map(|(_, id)| id)
    }

    /// The least recently read of the most numerous retained snapshots with one role and state. A flood of one kind
    /// thus evicts only its own.
    fn next_to_evict(&self) -> Option<SnapshotId> {
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for (id, pin) in self.held.iter().filter(|(id, pin)| !pin.is_open() && id.is_of_client()) {
            by_kind.entry((&pin.terms.role, pin.state)).or_default().push((pin.renewed, *id));
        }
        by_kind.into_values().max_by_key(Vec::len)?.into_iter().min().map(|(_, id)| id)
    }
}
