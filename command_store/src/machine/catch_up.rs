//! Limits that a store applies while its node is far behind and the coordinator fetches the missed transactions.
//!
//! A new transaction usually depends on a missed one, so it stays in memory until catch-up reaches that dependency.
//! Without limits, memory would grow with the duration of the catch-up, and so would the cost of each vote on a hot key.

use super::CommandStore;
use super::memory::COMMAND_BYTES;
use protocol::message::{Request, Verb};
use protocol::{Behind, Hlc, Hooks, Key, Micros, TxnId};

/// The coordinator's latest catch-up notice. Not persisted.
#[derive(Debug, Default)]
pub(super) struct Lag {
    behind: Behind,
    /// Bytes of bodies and outcomes admitted since the node fell behind.
    admitted_bytes: usize,
}

impl Lag {
    pub(super) fn renew(&mut self, behind: Behind, now: Micros) {
        if !self.is_active(now) {
            self.admitted_bytes = 0;
        }
        // The position never moves back, so repeated passes cannot postpone a progress check forever.
        let fetched_below = behind.fetched_below.max(self.behind.fetched_below);
        self.behind = Behind { fetched_below, ..behind };
    }

    fn is_active(&self, now: Micros) -> bool {
        now < self.behind.expires
    }

    /// Limits a sync point to the periods that catch-up has passed. For the later ones, every sync point would list and
    /// send thousands of ids that catch-up is going to fetch anyway.
    pub(super) fn cap_sync_point(&self, bound: Hlc, now: Micros) -> Hlc {
        if self.is_active(now) { bound.min(self.behind.fetched_below) } else { bound }
    }

    /// Whether catch-up is running and has not passed `id` yet.
    pub(super) fn will_reach(&self, id: TxnId, now: Micros) -> bool {
        self.is_active(now) && id.hlc() >= self.behind.fetched_below
    }
}

impl<H: Hooks> CommandStore<H> {
    /// Whether to serve `request`. Declining is as safe as losing the message, and catch-up fetches the transaction
    /// later. A store declines only new transactions, and only in shards that have a quorum without it.
    pub(super) fn admit(&mut self, request: &Request, now: Micros) -> bool {
        if !self.lag.will_reach(request.txn_id, now) || !request.verb.ballot().is_zero() {
            return true;
        }
        let bytes = match &request.verb {
            Verb::PreAccept(pre_accept) => pre_accept.txn.body.bytes.len(),
            Verb::Apply(apply) => apply.outcome_bytes(),
            Verb::Accept(_) | Verb::Commit(_) | Verb::Stable(_) | Verb::Split(_) => 0,
            _ => return true,
        };
        let is_optional = |key: &Key| {
            let shard = self.config.topology.shard_of(key.routing);
            shard.is_some_and(|shard| self.lag.behind.optional_ranges.contains(&shard.range))
        };
        // Above this length, the store's votes would ask coordinators to shed transactions that its peers can execute.
        let is_congested =
            |key: &Key| self.keys.get(key).is_some_and(|cfk| cfk.active_len() as u64 >= self.config.backlog.count_min);
        let is_full =
            self.lag.admitted_bytes.max(self.commands.len() * COMMAND_BYTES) >= self.config.backlog.lagging_bytes_max;
        let keys = request.scope.keys();
        let declines = (is_full || self.lacks_memory_for(keys) || keys.iter().any(is_congested))
            && !self.commands.contains_key(&request.txn_id)
            && keys
                .iter()
                .filter(|key| self.config.topology.votes(self.config.node, request.txn_id.epoch(), key))
                .all(is_optional);
        if !declines {
            self.lag.admitted_bytes += bytes;
        }
        !declines
    }

    /// Whether to skip the progress check of an unknown dependency. Following dependencies fetches the history newest
    /// first and holds it in memory, so a lagging store does that only while it holds few commands.
    pub(super) fn defers_to_catch_up(&self, id: TxnId, now: Micros) -> bool {
        self.lag.will_reach(id, now)
            && self.commands.len() as u64 > self.config.backlog.count_max
            && !self.commands.contains_key(&id)
    }
}
