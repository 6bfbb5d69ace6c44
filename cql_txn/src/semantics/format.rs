//! Implements the row store's [`RowFormat`] for user tables, the schema, the roles, request ids and registers.

use super::CqlSemantics;
use crate::once::{self, REQUESTS_TABLE};
use crate::register::{self, REGISTERS_TABLE};
use crate::roles::ROLES_TABLE;
use crate::row::{self, Header, Undecodable};
use crate::version1;
use cql_schema::index_terms::Definition;
use cql_schema::{SCHEMA_TABLE, SchemaLog, stored_version};
use protocol::{
    Bytes, Entry, EntryList, HEADER, Hlc, Indexer, IsVoid, Purge, RowFormat, SOLE_ENTRY, Span, TableId, Timestamp,
    UnknownFormat,
};

impl RowFormat for CqlSemantics {
    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        let entries = match table {
            SCHEMA_TABLE => SchemaLog::open(write).map(|_| vec![(Bytes::copy_of(SOLE_ENTRY), Bytes::copy_of(write))]),
            ROLES_TABLE => sole_entry(write),
            REQUESTS_TABLE => once::entries(write),
            REGISTERS_TABLE => register::entries(write, at),
            _ => row::entries(write, &at.to_bytes()),
        };
        entries.ok_or_else(|| UnknownFormat(format!("the write at {at} to table {}", table.0)))
    }

    fn list_entries(
        &self,
        table: TableId,
        at: Timestamp,
        write: &[u8],
        list: &mut EntryList,
    ) -> Result<(), UnknownFormat> {
        if !has_rows(table) || row::list_entries(write, &at.to_bytes(), list).is_none() {
            *list = self.entries(table, at, write)?.into();
        }
        Ok(())
    }

    fn captured_as(&self, table: TableId, write: &[u8]) -> Option<protocol::ChangeKind> {
        if table == SCHEMA_TABLE {
            return SchemaLog::open(write)?.captured_as();
        }
        if table == REQUESTS_TABLE {
            return row::late::trail::Trail::of_write(write).map(|_| protocol::ChangeKind::Rows);
        }
        (row::captured::is_captured(write) && has_rows(table)).then_some(protocol::ChangeKind::Rows)
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        let entries = match table {
            SCHEMA_TABLE | ROLES_TABLE => sole_entry(partition),
            REQUESTS_TABLE => version1::rows::split_request_ids(partition),
            _ => version1::rows::split(partition),
        };
        entries.ok_or_else(|| UnknownFormat(format!("a partition of table {}", table.0)))
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        let merged = match table {
            SCHEMA_TABLE => SchemaLog::merge(one, other).map(Bytes::from),
            ROLES_TABLE => greater(one, other, stored_version),
            REQUESTS_TABLE => greater(one, other, once::expiry),
            REGISTERS_TABLE => register::merge(one, other),
            _ => row::merge_shared(name, one, other).or_else(|| {
                let is_damaged = row::has_known_format(one) && row::has_known_format(other);
                is_damaged.then(|| row::keep_both(name, one, other))
            }),
        };
        merged.ok_or_else(|| unknown_row(table))
    }

    fn check(&self, table: TableId, name: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
        let is_decodable = match table {
            SCHEMA_TABLE => SchemaLog::open(value).is_some(),
            ROLES_TABLE => stored_version(value).is_some(),
            REQUESTS_TABLE | REGISTERS_TABLE => expiry(table, value).is_some(),
            // These are writes and gaps, which the feed decodes.
            protocol::CHANGES_TABLE => true,
            _ => row::check_entry(name, value).is_ok(),
        };
        if is_decodable { Ok(()) } else { Err(unknown_row(table)) }
    }

    fn merge_in_place(
        &self,
        table: TableId,
        (name, other): &Entry,
        one: &mut Bytes,
        scratch: &mut Vec<u8>,
    ) -> Result<(), UnknownFormat> {
        scratch.clear();
        let is_row = has_rows(table) && **name != *HEADER;
        if is_row && row::merge_rows(one, other, scratch).is_some() {
            one.overwrite(scratch);
        } else {
            *one = self.merge(table, name, one, other)?;
        }
        Ok(())
    }

    fn is_void_entry(&self, table: TableId, header: Option<&[u8]>, name: &[u8], value: &[u8]) -> bool {
        header_of(table, header).is_some_and(|header| row::is_void(&header, name, value))
    }

    fn deleted_spans(&self, table: TableId, header: &[u8], horizon: Hlc) -> Vec<Span> {
        header_of(table, Some(header)).map_or_else(Vec::new, |header| header.deleted_spans(horizon.0))
    }

    fn without_sweep_marks(&self, table: TableId, header: &[u8]) -> Option<Bytes> {
        header_of(table, Some(header))?.without_sweep_marks().map(Bytes::from)
    }

    fn is_void<'h>(&self, table: TableId, header: Option<&'h [u8]>) -> IsVoid<'h> {
        match header_of(table, header) {
            Some(header) => Box::new(move |name, value| row::is_void(&header, name, value)),
            None => Box::new(|_, _| false),
        }
    }

    fn purge<'h>(&self, table: TableId, header: Option<&'h [u8]>, horizon: Hlc) -> Purge<'h> {
        match header_of(table, header) {
            Some(header) => Box::new(move |name, value| {
                row::purge(&header, name, value, horizon.0).unwrap_or_else(|Undecodable| Some(value.clone()))
            }),
            None => Box::new(move |_, value| {
                let is_expired = expiry(table, value).is_some_and(|at| at <= horizon.0);
                (!is_expired).then(|| value.clone())
            }),
        }
    }

    fn written_from(&self, table: TableId, name: &[u8], value: &Bytes, floor: Hlc) -> Option<Bytes> {
        if has_rows(table) && name != HEADER {
            return row::written_from(value, floor.0).unwrap_or_else(|Undecodable| Some(value.clone()));
        }
        // A register may outlive its successor. Any other value loses only to one that lasts at least as long.
        let is_old = table == REGISTERS_TABLE && register::written_at(value).is_some_and(|at| at.hlc() < floor);
        (!is_old).then(|| value.clone())
    }

    fn values_before(&self, table: TableId, name: &[u8], value: &Bytes, before: Hlc) -> Option<Bytes> {
        if !has_rows(table) || name == HEADER {
            return None;
        }
        row::values_before(value, before.0).unwrap_or_else(|Undecodable| Some(value.clone()))
    }

    fn indexer(&self, definition: &[u8]) -> Option<Indexer> {
        let definition = Definition::decode(definition)?;
        Some(Box::new(move |key, name, value, most| crate::index::terms(&definition, key, name, value, most)))
    }

    fn purge_due(&self, table: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        let due = match table {
            SCHEMA_TABLE | ROLES_TABLE => None,
            REQUESTS_TABLE | REGISTERS_TABLE => expiry(table, value),
            _ => row::purge_due(name, value),
        };
        due.map(|due| Hlc(due.max(purged.0.saturating_add(1))))
    }
}

