//! A store's part in the snapshots of clients. The `snapshot` crate has the argument.
//!
//! Only the vote floor is journalled. A store that restarts has lost its pins, but still names writes.

mod moments;
mod shares;
mod statements;

use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{
    KeysListed, RangeDeps, ReplyVerb, SnapshotId, SnapshotLoss, SnapshotOrigin, SnapshotRead, SnapshotReply,
    SnapshotScope, SnapshotStep, SnapshotTerms, UseSnapshot,
};
use protocol::{
    Deps, Effect, Hlc, Hooks, Key, Micros, Mutant, NodeId, PinQuery, Range, RowQuery, TableId, Topology, TxnId,
    TxnKind, TxnShape, first_time_at,
};
use shares::{Confirmation, PinState};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A pin records every write until it gets its time, so it ends early if its coordinator has failed before that.
const UNFIXED_MAX: Micros = Micros::from_secs(10);

/// The store remembers why this many snapshots have ended.
const ENDED_MAX: usize = 256;

/// The most missing writes that one read has the progress log fetch. Catch-up serves a replica that lacks many.
const FETCHED_MAX: usize = 64;

/// A snapshot that a store holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PinnedSnapshot {
    /// Its owner and its limits.
    pub terms: SnapshotTerms,
    /// Present if a client may repeat the request that has opened the snapshot.
    origin: Option<SnapshotOrigin>,
    state: PinState,
    /// The node that has opened it.
    pub coordinator: NodeId,
    /// When it was pinned, by the monotonic clock.
    pub pinned: Micros,
    /// When it was last renewed.
    pub renewed: Micros,
    /// Its time, once that is fixed.
    pub at: Option<Hlc>,
    /// No write in the pinned rows is later.
    highest: Hlc,
    /// The ranges that the node has served ever since, sorted. The writes of others may have come as streamed rows.
    served: Vec<Range>,
    /// For a moment or a statement snapshot: the only tables that it has, sorted.
    tables: Option<Vec<TableId>>,
}

impl PinnedSnapshot {
    fn expiry(&self) -> (Micros, SnapshotLoss) {
        let idle = (self.renewed + Micros(self.terms.idle_max), SnapshotLoss::Idle);
        let expiry = idle.min((self.pinned + Micros(self.terms.age_max), SnapshotLoss::TooOld));
        if self.at.is_some() { expiry } else { expiry.min((self.pinned + UNFIXED_MAX, SnapshotLoss::Unknown)) }
    }

    /// Whether its role is missing from the catalog of this `version`.
    fn has_dropped_role(&self, version: u64, ids: &BTreeMap<String, u64>) -> bool {
        let Some(name) = &self.terms.role else { return false };
        match self.origin.and_then(|origin| origin.role_id) {
            Some(id) => id <= version && ids.get(name) != Some(&id),
            None => !ids.contains_key(name),
        }
    }

    fn serves(&self, range: &Range) -> bool {
        let served = self.served.get(self.served.partition_point(|served| served.last() < range.last()));
        served.is_some_and(|served| served.group == range.group && served.start <= range.start)
    }

    fn has(&self, table: TableId) -> bool {
        self.tables.as_ref().is_none_or(|tables| tables.binary_search(&table).is_ok())
    }

    fn has_tables_of(&self, read: &SnapshotRead) -> bool {
        match read {
            SnapshotRead::Keys(keys, _) => keys.iter().all(|key| self.has(key.table)),
            SnapshotRead::List(_, list) => self.has(list.table),
            SnapshotRead::Range(read) => self.has(read.list.table),
        }
    }

    fn can_serve(&self, read: &SnapshotRead) -> bool {
        match read {
            SnapshotRead::Keys(keys, _) => {
                keys.iter().all(|key| self.served.iter().any(|range| range.contains(key.routing)))
            }
            SnapshotRead::List(ranges, _) => ranges.iter().all(|range| self.serves(range)),
            SnapshotRead::Range(read) => read.ranges.iter().all(|range| self.serves(range)),
        }
    }
}

fn served_by(topology: &Topology, node: NodeId) -> impl Iterator<Item = Range> {
    topology.shards().iter().filter(move |shard| shard.has_reader(node)).map(|shard| shard.range)
}

