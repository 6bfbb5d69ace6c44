//! Runs the scheduled checks, and keeps the [`Record`] of all checks on the disk and on the peers.

use super::{clock, objection};
use crate::clients::backend::NodeBackend;
use crate::observability::health::verdict::Facts;
use crate::topology::Files;
use check::wire::PREFIX;
use check::{Check, Limits, Record, Report};
use protocol::{ClusterVersion, Micros};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, info, warn};

const POLL: Duration = Duration::from_secs(1);

/// A scheduled check outlasts the restart of a replica.
const TIMEOUT: Micros = Micros::from_secs(600);

/// `None` without a schedule.
fn period(node: &NodeBackend) -> Option<Micros> {
    let period = node.view.config.check.period;
    (!period.is_zero()).then(|| Micros(u64::try_from(period.as_micros()).unwrap_or(u64::MAX)))
}

pub(crate) fn add_facts(node: &NodeBackend, facts: &mut Facts) {
    let record = node.checks.record.borrow();
    let now = clock(node);
    facts.differing_tables = record.differing(&node.schema.current());
    facts.check_age = record.age(now);
    facts.is_check_overdue = period(node).is_some_and(|period| record.is_overdue(now, period));
}

/// Takes a peer's record.
pub(crate) fn take(node: &NodeBackend, message: &[u8]) {
    if let Some(record) = message.strip_prefix(&PREFIX).and_then(cluster::decode) {
        node.checks.record.borrow_mut().merge(record, &node.schema.current());
    }
}

/// Runs until the task is cancelled.
pub(crate) async fn keep_record(node: Rc<NodeBackend>, files: Files) {
    let mut stored = files.check_record().map(Option::unwrap_or_default).unwrap_or_else(|_| {
        warn!("cannot read metadata/checks, so the node takes the results of earlier checks from its peers");
        Record::default()
    });
    node.checks.record.borrow_mut().merge(stored.clone(), &node.schema.current());
    loop {
        sleep(POLL).await;
        let record = node.checks.record.borrow().clone();
        if record == Record::default() || *node.view.cluster_version.borrow() < ClusterVersion::V5 {
            continue;
        }
        let message = cluster::encode(&PREFIX, &record);
        for link in node.view.links.all().values() {
            // The next message makes up for a lost one.
            let _ = link.try_send(&message);
        }
        if record != stored {
            let files = files.clone();
            match spawn_blocking(move || files.write_check_record(&record).map(|()| record)).await {
                Ok(Ok(record)) => stored = record,
                failure => debug!("cannot store the results of the checks yet: {failure:?}"),
            }
        }
    }
}

/// Runs until the task is cancelled. Only the lowest node that is up checks, which saves work and decides nothing.
pub(crate) async fn run(node: Rc<NodeBackend>) {
    let Some(period) = period(&node) else { return };
    loop {
        sleep(POLL).await;
        let lowest = node.topology.statuses().into_iter().find(|(_, status)| status.is_able).map(|(id, _)| id);
        let is_lowest = lowest == Some(node.view.node);
        if objection(&node).is_some() || !node.checks.record.borrow_mut().start_if_due(clock(&node), period, is_lowest)
        {
            continue;
        }
        let limits = Limits::new(node.view.config.check.rate, TIMEOUT);
        let check = Check::new(&node.schema.current(), &[], clock(&node), limits).expect("only a scope can be wrong");
        // The log gets no key, because a key is a value of a row.
        match super::run(&node, check, |_| true).await {
            Some(Report { rows, differing_rows: 0, gaps, .. }) if gaps.is_empty() => {
                info!(rows, "the scheduled check has found no difference");
            }
            Some(Report { rows, differing_rows, damaged_nodes, gaps, .. }) => {
                warn!(rows, differing_rows, ?damaged_nodes, ?gaps, "the scheduled check has not passed");
            }
            None => {}
        }
    }
}
