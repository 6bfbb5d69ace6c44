//! Writes changes and stored rows as the JSON objects of the feed. `docs/reference/feed.md` describes them.

mod bounds;
mod cells;
mod images;

use super::deletions::Deletions;
use super::{Header, Row, StoredRow, captured, clustering_of};
use cql_schema::{Column, Table};
use cql_value::encoding::Reader;
use cql_value::{partition_component, put_string};
use protocol::{EntryList, HEADER, Timestamp};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The writes in a captured one, each with the index of its transaction among those that share an execution time.
pub fn members_of(write: &[u8]) -> Option<impl Iterator<Item = (u8, &[u8])>> {
    captured::open(write).map(|(parts, _)| parts.into_iter())
}

/// Writes the changes of one table. Each method appends objects to a JSON array, with a comma unless `out` ends with
/// the opening bracket, and returns `None` if its input is malformed.
pub struct ChangeJson<'a> {
    table: &'a Table,
    /// The members that name the table.
    names: String,
    list: EntryList,
}

/// Appends a comma, unless an array or an object has just begun.
fn separate(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

fn put_name(out: &mut String, name: &str) {
    separate(out);
    put_string(out, name);
    out.push(':');
}

/// The values of the first clustering columns in `ordered`, until it ends or they do.
fn take_clustering(columns: &[Column], from: &mut Reader<'_>) -> Option<Vec<Vec<u8>>> {
    let mut values = Vec::new();
    for column in columns {
        if from.is_empty() {
            break;
        }
        values.push(column.ty.take_ordered(from, column.descending)?);
    }
    Some(values)
}

fn put_columns(out: &mut String, columns: &[Column], values: &[Vec<u8>]) {
    for (column, value) in columns.iter().zip(values) {
        put_name(out, &column.name);
        column.ty.put_exact_json(out, Some(value));
    }
}

impl<'a> ChangeJson<'a> {
    /// `table` is as it was when the changes executed.
    pub fn new(keyspace: &str, table: &'a Table) -> Self {
        let mut names = String::from("\"keyspace\":");
        put_string(&mut names, keyspace);
        names.push_str(",\"table\":");
        put_string(&mut names, &table.name);
        Self { table, names, list: EntryList::default() }
    }

    /// Appends an object about the table itself, with its columns and their user types.
    pub fn put_definition(&self, out: &mut String, op: &str) {
        self.begin(out, op);
        let _ = write!(out, ",\"cdc\":{},\"columns\":[", self.table.has_feed());
        for column in &self.table.columns {
            separate(out);
            out.push_str("{\"name\":");
            put_string(out, &column.name);
            out.push_str(",\"type\":");
            put_string(out, &column.ty.cql_name());
            let kind = match column.kind {
                cql_schema::ColumnKind::PartitionKey => "partition_key",
                cql_schema::ColumnKind::Clustering if column.descending => "clustering_desc",
                cql_schema::ColumnKind::Clustering => "clustering",
                cql_schema::ColumnKind::Static => "static",
                cql_schema::ColumnKind::Regular => "regular",
            };
            let _ = write!(out, ",\"kind\":\"{kind}\"}}");
        }
        out.push(']');
        self.put_user_types(out);
        out.push('}');
    }

    /// Appends the user types that the columns have at any depth, if there are any.
    fn put_user_types(&self, out: &mut String) {
        let mut types = BTreeMap::new();
        let mut unvisited = Vec::from_iter(self.table.columns.iter().flat_map(|column| column.ty.named_user_types()));
        while let Some(user) = unvisited.pop() {
            if types.insert(&user.name, user).is_none() {
                unvisited.extend(user.fields.iter().flat_map(|(_, ty)| ty.named_user_types()));
            }
        }
        if types.is_empty() {
            return;
        }
        out.push_str(",\"types\":{");
        for (name, user) in types {
            put_name(out, name);
            out.push('[');
            for (field, ty) in user.field_declarations() {
                separate(out);
                out.push_str("{\"name\":");
                put_string(out, field);
                out.push_str(",\"type\":");
                put_string(out, &ty);
                out.push('}');
            }
            out.push(']');
        }
        out.push('}');
    }

    /// Appends what one transaction wrote to a partition at `at`. Its deletions come first, because they cover only
    /// older data.
    pub fn put_write(&mut self, out: &mut String, partition: &[u8], at: Timestamp, write: &[u8]) -> Option<()> {
        let (before, write) = captured::split_part(write)?;
        let mut list = std::mem::take(&mut self.list);
        super::list_entries(write, &at.to_bytes(), &mut list)?;
        for (name, value) in list.as_slice() {
            if **name == *HEADER {
                self.put_ranges(out, partition, Header::open(Some(value))?)?;
                continue;
            }
            let row = StoredRow::open(value)?;
            let key = self.clustering(name, row)?;
            self.put_deletions(out, row.deletions, "delete", |out| self.put_key(out, partition, &key));
            let columns = cells::by_column(self.table, row, |cell| !row.deletions.covers(cell))?;
            if row.live.is_some() || !columns.is_empty() {
                self.begin(out, if row.live.is_some() { "insert" } else { "update" });
                self.put_key(out, partition, &key);
                cells::put(out, &columns, row.live, Some(at.hlc().0.cast_signed()))?;
                out.push('}');
            }
        }
        if let Some(before) = before {
            self.put_images(out, partition, at, before, list.as_slice())?;
        }
        self.list = list;
        Some(())
    }

    /// Appends a stored row as a reader sees it at the second `now`, unless it does not exist.
    pub fn put_row(
        &self,
        out: &mut String,
        partition: &[u8],
        header: Option<&[u8]>,
        (name, value): (&[u8], &[u8]),
        now: u64,
    ) -> Option<()> {
        let row = Row::open(&Header::open(header)?, clustering_of(name)?, value, now)?;
        let live = row.liveness();
        let mut columns =
            cells::by_column(self.table, row.stored, |cell| cell.value.is_some() && row.is_visible(cell))?;
        columns.retain_mut(cells::ColumnCells::make_whole);
        if live.is_some() || !columns.is_empty() {
            self.begin(out, if live.is_some() { "insert" } else { "update" });
            self.put_key(out, partition, &self.clustering(name, row.stored)?);
            cells::put(out, &columns, live, None)?;
            out.push('}');
        }
        Some(())
    }

    fn begin(&self, out: &mut String, op: &str) {
        separate(out);
        out.push_str("{\"op\":\"");
        out.push_str(op);
        out.push_str("\",");
        out.push_str(&self.names);
    }

    /// The clustering values of a row; none for the static row.
    fn clustering(&self, name: &[u8], row: StoredRow<'_>) -> Option<Vec<Vec<u8>>> {
        let columns = self.table.clustering();
        let mut values = take_clustering(columns, &mut Reader(clustering_of(name)?))?;
        for (column, value) in columns.iter().zip(&mut values) {
            let mut cells = row.cells;
            if let Some(as_written) = cells.find(|cell| cell.column == column.id).and_then(|cell| cell.value) {
                *value = as_written.to_vec();
            }
        }
        Some(values)
    }

    fn put_key(&self, out: &mut String, partition: &[u8], clustering: &[Vec<u8>]) {
        out.push_str(",\"key\":{");
        let columns = self.table.partition_key();
        for (position, column) in columns.iter().enumerate() {
            put_name(out, &column.name);
            column.ty.put_exact_json(out, partition_component(partition, position, columns.len()).as_deref());
        }
        put_columns(out, self.table.clustering(), clustering);
        out.push('}');
    }

    /// Appends one object for each deletion. `put_target` appends what they delete.
    fn put_deletions(&self, out: &mut String, deletions: Deletions<'_>, op: &str, put_target: impl Fn(&mut String)) {
        if deletions.plain.is_some() {
            // A retained tombstone beside it deletes nothing more.
            self.begin(out, op);
            put_target(out);
            out.push('}');
            return;
        }
        for retained in deletions.retained() {
            self.begin(out, op);
            put_target(out);
            let _ = write!(out, ",\"up_to_writetime\":{}}}", retained.retention.timestamp);
        }
    }

    fn put_ranges(&self, out: &mut String, partition: &[u8], header: Header<'_>) -> Option<()> {
        let segments = header.decode()?;
        for (index, (start, deletions)) in segments.iter().enumerate().filter(|(_, (_, of))| !of.is_empty()) {
            let end = segments.get(index + 1).map(|(end, _)| *end);
            let mut target = String::new();
            self.put_key(&mut target, partition, &[]);
            let is_whole = start.is_empty() && end.is_none();
            if start.is_empty()
                && !is_whole
                && self.table.columns.iter().any(|of| of.kind == cql_schema::ColumnKind::Static)
            {
                // Another deletion has split that of the partition.
                self.put_deletions(out, *deletions, "delete_static", |out| out.push_str(&target));
            }
            if !is_whole {
                bounds::put(&mut target, self.table.clustering(), start, end)?;
            }
            let op = if is_whole { "delete_partition" } else { "delete_range" };
            self.put_deletions(out, *deletions, op, |out| out.push_str(&target));
        }
        Some(())
    }
}
