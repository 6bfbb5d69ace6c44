//! `ALTER TABLE … DROP column USING TIMESTAMP`, which must not remove values with a later write time.
//!
//! Cassandra keeps those values, and shows them once the column is added again. Here a dropped column loses all its
//! values, so the coordinator scans the table first, and refuses the statement if it finds one.

use super::Session;
use crate::backend::{NewTxn, QuorumOptions};
use crate::error::Error;
use crate::reply::Reply;
use crate::scan;
use crate::server::Server;
use crate::statement::{Plan, Statement};
use cql_txn::{Action, ColumnKind, Ddl, Page, Paging, Prepared, Scan, Schema, Storage, TableChange, quote_name};
use protocol::ClusterVersion;
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_local;

/// The number of the consistency level at which a quorum table is scanned.
const QUORUM: u16 = 4;

/// The scan that precedes a drop.
pub(super) struct TimedDrop {
    timestamp: i64,
    columns: Vec<String>,
    /// Selects the newest write time of each of `columns`.
    select: Arc<Statement>,
    scan: Scan,
    quorum: Option<QuorumOptions>,
}

impl Session {
    /// Returns `None` unless `prepared` drops columns with USING TIMESTAMP.
    pub(super) fn timed_drop(&self, prepared: &Prepared, schema: &Schema) -> Result<Option<TimedDrop>, Error> {
        let Some(timestamp) = prepared.drop_time() else { return Ok(None) };
        let Action::Ddl(Ddl::AlterTable { keyspace, name, change, .. }) = prepared.action() else { return Ok(None) };
        let (TableChange::Drop(names) | TableChange::DropIfExists(names)) = change else { return Ok(None) };
        // Cassandra never adds a dropped counter again.
        let Some(table) = schema.table(keyspace, name).filter(|table| !table.has_counters()) else { return Ok(None) };
        let values = table.columns.iter().filter(|column| column.kind >= ColumnKind::Static);
        let columns = Vec::from_iter(values.map(|column| &column.name).filter(|name| names.contains(name)).cloned());
        let target = self.target(schema);
        // A version 1 plan cannot read the write times of elements.
        if columns.is_empty() || target.version == ClusterVersion::V1 {
            return Ok(None);
        }
        let newest = Vec::from_iter(columns.iter().map(|name| format!("max(maxwritetime({}))", quote_name(name))));
        let text = format!("SELECT {} FROM {}.{}", newest.join(", "), quote_name(keyspace), quote_name(name));
        let select = self.server.statements().text(&text, None, target)?;
        let no_scan = || Error::Server("internal error: the check of a drop is not a scan".into());
        let Plan::Language(read) = select.plan() else { return Err(no_scan()) };
        let paging = Paging { page: Page::default(), text: &text, bytes_max: self.server.config().result_max_bytes };
        let scan = read.scan(&[], Some(&self.server.moment()), schema, paging, target.version)?.ok_or_else(no_scan)?;
        let quorum = QuorumOptions { consistency: QUORUM, ..QuorumOptions::default() };
        let quorum = (read.storage() != Storage::Accord).then_some(quorum);
        Ok(Some(TimedDrop { timestamp, columns, select, scan, quorum }))
    }
}

impl TimedDrop {
    /// Scans the table, and then submits `txn`, which drops the columns, or refuses it.
    pub(super) fn submit(self, server: Rc<Server>, mut reply: Reply, txn: NewTxn) {
        drop(spawn_local(async move {
            match self.check(&server, &mut reply).await {
                Ok(()) => reply.origin().submit(txn, move |answer, trace| reply.deliver(answer, trace)),
                Err(error) => reply.deliver_error(&error),
            }
        }));
    }

    async fn check(self, server: &Rc<Server>, reply: &mut Reply) -> Result<(), Error> {
        reply.quorum = self.quorum;
        let rows = scan::rows(server, &self.select, reply, self.scan).await;
        reply.quorum = None;
        for (column, newest) in self.columns.iter().zip(rows?.into_iter().flatten()) {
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
}
