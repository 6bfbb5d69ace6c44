//! Answers a DDL statement once the nodes have agreed on its schema.

use super::Reply;
use crate::error::Error;
use crate::response::{SchemaChange, put_schema_change, put_void};
use cql_txn::{Ddl, Storage, TableChange};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::AbortHandle;

const BYPASSED: &str = "the change is committed, but a quorum of the table's replicas cannot be reached, and may go on \
                        writing with the old options or constraints; repeat the statement once they are back";

const OLD_LOCAL_READS: &str = "some nodes are down or cut off, and have not confirmed the new local_reads; until they \
                               are back, their clients may read locally within the old bound";

/// A committed DDL statement that is waiting for schema agreement.
pub(super) struct PendingAgreement {
    pub(super) reply: Reply,
    /// `None` if the statement has changed nothing.
    pub(super) change: Option<SchemaChange>,
    pub(super) timer: Option<AbortHandle>,
}

impl PendingAgreement {
    pub(super) fn agreed(mut self, version: u64) {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        self.reply.server.announce_schema();
        let Some(group) = self.group_with_new_settings() else { return self.succeed() };
        // Nodes that are cut off serve without a lease, so that a region keeps its own keyspaces. A quorum of them
        // could commit writes that ignore the new settings.
        let server = Rc::clone(&self.reply.server);
        let answer = move |is_bypassed: bool| match is_bypassed {
            true => self.reply.deliver_error(&Error::WriteTimeout(BYPASSED.to_owned())),
            false => self.warn_of_local_reads(version),
        };
        server.backend().peers().may_quorum_lack_schema(group, version, Box::new(answer));
    }

    /// A node that is cut off keeps the old bound, and needs no quorum for a local read.
    fn warn_of_local_reads(mut self, version: u64) {
        if !self.reply.statement.ddl().is_some_and(Ddl::sets_local_reads) {
            return self.succeed();
        }
        let server = Rc::clone(&self.reply.server);
        let answer = move |is_known: bool| {
            if !is_known {
                self.reply.warn(OLD_LOCAL_READS.to_owned());
            }
            self.succeed();
        };
        server.backend().peers().is_schema_everywhere(version, Box::new(answer));
    }

    fn succeed(mut self) {
        let Some(change) = self.change else { return self.reply.send(put_void) };
        // TRUNCATE and PURGE run as DDL, but change nothing that a driver knows of.
        if matches!(self.reply.statement.ddl(), Some(Ddl::Truncate { .. } | Ddl::Purge(_))) {
            return self.reply.send(put_void);
        }
        self.reply.send(|body| put_schema_change(body, &change));
    }

    /// The replication group of the transactional table whose options or column the statement has changed.
    fn group_with_new_settings(&self) -> Option<u8> {
        let Some(Ddl::AlterTable {
            keyspace,
            name,
            change: TableChange::With { .. } | TableChange::Check { .. } | TableChange::Column { .. },
            ..
        }) = self.reply.statement.ddl()
        else {
            return None;
        };
        let schema = self.reply.server.backend().ordinary_schema();
        let table = schema.table(keyspace, name)?;
        (table.storage() == Storage::Accord).then(|| schema.keyspaces[keyspace].group_of(table))
    }

    /// A success would be wrong: replicas that are cut off may still serve the rows of a truncated table.
    pub(super) fn time_out(self, version: u64, timeout: Duration) {
        self.reply.server.announce_schema();
        self.reply.deliver_error(&Error::WriteTimeout(format!(
            "schema version {version} is committed, but after {timeout:?} some nodes may still use an older one, or \
             serve a dropped or truncated table; see `accordd status`. To wait again, repeat the statement, with \
             IF EXISTS or IF NOT EXISTS where it takes one"
        )));
    }
}
