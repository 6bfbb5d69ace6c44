//! Changes the mode of `q.events`, and performs the tasks of each node's copier.

use super::transactions::Waiter;
use super::{TableEvent, World};
use cql_txn::{Schema, Storage, Table};
use protocol::{Micros, NodeId, TxnKind};
use quorum::Submission;
use quorum::mode_change::{Task, TaskResult, View};
use std::sync::Arc;

/// The ALTER is repeated after this many ticks, unless some node has seen the change begin.
const RETRY_TICKS: u64 = 300;

pub(super) const ALTER: &str = "ALTER TABLE q.events WITH transactional_mode = 'full'";

fn events_in(schema: &Schema) -> &Table {
    schema.table("q", "events").expect("the table exists")
}

impl World<'_> {
    /// The table in the newest schema that a node has.
    pub(super) fn events_table(&self) -> &Table {
        events_in(self.newest_schema())
    }

    pub(super) fn has_changed_mode(&self) -> bool {
        self.events_table().storage() == Storage::Accord
    }

    pub(super) fn has_begun_change(&self) -> bool {
        self.has_changed_mode() || self.events_table().mode_change().is_some()
    }

    pub(super) fn alter_mode(&mut self) {
        if self.has_begun_change() {
            return;
        }
        if let Some(node) = self.any_coordinator() {
            self.run_ddl(node, ALTER);
        }
        self.tables_after(RETRY_TICKS, TableEvent::Alter);
    }

    pub(super) fn poll_copier(&mut self, node: NodeId) {
        let now = Micros(self.time);
        let is_paused = self.mixed.hosts[&node].handicaps.is_copier_paused;
        let Some(process) = self.process(node).filter(|process| !process.has_task && !is_paused) else { return };
        let schema = Arc::clone(&process.schema);
        if !process.copier.is_busy() && schema.mode_changes().next().is_none() {
            return;
        }
        let state = &self.nodes[node.0 as usize - 1];
        let statuses = self.hosts[node.0 as usize - 1].agent.statuses(state.now(self.time));
        let able = statuses.iter().filter(|(_, status)| status.is_able);
        let persisted = able.map(|(id, status)| (*id, status.schema)).collect();
        let view = View { schema, topology: Arc::clone(&state.topology), persisted };
        let process = self.process(node).expect("the node runs");
        let Some(task) = process.copier.poll(now, &view) else { return };
        process.has_task = true;
        match task {
            Task::Pages(replicas, request) => self.submit(node, Submission::Pages(replicas, request), Waiter::Copier),
            Task::List(list) => self.list_through_accord(node, list, Waiter::Copier),
            Task::Transact(keys, body) => self.transact(node, (TxnKind::Write, keys, body), Waiter::Copier),
        }
    }

    pub(super) fn on_task_result(&mut self, node: NodeId, result: TaskResult) {
        let now = Micros(self.time);
        self.counters.add("steps of a copier with an unknown outcome", (result == TaskResult::Unknown).into());
        let Some(process) = self.process(node) else { return };
        process.has_task = false;
        process.copier.on_result(now, result);
        self.poll_copier(node);
    }

    /// Counts how the last freeze has ended, if `schema` is the first to show that.
    pub(super) fn count_step_of_change(&mut self, schema: &Arc<Schema>) {
        let seen = &mut self.mixed.clients.newest_published;
        if seen.as_ref().is_some_and(|seen| seen.version >= schema.version) {
            return;
        }
        let Some(seen) = seen.replace(Arc::clone(schema)) else { return };
        let Some((_, _, before)) = seen.mode_changes().next() else { return };
        let Some(frozen) = before.frozen else { return };
        let what = match events_in(schema).mode_change() {
            Some(after) if after == before => return,
            Some(after) if after.converted == before.converted => "ranges thawed",
            Some(after) if after.converted < Some(frozen.through) => "ranges converted in part",
            _ => "ranges converted",
        };
        self.counters.add(what, 1);
    }
}
