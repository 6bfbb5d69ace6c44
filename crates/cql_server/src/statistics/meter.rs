//! Measures one call while it runs, and records it when it is answered.

use super::{Call, Label, SlowStatement};
use crate::backend::{Form, QuorumOptions};
use crate::error::Error;
use crate::outbox::Outbox;
use crate::server::Server;
use crate::statement::{Plan, Statement};
use crate::traces::TraceDetails;
use cql_txn::{Rejection, Storage};
use protocol::Waits;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// What is known of a call so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meter {
    /// `None` if statistics are off.
    began: Option<Instant>,
    pub(crate) waits: Waits,
    pub(crate) rows: usize,
    /// As far as replicas have counted them; see [`Self::all_rows_read`].
    pub(crate) rows_read: u64,
    /// How often a scan or a program has waited for replicas.
    pub(crate) rounds: u32,
    /// Whether the rows come from range reads or from several reads.
    pub(crate) is_scan: bool,
}

impl Meter {
    pub(crate) fn start(server: &Server) -> Self {
        Self { began: server.config().statistics.is_enabled.then(Instant::now), ..Self::default() }
    }

    pub(crate) fn began(&self) -> Instant {
        self.began.unwrap_or_else(Instant::now)
    }

    /// A statement that is not paged has read only the rows that it returns.
    pub(crate) fn all_rows_read(&self) -> u64 {
        self.rows_read.max(self.rows as u64)
    }

    /// Includes the time since an earlier attempt of the request.
    pub(crate) fn backdate(&mut self, began: Instant) {
        self.began = self.began.and(Some(began));
    }

    /// Records the call of `statement` by the client of `outbox`. It counts under its own label, unless it has a `label`.
    pub(crate) fn record(
        &self,
        (server, outbox): (&Server, &Outbox),
        (statement, label): (&Statement, Option<&Arc<Label>>),
        (details, quorum): (&TraceDetails, Option<QuorumOptions>),
        error: Option<&Error>,
    ) {
        let statistics = server.group().statistics();
        let own = &statistics.shards[server.member()];
        own.count_answer(error.is_some());
        if error.is_some_and(is_conflict) {
            own.conflicts.fetch_add(1, Relaxed);
        }
        let Some(began) = self.began else { return };
        let Some(label) = label.or_else(|| statement.label()) else { return };
        let now = Instant::now();
        let duration = now - began;
        let call = Call {
            duration_us: duration.as_micros() as u64,
            queue_us: self.waits.queue.0,
            dependency_us: self.waits.dependencies.0,
            rows: if error.is_some() { 0 } else { self.rows as u64 },
            rows_read: self.all_rows_read(),
            outcome: error.map_or_else(|| Ok(self.path(statement, details, quorum)), |error| Err(name_of(error))),
        };
        let config = &server.config().statistics;
        let now_us = || server.backend().clock().now_us();
        let mut shard = own.lock();
        let entry = shard.record(label, outbox.actor(), &call, now_us, config.statements_max);
        if config.slow_threshold == Duration::ZERO || duration < config.slow_threshold {
            return;
        }
        let (number, not_logged) = statistics.slow_counter.next(now);
        let slow = SlowStatement {
            number,
            at_us: now_us(),
            label: Arc::clone(label),
            role: entry.role.clone(),
            client: outbox.client(),
            txn_id: details.txn_id,
            call,
        };
        let line = not_logged.map(|count| (slow.clone(), count));
        shard.keep_slow(slow, config.slow_max);
        // Writing the log can block.
        drop(shard);
        if let Some((slow, not_logged)) = line {
            slow.log(not_logged);
        }
    }

    fn path(&self, statement: &Statement, details: &TraceDetails, quorum: Option<QuorumOptions>) -> &'static str {
        let is_hardened = || matches!(statement.plan(), Plan::Language(plan) if plan.storage() == Storage::Hardened);
        match (details.path, quorum.map(|options| options.form)) {
            _ if self.is_scan => "scan",
            (Some(path), _) => path,
            (None, None) => "local",
            (None, Some(_)) if is_hardened() => "hardened",
            (None, Some(Form::Conditional | Form::SerialRead)) => "serial",
            (None, Some(Form::Plain | Form::Logged)) => "quorum",
        }
    }
}

fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Invalid(message) if Rejection::of_invalid(message) == Some(Rejection::Conflict))
}

/// The name by which drivers know the error's code, except for a conflict.
fn name_of(error: &Error) -> &'static str {
    match error.code() {
        _ if is_conflict(error) => "Conflict",
        0x000a => "ProtocolError",
        0x0100 => "BadCredentials",
        0x1000 => "Unavailable",
        0x1001 => "Overloaded",
        0x1002 => "IsBootstrapping",
        0x1100 => "WriteTimeout",
        0x1200 => "ReadTimeout",
        0x1400 => "FunctionFailure",
        0x2000 => "SyntaxError",
        0x2100 => "Unauthorized",
        0x2200 => "Invalid",
        0x2300 => "ConfigError",
        0x2400 => "AlreadyExists",
        0x2500 => "Unprepared",
        _ => "ServerError",
    }
}
