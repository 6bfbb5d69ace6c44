//! Decides whether a SELECT may read a recent moment instead of the latest writes.

use crate::error::Error;
use crate::statement::Target;
use cql_txn::Prepared;
use cql_txn::ast::Clauses;
use protocol::Micros;
use snapshot::Wanted;
use std::time::Duration;

const LOCAL_QUORUM: u16 = 6;
const LOCAL_ONE: u16 = 10;

/// What a statement needs for a local read.
#[derive(Debug)]
pub(crate) struct LocalRead {
    pub(crate) wanted: Wanted,
    within: Micros,
    /// Whether the table's option allows it, and not the statement's WITHIN.
    is_of_table: bool,
}

impl LocalRead {
    /// `None` if the SELECT always goes the ordinary way.
    pub(crate) fn of(clauses: &Clauses, prepared: &Prepared, target: Target<'_>) -> Option<Box<Self>> {
        if clauses.snapshot && clauses.within.is_none() {
            return None;
        }
        let access = prepared.accesses().first()?;
        let of_table = || target.schema.keyspaces.get(&access.keyspace)?.tables.get(&access.table)?.local_reads();
        let within = Micros::from_millis(clauses.within.or_else(of_table)?.into());
        let used = prepared.snapshot_tables().ok()?;
        let (_, group) = *used.first()?;
        let tables = target.schema.tables().filter(|(_, table)| used.contains(&(table.id, group)));
        let tables = Vec::from_iter(tables.map(|(_, table)| (table.id, snapshot::digest_of(table))));
        let wanted = Wanted { group, tables };
        let has_all = used.iter().all(|(id, _)| wanted.tables.iter().any(|(table, _)| table == id));
        has_all.then(|| Box::new(Self { wanted, within, is_of_table: !clauses.snapshot }))
    }

    /// Adds the bound to an `error` about missing replicas, which a read of a recent moment would not have needed.
    pub(crate) fn explain(&self, error: &Error) -> Option<Error> {
        let bound = Duration::from_micros(self.within.0);
        let source = if self.is_of_table { "the table's local_reads, at LOCAL_ONE or LOCAL_QUORUM" } else { "WITHIN" };
        let explained = |message: &str| {
            format!(
                "{message}; a local read needs a moment that is at most {bound:?} old ({source}), and this read had none"
            )
        };
        match error {
            Error::Unavailable { message, required, alive } => {
                Some(Error::Unavailable { message: explained(message), required: *required, alive: *alive })
            }
            Error::ReadTimeout(message) => Some(Error::ReadTimeout(explained(message))),
            _ => None,
        }
    }

    /// How old the rows of a request at this consistency level may be.
    pub(crate) fn within(&self, consistency: u16) -> Option<Micros> {
        (!self.is_of_table || matches!(consistency, LOCAL_ONE | LOCAL_QUORUM)).then_some(self.within)
    }
}
