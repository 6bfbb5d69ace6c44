//! What replicas report about the transactions that a backup may leave out. `backup::barrier` has the rules.

use crate::TxnId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The writes below the point of a backup that some replicas have not finished.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct UnfinishedIds {
    /// Those of which the replicas have no outcome, up to [`Self::IDS_MAX`].
    pub without_outcome: BTreeSet<TxnId>,
    /// The transactions that the backup wants to leave out, but of which a replica has the outcome or has applied a part.
    pub with_outcome: BTreeSet<TxnId>,
}

impl UnfinishedIds {
    /// The most transactions that a backup leaves out.
    pub const IDS_MAX: usize = 16_384;

    /// Adds the report of another store or node.
    pub fn extend(&mut self, other: Self) {
        let space = Self::IDS_MAX.saturating_sub(self.without_outcome.len());
        let new = Vec::from_iter(other.without_outcome.difference(&self.without_outcome).take(space).copied());
        self.without_outcome.extend(new);
        self.with_outcome.extend(other.with_outcome);
    }
}
