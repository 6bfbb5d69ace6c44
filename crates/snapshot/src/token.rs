//! What the client of a snapshot carries, as the state of its transaction or in front of a paging state.
//!
//! ```text
//! 0x80 | length u32 | MessagePack of the fields
//! ```
//!
//! It needs no MAC. Replicas read only at the time that they were told at the opening, and the client port checks the
//! permissions of each statement.

use crate::Error;
use cql_txn::{Build, Keyspace, Schema, Storage};
use protocol::message::{SnapshotId, SnapshotLoss};
use protocol::{GroupSet, Hlc, TableId};
use serde::{Deserialize, Serialize};

/// No other state of a transaction or of a SELECT starts with it.
const TAG: u8 = 0x80;

/// An open snapshot and its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Point {
    /// The snapshot.
    pub id: SnapshotId,
    /// It has the transactions that execute below this time.
    pub at: Hlc,
}

/// An open snapshot, and what may be read in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Token {
    /// The snapshot.
    pub point: Point,
    /// The replication groups that had enough replicas at the opening.
    pub groups: GroupSet,
    /// The tables that had all their rows before the opening. TRUNCATE gives a table another id.
    pub tables: Vec<TableId>,
}

impl Token {
    /// The tables that a snapshot can read if it opens after `schema` was current, each with its replication group.
    pub fn readable_tables(schema: &Schema) -> Vec<(TableId, u8)> {
        let readable = schema.tables().filter(|(keyspace, table)| {
            table.storage() == Storage::Accord
                && table.build() == Build::Done
                && Keyspace::staged_by(&keyspace.name).is_none()
        });
        readable.map(|(keyspace, table)| (table.id, keyspace.group_of(table))).collect()
    }

    /// Fails unless the snapshot has the rows of `table`.
    pub fn check(&self, table: TableId, group: u8) -> Result<(), Error> {
        if !self.tables.contains(&table) {
            return Err(Error::Lost(SnapshotLoss::TableChanged));
        }
        if self.groups.contains(group) { Ok(()) } else { Err(Error::Lost(SnapshotLoss::Unknown)) }
    }

    /// Whether `state` is meant to start with a token.
    pub fn starts(state: &[u8]) -> bool {
        state.first() == Some(&TAG)
    }

    /// The token, followed by `rest`.
    pub fn encode(&self, rest: &[u8]) -> Vec<u8> {
        let fields = rmp_serde::to_vec(self).expect("serializing to memory cannot fail");
        [&[TAG][..], &(fields.len() as u32).to_be_bytes(), &fields, rest].concat()
    }

    /// The token at the start of `state`, and the bytes after it.
    pub fn decode(state: &[u8]) -> Option<(Self, &[u8])> {
        let (length, rest) = state.strip_prefix(&[TAG])?.split_first_chunk()?;
        let (fields, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some((rmp_serde::from_slice(fields).ok()?, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_keeps_its_bytes_and_a_truncated_one_is_refused() {
        let point = Point { id: SnapshotId { number: 1, secret: 2 }, at: Hlc(3) };
        let token = Token { point, groups: GroupSet::from_iter([2]), tables: vec![TableId(5)] };
        let bytes = token.encode(b"p");
        assert_eq!(bytes, b"\x80\0\0\0\x0d\x93\x92\x92\x01\x02\x03\x94\x04\0\0\0\x91\x05p");
        assert_eq!(Token::decode(&bytes), Some((token, &b"p"[..])));
        assert!((0..bytes.len() - 1).all(|end| Token::decode(&bytes[..end]).is_none()));
    }
}
