//! Pins the rows of some tables once in each period, for local reads. `snapshot::Moments` has the argument.

use super::shares::PinState;
use super::{CommandStore, PinnedSnapshot, Turn, served_by};
use protocol::message::{SnapshotId, SnapshotLoss, SnapshotReply, SnapshotTerms, Survey, Surveyed, Tally};
use protocol::{Effect, Hlc, Hooks, Micros, PinQuery, Range, RowQuery, TableId};
use std::collections::BTreeMap;

/// A moment ends, and a table is no longer pinned, if no survey has named it for this many periods.
const IDLE_PERIODS: u64 = 5;

/// A moment is pinned this fraction of a period early, before the writes of coordinators whose clocks are a little ahead.
const LEAD_SHARE: u64 = 20;

/// With more moments, the one that was named longest ago ends.
const MOMENTS_MAX: usize = 64;

/// What the store pins without a request.
#[derive(Default)]
pub(super) struct Schedule {
    /// Each with the time until which it is wanted.
    tables: BTreeMap<TableId, Micros>,
    /// The time of the latest moment that was due.
    last: Hlc,
}

impl<H: Hooks> CommandStore<H> {
    /// Call it before a turn applies any write. An idle store needs no timer, because its rows do not change.
    #[inline]
    pub(in crate::machine) fn pin_due_moment(&mut self, turn: &mut Turn<'_>) {
        if self.pins.schedule.tables.is_empty() {
            return;
        }
        let period = self.config.period.0.max(1);
        // A write is voted on before it is applied, whatever the clock of its coordinator.
        let time = turn.hlc.read(turn.now).max(self.highest_time()).0 + period / LEAD_SHARE;
        let at = Hlc(time - time % period);
        if at > self.pins.schedule.last {
            self.pins.schedule.last = at;
            self.pins.schedule.tables.retain(|_, until| turn.now.mono < *until);
            self.pin_moment(turn, at);
        }
    }

    /// Does nothing if the rows may already have a write at or after `at`.
    fn pin_moment(&mut self, turn: &mut Turn<'_>, at: Hlc) {
        let id = SnapshotId::of_moment(at);
        let highest = self.latest_write.max(self.watermarks.max_in_rows());
        let tables = Vec::from_iter(self.pins.schedule.tables.keys().copied());
        if highest >= at || tables.is_empty() || self.pins.held.contains_key(&id) {
            return;
        }
        let moments = || self.pins.held.iter().filter(|(id, _)| id.is_moment());
        if moments().count() >= MOMENTS_MAX {
            let oldest = moments().min_by_key(|(_, pin)| pin.renewed).map(|(id, _)| *id);
            self.pins.end(turn, |id, _| (Some(id) == oldest).then_some(SnapshotLoss::Evicted));
        }
        let idle_max = IDLE_PERIODS * self.config.period.0;
        let pin = PinnedSnapshot {
            terms: SnapshotTerms { role: None, count_max: 0, idle_max, age_max: u64::MAX },
            origin: None,
            state: PinState::Moment,
            coordinator: self.config.node,
            pinned: turn.now.mono,
            renewed: turn.now.mono,
            at: Some(at),
            highest,
            served: Range::coalesce(served_by(&self.config.topology, self.config.node)),
            tables: Some(tables.clone()),
        };
        self.pins.held.insert(id, pin);
        for query in [PinQuery::PinTables(tables), PinQuery::Fix(at)] {
            turn.out.push(Effect::QueryRows(RowQuery::Pinned(id, query)));
        }
    }

    pub(super) fn on_survey(
        &mut self,
        turn: &mut Turn<'_>,
        Survey { group, at, tables, kept }: Survey,
    ) -> SnapshotReply {
        let now = turn.now.mono;
        let until = now + Micros(IDLE_PERIODS * self.config.period.0);
        self.pins.schedule.tables.extend(tables.iter().map(|table| (*table, until)));
        for time in kept.into_iter().chain(at) {
            if let Some(pin) = self.pins.held.get_mut(&SnapshotId::of_moment(time)) {
                pin.renewed = now;
            }
        }
        let mut reply = Surveyed { highest: self.highest_time(), ..Surveyed::default() };
        // The ledger counts whole periods.
        let Some(at) = at.filter(|at| at.0.is_multiple_of(self.config.period.0)) else {
            return SnapshotReply::Surveyed(reply);
        };
        if !tables.is_empty() {
            self.pin_moment(turn, at);
            let pin = self.pins.held.get(&SnapshotId::of_moment(at));
            reply.is_pinned = pin.is_some_and(|pin| tables.iter().all(|table| pin.has(*table)));
        }
        reply.is_closed = self.votes_above(turn, at);
        let shards = self.config.topology.shards_in(Range::whole(group));
        for (index, shard) in shards.filter(|(_, shard)| shard.has_voter(self.config.node)) {
            let mut tally = Tally::default();
            // An id from any period that is not yet collected may still execute just below `at`.
            for period in self.ledger.periods((index, shard), self.watermarks.gc_before(&shard.range), at) {
                tally.open += period.open;
                tally.applied += period.applied;
                tally.sum = tally.sum.wrapping_add(period.sum);
            }
            reply.add(shard.nodes(), tally);
        }
        SnapshotReply::Surveyed(reply)
    }
}
