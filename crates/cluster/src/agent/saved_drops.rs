//! Persists the drops that a node has not yet seen enforced. The schema does not say in which keyspaces they were.
//!
//! Nothing waits for the record. If it is missing or old, statements after a restart only wait for more shards.

use super::agreement::PendingDrop;
use super::interface::{Effect, Job, Outbox};
use protocol::Micros;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The drops that DDL statements may have to wait for.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PendingDrops {
    /// The number of table ids that were assigned and belong to no table. Every drop raises it, so it shows whether the
    /// record covers a schema.
    pub(super) unused_ids: u64,
    /// In the order of their versions.
    pub(super) pending: VecDeque<PendingDrop>,
}

pub(super) struct SavedDrops {
    saved: PendingDrops,
    saving: Option<(Job, PendingDrops)>,
    retry_at: Micros,
}

impl SavedDrops {
    pub(super) fn new(saved: PendingDrops) -> Self {
        Self { saved, saving: None, retry_at: Micros(0) }
    }

    pub(super) fn save(&mut self, now: Micros, drops: &PendingDrops, out: &mut Outbox) {
        if self.saving.is_none() && now >= self.retry_at && self.saved != *drops {
            self.saving = Some((out.start(|job| Effect::SaveDrops(job, drops.clone())), drops.clone()));
        }
    }

    pub(super) fn on_done(&mut self, job: Job, has_succeeded: bool, retry_at: Micros) {
        let Some((_, drops)) = self.saving.take_if(|(known, _)| *known == job) else { return };
        if has_succeeded {
            self.saved = drops;
        } else {
            self.retry_at = retry_at;
        }
    }
}
