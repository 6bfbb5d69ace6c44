//! Performs the tasks of the node's [`Builder`].

use crate::peers::ClusterView;
use crate::schema::board::SchemaBoard;
use crate::topology::TopologyService;
use crate::workers::Worker;
use cql_server::{Answer, NewTxn};
use cql_txn::program::{BuildTask, Builder, JobRights, TaskResult};
use feed::coverage::{self, Keys};
use protocol::{ClusterVersion, Micros, NoHooks, NodeSet, TableId};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::info;

/// The pause between two polls of the builder, with and without a view to build.
const BUSY_POLL: Duration = Duration::from_millis(5);
const IDLE_POLL: Duration = Duration::from_millis(100);

/// The interval at which the node logs that a build waits for batches.
const REPORT_PERIOD: Micros = Micros::from_secs(5);

/// The service that builds views and unique indexes, and runs jobs.
pub(crate) struct Views {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
}

/// Runs until the task is cancelled.
pub(crate) async fn run_builder(views: Views) {
    let [builds, fences] = Builder::pair(views.view.config.cluster.stream_rate);
    tokio::join!(drive(&views, builds), drive(&views, fences));
}

async fn drive(views: &Views, mut builder: Builder) {
    builder.set_batches_ended(0);
    let now = || views.view.time.now().mono;
    let requests = || {
        let answers = views.worker.port.statistics().answers();
        answers.succeeded + answers.failed
    };
    let mut report_at = None;
    loop {
        if let Some(version) = builder.awaited_batches()
            && let Some(holders) = views.worker.quorum.holders_of_batches_before(version).await
        {
            if holders.is_empty() {
                builder.set_batches_ended(version);
            } else if now() >= *report_at.get_or_insert(now() + REPORT_PERIOD) {
                report_at = None;
                let nodes = Vec::from_iter(holders.iter().map(|node| node.0));
                info!(
                    "the build of a unique index waits for the logged batches of nodes {nodes:?}; start those that are down"
                );
            }
        } else {
            report_at = None;
        }
        builder.set_rate(views.view.reloaded.load().cluster.stream_rate);
        builder.set_cluster_version(*views.view.cluster_version.borrow());
        builder.set_job_rights(job_rights(&views.view));
        let statuses = views.topology.statuses();
        let cluster = views.view.cluster.load_full();
        let able = || statuses.iter().filter(|(id, status)| status.is_able && views.view.presence.counts_on(**id));
        let is_enforced = |group, tables: &[TableId], awaited| {
            let enforcing = able().filter(|(_, status)| status.enforces(cluster.epoch(), group, awaited));
            let nodes: NodeSet = enforcing.map(|(id, _)| *id).collect();
            coverage::suffices_in(&cluster.topology, group, Keys::Of(tables), &nodes, &NoHooks)
        };
        let rank = able().position(|(id, _)| *id == views.view.node);
        let builds = rank.is_some() && views.topology.reaches_quorum() && !views.worker.is_stopping();
        builder.set_rank(rank.unwrap_or_default());
        builder.set_requests(requests());
        match if builds { builder.poll(now(), &views.schema.current(), &is_enforced) } else { None } {
            Some(task) => {
                let result = perform(&views.worker, task).await.unwrap_or(TaskResult::Failed);
                builder.set_requests(requests());
                builder.on_result(now(), result);
            }
            None if builds && builder.is_busy() => {
                let pause = builder.resume_at().0.checked_sub(now().0).map(Duration::from_micros);
                sleep(pause.unwrap_or(BUSY_POLL).min(BUSY_POLL)).await;
            }
            // Writes may wait for the fence of a new schema.
            None => drop(timeout(IDLE_POLL, views.schema.published.notified()).await),
        }
    }
}

fn job_rights(view: &ClusterView) -> JobRights {
    match &view.security.access {
        _ if *view.cluster_version.borrow() < ClusterVersion::V7 => JobRights::None,
        None => JobRights::Unchecked,
        Some(access) if access.roles.is_usable() => JobRights::Of(access.roles.catalog()),
        Some(_) => JobRights::None,
    }
}

async fn perform(worker: &Worker, task: BuildTask) -> Option<TaskResult> {
    match task {
        BuildTask::List(list, body) => {
            let (sender, receiver) = oneshot::channel();
            worker.list_keys(list, body, Box::new(move |listed| drop(sender.send(listed))));
            Some(TaskResult::Listed(receiver.await.ok()?.ok()?))
        }
        BuildTask::Transact(bound) => match worker.transact(NewTxn::of(bound, false)).await? {
            (Answer::Applied { result, .. }, _) => Some(TaskResult::Executed(result)),
            _ => None,
        },
    }
}
