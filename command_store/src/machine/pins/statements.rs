//! Pins one table for the statements that need a snapshot without asking for one. Such a pin takes no client's place.

use super::shares::PinState;
use super::{CommandStore, PinnedSnapshot, Turn, served_by};
use protocol::message::{SnapshotId, SnapshotReply, SnapshotTerms};
use protocol::{Effect, Hooks, Micros, NodeId, PinQuery, Range, RowQuery, TableId};

/// The coordinator renews the pin with its reads and releases it, so this time passes only if the coordinator has failed.
const IDLE_MAX: Micros = Micros::from_secs(30);

/// The most statement snapshots of a store. A coordinator that holds several lets its statements share the next one.
const COUNT_MAX: usize = 1024;

impl<H: Hooks> CommandStore<H> {
    pub(super) fn pin_table(
        &mut self,
        turn: &mut Turn<'_>,
        id: SnapshotId,
        coordinator: NodeId,
        table: TableId,
    ) -> SnapshotReply {
        let highest = self.highest_time();
        if self.pins.held.contains_key(&id) {
            return SnapshotReply::Pinned(highest);
        }
        if self.pins.held.keys().filter(|id| id.is_of_statements()).count() >= COUNT_MAX {
            return SnapshotReply::Full;
        }
        // A late copy of the request pins again after the end. That is harmless: like any late pin, it gets the snapshot's
        // time only if the rows have no later write.
        let pin = PinnedSnapshot {
            terms: SnapshotTerms { role: None, count_max: 0, idle_max: IDLE_MAX.0, age_max: u64::MAX },
            origin: None,
            state: PinState::Statement,
            coordinator,
            pinned: turn.now.mono,
            renewed: turn.now.mono,
            at: None,
            highest,
            served: Range::coalesce(served_by(&self.config.topology, self.config.node)),
            tables: Some(vec![table]),
        };
        self.pins.held.insert(id, pin);
        turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, PinQuery::PinTables(vec![table]))));
        SnapshotReply::Pinned(highest)
    }
}
