//! Answers EXPLAIN. With ANALYZE it also runs a statement that only reads, through all its pages, and discards the rows.

use super::{Attempt, Halt, INLINE_PLAN_BYTES};
use crate::backend::{Field, Form, QuorumOptions, VirtualTable};
use crate::error::Error;
use crate::reply::{Reply, ReplyOptions, dropped};
use crate::request::Parameters;
use crate::requests::Phase;
use crate::scan::{self, Found};
use crate::server::{Server, size_of_values};
use crate::statement::{Explain, Statement};
use cql_txn::{
    Bound, HeldValues, Isolation, Moment, Outcome, Page, Paging, Prepared, Property, Row, Schema, Storage, TxnResult,
    Value,
};
use protocol::TxnKind;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// The page size of an analysis whose request has none. Most drivers ask for this one.
const PAGE_ROWS: u32 = 5000;

/// How long a connection waits for the end of a block that was split. The limit protects an application whose text was only
/// cut short.
const SPLIT_WAIT: Duration = Duration::from_secs(10);

const SPLIT: &str = "not run: this is a part of a batch or transaction after EXPLAIN, which the client has split at its \
     semicolons, as cqlsh does; use `accordd cql` or a driver";

impl Attempt<'_> {
    /// Refuses the pieces of an explained block that was split. Otherwise the writes after its first semicolon would run.
    pub(super) fn refuse_split_explain(&mut self, text: &str) -> Result<(), Error> {
        if !text.trim_end().ends_with(';') {
            return Ok(());
        }
        if let Some(since) = self.session.split_explain.take().filter(|since| since.elapsed() < SPLIT_WAIT) {
            self.session.split_explain = (!cql_txn::ends_block(text)).then_some(since);
        } else if cql_txn::explains_block(text) && !cql_txn::ends_block(text) {
            self.session.split_explain = Some(Instant::now());
        } else {
            return Ok(());
        }
        Err(Error::Invalid(SPLIT.into()))
    }

    pub(super) fn explain(
        &mut self,
        statement: &Arc<Statement>,
        explain: &Explain,
        schema: &Schema,
        values: &[Value<'_>],
        parameters: &Parameters<'_>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        let explained = &explain.statement;
        self.authorize(explained)?;
        let prepared = scan::prepared(explained)?;
        if !self.is_schema_current && prepared.storage() != Storage::Hardened {
            return Err(self.stale_schema());
        }
        let bytes = statement.text().len() + size_of_values(values);
        let too_large =
            || Error::Invalid("the statement is too large to explain; try it with fewer or shorter values".into());
        if prepared.is_costly(bytes) {
            return Err(too_large().into());
        }
        let quorum = self.quorum_options(prepared, parameters, reply_options.asked)?;
        let moment = self.server.moment();
        let version = self.server.backend().cluster_version();
        let mut properties = match prepared.explain(values, &moment, schema, version, INLINE_PLAN_BYTES) {
            Err(error) if cql_txn::is_plan_too_large(&error) => return Err(too_large().into()),
            properties => properties?,
        };
        let page_size = parameters.page.size.unwrap_or(PAGE_ROWS);
        let mut isolation = Isolation::Never;
        if scan::has_statement_snapshots(&self.server) {
            let page = Page { size: Some(page_size), state: None };
            let paging = Paging { page, text: explained.text(), bytes_max: self.server.config().result_max_bytes };
            if let Some(scan) = prepared.scan(values, Some(&moment), schema, paging, version)? {
                isolation = scan.isolation();
            }
        }
        properties
            .push(("guarantee", guarantee(explained, prepared, quorum, parameters.quorum.consistency, isolation)));
        let writes = prepared.accesses().iter().any(|access| access.is_written);
        if explain.analyzes && writes {
            properties.push(("analysis", "not run, because the statement writes".to_owned()));
        }
        if !explain.analyzes || writes {
            self.local_reply(statement, reply_options).send_rows(&rows_of(properties));
            return Ok(());
        }
        let snapshot = self.snapshot_of(explained, prepared, schema, parameters)?;
        let reply = self.reply(statement, reply_options, TxnKind::Read, bytes)?;
        let mut reply = self.outside_accord(reply, prepared, quorum);
        reply.running.enter(Phase::Reading);
        reply.snapshot = snapshot;
        reply.accesses = Some(BTreeSet::new());
        let analysis = Analysis {
            server: Rc::clone(&self.server),
            statement: Arc::clone(explained),
            values: HeldValues::of(values),
            moment,
            page_size,
        };
        drop(spawn_local(async move {
            match analysis.run(&mut reply).await {
                Ok(measured) => reply.deliver_outcome(Outcome::Rows(rows_of([properties, measured].concat()))),
                Err(error) => reply.deliver_error(&error),
            }
        }));
        Ok(())
    }
}

fn rows_of(properties: Vec<Property>) -> Vec<Row> {
    properties.into_iter().map(|(name, value)| vec![Some(name.into()), Some(value.into())]).collect()
}

