//! What the checks of a cluster have found, and when the next scheduled one is due.
//!
//! Every node persists the record and sends it to its peers. Records merge in any order, so a check through any node raises
//! and clears the alarm on all.

use crate::scope::Target;
use cql_txn::Schema;
use protocol::{Hlc, Micros, NodeId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A short period must not raise an alarm for a check that only waits for garbage collection.
const OVERDUE_MIN: Micros = Micros::from_secs(300);

/// The least time for which it is one node's turn to start a check that is due.
const TURN_MIN: Micros = Micros::from_secs(10);

/// All times are cluster times.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// For each table that has ever differed: when its last check began, and whether that found a difference.
    tables: BTreeMap<TableId, (Hlc, bool)>,
    /// When the last check ended that has compared all tables on all replicas.
    checked: Option<Hlc>,
    /// When the last scheduled check began, or was last known to run.
    started: Option<Hlc>,
    /// When a node first ran with a schedule.
    scheduled: Option<Hlc>,
}

fn age(time: Hlc, now: Hlc) -> Micros {
    Micros(now.0.saturating_sub(time.0))
}

impl Record {
    fn set(&mut self, table: TableId, verdict: (Hlc, bool)) {
        let known = self.tables.entry(table).or_insert(verdict);
        *known = verdict.max(*known);
    }

    pub(crate) fn set_differing(&mut self, table: TableId, began: Hlc) {
        self.set(table, (began, true));
    }

    pub(crate) fn set_equal(&mut self, table: TableId, began: Hlc) {
        if self.tables.contains_key(&table) {
            self.set(table, (began, false));
        }
    }

    pub(crate) fn set_checked(&mut self, now: Hlc) {
        self.checked = self.checked.max(Some(now));
    }

    /// Adds what another node knows, and removes the tables that are dropped.
    pub fn merge(&mut self, other: Self, schema: &Schema) {
        for (table, verdict) in other.tables {
            self.set(table, verdict);
        }
        self.tables.retain(|table, _| !schema.has_dropped(*table));
        self.checked = self.checked.max(other.checked);
        self.started = self.started.max(other.started);
        self.scheduled = self.scheduled.into_iter().chain(other.scheduled).min();
    }

    /// The names of the tables in which the last check has found a difference.
    pub fn differing(&self, schema: &Schema) -> Vec<String> {
        // Every probe of a node's health asks, and a schema may be large.
        if !self.tables.values().any(|(_, differs)| *differs) {
            return Vec::new();
        }
        let differing = schema.tables().filter(|(_, table)| matches!(self.tables.get(&table.id), Some((_, true))));
        differing.map(|(keyspace, table)| Target::of(keyspace, table).title).collect()
    }

    /// The time since the last whole check, or since the schedule began if there was none.
    pub fn age(&self, now: Hlc) -> Micros {
        self.checked.or(self.scheduled).map_or(Micros(0), |time| age(time, now))
    }

    /// The one of the `able` nodes that may start a scheduled check. They take turns until one has ended a whole check.
    pub fn checker(&self, now: Hlc, period: Micros, able: &[NodeId]) -> Option<NodeId> {
        let waited = if self.checked.is_some() { self.age(now) - period } else { self.age(now) };
        let turn = waited.0 / TURN_MIN.0.max(period.0 / 4);
        able.get(turn.checked_rem(able.len() as u64)? as usize).copied()
    }

    /// Keeps the other nodes from starting a check beside the one that this node runs.
    pub fn keep_running(&mut self, now: Hlc, period: Micros) {
        if self.started.is_none_or(|started| age(started, now).0 >= period.0 / 8) {
            self.started = Some(now);
        }
    }

    /// Whether this node starts a check now, on a schedule with this `period`. Only one node at a time `may_start`.
    pub fn start_if_due(&mut self, now: Hlc, period: Micros, may_start: bool) -> bool {
        self.scheduled.get_or_insert(now);
        // A check that has died with its node, or has left something out, is repeated sooner.
        let is_due = may_start
            && self.checked.is_none_or(|checked| age(checked, now) >= period)
            && self.started.is_none_or(|started| age(started, now).0 >= period.0 / 4);
        if is_due {
            self.started = Some(now);
        }
        is_due
    }

    /// Whether a schedule with this `period` has ended no whole check for two periods.
    pub fn is_overdue(&self, now: Hlc, period: Micros) -> bool {
        let limit = OVERDUE_MIN.max(Micros(period.0.saturating_mul(2)));
        self.scheduled.is_some_and(|scheduled| age(scheduled, now).min(self.age(now)) > limit)
    }
}
