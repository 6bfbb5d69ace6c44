//! Replies to read requests.

use crate::bytes::Bytes;
use crate::key::Key;
use crate::semantics::SizeLimits;
use crate::{Hlc, paranoid};
use serde::{Deserialize, Serialize};

/// The data of the replica's keys just before the transaction's execution time. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadOk {
    /// One entry per key of the slice, sorted.
    pub data: Vec<(Key, Bytes)>,
    /// The time of an ephemeral read that a write has overtaken, in place of its id's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<Hlc>,
}

impl ReadOk {
    /// The most bytes that any transaction may read. The coordinator applies the limit of the transaction's body.
    pub const BYTES_MAX: usize = SizeLimits::LARGE.read;

    /// Stands for the data of a key that exceed the allowance of their reader. No other data start like this.
    pub const WITHHELD: &[u8] = b"\xffwithheld";

    /// What the data of one key count towards [`Self::BYTES_MAX`]. After withheld data, the other keys do not matter.
    #[inline]
    pub fn weight(data: &[u8]) -> usize {
        if data == Self::WITHHELD { Self::BYTES_MAX + 1 } else { data.len() }
    }

    /// Builds a reply that fits a frame. Oversized data is truncated to one byte over [`Self::BYTES_MAX`], so the
    /// coordinator still rejects the transaction.
    pub fn of(data: Vec<(Key, Bytes)>) -> Self {
        Self::within(data, Self::BYTES_MAX)
    }

    /// Like [`Self::of`], for a coordinator whose limit is `bytes_max`.
    pub fn within(mut data: Vec<(Key, Bytes)>, bytes_max: usize) -> Self {
        let mut remaining = bytes_max + 1;
        for (_, bytes) in &mut data {
            if bytes.len() > remaining {
                *bytes = Bytes::copy_of(&bytes[..remaining]);
            }
            remaining -= bytes.len();
        }
        paranoid!(
            data.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() <= bytes_max + 1,
            "the reply to a read fits a peer frame"
        );
        Self { data, moved_to: None }
    }
}

/// The replica has applied the transaction and no longer has the earlier data. The coordinator must ask another
/// replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadSuperseded {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableId;

    #[test]
    fn oversized_data_is_truncated_to_one_byte_over_the_limit() {
        let sizes = |sizes: [usize; 3]| {
            let data =
                sizes.iter().zip(0u8..).map(|(size, key)| (Key::new(1, TableId(1), &[key]), vec![7; *size].into()));
            ReadOk::of(data.collect()).data.iter().map(|(_, bytes)| bytes.len()).collect::<Vec<_>>()
        };
        let most = ReadOk::BYTES_MAX;
        assert_eq!(sizes([5, most - 5, 0]), [5, most - 5, 0]);
        assert_eq!(sizes([5, most, most]), [5, most - 4, 0]);
    }
}
