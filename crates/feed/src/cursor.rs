//! Places in the feed, and the forms in which consumers hold them.
//!
//! ```text
//! cursor   execution time 14 | member 1 | checksum 4          in hexadecimal digits, so cursors sort as text
//! state    version=1 | a position in MessagePack
//! ```

use crate::Error;
use cql_txn::Schema;
use protocol::message::EntryPosition;
use protocol::{Hlc, Hooks, Mutant, Timestamp, change_time, first_time_at, murmur3, time_of_change};
use serde::{Deserialize, Serialize};

const STATE_VERSION: u8 = 1;

/// What stands for the cluster with this id and this schema in the checksums of its cursors.
pub fn issuer(cluster: &[u8; 16], schema: &Schema, hooks: &impl Hooks) -> [u8; 16] {
    match schema.feed.lineage {
        Some(lineage) if !hooks.mutant(Mutant::FeedIgnoresRestore) => {
            (u128::from_be_bytes(*cluster) ^ u128::from(lineage)).to_be_bytes()
        }
        _ => *cluster,
    }
}

/// A place between two transactions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Cursor {
    /// All transactions with a lower execution time precede it.
    pub at: Timestamp,
    /// So do this many of the members of the bundle that executes at that time.
    pub member: u8,
}

impl Cursor {
    /// The place after the transactions that execute before `hlc`.
    pub fn before(hlc: Hlc) -> Self {
        Self { at: first_time_at(hlc), member: 0 }
    }

    /// The place after one transaction.
    pub fn after(at: Timestamp, member: u8) -> Self {
        Self { at, member: member.saturating_add(1) }
    }

    /// The text for a consumer of the cluster with this [`issuer`].
    pub fn encode(self, cluster: &[u8; 16]) -> String {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut bytes = [0; 16 + 15];
        bytes[..16].copy_from_slice(cluster);
        bytes[16..30].copy_from_slice(&change_time(self.at));
        bytes[30] = self.member;
        let checksum = (murmur3(&bytes) as u32).to_be_bytes();
        let digits = bytes[16..].iter().chain(&checksum).flat_map(|byte| [byte >> 4, byte & 15]);
        digits.map(|digit| char::from(DIGITS[usize::from(digit)])).collect()
    }

    /// Fails unless `text` is a cursor of this cluster.
    pub fn decode(text: &str, cluster: &[u8; 16]) -> Result<Self, Error> {
        let parse = || {
            let bytes = u128::from_str_radix(text.get(..30)?, 16).ok()?.to_be_bytes();
            Some(Self { at: time_of_change(bytes[1..].first_chunk()?)?, member: bytes[15] })
        };
        parse().filter(|cursor| cursor.encode(cluster) == text).ok_or(Error::BadCursor)
    }
}

/// Where a consumer is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Position {
    /// Before the oldest retained change.
    Oldest,
    /// After every transaction that has been acknowledged.
    Now,
    /// Before a snapshot.
    Snapshot,
    /// Among the rows of a snapshot. They have all changes before `began`, and any part of the later ones.
    Scanning {
        /// Where the snapshot began.
        began: Cursor,
        /// The next entry; `None` before the definitions of the tables.
        next: Option<EntryPosition>,
    },
    /// After the rows of a snapshot, among the transactions that have run meanwhile. Those set absolute values, so the
    /// consumer has the exact state once it has applied them all.
    ///
    /// With `next` at `end` there is nothing to replay, and the consumer waits until that time is resolved. That is the
    /// second step of [`Self::Now`].
    Replaying {
        /// The next transaction.
        next: Cursor,
        /// No row of the snapshot has a later change. `None` until that time is known.
        end: Option<Hlc>,
    },
    /// Between two transactions.
    At(Cursor),
}

impl Position {
    /// Reads what a consumer gives as its start.
    pub fn parse(text: &str, cluster: &[u8; 16]) -> Result<Self, Error> {
        match text {
            "oldest" => Ok(Self::Oldest),
            "now" => Ok(Self::Now),
            "snapshot" => Ok(Self::Snapshot),
            _ => Cursor::decode(text, cluster).map(Self::At),
        }
    }

    /// The paging state of a query. Any node continues from it.
    pub fn to_state(&self) -> Vec<u8> {
        let mut state = vec![STATE_VERSION];
        rmp_serde::encode::write(&mut state, self).expect("encoding into a vector cannot fail");
        state
    }

    /// The inverse of [`Self::to_state`].
    pub fn of_state(state: &[u8]) -> Result<Self, Error> {
        let position = state.strip_prefix(&[STATE_VERSION]).and_then(|state| rmp_serde::from_slice(state).ok());
        position.ok_or(Error::BadState)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, NodeId};

    #[test]
    fn cursors_are_pinned_sort_as_text_and_belong_to_one_cluster() {
        let cluster = [7; 16];
        let at = Timestamp::new(Epoch(1), Hlc(0x0102), 5, NodeId(3));
        let cursors =
            [Cursor::before(Hlc(0x0102)), Cursor::after(at, 0), Cursor::after(at, 31), Cursor::before(Hlc(259))];
        let texts = cursors.map(|cursor| cursor.encode(&cluster));
        assert!(cursors.is_sorted() && texts.is_sorted());
        assert_eq!(texts[1], "000000000000010200050000000301e73d0a13");
        for (cursor, text) in cursors.iter().zip(&texts) {
            assert_eq!(Cursor::decode(text, &cluster), Ok(*cursor));
            assert_eq!(Cursor::decode(text, &[8; 16]), Err(Error::BadCursor));
            for damaged in [&text[1..], &text[..37], &format!("{text}0"), &format!("ü{text}"), ""] {
                assert_eq!(Cursor::decode(damaged, &cluster), Err(Error::BadCursor));
            }
        }
    }
}