#[derive(Default)]
pub(super) struct Pins {
    /// The open snapshots, and the retained ones.
    held: BTreeMap<SnapshotId, PinnedSnapshot>,
    ended: VecDeque<(SnapshotId, SnapshotLoss)>,
    /// The latest ones, newest first.
    confirmations: VecDeque<Confirmation>,
    /// See [`super::StoreInput::Roles`].
    roles: Option<(u64, Arc<BTreeMap<String, u64>>)>,
    schedule: moments::Schedule,
}

impl Pins {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn next_due(&self) -> Option<Micros> {
        if self.is_empty() {
            return None;
        }
        self.held.values().map(|pin| pin.state.duplicate_at().unwrap_or(Micros(u64::MAX)).min(pin.expiry().0)).min()
    }

    pub(super) fn adopt(&mut self, topology: &Topology, node: NodeId) {
        for pin in self.held.values_mut() {
            pin.served = Range::coalesce(served_by(topology, node).filter(|range| pin.serves(range)));
        }
    }

    /// Ends the snapshots for which `loss` gives a reason. Returns whether there was one.
    pub(super) fn end(
        &mut self,
        turn: &mut Turn<'_>,
        loss: impl Fn(SnapshotId, &PinnedSnapshot) -> Option<SnapshotLoss>,
    ) -> bool {
        let ended = Vec::from_iter(self.held.iter().filter_map(|(id, pin)| Some((*id, loss(*id, pin)?))));
        for &(id, loss) in &ended {
            self.held.remove(&id);
            turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, PinQuery::Unpin)));
            self.remember_end(id, loss);
        }
        !ended.is_empty()
    }

    /// Also for a snapshot that the store lacks: its end may overtake its opening, which comes from another node.
    fn remember_end(&mut self, id: SnapshotId, loss: SnapshotLoss) {
        if id.is_of_client() && self.loss_of(id).is_none() {
            self.ended.truncate(ENDED_MAX - 1);
            self.ended.push_front((id, loss));
        }
    }

    pub(super) fn expire(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        self.end(turn, |_, pin| {
            let (due, loss) = pin.expiry();
            (due <= now).then_some(loss)
        });
        self.retain_duplicates(turn);
    }

    pub(super) fn on_roles(&mut self, turn: &mut Turn<'_>, version: u64, ids: Arc<BTreeMap<String, u64>>) {
        self.end(turn, |_, pin| pin.has_dropped_role(version, &ids).then_some(SnapshotLoss::Cancelled));
        self.roles = Some((version, ids));
    }

    /// Returns the refusal if the store does not take the new snapshot.
    fn insert(&mut self, turn: &mut Turn<'_>, id: SnapshotId, pin: PinnedSnapshot) -> Option<SnapshotReply> {
        // The coordinator may not know of the drop yet. Without the role's id, the role may as well be a new one.
        if let Some((version, ids)) = &self.roles
            && pin.origin.is_some()
            && pin.has_dropped_role(*version, ids)
        {
            return Some(SnapshotReply::Lost(SnapshotLoss::Cancelled));
        }
        if !self.admit(turn, &pin.terms) {
            return Some(SnapshotReply::Full);
        }
        self.held.insert(id, pin);
        turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, PinQuery::Pin)));
        None
    }

    fn loss_of(&self, id: SnapshotId) -> Option<SnapshotLoss> {
        self.ended.iter().find(|(ended, _)| *ended == id).map(|(_, loss)| *loss)
    }
}

impl<H: Hooks> CommandStore<H> {
    /// The snapshots of clients that the store holds.
    pub fn pinned_snapshots(&self) -> &BTreeMap<SnapshotId, PinnedSnapshot> {
        &self.pins.held
    }

