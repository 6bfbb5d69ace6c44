//! Decides when a node erases the rows that it does not replicate.
//!
//! Such rows miss later deletions, so the node must erase them before it receives the same range again. A move begins
//! only when its receivers report that they have, and the erasure can therefore be put off without harm to safety.
//!
//! The rows of a shard in which the node is fenced are stale. The node keeps them, and `difference.rs` brings them up to
//! date. They are the last copy if the other replicas lose their disks.

use super::Agent;
use super::interface::{Effect, Job};
use crate::{MovePhase, Pressure};
use protocol::{Hooks, Micros, Mutant, Now, Shard};

pub(super) struct Erasure {
    /// See [`crate::Status::is_clean`].
    pub(super) is_clean: bool,
    running: Option<Job>,
    /// When the next job may start.
    retry_at: Micros,
}

impl Erasure {
    pub(super) fn new(is_clean: bool) -> Self {
        Self { is_clean, running: None, retry_at: Micros(0) }
    }

    /// The host ends the running job when it adopts an epoch.
    pub(super) fn on_adopt(&mut self, is_reshaped: bool) {
        self.is_clean &= !is_reshaped;
        self.running = None;
    }

    pub(super) fn on_done(&mut self, job: Job, has_succeeded: bool, retry_at: Micros) {
        if self.running.take_if(|running| *running == job).is_some() {
            self.is_clean = has_succeeded;
            if !has_succeeded {
                self.retry_at = retry_at;
            }
        }
    }
}

impl<H: Hooks> Agent<H> {
    pub(super) fn erase(&mut self, now: Now) {
        // A store that has not adopted the epoch may still write the rows.
        let has_adopted = self.local.stores.epoch == self.cluster.epoch();
        if self.erasure.is_clean || self.erasure.running.is_some() || now.mono < self.erasure.retry_at || !has_adopted {
            return;
        }
        let topology = &self.cluster.topology;
        let node = self.config.node;
        let keeps_stale = !self.hooks.mutant(Mutant::FencedNodeErasesAtOnce);
        let is_stale = |shard: &Shard| keeps_stale && !shard.has_voter(node) && shard.has_fenced(node);
        let is_replaceable = |shard: &Shard| is_stale(shard) && !topology.is_blocked(shard);
        if topology.shards().iter().any(is_replaceable) && !self.can_rejoin(now) {
            return;
        }
        let is_kept = |shard: &&Shard| shard.has_voter(node) || is_stale(shard);
        let kept = topology.shards().iter().filter(is_kept).map(|shard| shard.range).collect();
        self.erasure.running = Some(self.out.start(|job| Effect::Erase(job, kept)));
    }

    /// Whether the move that makes this node a replica again waits only for its erasure.
    fn can_rejoin(&self, now: Now) -> bool {
        let cluster = &self.cluster;
        if cluster.metadata.map.fenced.contains(self.config.node) || cluster.phase() != MovePhase::Stable {
            return false;
        }
        let statuses = self.statuses(now);
        let is_well = |node| {
            statuses.get(&node).is_some_and(|status| {
                status.stores.epoch == cluster.epoch() && status.is_able && status.pressure == Pressure::Low
            })
        };
        is_well(self.config.node) && cluster.participants().iter().all(is_well)
    }
}
