//! The task that follows a move's progress, tells the peers of a shortage, and logs the problems that nothing else logs.

use super::sources::Sources;
use crate::health::notice;
use crate::health::verdict::{Condition, Verdict};
use protocol::{Epoch, Micros};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

const PERIOD: Duration = Duration::from_secs(1);

/// Interval between repeated warnings.
const LOG_PERIOD: Micros = Micros::from_secs(60);

/// No event marks the start of these, so no other part of the node logs them.
const LOGGED: [Condition; 14] = [
    Condition::CannotServe,
    Condition::NodeHung,
    Condition::NodeSlow,
    Condition::LinkFailing,
    Condition::RowsDiffer,
    Condition::CheckOverdue,
    Condition::DiskFull,
    Condition::GcStalled,
    Condition::MoveStalled,
    Condition::BackupSilent,
    Condition::ViewBuildStalled,
    Condition::ViewBuildFailed,
    Condition::WritesHeld,
    Condition::BatchStalled,
];

#[derive(Default)]
struct Watch {
    /// Whether data has to move in this epoch and version of the schema. Finding that out takes a pass over the ring.
    has_work: Option<((Epoch, u64), bool)>,
    was_refusing: bool,
    /// When each of [`LOGGED`] was last logged, while it holds.
    logged_at: [Option<Micros>; LOGGED.len()],
}

/// Runs until the task is cancelled.
pub(crate) async fn run(sources: Rc<Sources>) {
    let mut watch = Watch::default();
    loop {
        let now = sources.time.now().mono;
        watch.follow_move(&sources, now);
        let facts = super::facts::facts(&sources);
        watch.tell_peers(&sources, facts.shortage.is_some());
        watch.log(&Verdict::of(&facts), now);
        sleep(PERIOD).await;
    }
}

impl Watch {
    fn follow_move(&mut self, sources: &Sources, now: Micros) {
        let cluster = sources.view.cluster.load();
        let schema = sources.schema.current();
        let versions = (cluster.epoch(), schema.version);
        if self.has_work.is_none_or(|(known, _)| known != versions) {
            self.has_work = Some((versions, cluster.is_changing() || cluster.has_work(&schema)));
        }
        let mut progress = sources.health.move_progress.borrow_mut();
        if self.has_work == Some((versions, true)) {
            let statuses = sources.topology.statuses();
            let members = statuses.into_iter().map(|(node, status)| (node, (status.streaming, status.work)));
            progress.observe(cluster.epoch(), members, now);
        } else {
            progress.end();
        }
    }

    fn tell_peers(&mut self, sources: &Sources, is_refusing: bool) {
        let was_refusing = std::mem::replace(&mut self.was_refusing, is_refusing);
        if is_refusing || was_refusing {
            for link in sources.view.links.all().values() {
                // The next notice makes up for a lost one, and a notice that is not withdrawn expires.
                let _ = link.try_send(&notice(is_refusing));
            }
        }
    }

    fn log(&mut self, verdict: &Verdict, now: Micros) {
        for (condition, logged_at) in LOGGED.into_iter().zip(&mut self.logged_at) {
            match verdict.problems.iter().find(|problem| problem.condition == condition) {
                Some(problem) if logged_at.is_none_or(|at| now - at >= LOG_PERIOD) => {
                    warn!(condition = condition.name(), "{}", problem.detail);
                    *logged_at = Some(now);
                }
                None if logged_at.is_some() => {
                    info!(condition = condition.name(), "the problem has ended");
                    *logged_at = None;
                }
                _ => {}
            }
        }
    }
}