    pub(super) fn on_use_snapshot(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, request: UseSnapshot) {
        let UseSnapshot { id, step } = request;
        let reply = match *step {
            // The coordinator would count the reply for replicas that are no longer those of the shard.
            SnapshotStep::Pin(_)
            | SnapshotStep::PinFor(..)
            | SnapshotStep::PinTable(_)
            | SnapshotStep::Fix(_)
            | SnapshotStep::Name(..)
            | SnapshotStep::Survey(_)
                if reply_to.txn_id.epoch() < self.config.topology.reshaped() =>
            {
                return self.refuse(turn, reply_to, "the topology has changed");
            }
            SnapshotStep::Survey(survey) => self.on_survey(turn, survey),
            SnapshotStep::Pin(terms) => self.pin(turn, id, reply_to.from, terms, None),
            SnapshotStep::PinFor(terms, origin) => self.pin(turn, id, reply_to.from, terms, Some(origin)),
            SnapshotStep::PinTable(table) => self.pin_table(turn, id, reply_to.from, table),
            SnapshotStep::Fix(at) => self.fix_pin(turn, id, at),
            SnapshotStep::Name(at, scope) => self.name_writes(turn, id, at, scope),
            SnapshotStep::Read(at, named, mut read) => match self.check_pinned_read(turn, id, at, &named, &read) {
                Some(refusal) => refusal,
                None => {
                    if let SnapshotRead::Keys(keys, _) = &mut read {
                        keys.retain(|key| self.is_in_slice(key));
                    }
                    let query = PinQuery::Read(reply_to.requester(), at, Box::new(read));
                    return turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, query)));
                }
            },
            SnapshotStep::Renew => {
                if let Some(pin) = self.pins.held.get_mut(&id) {
                    pin.renewed = turn.now.mono;
                }
                SnapshotReply::Found(self.pins.held.contains_key(&id))
            }
            SnapshotStep::Resume(sent) => SnapshotReply::Found(self.pins.confirm(turn, id, sent)),
            SnapshotStep::Finish => SnapshotReply::Found(self.pins.finish(turn, id)),
            SnapshotStep::Release => {
                self.pins.remember_end(id, SnapshotLoss::Released);
                SnapshotReply::Found(self.pins.end(turn, |other, _| (other == id).then_some(SnapshotLoss::Released)))
            }
            SnapshotStep::Cancel(role) => SnapshotReply::Found(self.pins.end(turn, |other, pin| {
                let is_allowed = role.is_none() || role == pin.terms.role;
                (other.number == id.number && is_allowed).then_some(SnapshotLoss::Cancelled)
            })),
        };
        self.answer(turn, reply_to, ReplyVerb::SnapshotReply(reply), false);
    }

    fn is_in_slice(&self, key: &Key) -> bool {
        self.config.slices.store_of(key.routing) == self.config.store
    }

    fn pin(
        &mut self,
        turn: &mut Turn<'_>,
        id: SnapshotId,
        coordinator: NodeId,
        terms: SnapshotTerms,
        origin: Option<SnapshotOrigin>,
    ) -> SnapshotReply {
        let highest = self.highest_time();
        if !self.pins.held.contains_key(&id) && self.pins.loss_of(id).is_none() {
            let served = Range::coalesce(served_by(&self.config.topology, self.config.node));
            let now = turn.now.mono;
            let state = self.pins.first_state(origin, now);
            let pin = PinnedSnapshot {
                terms,
                origin,
                state,
                coordinator,
                pinned: now,
                renewed: now,
                at: None,
                highest,
                served,
                tables: None,
            };
            if let Some(refusal) = self.pins.insert(turn, id, pin) {
                return refusal;
            }
        }
        SnapshotReply::Pinned(highest)
    }

    fn fix_pin(&mut self, turn: &mut Turn<'_>, id: SnapshotId, at: Hlc) -> SnapshotReply {
        if let Some(pin) = self.pins.held.get_mut(&id).filter(|pin| pin.at.is_none()) {
            if pin.highest < at || self.hooks.mutant(Mutant::SnapshotPinnedLate) {
                pin.at = Some(at);
                turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, PinQuery::Fix(at))));
            } else {
                // The coordinator has chosen the time without this replica, whose pinned rows may have later writes.
                self.pins.end(turn, |other, _| (other == id).then_some(SnapshotLoss::Unknown));
            }
        }
        // Only this step moves the clock. In the later ones the time comes from the client.
        self.hear_within_skew(turn, at);
        if self.votes_above(turn, at) { SnapshotReply::Fixed } else { SnapshotReply::Behind }
    }

    /// Advances the clock to `at`, unless that is further ahead than any healthy node's clock.
    pub(super) fn hear_within_skew(&self, turn: &Turn<'_>, at: Hlc) {
        if !turn.hlc.is_held() && at.0 <= turn.hlc.read(turn.now).0.saturating_add(self.config.max_clock_skew.0) {
            turn.hlc.hear(at);
        }
    }

    /// Raises the vote floor to `at`, unless that is ahead of the clock. Returns whether the floor has reached it.
    pub(super) fn votes_above(&mut self, turn: &mut Turn<'_>, at: Hlc) -> bool {
        if at <= turn.hlc.read(turn.now)
            && let Some(range) = self.config.topology.shards().first().map(|shard| shard.range)
        {
            self.raise_vote_floor(turn, range, at);
        }
        self.watermarks.vote_floor() >= at
    }

    /// A garbage-collected write is left out. Every replica has applied it, and the reader reads after this reply.
    fn name_writes(&mut self, turn: &mut Turn<'_>, id: SnapshotId, at: Hlc, scope: SnapshotScope) -> SnapshotReply {
        // The reader may have missed the end.
        if let Some(loss @ (SnapshotLoss::Released | SnapshotLoss::Cancelled)) = self.pins.loss_of(id) {
            return SnapshotReply::Lost(loss);
        }
        let is_dropped = match &scope {
            SnapshotScope::Keys(keys) => keys.iter().any(|key| self.drain.dropped.contains(key.table)),
            SnapshotScope::Range(list) => self.drain.dropped.contains(list.table),
        };
        if is_dropped {
            return SnapshotReply::Lost(SnapshotLoss::TableChanged);
        }
        if !self.votes_above(turn, at) {
            return SnapshotReply::Behind;
        }
        let recent = match scope {
            _ if self.min_gc_before() >= at => return SnapshotReply::Named(RangeDeps::default()),
            SnapshotScope::Keys(keys) => KeysListed { keys, is_all: true },
            SnapshotScope::Range(list) => self.recent_keys(&list),
        };
        let through = recent.keys.last().filter(|_| !recent.is_all).cloned();
        let bound = first_time_at(at);
        let read =
            TxnId::new(bound.epoch(), at, NodeId(0), TxnShape { kind: TxnKind::EphemeralRead, ..TxnShape::default() });
        let writes_at = |key: Key| {
            let deps = self.keys.get(&key)?.conflicts(read, bound, self.config.elide).deps;
            (!deps.is_empty()).then_some((key, deps))
        };
        SnapshotReply::Named(RangeDeps {
            deps: Deps::from_sets(recent.keys.into_iter().filter_map(writes_at)),
            through,
        })
    }

    /// Returns the refusal if the pinned rows may lack a write below `at`.
    fn check_pinned_read(
        &mut self,
        turn: &Turn<'_>,
        id: SnapshotId,
        at: Hlc,
        named: &Deps,
        read: &SnapshotRead,
    ) -> Option<SnapshotReply> {
        let Some(pin) = self.pins.held.get(&id).filter(|pin| pin.at == Some(at) && pin.has_tables_of(read)) else {
            return Some(SnapshotReply::Lost(self.pins.loss_of(id).unwrap_or(SnapshotLoss::Unknown)));
        };
        if !pin.can_serve(read) && !self.hooks.mutant(Mutant::SnapshotIgnoresMoves) {
            return Some(SnapshotReply::Lost(SnapshotLoss::Moved));
        }
        let is_missing = |write: TxnId, key: &Key| {
            let entry = self.keys.get(key).and_then(|cfk| cfk.get(write));
            !entry.is_some_and(|entry| entry.status.is_decided() && entry.at.hlc() >= at)
                && !self.is_done_at(write, key)
        };
        let own = named.sets().iter().filter(|(key, _)| self.is_in_slice(key));
        let writes = own.flat_map(|(key, writes)| writes.iter().map(move |write| (write.id, key)));
        let missing = Vec::from_iter(writes.filter(|(write, key)| is_missing(*write, key)).take(FETCHED_MAX));
        if missing.is_empty() || self.hooks.mutant(Mutant::SnapshotSkipsNamedWrites) {
            return None;
        }
        for (write, key) in missing {
            self.watch_read_blocker(write, key, turn.now.mono);
        }
        Some(SnapshotReply::Behind)
    }
}
