//! Scans at cluster version 1, which read whole partitions.
//!
//! ```text
//! paging state   1 | rows left u32 | partition key
//! ```

use crate::scan::{Row, Running};
use cql_value::error::Error;
use cql_value::{Type, zero};

/// The first byte of a paging state.
const PAGING_STATE: u8 = 1;

/// The state of a page that ends with `partition`, after which LIMIT allows `left` more rows.
pub(crate) fn encode_paging_state(left: u32, partition: &[u8]) -> Vec<u8> {
    [&[PAGING_STATE][..], &left.to_be_bytes(), partition].concat()
}

/// The inverse of [`encode_paging_state`]; `None` if the state has another version or is cut short.
pub(crate) fn decode_paging_state(state: &[u8]) -> Option<(u32, &[u8])> {
    let (left, partition) = state.strip_prefix(&[PAGING_STATE])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*left), partition))
}

/// Merges the aggregates of one partition into `totals`. The last value of `row` is the partition's row count. Returns
/// whether the partition has rows.
pub(crate) fn merge_aggregates(totals: &mut [(Running, Type)], mut row: Row, is_first: bool) -> Result<bool, Error> {
    if row.pop().flatten() == Some(zero(&Type::BigInt)) {
        return Ok(false);
    }
    for ((running, ty), value) in totals.iter_mut().zip(row) {
        match running {
            Running::Count { count, .. } => {
                let more = value.and_then(|value| value.try_into().ok()).map_or(0, i64::from_be_bytes);
                *count = count.wrapping_add(more);
            }
            _ => running.take(ty, value.as_deref(), is_first)?,
        }
    }
    Ok(true)
}
