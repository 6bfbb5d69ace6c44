//! Which tables a snapshot can read.

use super::Prepared;
use crate::template::Template;
use cql_schema::Storage;
use cql_value::error::{At, Error};
use protocol::TableId;

pub(super) fn check_tables(template: &Template) -> Result<(), Error> {
    for table in &template.tables {
        let kind = match table.storage {
            Storage::Accord => continue,
            Storage::Quorum => "quorum",
            Storage::Hardened => "hardened",
        };
        let name = format!("{}.{}", table.keyspace, table.name);
        let message = format!("a snapshot needs tables with transactional_mode = 'full', and {name} is a {kind} table");
        return Err(Error::invalid(At::NOWHERE, message));
    }
    Ok(())
}

impl Prepared {
    /// The id and the replication group of each table, view and unique index that a snapshot must have for the
    /// statement. Fails if one is not transactional.
    pub fn snapshot_tables(&self) -> Result<Vec<(TableId, u8)>, Error> {
        check_tables(self.template())?;
        Ok(self.template().tables.iter().map(|table| (table.id, table.group)).collect())
    }
}
