//! The transaction that copies rows of a quorum table into Accord.
//!
//! ```text
//! body       step u64 | write*              one write for each key but the guard, in key order
//! result     no rows; or an error if a later step has begun
//! ```
//!
//! A node may be paused for any time before its transaction starts. Each one therefore also reads and writes the table's
//! *guard*, a row with the highest step that has copied, and a transaction of a lower step writes nothing. The guard is
//! in the table's replication group, so that an unavailable shard of the table cannot block the schema.

use super::{reject, unreadable};
use crate::BodyKind;
use crate::result;
use crate::row::{Batch, CellWrite, Header, Row, RowWrite, Write, name_of};
use cql_value::encoding::{Reader, put_bytes};
use cql_value::error::{At, Error};
use protocol::{Blob, Bytes, Execution, Key, PartitionReader, TableId};

/// The reserved table of the guards, whose partition key is the id of the table that changes. Jobs have longer keys in it.
pub(crate) const GUARDS_TABLE: TableId = TableId(13);

const STEP_COLUMN: u16 = 0;

impl Batch {
    /// The keys and the body of the transaction that writes the batch for this `step` of the change of `table`.
    pub fn transaction(&self, group: u8, table: TableId, step: u64) -> (Vec<Key>, Blob) {
        let mut bytes = step.to_be_bytes().to_vec();
        let mut keys = Vec::with_capacity(self.writes.len() + 1);
        for (key, write) in &self.writes {
            put_bytes(&mut bytes, &write.encode(crate::PLAN_VERSION_2));
            keys.push(key.clone());
        }
        let guard = Key::new(group, GUARDS_TABLE, &table.0.to_be_bytes());
        keys.insert(keys.partition_point(|key| *key < guard), guard);
        (keys, Blob { kind: BodyKind::ModeCopy.tag(), version: crate::BLOB_VERSION, bytes: bytes.into() })
    }
}

/// The data of a guard that cannot be decoded.
const UNREADABLE: &[u8] = &[0];

/// The stored step if `key` is the guard; otherwise nothing.
pub(super) fn read(key: &Key, rows: &mut dyn PartitionReader) -> Vec<u8> {
    if key.table != GUARDS_TABLE {
        return Vec::new();
    }
    let entry = rows.get(&name_of(&[]));
    let stored = || {
        let row = Row::of_entry(&Header::open(None)?, &[], entry.as_deref(), 0)?;
        let step = row.values(STEP_COLUMN).next().and_then(|cell| cell.value);
        row.end(step.unwrap_or_default())
    };
    stored().unwrap_or(UNREADABLE).to_vec()
}

pub(super) fn execute(body: &Blob, data: &[(Key, Bytes)]) -> Execution {
    run(&body.bytes, data).unwrap_or_else(|| reject(&unreadable(body)))
}

fn run(body: &[u8], data: &[(Key, Bytes)]) -> Option<Execution> {
    let mut from = Reader(body);
    let step = from.u64()?;
    let mut writes = Vec::with_capacity(data.len());
    for (key, stored) in data {
        if key.table != GUARDS_TABLE {
            writes.push((key.clone(), Bytes::copy_of(from.bytes()?)));
            continue;
        }
        if **stored == *UNREADABLE {
            return Some(reject(&Error::server("the guard of the change of mode cannot be decoded")));
        }
        if Reader(stored).u64() > Some(step) {
            return Some(reject(&Error::invalid(At::NOWHERE, "a later step of the change of mode has begun")));
        }
        let cell = CellWrite { column: STEP_COLUMN, value: Some(step.to_be_bytes().to_vec()), ..CellWrite::default() };
        let guard = Write { rows: vec![RowWrite { cells: [cell].into(), ..RowWrite::default() }], ..Write::default() };
        writes.push((key.clone(), guard.encode(crate::PLAN_VERSION_2).into()));
    }
    from.end(Execution { writes, result: result::void(&[]) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_and_the_guard_are_pinned() {
        let key = Key::new(3, TableId(64), b"k");
        let (keys, body) = Batch::deleting(std::slice::from_ref(&key)).transaction(3, key.table, 5);
        assert_eq!((body.kind, body.version, &*body.bytes), (28, 1, &[0, 0, 0, 0, 0, 0, 0, 5, 2, 2, 1][..]));
        let guard = Key::new(3, TableId(13), &[0, 0, 0, 64]);
        assert!(keys.is_sorted() && keys.len() == 2 && keys.contains(&guard), "{keys:?}");
        let writes = execute(&body, &[(guard.clone(), Bytes::default())]).writes;
        assert!(writes.is_empty(), "a write without its key is refused");
        let (_, claim) = Batch::default().transaction(3, key.table, 5);
        let writes = execute(&claim, &[(guard, Bytes::default())]).writes;
        assert_eq!(*writes[0].1, [2, 0, 0, 0, 1, 0, 0, 1, 8, 0, 0, 0, 0, 0, 0, 0, 5]);
    }

    #[test]
    fn a_guard_that_cannot_be_decoded_lets_no_step_write() {
        let (keys, claim) = Batch::default().transaction(3, TableId(64), 5);
        let rows = protocol::MemoryPartition([(Bytes::copy_of(&name_of(&[])), Bytes::copy_of(&[2, 0, 0, 0]))].into());
        let data = read(&keys[0], &mut &rows);
        assert_eq!(execute(&claim, &[(keys[0].clone(), data.into())]).writes, []);
    }
}
