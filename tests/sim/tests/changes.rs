//! The changes that scripted clients sign.

use cql_txn::by_timestamp::{CellChange, PartitionChange, RangeChange};
use protocol::Bytes;

/// A write of `value` to the entry `row`, or without one a deletion of the partition.
pub(crate) fn change(row: &[u8], timestamp: i64, value: Option<u8>) -> PartitionChange {
    let mut change = PartitionChange::default();
    match value {
        Some(value) => {
            let cell = CellChange { column: 0, path: None, timestamp, expiry: None, value: Some(vec![value].into()) };
            change.rows.entry(Bytes::copy_of(row)).or_default().cells.push(cell);
        }
        None => change.ranges.push(RangeChange { start: Vec::new(), end: None, timestamp }),
    }
    change
}
