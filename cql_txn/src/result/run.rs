//! What a range read has made of consecutive partitions. A partition without selected rows is left out.
//!
//! ```text
//! run      item*
//! item     0 | partition key | columns | portion
//!          1 | value*                     the partial aggregates of some rows, one for each column
//! ```

use super::Portion;
use crate::scan::Row;
use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable};

const ROWS: u8 = 0;
const AGGREGATES: u8 = 1;

/// One item of a run.
pub(crate) enum RunItem<'a> {
    Rows(&'a [u8], Portion),
    Aggregates(Row),
}

pub(crate) fn put_rows(out: &mut Vec<u8>, partition: &[u8], portion: &Portion) {
    out.push(ROWS);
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
        ROWS => {
            let partition = from.bytes()?;
            let columns = from.count()?;
            Some(RunItem::Rows(partition, Portion::take(from, columns)?))
        }
        AGGREGATES => {
            let values = (0..from.count_of(1)?).map(|_| Some(from.nullable()?.map(<[u8]>::to_vec)));
            values.collect::<Option<Row>>().map(RunItem::Aggregates)
        }
        _ => None,
    }
}
