//! A session's part in the statistics: it counts refused statements, and reads and resets the tables.

use super::{Attempt, Halt};
use crate::backend::{VirtualRow, VirtualTable};
use crate::error::Error;
use crate::local_reply::LocalReply;
use crate::reply::ReplyOptions;
use crate::request::Parameters;
use crate::response::put_void;
use crate::statement::Statement;
use crate::statistics::Record;
use crate::system::{Filter, SystemSelect, VirtualRead, statistics};
use crate::traces::TraceDetails;
use crate::wire_type::Cell;
use cql_txn::Schema;
use std::sync::Arc;

impl Attempt<'_> {
    /// Runs `statement`, and records it if it fails before it has a reply. A reply records its own call.
    pub(super) fn run_measured(
        &mut self,
        statement: &Arc<Statement>,
        schema: &Schema,
        parameters: &Parameters<'_>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        let result = self.run(statement, schema, parameters, reply_options).map_err(|halt| self.doubting_schema(halt));
        if let Err(Halt::Failed(error)) = &result {
            self.meter.record(
                (&self.server, &self.outbox),
                (statement, None),
                (&TraceDetails::default(), None),
                Some(error),
            );
        }
        result
    }

    pub(super) fn statistics_rows(&self, select: &SystemSelect, record: Record) -> Vec<Vec<Cell>> {
        let reader = self.session.user.as_ref().map(|user| &**user.rights());
        statistics::rows(self.server.group().statistics(), (select.table(), record), reader)
    }

    pub(super) fn reset_statistics(&self, record: Record, reply: &LocalReply) -> Result<(), Error> {
        self.server.group().statistics().reset(record);
        reply.send(&[], put_void);
        Ok(())
    }

    /// Answers with the partitions of the tables that the client may read.
    pub(super) fn read_largest_partitions(&self, reply: LocalReply, wanted: Filter) -> Result<(), Error> {
        let read = VirtualRead::new(self.server.admit(&self.outbox)?, reply, wanted);
        let reader = self.session.user.as_ref().map(|user| Arc::clone(user.rights()));
        let schema = self.server.backend().schema();
        let ordinary = self.server.backend().ordinary_schema();
        let answer = move |mut rows: Vec<VirtualRow>| {
            if let Some(rights) = &reader {
                rows.retain(|row| statistics::may_see_key(rights, row, &schema, &ordinary));
            }
            read.deliver(&rows);
        };
        self.server.backend().virtual_rows(VirtualTable::Sizes(crate::SizeTable::LargestPartitions), Box::new(answer));
        Ok(())
    }
}
