//! Paging of scans.

use super::invalid;
use crate::error::Error;
use protocol::{Key, TableId};

/// The page that a client requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Page<'a> {
    /// The requested number of rows. A page ends at a partition boundary, so it may hold more.
    pub size: Option<u32>,
    /// The paging state returned with the previous page.
    pub state: Option<&'a [u8]>,
}

/// Where a page starts.
///
/// Encoding: version 1, the rows that LIMIT still allows (u32, the maximum for no limit), and the last partition key
/// read. It needs no MAC: a forged state gives a client nothing that a `token()` range would not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PagingState {
    pub(super) after: Option<Key>,
    pub(super) left: u32,
}

const VERSION: u8 = 1;

impl PagingState {
    pub(super) fn encode(after: &Key, left: Option<u32>) -> Vec<u8> {
        let mut state = vec![VERSION];
        state.extend_from_slice(&left.unwrap_or(u32::MAX).to_be_bytes());
        state.extend_from_slice(&after.partition);
        state
    }

    pub(super) fn open(state: &[u8], group: u8, table: TableId) -> Result<Self, Error> {
        let parts = state.split_first().filter(|(version, _)| **version == VERSION);
        let parts = parts.and_then(|(_, rest)| rest.split_first_chunk::<4>());
        match parts {
            Some((left, partition)) if !partition.is_empty() => {
                Ok(Self { after: Some(Key::new(group, table, partition)), left: u32::from_be_bytes(*left) })
            }
            _ => Err(invalid("invalid paging state; use the one returned with the previous page")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paging_state_round_trips_and_malformed_state_is_rejected() {
        let key = Key::new(3, TableId(7), b"pk");
        for left in [None, Some(5)] {
            let position = PagingState::open(&PagingState::encode(&key, left), 3, TableId(7)).unwrap();
            assert_eq!(position, PagingState { after: Some(key.clone()), left: left.unwrap_or(u32::MAX) });
        }
        for noise in [&[][..], &[1, 0, 0, 0, 1], &[2, 0, 0, 0, 1, 9], &[1, 0]] {
            assert!(PagingState::open(noise, 3, TableId(7)).is_err(), "{noise:?}");
        }
    }
}
