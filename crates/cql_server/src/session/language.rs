//! Starts a statement on user tables, or DDL: as a scan, a program or one transaction.

use super::aside::Binding;
use super::{Attempt, Halt, INLINE_PLAN_BYTES, NOW_IS_IGNORED, no_page, stamps};
use crate::backend::{Accord, NewTxn, QuorumOptions};
use crate::error::Error;
use crate::members::fit_replication;
use crate::reply::{Reply, ReplyOptions, not_applied};
use crate::request::Parameters;
use crate::requests::Phase;
use crate::scan;
use crate::security::Concealment;
use crate::server::size_of_values;
use crate::snapshots::{SnapshotUse, without_token};
use crate::statement::Statement;
use cql_txn::roles::{Command, Unreadable};
use cql_txn::{Bound, Ddl, Moment, Outcome, Paging, Prepared, ScanStep, Schema, Value};
use protocol::{ClusterVersion, TxnKind};
use std::rc::Rc;
use std::sync::Arc;

/// What each partition of a request takes in memory besides its part of the body.
const KEY_BYTES: usize = 128;

/// A USING TIMESTAMP that is older by this many microseconds belongs to a copy or a replay, and not to a slow clock.
const LATE_AFTER: i64 = 10_000_000;

const LATE_WRITE: &str = "this write has an old USING TIMESTAMP and may bring deleted data back, because the table \
                          does not retain a DELETE without that clause; set keep_deletions = true on the table";

/// One execution of a statement, before it is admitted.
struct Execution<'a, 'request> {
    statement: &'a Arc<Statement>,
    prepared: &'a Prepared,
    schema: &'a Schema,
    values: &'a [Value<'a>],
    parameters: &'a Parameters<'request>,
    reply_options: ReplyOptions,
    /// Present if the statement does not go through Accord.
    quorum: Option<QuorumOptions>,
    /// What the cluster lacks for the replication that the statement sets.
    replication_warning: Option<&'a str>,
    snapshot: Option<Rc<SnapshotUse>>,
    moment: Option<Moment>,
    version: ClusterVersion,
    /// Whether the binding may still be left to another thread.
    may_bind_aside: bool,
}

fn memory_of(bound: &Bound) -> usize {
    bound.body.bytes.len() + KEY_BYTES * bound.keys.len()
}

