//! `ALTER TABLE … DROP column USING TIMESTAMP`, which must not remove values with a later write time.
//!
//! Cassandra keeps those values, and shows them once the column is added again. Here a dropped column loses all its
//! values, so the coordinator scans the table first, and refuses the statement if it finds one. It
//! then closes the column and scans again, for the values that were written meanwhile; see [`DropStep`].

use super::Attempt;
use crate::backend::{NewTxn, QuorumOptions};
use crate::error::Error;
use crate::guessing::safe_to_retry;
use crate::reply::{Reply, dropped};
use crate::scan;
use crate::server::Server;
use crate::statement::{Plan, Target};
use cql_txn::{
    Action, ColumnKind, Ddl, DropStep, Outcome, Page, Paging, Prepared, Row, Schema, Storage, Table, TableChange,
    TxnResult, quote_name, schema_key,
};
use protocol::TxnKind;
use std::rc::Rc;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::timeout;

/// The number of the consistency level at which a quorum table is scanned. A write at ONE may be on any replica.
const ALL: u16 = 5;

const NODE_MISSING: &str = "a node cannot be reached, and may have a newer value of the column; start that node, or \
                            remove USING TIMESTAMP to drop all values";

/// The coordination of one statement.
pub(super) struct TimedDrop {
    server: Rc<Server>,
    ddl: Ddl,
    timestamp: i64,
    /// Whether the statement may have closed its columns.
    has_closed: bool,
}

/// The keyspace, the table and the existing columns whose values `ddl` would drop, if there are any.
fn subject<'s>(ddl: &'s Ddl, schema: &'s Schema) -> Option<(&'s str, &'s Table, Vec<&'s String>)> {
    let Ddl::AlterTable { keyspace, name, change, .. } = ddl else { return None };
    let (TableChange::Drop(names) | TableChange::DropIfExists(names)) = change else { return None };
    // Cassandra never adds a dropped counter again.
    let table = schema.table(keyspace, name).filter(|table| !table.has_counters())?;
    let values = table.columns.iter().filter(|column| column.kind >= ColumnKind::Static);
    let columns = Vec::from_iter(values.map(|column| &column.name).filter(|name| names.contains(name)));
    (!columns.is_empty()).then_some((keyspace, table, columns))
}

fn internal() -> Error {
    Error::Server("internal error: a step of DROP USING TIMESTAMP has the wrong form".into())
}

async fn transact(reply: &mut Reply, txn: NewTxn) -> Result<TxnResult, Error> {
    let (sender, receiver) = oneshot::channel();
    reply.origin().submit(txn, move |answer, txn_trace| drop(sender.send((answer, txn_trace))));
    let (answer, txn_trace) = receiver.await.map_err(|_| dropped(TxnKind::Write))?;
    match reply.record(answer, txn_trace)? {
        TxnResult { outcome: Outcome::Rejected(error), .. } => Err(error.into()),
        result => Ok(result),
    }
}

impl Attempt<'_> {
    /// Returns `None` unless `prepared` drops columns with USING TIMESTAMP.
    pub(super) fn timed_drop(&self, prepared: &Prepared, schema: &Schema) -> Option<Box<TimedDrop>> {
        let timestamp = prepared.drop_time()?;
        let Action::Ddl(ddl) = prepared.action() else { return None };
        subject(ddl, schema)?;
        let server = Rc::clone(&self.server);
        Some(Box::new(TimedDrop { server, ddl: ddl.clone(), timestamp, has_closed: false }))
    }
}

impl TimedDrop {
    /// Drops the columns, or refuses that.
    pub(super) fn submit(mut self: Box<Self>, mut reply: Reply) {
        drop(spawn_local(async move {
            match self.run(&mut reply).await {
                Ok(result) => reply.deliver_result(result),
                Err(error) => {
                    self.reopen(&mut reply).await;
                    reply.deliver_error(&error);
                }
            }
        }));
    }

