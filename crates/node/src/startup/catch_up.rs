//! Ticks the coordinator's catch-up, and publishes its progress to the log and to the node's health state.

use crate::health::Health;
use crate::storage::log::NodeLog;
use actix::Addr;
use coordinator::actor::{CoordinatorActor, GetCatchUpStatus};
use coordinator::{CatchUpStatus, CoordinatorInput};
use protocol::Tell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tracing::{info, warn};

/// Interval between status polls. It is also the first tick interval, so a node that missed nothing is ready quickly.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The interval between ticks doubles up to this many polls, which is one second.
const POLLS_PER_TICK_MAX: u32 = 20;

/// Interval between progress lines in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the coordinator stops.
pub(crate) async fn run(coordinator: Addr<CoordinatorActor>, log: Arc<NodeLog>, health: Rc<Health>) {
    info!("checking for missed transactions; /health/ready returns 503 until this node has caught up");
    let mut polls = 1;
    let mut progress = None;
    let mut previous = CatchUpStatus::Unknown;
    loop {
        // On a full disk, fetched outcomes would use up the journal's reserve. Reaching `max_bytes` does not pause
        // catch-up, because the journal cannot shrink until the node has caught up.
        if !matches!(log.shortage(), Some(journal::Error::DiskFull { .. })) {
            coordinator.do_send(Tell(vec![CoordinatorInput::CatchUp]));
        }
        for _ in 0..polls {
            sleep(POLL_INTERVAL).await;
            let Ok(status) = coordinator.send(GetCatchUpStatus).await else { return };
            health.set_catch_up(status);
            if (previous, status) == (CatchUpStatus::Unknown, CatchUpStatus::CaughtUp) {
                info!("caught up with the other replicas: no missed transactions to fetch");
            }
            progress = log_progress(progress, status);
            previous = status;
        }
        polls = (polls * 2).min(POLLS_PER_TICK_MAX);
    }
}

/// A running catch-up as of its last log line.
struct Progress {
    started: Instant,
    logged: Instant,
    missing: u64,
}

fn log_progress(last: Option<Progress>, status: CatchUpStatus) -> Option<Progress> {
    let now = Instant::now();
    let CatchUpStatus::Behind { missing } = status else {
        let elapsed = now - last?.started;
        info!("caught up with the other replicas in {elapsed:.1?}");
        return None;
    };
    match &last {
        Some(progress) if now - progress.logged < LOG_INTERVAL => return last,
        Some(progress) if missing >= progress.missing => warn!(
            "catch-up is not gaining on the other replicas: {missing} missed partition operations left to apply; \
             check this node's disk and peer links, reduce the load, or use `accordd rebuild`"
        ),
        _ => info!("catching up: {missing} missed partition operations left to apply"),
    }
    Some(Progress { started: last.map_or(now, |last| last.started), logged: now, missing })
}