impl Attempt<'_> {
    pub(super) fn run_language(
        &mut self,
        statement: &Arc<Statement>,
        prepared: &Prepared,
        schema: &Schema,
        values: &[Value<'_>],
        parameters: &Parameters<'_>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        let snapshot = self.snapshot_of(statement, prepared, schema, parameters)?;
        let binding = self.ready_binding();
        let may_bind_aside = binding.is_none() && statement.ddl().is_none();
        if may_bind_aside && prepared.is_costly(statement.text().len() + size_of_values(values)) {
            return Err(self.bind_aside(statement));
        }
        self.queue_if_long(statement, values)?;
        if let Some(outcome) = statement.ddl().and_then(|ddl| self.server.backend().decide_ddl(ddl, schema)) {
            outcome?;
            self.reply(statement, reply_options, TxnKind::Write, 0)?.deliver_result(Outcome::Void.into());
            return Ok(());
        }
        let nodes = || self.server.backend().nodes();
        let allows_missing = self.server.config().allows_missing_replicas;
        let fitted = fit_replication(prepared, schema, allows_missing, nodes)?;
        let prepared = fitted.as_ref().map_or(prepared, |fitted| &fitted.prepared);
        let owned =
            statement.ddl().zip(self.outbox.actor()).and_then(|(ddl, role)| ddl.owned_by((role.name.clone(), role.id)));
        let owned = owned.map(|ddl| Box::new(prepared.with_ddl(ddl)));
        let prepared = owned.as_deref().unwrap_or(prepared);
        let execution = Execution {
            statement,
            prepared,
            schema,
            values,
            parameters,
            reply_options,
            quorum: self.quorum_options(prepared, parameters, reply_options.asked)?,
            replication_warning: fitted.as_ref().and_then(|fitted| fitted.warning.as_deref()),
            snapshot,
            moment: prepared.needs_moment().then(|| self.server.moment()),
            version: self.server.backend().cluster_version(),
            may_bind_aside,
        };
        self.scan_or_submit(&execution, binding)
    }

    /// The snapshot or the moment that a statement reads, if any.
    #[inline]
    pub(super) fn snapshot_of(
        &self,
        statement: &Statement,
        prepared: &Prepared,
        schema: &Schema,
        parameters: &Parameters<'_>,
    ) -> Result<Option<Rc<SnapshotUse>>, Halt> {
        // Of the transactions, only the read-only ones get here.
        if statement.uses_snapshot || parameters.transaction.is_some() {
            self.snapshot_for(statement, prepared, schema, parameters).map(Some)
        } else if statement.local_read.is_some() || parameters.page.state.is_some() {
            Ok(self.moment_for(statement, prepared, schema, parameters)?)
        } else {
            Ok(None)
        }
    }

    fn scan_or_submit(&mut self, execution: &Execution<'_, '_>, mut binding: Option<Box<Binding>>) -> Result<(), Halt> {
        let &Execution { statement, prepared, schema, values, parameters, version, .. } = execution;
        let bytes_max = self.server.config().result_max_bytes;
        let page = if execution.snapshot.is_some() { without_token(parameters.page) } else { parameters.page };
        let paging = Paging { page, text: statement.text(), bytes_max };
        let scan = match &mut binding {
            Some(binding) => binding.scan.take(),
            None => prepared.scan(values, execution.moment.as_ref(), schema, paging, version)?,
        };
        let scan = match scan {
            Some(scan) if !scan.is_attempting() => {
                let reply = self.admit_execution(execution, TxnKind::Read, size_of_values(values) + scan.memory())?;
                scan::begin(Rc::clone(&self.server), Arc::clone(statement), reply, scan);
                return Ok(());
            }
            None if parameters.page.state.is_some() => return Err(no_page().into()),
            scan => scan,
        };
        self.refuse_early(execution)?;
        if let Some(mut scan) = scan.map(|scan| scan.within(self.server.txn_max()))
            && let ScanStep::Attempt(bound) = scan.step(prepared, schema)?
        {
            self.server.check_size(&bound)?;
            let mut reply = self.admit_execution(execution, bound.kind, memory_of(&bound))?;
            reply.warn_of_all(scan.take_warnings());
            scan::attempt(&self.server, Arc::clone(statement), reply, scan, bound);
            return Ok(());
        }
        let bound = match binding.and_then(|binding| binding.bound) {
            Some(bound) => bound,
            None => self.bind_inline(execution)?,
        };
        self.submit_bound(execution, bound)
    }

    /// Fails if the node refuses every transaction, which saves binding this one.
    fn refuse_early(&self, execution: &Execution<'_, '_>) -> Result<(), Error> {
        let wants_trace = execution.reply_options.asked.trace || execution.reply_options.asked.session;
        // Skip the early refusal for a traced request, which needs the coordinator's details, and on a stopping
        // node, which gives another reason.
        let takes_long_way = wants_trace || self.server.is_stopping() || execution.quorum.is_some();
        if !takes_long_way && let Some((reason, text)) = self.server.backend().accord().and_then(Accord::refuses_all) {
            return Err(not_applied(reason, text));
        }
        Ok(())
    }

    #[inline]
    fn bind_inline(&self, execution: &Execution<'_, '_>) -> Result<Bound, Halt> {
        let &Execution { statement, prepared, schema, values, version, may_bind_aside, .. } = execution;
        let inline_max = self.server.txn_max().min(INLINE_PLAN_BYTES);
        match prepared.bind_within(values, execution.moment.as_ref(), schema, version, inline_max) {
            Err(error) if may_bind_aside && cql_txn::is_plan_too_large(&error) => Err(self.bind_aside(statement)),
            bound => Ok(bound?),
        }
    }

    #[inline]
    fn submit_bound(&mut self, execution: &Execution<'_, '_>, mut bound: Bound) -> Result<(), Halt> {
        let &Execution { statement, prepared, schema, values, reply_options, version, .. } = execution;
        if !bound.unguarded.is_empty() && version >= ClusterVersion::V7 {
            self.require_kept_deletions(&bound, prepared, schema)?;
        }
        let concealment = self.concealment(execution, &bound);
        let is_row_write = bound.kind == TxnKind::Write && execution.quorum.is_none() && statement.ddl().is_none();
        let has_request_id = reply_options.asked.request_id.is_some();
        let stamp = || self.stamp((statement, values), execution.parameters, (&bound, schema), has_request_id);
        let stamp = is_row_write.then(stamp).flatten();
        if let Some(request_id) = reply_options.asked.request_id {
            bound = bound.once(&self.once(request_id, statement, values))?;
        }
        self.server.check_size(&bound)?;
        if let Some(why) = statement.ddl().and_then(|ddl| ddl.misleading_clause(schema)) {
            return Err(Error::Invalid(why).into());
        }
        let ddl = statement.ddl();
        // Also without logins: grants that survived a DROP would apply to the next table of that name.
        if ddl.is_some_and(Ddl::changes_grants) {
            bound = Command::Ddl(self.outbox.actor().cloned(), bound.body).bind(schema.largest_group);
        }
        let timed_drop = self.timed_drop(prepared, schema);
        let follower_change = ddl.map_or(Ok(None), |ddl| self.follower_change(ddl, schema))?;
        let job_wait = ddl.and_then(|ddl| self.job_wait(ddl, schema));
        let mut reply = self.admit_execution(execution, bound.kind, memory_of(&bound))?;
        reply.projection = bound.projection.take();
        reply.warn_of_all(std::mem::take(&mut bound.warnings));
        reply.concealment = concealment;
        self.warn_of_effects(execution, &bound, &mut reply);
        if let Some(result) = &bound.immediate_result {
            reply.deliver_admitted(result);
            return Ok(());
        }
        if let Some(program) = bound.program {
            reply.stamp = stamp;
            crate::guessing::begin(Rc::clone(&self.server), reply, *program, prepared.schema_version());
            return Ok(());
        }
        let leaves_quorum = ddl.and_then(|ddl| ddl.leaves_quorum(schema));
        let stamp = stamp.map(|stamp| stamps::completed(stamp, &bound.keys));
        let txn = NewTxn { leaves_quorum, stamp, ..reply.txn(bound) };
        if let Some(follower_change) = follower_change {
            follower_change.submit(reply, txn);
        } else if let Some(job_wait) = job_wait {
            job_wait.submit(reply, txn);
        } else if let Some(timed_drop) = timed_drop {
            timed_drop.submit(reply);
        } else {
            reply.origin().submit(txn, move |answer, txn_trace| reply.deliver(answer, txn_trace));
        }
        Ok(())
    }

    #[inline]
    fn concealment(&self, execution: &Execution<'_, '_>, bound: &Bound) -> Option<Box<Concealment>> {
        let rights = self.session.user.as_ref()?.rights();
        if execution.statement.needs_of_errors().iter().all(|need| rights.has(need)) {
            return None;
        }
        let table = Unreadable::of(rights, &[execution.prepared]).read_by(execution.prepared, bound)?.to_owned();
        Some(Box::new(Concealment { table, hides_conflicts: false }))
    }

    /// Admits a request that holds `bytes`, and creates its response with the warnings that its text and values earn.
    fn admit_execution(&mut self, execution: &Execution<'_, '_>, kind: TxnKind, bytes: usize) -> Result<Reply, Halt> {
        let mut reply = self.reply(execution.statement, execution.reply_options, kind, bytes)?;
        if kind != TxnKind::Write {
            reply.running.enter(Phase::Reading);
        }
        reply.snapshot.clone_from(&execution.snapshot);
        if let Some(warning) = execution.replication_warning {
            reply.warn(warning.to_owned());
        }
        execution.prepared.warn_of_differences(execution.values, |warning| reply.warn(warning.to_owned()));
        if execution.parameters.sets_now {
            reply.warn(NOW_IS_IGNORED.to_owned());
        }
        Ok(self.outside_accord(reply, execution.prepared, execution.quorum))
    }

    fn warn_of_effects(&self, execution: &Execution<'_, '_>, bound: &Bound, reply: &mut Reply) {
        let &Execution { statement, schema, .. } = execution;
        for warning in statement.ddl().map(Ddl::warnings).unwrap_or_default() {
            reply.warn(warning);
        }
        if let Some(warning) = statement.ddl().and_then(|ddl| ddl.replaced_check(schema)) {
            reply.warn(warning);
        }
        for warning in statement.ddl().map(|ddl| ddl.undo_warnings(schema)).unwrap_or_default() {
            reply.warn(warning);
        }
        if let Some(warning) = statement.ddl().and_then(|ddl| ddl.feed_warning(schema)) {
            reply.warn(warning);
        }
        if bound.unguarded.iter().any(|(_, oldest)| self.is_late(*oldest)) {
            reply.warn(LATE_WRITE.to_owned());
        }
    }

    fn is_late(&self, timestamp: i64) -> bool {
        timestamp.saturating_add(LATE_AFTER) < self.server.backend().clock().now_us().cast_signed()
    }
}
