//! PreAccept, the first round: replicas vote on the id as execution time and report dependencies.

use super::EarlyReadStatus;
use crate::deps::Deps;
use crate::node_set::NodeSet;
use crate::stamp::{Doubts, Stamp};
use crate::timestamp::{Ballot, Timestamp};
use crate::txn::Txn;
use serde::{Deserialize, Serialize, Serializer};

/// Coordinator to all replicas, always at ballot zero, with the full route.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct PreAccept {
    /// The transaction's definition.
    pub txn: Txn,
    /// The privileged coordinator has voted for the id itself, or the first voters of a stamped write have.
    pub coordinator_vote: bool,
    /// The privileged coordinator's dependencies, in the with-deps mode.
    pub coordinator_deps: Option<Deps>,
    /// The replicas that shall also send an [`super::EarlyRead`].
    #[serde(default)]
    pub readers: NodeSet,
    /// Other regions write one of the keys too, so the replica waits for their lower ids.
    #[serde(default)]
    pub is_contended: bool,
    /// The stamps of the clients' writes, each with its position in a bundle. They need cluster version 7.
    #[serde(default)]
    pub stamps: Vec<(u8, Stamp)>,
}

impl Serialize for PreAccept {
    /// The fields are encoded by their position, so only the defaults at the end can be left out.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { txn, coordinator_vote, coordinator_deps, readers, is_contended, stamps } = self;
        if !stamps.is_empty() {
            (txn, coordinator_vote, coordinator_deps, readers, is_contended, stamps).serialize(serializer)
        } else if *is_contended {
            (txn, coordinator_vote, coordinator_deps, readers, is_contended).serialize(serializer)
        } else if readers.is_empty() {
            (txn, coordinator_vote, coordinator_deps).serialize(serializer)
        } else {
            (txn, coordinator_vote, coordinator_deps, readers).serialize(serializer)
        }
    }
}

/// The unapplied transactions met while computing dependencies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Backlog {
    /// The number of unapplied transactions.
    pub count: u64,
    /// Age of the oldest, in microseconds.
    pub max_age: u64,
    /// Ages added up, in microseconds.
    pub sum_age: u64,
}

/// A replica's vote. Sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct PreAcceptOk {
    /// The id (a fast-path vote), or a later time above every conflicting transaction that the replica knows.
    pub witnessed_at: Timestamp,
    /// Whether the replica rejects the transaction.
    pub rejected: bool,
    /// Set if the backlog on the keys exceeds the replica's limits.
    pub soft_reject: Option<Backlog>,
    /// Conflicting transactions with a lower id on the replica's keys. Not valid if `rejected`.
    pub deps: Deps,
    /// Whether the replica has applied all of `deps`.
    pub deps_applied: bool,
    /// Present in a first vote if the request has readers.
    #[serde(default)]
    pub early_read: Option<EarlyReadStatus>,
    /// Only a request with stamps raises any.
    #[serde(default)]
    pub doubts: Doubts,
}

impl Serialize for PreAcceptOk {
    /// As for [`PreAccept`], only the defaults at the end can be left out.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { witnessed_at, rejected, soft_reject, deps, deps_applied, early_read, doubts } = self;
        if *doubts != Doubts::default() {
            (witnessed_at, rejected, soft_reject, deps, deps_applied, early_read, doubts).serialize(serializer)
        } else if early_read.is_some() {
            (witnessed_at, rejected, soft_reject, deps, deps_applied, early_read).serialize(serializer)
        } else {
            (witnessed_at, rejected, soft_reject, deps, deps_applied).serialize(serializer)
        }
    }
}

/// No vote: a higher ballot is promised, or the transaction has gone on without this coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreAcceptNack {
    /// The highest ballot that the replica has promised.
    pub promised: Ballot,
}
