//! Holds a large value while another replica fetches its pieces, so that writes to the row do not restart the copy, and
//! each piece does not read the whole row again.
//!
//! The first piece always comes from the current rows, and the receiver takes only further pieces with the same hash. A
//! held value that is out of date or missing therefore costs a restart of the value, and never gives a wrong row.
//!
//! A value is held only if the request starts at its entry. Every store answers every request, and a value further into
//! one store's page may not be part of the node's reply.

use crate::fetch::PIECE_BYTES;
use crate::{RowsConfig, key};
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Piece};
use protocol::{Bytes, Micros, NodeId};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A value is dropped once no piece of it has been requested for this long. A receiver repeats a request sooner.
const IDLE_MAX: Micros = Micros::from_secs(120);

/// The memory that the stores of a node share for the values that they send in pieces.
#[derive(Debug)]
pub struct HeldBudget {
    used: AtomicUsize,
    bytes_max: usize,
}

impl HeldBudget {
    /// Admits values of `bytes_max` in all, or a single one of any size.
    pub fn new(bytes_max: usize) -> Self {
        Self { used: AtomicUsize::new(0), bytes_max }
    }

    fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let add = |used: usize| (used == 0 || used + bytes <= self.bytes_max).then_some(used + bytes);
        self.used.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Reservation { budget: Arc::clone(self), bytes })
    }
}

struct Reservation {
    budget: Arc<HeldBudget>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Relaxed);
    }
}

/// A value of which a job has sent a piece other than the last.
#[derive(Clone)]
pub(crate) struct CutValue {
    receiver: NodeId,
    /// Where that piece starts.
    at: EntryPosition,
    value: Bytes,
    hash: i64,
}

impl CutValue {
    /// `cut` is the value within which `page` ends. Returns it if `fetch` starts at the same entry.
    pub(crate) fn of(
        receiver: NodeId,
        fetch: &FetchEntries,
        page: &EntriesFetched,
        cut: Option<Bytes>,
    ) -> Option<Box<Self>> {
        let from = fetch.from.as_ref().filter(|from| from.change().is_none())?;
        let (_, hash) = page.pieces.last().filter(|piece| piece.at == *from)?.whole?;
        Some(Box::new(Self { receiver, at: from.clone(), value: cut?, hash }))
    }

    fn is_for(&self, receiver: NodeId, at: &EntryPosition) -> bool {
        self.receiver == receiver && self.at.key == at.key && self.at.name == at.name
    }

    /// Whether `fetch` shows that the receiver has all pieces. It may copy other shards at the same time.
    fn has_arrived(&self, receiver: NodeId, fetch: &FetchEntries) -> bool {
        self.receiver == receiver
            && fetch.covers(self.at.key.routing)
            && fetch.from.as_ref().is_some_and(|from| *from >= after_entry(&self.at))
    }
}

fn after_entry(at: &EntryPosition) -> EntryPosition {
    EntryPosition { key: at.key.clone(), name: key::successor(&at.name), offset: 0 }
}

#[derive(Clone)]
struct Held {
    cut: CutValue,
    /// The time of the first [`HeldValues::expire`] after the last request.
    idle_since: Option<Micros>,
    _memory: Arc<Reservation>,
}

/// The held values of one store.
#[derive(Clone)]
pub(crate) struct HeldValues {
    values: Vec<Held>,
    budget: Arc<HeldBudget>,
}

impl HeldValues {
    pub(crate) fn within(budget: Arc<HeldBudget>) -> Self {
        Self { values: Vec::new(), budget }
    }

    /// Holds `cut` if the budget allows. It evicts no other value, or two copies could restart each other for ever.
    #[cold]
    pub(crate) fn hold(&mut self, cut: CutValue) {
        if let Some(index) = self.values.iter().position(|held| held.cut.is_for(cut.receiver, &cut.at)) {
            // The receiver changes to another version only with a first piece.
            if cut.at.offset > 0 {
                return;
            }
            self.values.swap_remove(index);
        }
        if let Some(memory) = self.budget.reserve(cut.value.len()) {
            self.values.push(Held { cut, idle_since: None, _memory: Arc::new(memory) });
        }
    }

    /// The page for `fetch` without its times, if it starts within a value that is held or belongs to another store. The
    /// page ends with that value, so no store reads its rows.
    #[cold]
    pub(crate) fn page(
        &mut self,
        config: &RowsConfig,
        receiver: NodeId,
        fetch: &FetchEntries,
    ) -> Option<EntriesFetched> {
        self.values.retain(|held| !held.cut.has_arrived(receiver, fetch));
        // The feed's changes are never rewritten.
        let from = fetch.from.as_ref().filter(|from| from.offset > 0 && from.change().is_none())?;
        let mut page = EntriesFetched { next: Some(after_entry(from)), ..EntriesFetched::default() };
        if config.tokens.contains(&from.key.routing.token) {
            let held = self.values.iter_mut().find(|held| held.cut.is_for(receiver, from))?;
            held.idle_since = None;
            let piece = Piece::part(from.clone(), &held.cut.value, held.cut.hash, PIECE_BYTES.get());
            page.next = piece.rest().or(page.next);
            page.pieces.push(piece);
        }
        Some(page)
    }

    pub(crate) fn expire(&mut self, now: Micros) {
        self.values.retain_mut(|held| now - *held.idle_since.get_or_insert(now) < IDLE_MAX);
    }
}
