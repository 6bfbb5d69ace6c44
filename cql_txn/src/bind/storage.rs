//! Refuses the statements that quorum and hardened tables cannot serve.

use super::{Binder, UsedTable};
use crate::plan::Op;
use cql_schema::Storage;
use cql_value::error::Error;
use cql_value::quote_name;

impl Binder<'_> {
    /// Call it after the whole statement is bound.
    pub(super) fn check_storage(&mut self) -> Result<(), Error> {
        let Some(used) = self.tables.iter().find(|used| used.table.storage() != Storage::Accord) else { return Ok(()) };
        let (storage, name, at) = (used.table.storage(), name_of(used), used.at);
        let invalid = |message: String| Error::invalid(at, message);
        let (what, advice) = match storage {
            Storage::Hardened => (format!("table {name} is hardened"), String::new()),
            _ if used.table.mode_change().is_some() => (
                format!("table {name} is still changing to transactional_mode = 'full'"),
                "; accord.mode_changes shows the progress".to_owned(),
            ),
            _ => (
                format!("table {name} has transactional_mode = 'off'"),
                format!("; run ALTER TABLE {name} WITH transactional_mode = 'full'"),
            ),
        };
        let is_serial = used.table.is_serial();
        if self.is_conditional && storage == Storage::Hardened && !is_serial {
            let advice = "IF needs a table that was created with hardened_options = {'serial': 'true'}";
            return Err(invalid(format!("{what} and does not support IF; {advice}")));
        }
        if self.in_transaction {
            return Err(invalid(format!("{what} and does not support BEGIN TRANSACTION{advice}")));
        }
        let is_other =
            |other: &&UsedTable<'_>| other.table.storage() != storage || other.table.is_serial() != is_serial;
        for other in self.tables.iter().filter(is_other) {
            let refusal = format!("{what} and cannot share a batch with {}", name_of(other));
            let is_mixable = storage == Storage::Quorum && other.table.storage() == Storage::Accord;
            if !is_mixable || self.is_conditional || other.table.has_counters() {
                return Err(invalid(refusal));
            }
            // A duplicate, or a limit on keys or size, would fail one part of the batch after others have been applied.
            if other.table.has_views_or_images() {
                return Err(invalid(format!("{refusal}, which has a view, a unique index or row images")));
            }
            if self.template.writes.iter().flat_map(|write| &write.assignments).any(|of| of.op == Op::Ensure) {
                return Err(invalid(format!(
                    "{refusal}, unless it gives constants to the columns with DEFAULT or NOT NULL"
                )));
            }
            // A replay of the batch could otherwise undo a later deletion.
            if !other.table.keeps_deletions() {
                return Err(invalid(format!("{refusal}, unless that has keep_deletions = true")));
            }
        }
        if is_serial && self.template.writes.iter().any(|write| write.times.timestamp.is_some()) {
            return Err(invalid(format!(
                "table {name} is serial and sets the time of each write; remove USING TIMESTAMP"
            )));
        }
        if used.table.has_counters() {
            return Err(invalid(format!("{what} and cannot use its counters")));
        }
        self.prefers_v2 = true;
        Ok(())
    }
}

fn name_of(used: &UsedTable<'_>) -> String {
    format!("{}.{}", quote_name(&used.keyspace.name), quote_name(&used.table.name))
}
