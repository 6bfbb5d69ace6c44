//! A store's part in the build of a view: it refuses the writes whose coordinators do not know the view, and reports
//! when the last such write that it has supported is finished.
//!
//! Once enough replicas have reported that, no other such write can commit. `feed::coverage` says how many are enough,
//! because a refusal counts against the fast path as a vote above a floor does.

use super::CommandStore;
use protocol::message::PreAccept;
use protocol::{DroppedTables, Enforced, Hlc, Hooks, Key, Micros, TableId, TxnId, TxnKind};
use std::ops::Range;

/// How long writes may still lack a new generation. Coordinators learn of the schema meanwhile, so that clients see no
/// refusals.
const GRACE: Micros = Micros::from_millis(300);

/// For this long a table counts as new. One that is new and unused needs no [`GRACE`], which would only slow down the
/// creation of a schema.
const NEW_TABLE_AGE: Micros = Micros::from_secs(10);

/// The generations of one version of the schema.
#[derive(Default)]
struct Generations {
    /// `None` until the store has learned of any schema.
    version: Option<u64>,
    /// Sorted by table.
    tables: Vec<(TableId, u32)>,
}

impl Generations {
    fn of(&self, table: TableId) -> Option<u32> {
        let index = self.tables.binary_search_by_key(&table, |(table, _)| *table).ok()?;
        Some(self.tables[index].1)
    }
}

#[derive(Default)]
pub(super) struct ViewFence {
    enforced: Generations,
    /// The keys at which a write that may lack those generations was unfinished, each with a bound on its id (inclusive).
    evaded: Vec<(Key, Hlc)>,
    /// Newer generations, and when they take effect.
    pending: Option<(Micros, Generations)>,
    /// Those of the newest schema, if they have arrived while others were pending.
    newest: Option<Generations>,
    /// The ids of the new tables, and since when the store has known the first. `None` until it has learned of any schema.
    new_tables: Option<(Micros, Range<u32>)>,
}

impl ViewFence {
    /// The version of the schema whose generations are enforced.
    pub(super) fn version(&self) -> Option<u64> {
        self.enforced.version
    }

    /// A store without traffic must also enforce its pending generations, because a build waits for that.
    #[inline]
    pub(super) fn next_due(&self) -> Option<Micros> {
        self.pending.as_ref().map(|(due, _)| *due)
    }
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn learn_views(&mut self, now: Micros, schema: &DroppedTables) {
        let newest = Generations { version: Some(schema.version), tables: schema.generations.clone() };
        let fence = &mut self.view_fence;
        for known in fence.pending.iter_mut().map(|(_, pending)| pending).chain([&mut fence.enforced]) {
            known.tables.retain(|(table, _)| newest.of(*table).is_some());
        }
        fence.evaded.retain(|(key, _)| newest.of(key.table).is_some());
        fence.newest = Some(newest);
        let end = schema.assigned.end;
        fence.new_tables = Some(match fence.new_tables.take() {
            Some((since, ids)) if !ids.is_empty() && now < since + NEW_TABLE_AGE => (since, ids.start..end),
            Some((_, ids)) => (now, ids.end..end),
            None => (now, end..end),
        });
        self.enforce_views(now);
    }

    pub(super) fn enforce_views(&mut self, now: Micros) {
        if let Some((_, due)) = self.view_fence.pending.take_if(|(due, _)| *due <= now) {
            self.enforce_generations(due);
        }
        let fence = &mut self.view_fence;
        let Some(newest) = fence.newest.take_if(|_| fence.pending.is_none()) else { return };
        if fence.enforced.tables == newest.tables {
            fence.enforced = newest;
        } else if fence.enforced.version.is_none() || self.changes_only_new_tables(&newest) {
            // A store that has just started may have enforced these before.
            self.enforce_generations(newest);
        } else {
            self.view_fence.pending = Some((now + GRACE, newest));
        }
    }

    /// Whether `new` raises only the generations of new tables on which the store has no transaction.
    fn changes_only_new_tables(&self, new: &Generations) -> bool {
        let ViewFence { enforced, new_tables, .. } = &self.view_fence;
        let has_changed = |table: TableId| new.of(table) != enforced.of(table);
        let is_new = |table: TableId| new_tables.as_ref().is_some_and(|(_, ids)| ids.contains(&table.0));
        new.tables.iter().all(|(table, _)| is_new(*table) || !has_changed(*table))
            && !self.keys.keys().any(|key| is_new(key.table) && has_changed(key.table))
    }

    /// Only the tables whose generation changes are awaited, so that a blocked write to another one delays no build.
    fn enforce_generations(&mut self, new: Generations) {
        let mut evaded = std::mem::take(&mut self.view_fence.evaded);
        let old = &self.view_fence.enforced;
        let has_changed = |key: &Key| new.of(key.table).is_some_and(|generation| old.of(key.table) != Some(generation));
        evaded.retain(|(key, through)| !has_changed(key) && self.has_unfinished_write(key, *through));
        let through = self.drain.highest;
        let keys = self.keys.keys().filter(|key| has_changed(key) && self.has_unfinished_write(key, through));
        evaded.extend(keys.map(|key| (key.clone(), through)));
        self.view_fence.evaded = evaded;
        self.view_fence.enforced = new;
    }

    fn has_unfinished_write(&self, key: &Key, through: Hlc) -> bool {
        let Some(cfk) = self.keys.get(key) else { return false };
        cfk.entries().iter().rev().take(cfk.active_len()).any(|entry| {
            entry.id.kind() == TxnKind::Write
                && entry.id.hlc() <= through
                && !entry.status.is_done()
                && !self.watermarks.is_below_gc(entry.id, key)
        })
    }

    /// Whether the coordinator has bound this write before it knew a view of one of its tables.
    pub(super) fn evades_views(&self, id: TxnId, keys: &[Key], pre_accept: &PreAccept) -> bool {
        let enforced = &self.view_fence.enforced;
        !enforced.tables.is_empty()
            && id.kind() == TxnKind::Write
            && self.semantics.evades_views(&pre_accept.txn.body, keys, &|table| enforced.of(table))
    }

    /// See [`protocol::StoreReport::generations`]. `None` while no table has a generation.
    pub(super) fn views_enforced(&self) -> Option<Enforced> {
        let ViewFence { enforced, evaded, .. } = &self.view_fence;
        let version = enforced.version.filter(|_| !enforced.tables.is_empty())?;
        let unfinished = evaded.iter().filter(|(key, through)| self.has_unfinished_write(key, *through));
        Some(Enforced { version, except: unfinished.map(|(key, _)| key.routing.group).collect() })
    }
}
