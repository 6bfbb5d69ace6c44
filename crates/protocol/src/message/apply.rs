//! Messages that distribute a transaction's outcome.

use crate::command::Outcome;
use crate::deps::Deps;
use crate::excerpt::Omitted;
use crate::numbered::numbered;
use crate::status::Durability;
use crate::timestamp::{Ballot, Timestamp, TxnId};
use crate::txn::Txn;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The outcome, to all replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Apply {
    /// The sender's ballot; zero for the original coordinator.
    pub ballot: Ballot,
    /// The decided execution time.
    pub execute_at: Timestamp,
    /// The final dependencies.
    pub deps: Deps,
    /// Writes and result.
    pub outcome: Arc<Outcome>,
    /// The definition, where the replica may lack it.
    pub txn: Option<Txn>,
    /// The bytes of the body that the writes of `outcome` lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<Arc<Omitted>>,
}

impl Apply {
    /// The size of the whole outcome.
    pub fn outcome_bytes(&self) -> usize {
        self.outcome.len_bytes() + self.omitted.as_ref().map_or(0, |omitted| omitted.len_bytes())
    }
}

numbered! {
    /// A replica's response to [`Apply`].
    pub enum ApplyOutcome {
        /// The writes are applied and visible to reads. Sent after fsync.
        Applied = 0,
        /// The outcome is persisted and will be applied after its dependencies. Sent after fsync.
        Stored = 1,
        /// The writes were already applied. Sent after fsync.
        AlreadyDone = 2,
        /// The replica lacks the definition or dependencies; the coordinator must resend with both.
        Insufficient = 3,
    }
}

/// Reply to [`Apply`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApplyReply {
    /// The replica's response.
    pub outcome: ApplyOutcome,
    /// The replica has promised a higher ballot. It stored the outcome, but the reply does not count towards
    /// durability.
    pub race: bool,
}

/// Announces that outcomes are durable. Has no reply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InformDurable {
    /// The durability level that the outcomes have reached.
    pub durability: Durability,
    /// The transactions. Every store of a node gets them.
    pub ids: Arc<[TxnId]>,
}
