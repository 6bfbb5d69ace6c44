//! The task of each thread that lists and stops its requests.
//!
//! A stopped request gets Invalid or Unauthorized. On most other errors, a driver would run it again on another node.

use super::exchange::{self, Task};
use super::order::{Action, LISTED_MAX, Order, RequestInfo, RequestReport};
use super::table::{Entry, Phase};
use crate::error::Error;
use crate::limits::shares::TICK;
use crate::outbox::Outbox;
use crate::server::Server;
use crate::statistics::{ANONYMOUS, Label};
use access::Access;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::spawn_local;
use tokio::time::{MissedTickBehavior, interval};

/// Runs until the task is aborted.
pub(crate) async fn run(server: Rc<Server>) {
    let mut inbox = server.group().exchange.take_inbox(server.member());
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut roles_version = 0;
    loop {
        tokio::select! {
            task = inbox.recv() => match task {
                Some(Task::Perform(order, sender)) => drop(sender.send(perform(&server, &order))),
                Some(Task::Serve(peer, number, order)) => {
                    spawn_local(exchange::serve(Rc::clone(&server), peer, number, order));
                }
                None => return,
            },
            // Without logins there are no roles, and an idle thread need not wake.
            _ = ticks.tick(), if server.security().access.is_some() => tick(&server, &mut roles_version),
        }
    }
}

fn tick(server: &Server, roles_version: &mut u64) {
    let Some(access) = &server.security().access else { return };
    let now = Instant::now();
    stop(server, |entry| timed_out(entry, now));
    let version = access.roles.catalog().version();
    if std::mem::replace(roles_version, version) != version {
        stop(server, |entry| authorize(server, access, entry).err());
    }
    if server.member() == 0 {
        server.group().shares.tick(server.config().shared_in_flight_max);
    }
}

fn stop(server: &Server, reason: impl Fn(&Entry) -> Option<Error>) {
    let count = server.requests().stop(reason);
    server.group().counts.stopped.fetch_add(count, Relaxed);
}

fn timed_out(entry: &Entry, now: Instant) -> Option<Error> {
    let timeout = Duration::from_millis(entry.timeout_ms?.get().into());
    let role = &entry.outbox.actor()?.name;
    (now >= entry.began + timeout)
        .then(|| cancelled(&format!("it ran longer than the statement_timeout of role {role}, which is {timeout:?}")))
}

/// Fails if the request could no longer start with the current roles.
fn authorize(server: &Server, access: &Access, entry: &Entry) -> Result<(), Error> {
    let Some(actor) = entry.outbox.actor() else { return Ok(()) };
    let user = access.roles.user(actor).map_err(|_| Error::from(actor.revoked()))?;
    // A DROP removes the grants that have allowed it.
    let Some(statement) = entry.statement.as_ref().filter(|statement| statement.ddl().is_none()) else { return Ok(()) };
    statement.needs().iter().try_for_each(|need| user.rights().check(need))?;
    crate::security::hardened::authorize(statement, user.rights(), server.backend())
}

pub(crate) fn cancelled(why: &str) -> Error {
    Error::Invalid(format!("request cancelled: {why}; it had no effect"))
}

fn perform(server: &Server, order: &Order) -> RequestReport {
    let by = order.by.as_ref().map_or(ANONYMOUS, |actor| actor.name.as_str());
    match order.action {
        Action::List => list(server, order),
        Action::Cancel(number) => {
            let why = format!("role {by} has run CANCEL REQUEST");
            cancel(server, &why, |entry| entry.number == number && order.covers(entry.outbox.actor()))
        }
        Action::Close(address) => close(server, order, address, &format!("role {by} has run CLOSE CONNECTION")),
    }
}

fn cancel(server: &Server, why: &str, is_meant: impl Fn(&Entry) -> bool) -> RequestReport {
    stop(server, |entry| is_meant(entry).then(|| cancelled(why)));
    let mut report = RequestReport::default();
    for (_, entry) in server.requests().entries.borrow().iter() {
        if is_meant(entry) {
            report.found += 1;
            report.may_take_effect |= entry.phase == Phase::Acting;
        }
    }
    report
}

fn close(server: &Server, order: &Order, address: SocketAddr, why: &str) -> RequestReport {
    let is_meant = |outbox: &Outbox| outbox.address() == address && order.covers(outbox.actor());
    let mut found = 0;
    for outbox in server.live_outboxes() {
        if is_meant(&outbox) {
            outbox.evict();
            found += 1;
        }
    }
    RequestReport { found, ..cancel(server, why, |entry| is_meant(&entry.outbox)) }
}

fn list(server: &Server, order: &Order) -> RequestReport {
    let entries = server.requests().entries.borrow();
    let mut visible: Vec<&Entry> = entries.iter().map(|(_, entry)| entry).collect();
    visible.retain(|entry| order.covers(entry.outbox.actor()));
    visible.sort_by_key(|entry| entry.began);
    let requests = visible.iter().take(LISTED_MAX).map(|entry| describe(server, entry)).collect();
    RequestReport { found: visible.len(), requests, may_take_effect: false }
}

fn describe(server: &Server, entry: &Entry) -> RequestInfo {
    let label = entry.statement.as_ref().map(|statement| match statement.label() {
        Some(label) => Arc::clone(label),
        None => Arc::new(Label::of(statement.text(), statement.keyspace())),
    });
    let state = match entry.phase {
        _ if entry.stop.is_some() => "stopping",
        Phase::Waiting => "waiting",
        Phase::Reading | Phase::Acting => "running",
    };
    RequestInfo {
        id: format!("{}-{:x}", server.backend().local_node().0, entry.number),
        role: entry.outbox.role_name().to_owned(),
        client: entry.outbox.address(),
        statement: label.as_ref().map_or("(a verifying client or a command)", |label| label.text.as_str()).to_owned(),
        keyspace: label.and_then(|label| label.keyspace.clone()),
        state: state.to_owned(),
        age_us: entry.began.elapsed().as_micros() as u64,
        steps: entry.steps,
        work_bytes: entry.work_bytes,
    }
}
