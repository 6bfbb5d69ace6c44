//! Runs the scheduled checks, and keeps the [`Record`] of all checks on the disk and on the peers.

use super::{Checks, clock, objection};
use crate::health::verdict::Facts;
use crate::topology::Files;
use check::wire::PREFIX;
use check::{Check, Limits, Record, Report};
use protocol::Micros;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, info, warn};

const POLL: Duration = Duration::from_secs(1);

/// A scheduled check outlasts the restart of a replica.
const TIMEOUT: Micros = Micros::from_secs(600);

/// `None` without a schedule.
fn period(checks: &Checks) -> Option<Micros> {
    let period = checks.view.reloaded.load().check.period;
    (!period.is_zero()).then(|| Micros(u64::try_from(period.as_micros()).unwrap_or(u64::MAX)))
}

pub(crate) fn add_facts(checks: &Checks, facts: &mut Facts) {
    let record = checks.record.borrow();
    let now = clock(checks);
    facts.differing_tables = record.differing(&checks.schema.current());
    facts.blamed_nodes = checks.view.cluster.load().topology.blames().iter().map(|(node, ..)| node).collect();
    facts.check_age = record.age(now);
    facts.is_check_overdue = period(checks).is_some_and(|period| record.is_overdue(now, period));
}

/// Takes a peer's record.
pub(crate) fn take(checks: &Checks, message: &[u8]) {
    if let Some(record) = message.strip_prefix(&PREFIX).and_then(cluster::decode) {
        checks.record.borrow_mut().merge(record, &checks.schema.current());
    }
}

/// Runs until the task is cancelled.
pub(crate) async fn keep_record(checks: Rc<Checks>, files: Files) {
    let mut stored = files.check_record().map(Option::unwrap_or_default).unwrap_or_else(|_| {
        warn!("cannot read metadata/checks, so the node takes the results of earlier checks from its peers");
        Record::default()
    });
    checks.record.borrow_mut().merge(stored.clone(), &checks.schema.current());
    loop {
        sleep(POLL).await;
        let record = checks.record.borrow().clone();
        if record == Record::default() {
            continue;
        }
        let message = cluster::encode(&PREFIX, &record);
        for link in checks.view.links.all().values() {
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

/// Runs until the task is cancelled.
pub(crate) async fn run(checks: Rc<Checks>) {
    loop {
        sleep(POLL).await;
        let Some(period) = period(&checks) else { continue };
        let able = checks.topology.statuses().into_iter().filter(|(_, status)| status.is_able).map(|(id, _)| id);
        let able = Vec::from_iter(able.filter(|id| checks.view.presence.counts_on(*id)));
        let is_turn = checks.record.borrow().checker(clock(&checks), period, &able) == Some(checks.view.node);
        if objection(&checks).is_some() || !checks.record.borrow_mut().start_if_due(clock(&checks), period, is_turn) {
            continue;
        }
        let limits = Limits::new(checks.view.reloaded.load().check.rate, TIMEOUT);
        let check =
            Check::new(&checks.schema.current(), &[], clock(&checks), limits).expect("only a scope can be wrong");
        let goes_on = |_: &Check| {
            checks.record.borrow_mut().keep_running(clock(&checks), period);
            true
        };
        // The log gets no key, because a key is a value of a row.
        match super::run(&checks, check, goes_on).await {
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
