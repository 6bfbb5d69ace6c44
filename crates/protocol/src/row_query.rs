//! What a command store asks of its rows, and the answers.

use crate::bytes::{Blob, Bytes};
use crate::effect::Ticket;
use crate::id::NodeId;
use crate::key::Key;
use crate::message::{
    CompareEntries, FetchEntries, HashEntries, InspectEntries, KeysListed, ListKeys, ReadRange, ReadResolved,
    ReplyVerb, ResolvedPage, SnapshotId, SnapshotRead,
};
use crate::timestamp::{Hlc, Timestamp, TxnId};
use smallvec::SmallVec;

/// Identifies one read of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadId {
    /// The reading transaction.
    pub txn_id: TxnId,
    /// Tells apart the reads of the two rounds of an ephemeral read.
    pub serial: u64,
}

/// Where the reply to a request goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Requester {
    /// The requesting node.
    pub node: NodeId,
    /// Identifies the request to the fan-in.
    pub ticket: Ticket,
    /// The id under which the request was sent.
    pub txn_id: TxnId,
}

/// A query of a store's rows. It carries the store's state from the same instant, because the answer may come late.
#[derive(Clone, PartialEq, Debug)]
pub enum RowQuery {
    /// Perform [`crate::Semantics::read`] on each key.
    Read {
        /// Identifies the read.
        id: ReadId,
        /// The transaction body.
        body: Blob,
        /// The execution time.
        at: Timestamp,
        /// The partitions to read.
        keys: SmallVec<Key, 2>,
    },
    /// Find the partitions that hold rows.
    List {
        /// The sender of the request.
        requester: Requester,
        /// The table and range to list.
        list: ListKeys,
        /// The keys that have transactions in the store, to be joined with the result.
        known: KeysListed,
        /// Whether the reply is a [`crate::message::ListedWithDeps`], whose deps the store fills in.
        names_deps: bool,
    },
    /// Run a body on the partitions of some ranges, without the cache.
    Range {
        /// The sender of the request.
        requester: Requester,
        /// The ranges and the body.
        read: Box<ReadRange>,
        /// The partitions at which the store has not applied a named write, sorted.
        unread: Vec<Key>,
    },
    /// Read a page of entries for a replica that is being rebuilt.
    Fetch {
        /// The sender of the request.
        requester: Requester,
        /// The ranges and the page position.
        fetch: FetchEntries,
        /// The GC watermark of the ranges.
        gc_before: Hlc,
        /// The latest execution time in the rows.
        latest: Hlc,
        /// The entries are purged at this horizon.
        horizon: Hlc,
    },
    /// Hash a page of entries, in a replica that was fenced.
    Hash {
        /// The sender of the request.
        requester: Requester,
        /// The page.
        request: Box<HashEntries>,
    },
    /// Read the entries of a page that such a replica lacks.
    Compare {
        /// The sender of the request.
        requester: Requester,
        /// The page, and that replica's hashes.
        request: Box<CompareEntries>,
        /// The latest execution time in the rows.
        latest: Hlc,
        /// See [`crate::message::EntriesCompared::latest_below_floor`].
        latest_below_floor: Hlc,
    },
    /// Hash the old values of a page of rows, for a check of the replicas.
    Inspect {
        /// The sender of the request.
        requester: Requester,
        /// The page.
        request: Box<InspectEntries>,
        /// The GC watermark of the ranges.
        gc_before: Hlc,
        /// See [`crate::message::EntriesInspected::latest`].
        latest: Hlc,
    },
    /// Read a page of changes or of entries for the feed.
    Resolved {
        /// The sender of the request.
        requester: Requester,
        /// The ranges and the bounds of the page.
        read: Box<ReadResolved>,
        /// The reply without its entries.
        state: Box<ResolvedPage>,
        /// Entries are purged at this horizon.
        horizon: Hlc,
    },
    /// Keep or read the rows of a snapshot.
    Pinned(SnapshotId, PinQuery),
}

/// What the rows do for a snapshot. Only a read may be dropped or delayed.
#[derive(Clone, PartialEq, Debug)]
pub enum PinQuery {
    /// Keep the rows as they are, and record later writes.
    Pin,
    /// The same for these tables alone, which are sorted.
    PinTables(Vec<crate::TableId>),
    /// Add the recorded and the future writes that execute below this time.
    Fix(Hlc),
    /// Read them as of this time.
    Read(Requester, Hlc, Box<SnapshotRead>),
    /// Whether they are only retained for repeated requests. Such rows are dropped first when memory is short.
    SetRetained(bool),
    /// Drop them.
    Unpin,
}

/// The answer to a [`RowQuery`].
#[derive(Clone, PartialEq, Debug)]
pub enum RowAnswer {
    /// The query has no result.
    Done,
    /// The result of a read.
    Data {
        /// Identifies the read.
        id: ReadId,
        /// The data of each key.
        data: Vec<(Key, Bytes)>,
    },
    /// The complete reply to a listing, a range read or a fetch.
    Reply {
        /// The sender of the request.
        requester: Requester,
        /// The reply.
        verb: ReplyVerb,
    },
}
