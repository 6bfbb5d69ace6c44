//! What a range read has made of consecutive partitions. A partition without selected rows is left out.
//!
//! ```text
//! run      item*
//! item     0 | partition key | columns | portion
//!          1 | value*                     the partial aggregates of some rows, one for each column
//!          2 | partition key | columns | portion       whole groups; see [`crate::grouping`]
//!          3 | count                      the rows that were read, including deleted ones, if the plan asks for that
//! ```

use super::Portion;
use crate::scan::Row;
use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable};

const ROWS: u8 = 0;
const AGGREGATES: u8 = 1;
const GROUPS: u8 = 2;
const ROWS_READ: u8 = 3;

/// One item of a run.
pub(crate) enum RunItem<'a> {
    Rows(&'a [u8], Portion),
    Aggregates(Row),
    Groups(&'a [u8], Portion),
    RowsRead(usize),
}

pub(crate) fn put_rows(out: &mut Vec<u8>, partition: &[u8], portion: &Portion) {
    put_portion(out, ROWS, partition, portion);
}

pub(crate) fn put_groups(out: &mut Vec<u8>, partition: &[u8], portion: &Portion) {
    put_portion(out, GROUPS, partition, portion);
}

pub(crate) fn put_rows_read(out: &mut Vec<u8>, count: usize) {
    out.push(ROWS_READ);
    put_count(out, count);
}

fn put_portion(out: &mut Vec<u8>, kind: u8, partition: &[u8], portion: &Portion) {
    out.push(kind);
    put_bytes(out, partition);
    put_count(out, portion.columns);
    portion.put(out);
}

pub(crate) fn put_aggregates(out: &mut Vec<u8>, values: &Row) {
    out.push(AGGREGATES);
    put_count(out, values.len());
    for value in values {
        put_nullable(out, value.as_deref());
    }
}

/// Returns `None` if the item is malformed.
pub(crate) fn take_item<'a>(from: &mut Reader<'a>) -> Option<RunItem<'a>> {
    match from.u8()? {
        kind @ (ROWS | GROUPS) => {
            let partition = from.bytes()?;
            let columns = from.count()?;
            let portion = Portion::take(from, columns)?;
            Some(if kind == ROWS { RunItem::Rows(partition, portion) } else { RunItem::Groups(partition, portion) })
        }
        ROWS_READ => from.count().map(RunItem::RowsRead),
        AGGREGATES => {
            let values = (0..from.count_of(1)?).map(|_| Some(from.nullable()?.map(<[u8]>::to_vec)));
            values.collect::<Option<Row>>().map(RunItem::Aggregates)
        }
        _ => None,
    }
}
