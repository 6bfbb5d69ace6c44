//! Takes the rows of a result apart into cells, each with its own write time and expiry.

use super::layout::{Column, Layout};
use client::Value;
use cql_txn::{ColumnKind, Type};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key {
    pub(crate) partition: Vec<Vec<u8>>,
    /// `None` stands for the static values of the partition.
    pub(crate) clustering: Option<Vec<Vec<u8>>>,
}

/// A row, or the static values of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    pub(crate) key: Key,
    /// As the cluster that was read has serialized it.
    pub(crate) token: Vec<u8>,
    /// In the order of the columns and their elements.
    pub(super) cells: Vec<Cell>,
}

/// A value that is not null, or one element or field of a non-frozen value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Cell {
    /// The position in the layout.
    pub(super) column: usize,
    /// The element of a set, the key of a map, or the number of a field in two bytes. Otherwise empty.
    pub(super) element: Vec<u8>,
    pub(super) value: Vec<u8>,
    /// `None` if the cluster does not show it.
    pub(super) stamp: Option<Stamp>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Stamp {
    pub(super) timestamp: i64,
    /// In seconds since 1970.
    pub(super) expiry: Option<i64>,
}

impl Key {
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.partition.iter().chain(self.clustering.iter().flatten())
    }

    pub(super) fn values(&self) -> Vec<Value> {
        self.parts().cloned().map(Some).collect()
    }
}

impl Record {
    /// Whether the row has only its key.
    pub(crate) fn is_bare(&self) -> bool {
        self.cells.is_empty()
    }

    /// The newest write time of its cells that is at most `limit`.
    pub(crate) fn write_time(&self, limit: i64) -> Option<i64> {
        self.cells.iter().filter_map(|cell| Some(cell.stamp?.timestamp)).filter(|time| *time <= limit).max()
    }

    pub(crate) fn has_values_of(&self, other: &Self) -> bool {
        let is_same = |(own, other): (&Cell, &Cell)| own.column == other.column && own.value == other.value;
        self.cells.len() == other.cells.len() && self.cells.iter().zip(&other.cells).all(is_same)
    }

    /// About the memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        let cells = self.cells.iter().map(|cell| size_of::<Cell>() + cell.element.len() + cell.value.len());
        cells.chain(self.key.parts().map(Vec::len)).sum()
    }
}

impl Cell {
    pub(super) fn field_number(&self) -> usize {
        self.element.iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
    }
}

/// Decodes the consecutive rows of one scan.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    /// The partition whose static values it has returned last.
    partition: Vec<Vec<u8>>,
}

impl Decoder {
    /// Appends the records of a `row` of [`Layout::select`], whose TTLs count from the second `now`. Fails with the name
    /// of a malformed column.
    pub(crate) fn decode<'l>(
        &mut self,
        layout: &'l Layout,
        row: &[Option<&[u8]>],
        now: i64,
        out: &mut Vec<Record>,
    ) -> Result<(), &'l str> {
        let mut fields = row.iter().copied();
        let mut next = || fields.next().flatten();
        let token = next().unwrap_or_default().to_vec();
        let mut partition = Vec::new();
        let mut clustering = Some(Vec::new());
        let mut statics = Vec::new();
        let mut cells = Vec::new();
        for (position, column) in layout.columns.iter().enumerate() {
            let value = next();
            let times = if column.is_timed { [next(), next()] } else { [None, None] };
            let into = match (column.kind, value) {
                (ColumnKind::PartitionKey, value) => {
                    partition.push(value.ok_or(column.name.as_str())?.to_vec());
                    continue;
                }
                // A partition without rows has one result row for its static values, whose clustering columns are null.
                (ColumnKind::Clustering, value) => {
                    clustering = clustering.zip(value).map(|(mut parts, value)| {
                        parts.push(value.to_vec());
                        parts
                    });
                    continue;
                }
                (ColumnKind::Static, _) if partition == self.partition => continue,
                (ColumnKind::Static, _) => &mut statics,
                _ => &mut cells,
            };
            if let Some(value) = value {
                split(position, column, value, times, now, into).ok_or(column.name.as_str())?;
            }
        }
        if !statics.is_empty() {
            let key = Key { partition: partition.clone(), clustering: None };
            out.push(Record { key, token: token.clone(), cells: statics });
        }
        self.partition.clone_from(&partition);
        if clustering.is_some() {
            out.push(Record { key: Key { partition, clustering }, token, cells });
        }
        Ok(())
    }
}

/// Appends the cells of one value. `times` are the results of `writetime()` and `ttl()`, which are lists if it is not frozen.
fn split(
    position: usize,
    column: &Column,
    value: &[u8],
    [timestamps, ttls]: [Option<&[u8]>; 2],
    now: i64,
    out: &mut Vec<Cell>,
) -> Option<()> {
    let mut push = |element: &[u8], value: &[u8], timestamp: Option<&[u8]>, ttl: Option<&[u8]>| {
        let timestamp = timestamp.map(client::decode_bigint).transpose().ok()?;
        let expiry = ttl.map(client::decode_int).transpose().ok()?.map(|ttl| now + i64::from(ttl));
        let stamp = timestamp.map(|timestamp| Stamp { timestamp, expiry });
        out.push(Cell { column: position, element: element.to_vec(), value: value.to_vec(), stamp });
        Some(())
    };
    if !column.ty.is_open() {
        return push(&[], value, timestamps, ttls);
    }
    let timestamps = timestamps.map_or(Some(Vec::new()), items)?;
    let ttls = ttls.map_or(Some(Vec::new()), items)?;
    let mut push_nth = |index: usize, element: &[u8], value: &[u8]| {
        // With fewer write times than elements, it is unknown which element each belongs to.
        let timestamp = if column.is_timed { *timestamps.get(index)? } else { None };
        push(element, value, timestamp, ttls.get(index).copied().flatten())
    };
    if let Type::User(user) = &column.ty {
        for (index, field) in components(value)?.into_iter().enumerate() {
            let Some(field) = field else { continue };
            // The type may have got a field since the import read the schema.
            user.fields.get(index)?;
            push_nth(index, &(index as u16).to_be_bytes(), field)?;
        }
        return Some(());
    }
    let width = if matches!(column.ty, Type::Map(_)) { 2 } else { 1 };
    for (index, entry) in items(value)?.chunks(width).enumerate() {
        match (&column.ty, entry) {
            (Type::Map(_), [Some(key), Some(value)]) => push_nth(index, key, value)?,
            (Type::Set(_), [Some(element)]) => push_nth(index, element, &[])?,
            (Type::List(_), [Some(value)]) => push_nth(index, &[], value)?,
            _ => return None,
        }
    }
    Some(())
}

/// The items of a serialized list or set, or the keys and values of a map in turn.
pub(crate) fn items(collection: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    components(collection.get(4..)?)
}

/// Values that each follow their length, which is negative for null.
fn components(mut bytes: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let (length, rest) = bytes.split_first_chunk()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (value, rest) = rest.split_at_checked(length.unwrap_or(0))?;
        found.push(length.map(|_| value));
        bytes = rest;
    }
    Some(found)
}

/// Serializes a list or set of `count` items, or a map of `count` keys and values in turn.
pub(super) fn collection<'i>(count: usize, items: impl IntoIterator<Item = &'i Vec<u8>>) -> Vec<u8> {
    let mut out = (count as i32).to_be_bytes().to_vec();
    for item in items {
        out.extend_from_slice(&(item.len() as i32).to_be_bytes());
        out.extend_from_slice(item);
    }
    out
}
