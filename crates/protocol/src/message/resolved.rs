//! Messages with which the feed reads replicas.

use super::{EntriesFetched, EntryPosition, FetchEntries, Reply};
use crate::Size;
use crate::key::TableId;
use crate::timestamp::{Hlc, TxnShape};
use crate::txn::{Cardinality, Domain, TxnKind};
use serde::{Deserialize, Serialize};

/// A joined page is cut after the piece that reaches this many bytes, so that it fits one message.
const JOINED_BYTES_MAX: Size = Size::new("joined page", 8 << 20, 200);

/// Makes a replica vote above a time, and asks for a page of its changes or of its rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadResolved {
    /// The shards, and where the page starts. Without a start, no page is read.
    pub fetch: FetchEntries,
    /// Where the page ends at the latest (exclusive).
    pub until: EntryPosition,
    /// The tables whose changes are wanted, and for which the reply holds. Sorted; empty for all.
    pub tables: Vec<TableId>,
    /// The approximate size of a page of changes in bytes.
    pub bytes: u32,
    /// The replica votes only above this time from now on. It lowers the time to that of its own clock.
    pub close: Hlc,
}

impl ReadResolved {
    /// The shape of a request's id. Only checks and snapshots share it, so a refusal finds its way back too.
    pub fn shape() -> TxnShape {
        let kind = TxnKind::VisibilitySyncPoint;
        TxnShape { domain: Domain::Range, kind, cardinality: Cardinality::Any, ..TxnShape::default() }
    }

    /// Whether `reply` answers such a request.
    pub fn is_answered_by(reply: &Reply) -> bool {
        reply.txn_id.kind() == TxnKind::VisibilitySyncPoint
    }
}

/// A page, and the state of the replica at the instant at which it was read. Sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ResolvedPage {
    /// Whole entries. A page of rows that starts inside a partition also has that partition's header.
    pub entries: EntriesFetched,
    /// The replica has finished every transaction with a lower id that it knows, and votes for no earlier time.
    pub resolved: Hlc,
    /// No execution time that the replica has voted for, accepted or applied is later.
    pub highest: Hlc,
    /// On the tables that this version of the schema captures, no write without a change is unfinished or can start.
    pub enforced: u64,
    /// In a page of changes to rows: one of the shards has lost its changes before this time.
    pub gap_end: Hlc,
}

impl ResolvedPage {
    /// Merges the pages of two stores.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let mut entries = self.entries.join(other.entries);
        let mut bytes = 0;
        let excess = entries.pieces.iter().position(|piece| {
            let is_full = bytes >= JOINED_BYTES_MAX.get();
            // A header does not count, because a page must advance beyond the one that it repeats.
            if !piece.at.name.is_empty() || piece.at.key.table == crate::CHANGES_TABLE {
                bytes += piece.at.key.partition.len() + piece.at.name.len() + piece.bytes.len();
            }
            is_full
        });
        if let Some(excess) = excess {
            entries.next = Some(entries.pieces[excess].at.clone());
            entries.pieces.truncate(excess);
        }
        Self {
            entries,
            resolved: self.resolved.min(other.resolved),
            highest: self.highest.max(other.highest),
            enforced: self.enforced.min(other.enforced),
            gap_end: self.gap_end.max(other.gap_end),
        }
    }
}