    async fn run(&mut self, reply: &mut Reply) -> Result<TxnResult, Error> {
        if self.server.backend().nodes().iter().any(|node| !node.is_up) {
            return Err(safe_to_retry(NODE_MISSING));
        }
        // An old migration that runs again must not stop the writes to a column that is in use.
        self.check(reply).await?;
        self.has_closed = true;
        let scanned = self.announce(reply, DropStep::Close).await?;
        let (sender, receiver) = oneshot::channel();
        self.server
            .backend()
            .peers()
            .is_schema_everywhere(scanned, Box::new(move |is_known| _ = sender.send(is_known)));
        if receiver.await != Ok(true) {
            return Err(safe_to_retry(NODE_MISSING));
        }
        self.check(reply).await?;
        self.take(reply, DropStep::Finish { scanned, micros: self.timestamp }).await
    }

    /// Also opens the columns that an interrupted statement has left closed.
    async fn reopen(&self, reply: &mut Reply) {
        let schema = self.server.backend().ordinary_schema();
        let are_closed =
            self.has_closed || subject(&self.ddl, &schema).is_some_and(|(_, table, _)| table.is_dropping_columns());
        if are_closed && self.announce(reply, DropStep::Reopen).await.is_err() {
            reply.warn("the column may take no values until this statement is repeated".to_owned());
        }
    }

    async fn take(&self, reply: &mut Reply, step: DropStep) -> Result<TxnResult, Error> {
        let schema = self.server.backend().ordinary_schema();
        let body = self.ddl.drop_step(step).ok_or_else(internal)?.encode(&schema)?;
        let txn =
            NewTxn { wants_trace: reply.wants_trace(), ..NewTxn::write(vec![schema_key(schema.largest_group)], body) };
        transact(reply, txn).await
    }

    /// Takes a step, and returns the version of the schema once the nodes that are up have it.
    async fn announce(&self, reply: &mut Reply, step: DropStep) -> Result<u64, Error> {
        let Outcome::Schema(_, version) = self.take(reply, step).await?.outcome else { return Err(internal()) };
        let (sender, receiver) = oneshot::channel();
        self.server.backend().peers().when_schema_agreed(version, None, Box::new(move || _ = sender.send(())));
        match timeout(self.server.config().schema_agreement_timeout, receiver).await {
            Ok(Ok(())) => Ok(version),
            _ => Err(safe_to_retry("not all nodes have confirmed that the column takes no further values")),
        }
    }

    /// Fails if a column has a newer value.
    async fn check(&self, reply: &mut Reply) -> Result<(), Error> {
        let schema = self.server.backend().schema();
        let Some((keyspace, table, columns)) = subject(&self.ddl, &schema) else { return Ok(()) };
        let newest = Vec::from_iter(columns.iter().map(|name| format!("max(maxwritetime({}))", quote_name(name))));
        let text = format!("SELECT {} FROM {}.{}", newest.join(", "), quote_name(keyspace), quote_name(&table.name));
        let rows = self.scan(reply, &schema, &text).await?;
        for (column, newest) in columns.iter().zip(rows.into_iter().flatten()) {
            let newest = newest.and_then(|bytes| bytes.try_into().ok()).map(i64::from_be_bytes);
            if newest.is_some_and(|newest| newest > self.timestamp) {
                return Err(Error::Invalid(format!(
                    "column {column} has values that were written after timestamp {}, and a dropped column keeps none; \
                     remove USING TIMESTAMP to drop them too",
                    self.timestamp
                )));
            }
        }
        Ok(())
    }

    async fn scan(&self, reply: &mut Reply, schema: &Schema, text: &str) -> Result<Vec<Row>, Error> {
        let server = &self.server;
        let version = server.backend().cluster_version();
        let select = server.statements().text(text, None, Target { schema, version })?;
        let Plan::Language(read) = select.plan() else { return Err(internal()) };
        let paging = Paging { page: Page::default(), text, bytes_max: server.config().result_max_bytes };
        let scan = read.scan(&[], Some(&server.moment()), schema, paging, version)?.ok_or_else(internal)?;
        let quorum = QuorumOptions { consistency: ALL, ..QuorumOptions::default() };
        reply.quorum = (read.storage() != Storage::Accord).then_some(quorum);
        let rows = scan::rows(server, &select, reply, scan).await;
        reply.quorum = None;
        rows
    }
}
