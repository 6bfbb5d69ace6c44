//! Messages with which a node of the previous release has another one coordinate its transactions.
//!
//! This release only answers them: see `coordinator/src/machine/delegation.rs`.

use crate::bytes::Blob;
use crate::id::NodeId;
use crate::key::Key;
use crate::outcome::{Path, Waits};
use crate::timestamp::{Hlc, Timestamp, TxnId};
use serde::{Deserialize, Serialize};

/// Asks a coordinator to add transactions to its bundles.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delegate {
    /// Selects the receiver's worker. It is the same for all transactions that can share a bundle.
    pub class: u32,
    /// The members' deadline.
    pub end: Hlc,
    /// The transactions.
    pub members: Vec<DelegatedTxn>,
}

/// A client's transaction on its way to a delegate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DelegatedTxn {
    /// Names the transaction and its origin. The transaction takes effect only after the time of this id.
    pub deadline_id: TxnId,
    /// Whether it may write.
    pub is_write: bool,
    /// Every key that it reads or writes.
    pub keys: Vec<Key>,
    /// The encoded statements.
    pub body: Blob,
}

/// Tells the origin how some of its transactions have ended at the delegate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InformDelegated {
    /// One for each transaction.
    pub results: Vec<DelegatedResult>,
}

/// How a transaction has ended at its delegate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DelegatedResult {
    /// See [`DelegatedTxn::deadline_id`].
    pub deadline_id: TxnId,
    /// `None` if the transaction never takes effect at the delegate.
    pub applied: Option<AppliedMember>,
}

/// The fields of [`crate::ClientOutcome::Applied`], and the id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AppliedMember {
    /// The id of the member.
    pub txn_id: TxnId,
    /// The execution time.
    pub at: Timestamp,
    /// The path on which its bundle was decided.
    pub path: Path,
    /// The waits at the delegate.
    pub waits: Waits,
    /// The member's result.
    pub result: Blob,
}

/// Makes a replica vote for no time before a delegated transaction's deadline any more, and asks whether it knows a bundle
/// with that transaction. The request has the deadline id, and one key of the transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Withdraw {
    /// The coordinator of that bundle.
    pub delegate: NodeId,
    /// The bundle has a higher id than this. It is the deadline id, until the replica has searched a part.
    pub after: TxnId,
    /// The deadline.
    pub end: Hlc,
}

/// The reply to [`Withdraw`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Withdrawn {
    /// The id of the member, if the replica knows its bundle.
    pub member: Option<TxnId>,
}
