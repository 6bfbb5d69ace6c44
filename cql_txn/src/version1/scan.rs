//! The paging state of cluster version 1, whose pages ended with a partition.
//!
//! ```text
//! paging state   1 | rows left u32 | partition key
//! ```

/// The first byte of a paging state.
const PAGING_STATE: u8 = 1;

/// The rows that LIMIT still allows, and the last partition; `None` if the state has another version or is cut short.
pub(crate) fn decode_paging_state(state: &[u8]) -> Option<(u32, &[u8])> {
    let (left, partition) = state.strip_prefix(&[PAGING_STATE])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*left), partition))
}
