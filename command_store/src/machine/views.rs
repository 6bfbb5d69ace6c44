//! A store's part in the build of a view: it refuses the writes whose coordinators do not know the view, and reports
//! when the last such write that it has supported is finished.
//!
//! Once enough replicas have reported that, no other such write can commit. `feed::coverage` says how many are enough,
//! because a refusal counts against the fast path as a vote above a floor does.

use super::CommandStore;
use protocol::message::PreAccept;
use protocol::{DroppedTables, Hlc, Hooks, Key, Micros, TableId, TxnId, TxnKind};

/// How long writes may still lack a new generation. Coordinators learn of the schema meanwhile, so that clients see no
/// refusals.
const GRACE: Micros = Micros::from_millis(300);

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
    /// No write that lacks those generations and has the store's support has a higher id.
    evaded_through: Hlc,
    /// Newer generations, and when they take effect.
    pending: Option<(Micros, Generations)>,
    /// Those of the newest schema, if they have arrived while others were pending.
    newest: Option<Generations>,
}

impl ViewFence {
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
        fence.newest = Some(newest);
        self.enforce_views(now);
    }

    pub(super) fn enforce_views(&mut self, now: Micros) {
        let fence = &mut self.view_fence;
        if let Some((_, due)) = fence.pending.take_if(|(due, _)| *due <= now) {
            fence.enforced = due;
            fence.evaded_through = self.drain.highest;
        }
        let Some(newest) = fence.newest.take_if(|_| fence.pending.is_none()) else { return };
        if fence.enforced.version.is_none() {
            // A store that has just started may have enforced these before.
            fence.enforced = newest;
            fence.evaded_through = self.drain.highest;
        } else if fence.enforced.tables == newest.tables {
            fence.enforced = newest;
        } else {
            fence.pending = Some((now + GRACE, newest));
        }
    }

    /// Whether the coordinator has bound this write before it knew a view of one of its tables.
    pub(super) fn evades_views(&self, id: TxnId, keys: &[Key], pre_accept: &PreAccept) -> bool {
        let enforced = &self.view_fence.enforced;
        !enforced.tables.is_empty()
            && id.kind() == TxnKind::Write
            && self.semantics.evades_views(&pre_accept.txn.body, keys, &|table| enforced.of(table))
    }

    /// See [`protocol::StoreReport::views_enforced`].
    pub(super) fn views_enforced(&self) -> Option<u64> {
        let fence = &self.view_fence;
        let topology = &self.config.topology;
        let open = topology.shards().iter().enumerate().filter(|(_, shard)| shard.has_voter(self.config.node));
        let mut open = open.filter_map(|(index, _)| self.ledger.first_open(index));
        fence
            .enforced
            .version
            .filter(|_| !fence.enforced.tables.is_empty() && open.all(|first| first > fence.evaded_through))
    }
}
