//! Performs the tasks of the node's [`Builder`], and runs the batch log's writes to tables with views.

use crate::clients::backend::NodeBackend;

use crate::workers::Worker;
use cql_server::{Answer, NewTxn, Reason};
use cql_txn::program::{Aborted, BuildTask, Builder, Driver, DriverAction, DriverOptions, Program, TaskResult};
use protocol::message::KeysListed;
use protocol::{Micros, NoHooks, NodeSet, TxnKind, TxnTrace};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The pause between two polls of the builder, with and without a view to build.
const BUSY_POLL: Duration = Duration::from_millis(5);
const IDLE_POLL: Duration = Duration::from_millis(100);

/// Runs until the task is cancelled. Only the lowest node that is up builds, which saves work and decides nothing.
pub(crate) async fn run_builder(node: Rc<NodeBackend>) {
    let [builds, fences] = Builder::pair(node.view.config.cluster.stream_rate);
    tokio::join!(drive(&node, builds), drive(&node, fences));
}

async fn drive(node: &NodeBackend, mut builder: Builder) {
    let now = || node.time.now().mono;
    loop {
        builder.set_cluster_version(*node.view.cluster_version.borrow());
        let statuses = node.topology.statuses();
        let able = || statuses.iter().filter(|(_, status)| status.is_able);
        let is_enforced = |group, awaited| {
            let enforcing = able().filter(|(_, status)| status.enforces(group, awaited));
            let nodes: NodeSet = enforcing.map(|(id, _)| *id).collect();
            feed::coverage::suffices_in(&node.view.cluster.load().topology, group, &nodes, &NoHooks)
        };
        let builds = able().map(|(id, _)| *id).min() == Some(node.view.node) && !node.is_stopping();
        match if builds { builder.poll(now(), &node.schema.current(), &is_enforced) } else { None } {
            Some(task) => {
                let result = perform(&node.worker, task).await.unwrap_or(TaskResult::Failed);
                builder.on_result(now(), result);
            }
            None if builds && builder.is_busy() => sleep(BUSY_POLL).await,
            // Writes may wait for the fence of a new schema.
            None => drop(timeout(IDLE_POLL, node.schema.published.notified()).await),
        }
    }
}

async fn perform(worker: &Worker, task: BuildTask) -> Option<TaskResult> {
    match task {
        BuildTask::List(list) => {
            let (sender, receiver) = oneshot::channel();
            worker.list_keys(list, None, Box::new(move |listed| drop(sender.send(listed))));
            let read = receiver.await.ok()?.ok()?;
            let keys = read.parts.into_iter().map(|part| part.last).collect();
            Some(TaskResult::Listed(KeysListed { keys, is_all: read.through.is_none() }))
        }
        BuildTask::Transact(bound) => match worker.transact(NewTxn::of(bound, false)).await? {
            (Answer::Applied { result, .. }, _) => Some(TaskResult::Executed(result)),
            _ => None,
        },
    }
}

impl Worker {
    /// Like [`Self::transact`], for a transaction that was bound without regard to views.
    pub(crate) async fn transact_with_views(&self, txn: NewTxn) -> Option<(Answer, Option<Box<TxnTrace>>)> {
        let refused = |reason, text| Some((Answer::NotApplied { reason, text, txn_id: None }, None));
        let schema = self.view.schema.load_full();
        let program =
            if txn.kind == TxnKind::Write { Program::around(&txn.keys, &txn.body, &schema) } else { Ok(None) };
        let program = match program {
            Ok(Some(program)) => program.at(*self.view.cluster_version.borrow()),
            Ok(None) => return self.transact(txn).await,
            Err(error) => return refused(Reason::Internal, error.message),
        };
        match self.drive(program, schema.version, txn.wants_trace).await {
            Ok(answered) => answered,
            Err(Aborted::Invalid(error)) => refused(Reason::Refused, error.message),
            Err(aborted) => refused(Reason::Invalidated, format!("{aborted}; try again")),
        }
    }

    /// Returns `None` if the node stops first.
    async fn drive(
        &self,
        program: Program,
        schema_version: u64,
        wants_trace: bool,
    ) -> Result<Option<(Answer, Option<Box<TxnTrace>>)>, Aborted> {
        let began = self.time.now().mono;
        let config = &self.view.config;
        let timeout = Micros(config.timeouts.client_deadline.as_micros().try_into().unwrap_or(u64::MAX));
        let options = DriverOptions {
            schema_version,
            keys_max: config.limits.txn_keys_max,
            timeout,
            seed: began.0,
            transaction: None,
        };
        let mut driver = Driver::new(program, options, self.claims.handle());
        let mut last = None;
        loop {
            let action = driver.next_action(self.time.now().mono - began, &self.view.schema.load())?;
            match action {
                DriverAction::Submit(bound) => {
                    last = self.transact(NewTxn::of(bound, wants_trace)).await;
                    let Some((answer, _)) = &last else { return Ok(None) };
                    driver.on_answer(answer.for_driver())?;
                }
                DriverAction::Wait(owner, most) => driver.claims().expect("it waits for them").wait(owner, most).await,
                DriverAction::Sleep(Micros(0)) => {}
                DriverAction::Sleep(time) => sleep(Duration::from_micros(time.0)).await,
                DriverAction::Report => return Ok(last),
                DriverAction::Return(_) => unreachable!("the program has the keys of its native body"),
            }
        }
    }
}