/// What the client can rely on at its `consistency` level.
fn guarantee(
    statement: &Statement,
    prepared: &Prepared,
    quorum: Option<QuorumOptions>,
    consistency: u16,
    isolation: Isolation,
) -> String {
    if let Some(within) = statement.local_read.as_ref().and_then(|local| local.within(consistency)) {
        return format!("a local read, which is at most {} ms old", within.0 / 1000);
    }
    let text = match quorum.map(|options| options.form) {
        None if statement.uses_snapshot => "one snapshot for all pages",
        None if prepared.lists_partitions() && isolation == Isolation::Always => "one snapshot for each page",
        None if prepared.lists_partitions() && isolation != Isolation::Never => {
            "one snapshot if the result fits one page; otherwise each row is linearizable"
        }
        None if prepared.lists_partitions() => "each row is linearizable; the result is no snapshot",
        None if prepared.is_paged() => {
            "strictly serializable if the result fits one page; otherwise each row is linearizable"
        }
        None => "strictly serializable",
        Some(_) if prepared.storage() == Storage::Hardened => "a Byzantine quorum for each partition",
        Some(Form::Conditional | Form::SerialRead) => "linearizable among the statements with IF on each partition",
        Some(Form::Logged) => "all writes or none, eventually; not isolated; the newest timestamp wins",
        Some(Form::Plain) => "the request's consistency level for each partition; the newest timestamp wins",
    };
    text.to_owned()
}

/// One execution of a statement that only reads.
struct Analysis {
    server: Rc<Server>,
    statement: Arc<Statement>,
    values: HeldValues,
    moment: Moment,
    page_size: u32,
}

impl Analysis {
    async fn run(&self, reply: &mut Reply) -> Result<Vec<Property>, Error> {
        let builds = self.index_builds().await?;
        let began = Instant::now();
        let mut returned = 0;
        let mut pages = 0;
        let mut state = None;
        while pages == 0 || state.is_some() {
            let rows;
            (rows, state) = self.page(reply, state.as_deref()).await?;
            returned += rows as u64;
            pages += 1;
        }
        let mut properties =
            Vec::from_iter(reply.accesses.iter().flatten().map(|access| ("access used", access.clone())));
        properties.extend(builds);
        properties.extend([
            ("rows read", reply.meter.rows_read.max(returned).to_string()),
            ("rows returned", returned.to_string()),
            ("pages", pages.to_string()),
            ("rounds", reply.meter.rounds.to_string()),
            ("time", format!("{:.3} ms", began.elapsed().as_secs_f64() * 1000.0)),
        ]);
        Ok(properties)
    }

    /// The unfinished indexes of the table. The rows that a replica searches in their place are not counted.
    async fn index_builds(&self) -> Result<Vec<Property>, Error> {
        let prepared = scan::prepared(&self.statement)?;
        let Some(table) = prepared.accesses().first().filter(|_| prepared.lists_partitions()) else {
            return Ok(Vec::new());
        };
        let (sender, receiver) = oneshot::channel();
        self.server.backend().virtual_rows(VirtualTable::IndexBuilds, Box::new(move |rows| drop(sender.send(rows))));
        let mut properties = Vec::new();
        for row in receiver.await.unwrap_or_default() {
            if let [
                (_, Field::Text(keyspace)),
                (_, Field::Text(name)),
                (_, Field::Text(base)),
                (_, Field::Int(percent)),
            ] = &row[..]
                && (keyspace, base) == (&table.keyspace, &table.table)
            {
                let text = format!(
                    "{name} is {percent} % built on this node; a replica without it searches its table, and the rows \
                     read leave those out"
                );
                properties.push(("index build", text));
            }
        }
        Ok(properties)
    }

    /// Returns the number of the page's rows, and the state of the next page.
    async fn page(&self, reply: &mut Reply, state: Option<&[u8]>) -> Result<(usize, Option<Vec<u8>>), Error> {
        let Self { server, statement, moment, .. } = self;
        let prepared = scan::prepared(statement)?;
        let schema = server.backend().schema();
        let version = server.backend().cluster_version();
        let page = Page { size: Some(self.page_size), state };
        let paging = Paging { page, text: statement.text(), bytes_max: server.config().result_max_bytes };
        let values = self.values.get();
        let mut result = match prepared.scan(&values, Some(moment), &schema, paging, version)? {
            Some(scan) => match scan::run(server, statement, reply, scan, None).await? {
                Found::Page(page) => return Ok((page.rows.len(), page.next)),
                Found::Whole(result) => result,
            },
            None => {
                let bound = prepared.bind_within(&values, Some(moment), &schema, version, INLINE_PLAN_BYTES)?;
                self.transact(reply, bound, prepared.schema_version()).await?
            }
        };
        if let Some(projection) = reply.projection.take() {
            result = crate::limits::heavy::compute(server, || reply.is_abandoned(), move || projection.apply(result))
                .await?;
        }
        match result.outcome {
            Outcome::Rows(rows) => Ok((rows.len(), reply.next_page.take())),
            Outcome::Rejected(error) => Err(error.into()),
            _ => Ok((0, None)),
        }
    }

    async fn transact(&self, reply: &mut Reply, mut bound: Bound, schema_version: u64) -> Result<TxnResult, Error> {
        protocol::invariant!(bound.kind != TxnKind::Write, "an analysis never writes");
        self.server.check_size(&bound)?;
        reply.projection = bound.projection.take();
        if let Some(result) = &bound.immediate_result {
            return Ok(cql_txn::decode_result(result)?);
        }
        if let Some(program) = bound.program {
            return Ok(crate::guessing::run(&self.server, reply, *program, schema_version, None).await?.1);
        }
        let (sender, receiver) = oneshot::channel();
        reply.meter.rounds += 1;
        reply.origin().submit(reply.txn(bound), move |answer, txn_trace| drop(sender.send((answer, txn_trace))));
        let (answer, txn_trace) = receiver.await.map_err(|_| dropped(TxnKind::Read))?;
        reply.record(answer, txn_trace)
    }
}
