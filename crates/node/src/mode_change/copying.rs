//! Performs the tasks of the node's [`Copier`], and reports the progress.

use super::ModeChanges;
use cql_server::{Answer, NewTxn};
use cql_txn::Schema;
use cql_txn::mode_change::ModeChange;
use protocol::{Micros, TableId};
use quorum::mode_change::{Copier, Task, TaskResult, View};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::info;

/// The pause between two polls of the copier, with and without a table that is changing.
const BUSY_POLL: Duration = Duration::from_millis(5);
const IDLE_POLL: Duration = Duration::from_millis(100);

const REPORT_PERIOD: Micros = Micros::from_millis(100);
const LOG_PERIOD: Micros = Micros::from_secs(5);

/// The progress of one table, as this node sees it.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) keyspace: String,
    pub(crate) table: String,
    pub(crate) change: ModeChange,
    pub(crate) waits_for: Option<String>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { keyspace, table, change, waits_for } = self;
        write!(f, "{keyspace}.{table} is changing to 'full': {} %, {} rows", change.percent(), change.rows)?;
        waits_for.as_ref().map_or(Ok(()), |obstacle| write!(f, "; it waits for {obstacle}"))
    }
}

/// The progress of all tables.
#[derive(Debug, Default)]
pub(crate) struct Reports(RefCell<ReportsState>);

#[derive(Debug, Default)]
struct ReportsState {
    tables: BTreeMap<TableId, Report>,
    updated_at: Micros,
    logged_at: Micros,
    /// When a change last began, advanced or ended.
    progressed_at: Micros,
}

impl Reports {
    /// The changes in `schema`, which may be newer than the last update. A script waits until there is none.
    pub(crate) fn of(&self, schema: &Schema) -> Vec<Report> {
        let state = self.0.borrow();
        let reports = schema.mode_changes().map(|(keyspace, table, change)| {
            let waits_for = state.tables.get(&table.id).and_then(|known| known.waits_for.clone());
            Report { keyspace: keyspace.name.clone(), table: table.name.clone(), change, waits_for }
        });
        reports.collect()
    }

    /// The time since the last progress of any change, and the first of them; `None` without a change.
    pub(crate) fn idle(&self, now: Micros) -> Option<(Micros, String)> {
        let state = self.0.borrow();
        Some((now - state.progressed_at, state.tables.values().next()?.to_string()))
    }

    fn update(&self, now: Micros, copier: &Copier, view: &View) {
        let state = &mut *self.0.borrow_mut();
        if now < state.updated_at + REPORT_PERIOD || !copier.is_busy() && state.tables.is_empty() {
            return;
        }
        state.updated_at = now;
        let is_log_due = now >= state.logged_at + LOG_PERIOD;
        if is_log_due {
            state.logged_at = now;
        }
        let mut before = std::mem::take(&mut state.tables);
        for (keyspace, table, change) in view.schema.mode_changes() {
            let waits_for = copier.waits_for(view, table.id);
            let report = Report { keyspace: keyspace.name.clone(), table: table.name.clone(), change, waits_for };
            let known = before.remove(&table.id);
            if known.is_none() || is_log_due {
                info!("{report}");
            }
            if known.is_none_or(|known| known.change.converted != change.converted) {
                state.progressed_at = now;
            }
            state.tables.insert(table.id, report);
        }
        for Report { keyspace, table, .. } in before.into_values() {
            state.progressed_at = now;
            if view.schema.table(&keyspace, &table).is_some() {
                info!("{keyspace}.{table} has changed to 'full'");
            }
        }
    }
}

fn view_of(service: &ModeChanges) -> View {
    let statuses = service.topology.statuses();
    let able = statuses.iter().filter(|(id, status)| status.is_able && service.view.presence.counts_on(**id));
    View {
        schema: service.schema.current(),
        topology: Arc::clone(&service.view.cluster.load().topology),
        persisted: able.map(|(id, status)| (*id, status.schema)).collect(),
    }
}

/// Runs until the task is cancelled.
pub(crate) async fn run_copier(service: Rc<ModeChanges>) {
    let now = || service.view.time.now().mono;
    let mut copier = Copier::new(service.view.node, service.view.config.cluster.stream_rate, now());
    loop {
        copier.set_rate(service.view.reloaded.load().cluster.stream_rate);
        let view = view_of(&service);
        let task = if service.worker.is_stopping() { None } else { copier.poll(now(), &view) };
        service.reports.update(now(), &copier, &view);
        match task {
            Some(task) => {
                let result = perform(&service, task).await;
                copier.on_result(now(), result);
            }
            None => sleep(if copier.is_busy() { BUSY_POLL } else { IDLE_POLL }).await,
        }
    }
}

async fn perform(service: &ModeChanges, task: Task) -> TaskResult {
    match task {
        Task::Pages(replicas, request) => match service.quorum.pages(replicas, request).await {
            Ok(page) => TaskResult::Page(page),
            Err(error) => TaskResult::Failed(error.to_string()),
        },
        Task::List(list) => {
            let (sender, receiver) = oneshot::channel();
            service.worker.list_keys(list, None, Box::new(move |listed| drop(sender.send(listed))));
            match receiver.await {
                Ok(Ok(read)) => TaskResult::Listed(read.into()),
                Ok(Err((_, text))) => TaskResult::Failed(text),
                Err(_) => TaskResult::Unknown,
            }
        }
        Task::Transact(keys, body) => {
            let txn = NewTxn::write(keys, body);
            match service.worker.transact(txn).await {
                Some((Answer::Applied { result, .. }, _)) => TaskResult::Executed(result),
                Some((Answer::NotApplied { text, .. }, _)) => TaskResult::Failed(text),
                _ => TaskResult::Unknown,
            }
        }
    }
}