fn unknown_row(table: TableId) -> UnknownFormat {
    UnknownFormat(format!("a stored row of table {}", table.0))
}

/// Whether `table` is a user table.
pub(super) fn has_rows(table: TableId) -> bool {
    !matches!(table, SCHEMA_TABLE | ROLES_TABLE | REQUESTS_TABLE | REGISTERS_TABLE)
}

/// When an entry of a reserved table expires.
fn expiry(table: TableId, value: &[u8]) -> Option<u64> {
    match table {
        REQUESTS_TABLE => once::expiry(value),
        REGISTERS_TABLE => register::expiry(value),
        _ => None,
    }
}

/// The header of a user table's partition; `None` for other tables, and if it has an unknown format.
fn header_of(table: TableId, value: Option<&[u8]>) -> Option<Header<'_>> {
    Header::open(value).filter(|_| has_rows(table))
}

/// The encoded schema or roles as an entry; `None` if they have an unknown format.
fn sole_entry(value: &[u8]) -> Option<Vec<Entry>> {
    stored_version(value).map(|_| vec![(Bytes::copy_of(SOLE_ENTRY), Bytes::copy_of(value))])
}

/// The value with the higher `rank`; `None` if either has an unknown format.
fn greater(one: &[u8], other: &[u8], rank: fn(&[u8]) -> Option<u64>) -> Option<Bytes> {
    Some(Bytes::copy_of((rank(one)?, one).max((rank(other)?, other)).1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, NodeId, TxnId, TxnShape};

    #[test]
    fn an_outdated_register_stays_only_if_it_was_written_from_the_floor_on() {
        let at = TxnId::new(Epoch(1), Hlc(50), NodeId(1), TxnShape::default()).as_timestamp();
        let (name, value) = CqlSemantics.entries(REGISTERS_TABLE, at, &[1; 16]).unwrap().remove(0);
        let kept = [50, 51].map(|floor| CqlSemantics.written_from(REGISTERS_TABLE, &name, &value, Hlc(floor)));
        assert_eq!(kept, [Some(value), None]);
    }
}
