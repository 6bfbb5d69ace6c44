//! The mark of a shard that has started again without its data. `coordinator::machine::lost` has the rules.

use crate::{Epoch, Hlc, Range, TxnId};
use serde::{Deserialize, Serialize};

/// A range whose only replica was rebuilt, or whose majority the operator has given up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// The tokens.
    pub range: Range,
    /// Nothing is known there of the transactions below this time.
    pub before: Hlc,
    /// Nothing is known of those of earlier epochs either. It is zero after a rebuild, and is then not encoded. Another
    /// value needs cluster version 7.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub abandoned_in: Epoch,
}

fn is_zero(epoch: &Epoch) -> bool {
    epoch.0 == 0
}

impl Loss {
    /// The mark of a rebuild with the bound `before`.
    pub fn rebuilt(range: Range, before: Hlc) -> Self {
        Self { range, before, abandoned_in: Epoch(0) }
    }

    /// Whether the operator has given the range up.
    pub fn is_abandoned(&self) -> bool {
        !is_zero(&self.abandoned_in)
    }

    pub(crate) fn covers(&self, id: TxnId) -> bool {
        id.hlc() < self.before || id.epoch() < self.abandoned_in
    }
}
