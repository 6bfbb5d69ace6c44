//! Lists each request as running, and applies the limits and the share of its role before it starts.

use super::retry::Deferral;
use super::{Attempt, Halt};
use crate::error::Error;
use crate::limits::shares::Usage;
use crate::outbox::Retry;
use crate::requests::supervisor::cancelled;
use crate::requests::{Phase, Running};
use crate::statement::{Plan, Statement};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::spawn_local;
use tokio::time::timeout;

/// A request waits for its role's share for this part of `wait_max`. It needs its own time afterwards.
const WAIT_DIVISOR: u32 = 4;

/// What applies to a request. Each kind adds to the one before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Regime {
    /// A request that is listed but exempt from role limits, so that an operator can always get in.
    Listed,
    /// A request that counts against the role's requests in flight and per second. It may wait for long without doing
    /// work.
    Counted,
    /// A request that has a timeout and takes a slot of the share. It does not wait for the slot, because other
    /// requests may be waiting for it.
    Urgent,
    Shared,
}

impl Regime {
    /// `None` for what the port answers from memory. Drivers need that to connect.
    #[inline]
    pub(super) fn of(statement: &Statement) -> Option<Self> {
        match statement.plan() {
            Plan::Language(_) if statement.ddl().is_none() => Some(Self::Shared),
            Plan::Explain(_) => Some(Self::Shared),
            Plan::Language(_) => Some(Self::Counted),
            Plan::System(select) => select.feed().map(|_| Self::Counted),
            Plan::Control(_) => Some(Self::Urgent),
            Plan::Roles(_) | Plan::CancelSnapshot(_) => Some(Self::Listed),
            Plan::Describe(_)
            | Plan::Use(_)
            | Plan::AlterSystemKeyspace(_)
            | Plan::ResetStatistics(..)
            | Plan::Stop(_) => None,
        }
    }
}

impl Attempt<'_> {
    /// Call it in each attempt of a request, before the request has any effect.
    #[inline]
    pub(super) fn begin_request(
        &mut self,
        stream: i16,
        statement: Option<&Arc<Statement>>,
        regime: Regime,
    ) -> Result<(), Halt> {
        if let Some(running) = &self.history.running {
            self.meter.backdate(running.began());
            return Ok(self.server.requests().check(running.ticket)?);
        }
        if self.outbox.is_evicted() {
            return Err(cancelled("its connection is being closed").into());
        }
        if regime == Regime::Listed || self.server.security().access.is_none() {
            let running = self.server.requests().add(&self.outbox, stream, statement, self.meter.began(), None);
            self.history.running = Some(running);
            return Ok(());
        }
        self.begin_for_role(stream, statement, regime)
    }

    fn begin_for_role(&mut self, stream: i16, statement: Option<&Arc<Statement>>, regime: Regime) -> Result<(), Halt> {
        let group = self.server.group();
        let role = self.outbox.actor().map(|actor| actor.id);
        let limits = self.session.user.as_ref().map(|user| user.rights().limits()).unwrap_or_default();
        let load = self.session.role_load.get_or_init(|| Rc::new(group.shares.load_of(role)));
        let began = self.meter.began();
        let mut usage = Usage::begin(load, &limits, began).map_err(|limit| {
            group.counts.over_limit.fetch_add(1, Relaxed);
            let name = self.outbox.role_name();
            Error::Overloaded(format!(
                "role {name} has reached its limit of {limit} on this node; the request had no effect, so retry it later"
            ))
        })?;
        let mut may_start = true;
        if regime >= Regime::Urgent {
            group.shares.note_use(load, role, self.server.config().shared_in_flight_max);
            // A request with progress holds a turn that the large requests of all roles need.
            if regime == Regime::Urgent || self.history.progress.is_some() {
                usage.force_start();
            } else {
                may_start = usage.try_start();
            }
        }
        // The queues of all roles leave half of the port's requests to those that can start.
        if !may_start && load.waiting() >= self.server.config().in_flight_max / 2 / group.shares.sharing().max(1) {
            group.counts.over_share.fetch_add(1, Relaxed);
            return Err(over_share(self.outbox.role_name()).into());
        }
        let timeout_ms = limits.statement_timeout_ms.filter(|_| regime >= Regime::Urgent);
        let mut running = self.server.requests().add(&self.outbox, stream, statement, began, timeout_ms);
        running.usage = Some(usage);
        self.history.running = Some(running);
        if may_start { Ok(()) } else { Err(self.defer(Deferral::Share)) }
    }

    /// Takes the entry of the current request once that has been admitted.
    #[inline]
    pub(super) fn start_request(&mut self, phase: Phase) -> Result<Running, Error> {
        let unlisted = || Error::Server("internal error: a request has started without being listed".into());
        let running = self.history.running.take().ok_or_else(unlisted)?;
        running.enter(phase);
        Ok(running)
    }

    /// Retries a request once it has a slot of its role's share, has waited too long, or has been stopped.
    pub(super) fn await_share(&self, mut retry: Retry) {
        let server = Rc::clone(&self.server);
        let outbox = Rc::clone(&self.outbox);
        let mut running = retry.history.running.take().expect("a request is listed before it waits for a share");
        let mut usage = running.usage.take().expect("only a request of a role waits for a share");
        usage.enqueue();
        server.group().counts.queued.fetch_add(1, Relaxed);
        let wait_max = server.config().wait_max / WAIT_DIVISOR;
        drop(spawn_local(async move {
            let started = server.requests().unless_stopped(running.ticket, usage.started());
            if timeout(wait_max, started).await.is_err() {
                server.group().counts.over_share.fetch_add(1, Relaxed);
                running.refuse(over_share(outbox.role_name()));
            }
            running.usage = Some(usage);
            retry.history.running = Some(running);
            outbox.queue_retry(retry);
        }));
    }
}

fn over_share(role: &str) -> Error {
    Error::Overloaded(format!(
        "role {role} sends more than its share of this node ([limits] fair_sharing); the request had no effect, so retry \
         it later"
    ))
}
