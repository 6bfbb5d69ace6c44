//! The progress log: a timer for each unfinished transaction that the store knows.
//!
//! When a timer fires, the node's coordinator checks the transaction's status, and recovers or invalidates it if no
//! other coordinator is active. Each transaction has its own timer and backoff, so a chain of abandoned transactions is
//! recovered concurrently.
//!
//! The transactions of a suspected coordinator also get *early checks*. Those leave the regular timer alone, and
//! each transaction has a fixed number of them, so no sequence of suspicions can keep it from finishing.

use protocol::{Micros, NodeId, NodeSet, Scope, TimerWheel, TxnId, invariant};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// See [`ProgressLog::postpone_for`].
const BYTES_PER_DELAY: usize = 4 << 20;

/// The most early checks of one transaction. The wait doubles after each of the first few.
const EARLY_CHECKS_MAX: u8 = 16;
const EARLY_DOUBLINGS: u8 = 3;

/// The first of those waits is this fraction of [`ProgressConfig::stagger`].
const EARLY_SHARE: u64 = 20;

/// The timing of progress checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProgressConfig {
    /// Delay before the first check of an unfinished transaction.
    pub delay: Micros,
    /// Delay before the first check of a blocking dependency that is known only by id.
    pub blocked_delay: Micros,
    /// Extra delay per replica index, so that usually only one replica acts.
    pub stagger: Micros,
    /// Upper limit of the backoff, before jitter.
    pub delay_max: Micros,
}

impl Default for ProgressConfig {
    fn default() -> Self {
        Self {
            delay: Micros::from_millis(1000),
            blocked_delay: Micros::from_millis(500),
            stagger: Micros::from_millis(250),
            delay_max: Micros::from_secs(20),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
struct Watch {
    due: Micros,
    attempt: u32,
    early_checks: u8,
    scope: Scope,
}

/// The watched transactions of one store.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ProgressLog {
    config: ProgressConfig,
    watches: FxHashMap<TxnId, Watch>,
    due: TimerWheel<TxnId>,
    /// The early checks, each with the number of those before it. An entry is stale if that number has changed.
    early: BTreeSet<(Micros, TxnId, u8)>,
    /// The unreachable and failed peers.
    suspects: NodeSet,
    /// The peers that were suspects until lately. Until this time, an unknown dependency from them counts as missed.
    former_suspects: (NodeSet, Micros),
}

impl ProgressLog {
    pub(crate) fn new(config: ProgressConfig) -> Self {
        Self {
            config,
            watches: FxHashMap::default(),
            due: TimerWheel::default(),
            early: BTreeSet::new(),
            suspects: NodeSet::new(),
            former_suspects: Default::default(),
        }
    }

    /// Starts watching `id`. `index` returns this replica's position in the transaction's home shard.
    pub(crate) fn watch(&mut self, id: TxnId, scope: &Scope, now: Micros, index: impl FnOnce() -> usize) {
        let ProgressConfig { delay, stagger, .. } = self.config;
        self.arm(id, scope, now, || {
            now + scope.stretch(Micros(delay.0 + stagger.0 * index() as u64 + jitter(id, 0, delay)))
        });
    }

    /// Starts watching `id`, which blocks other work, unless it is already watched.
    pub(crate) fn watch_blocker(&mut self, id: TxnId, scope: &Scope, now: Micros) {
        if !self.watches.contains_key(&id) {
            let delay = self.config.blocked_delay;
            self.arm(id, scope, now, || now + delay + Micros(jitter(id, 1, delay)));
            if self.was_suspect(id.node(), now) {
                self.check_early(id, now, 1);
            }
        }
    }

    fn arm(&mut self, id: TxnId, scope: &Scope, now: Micros, due: impl FnOnce() -> Micros) {
        match self.watches.get_mut(&id) {
            Some(watch) => {
                if matches!((&watch.scope, scope), (Scope::Part(_), Scope::Full(_))) {
                    watch.scope = scope.clone();
                }
            }
            None => {
                let due = due();
                self.watches.insert(id, Watch { due, attempt: 0, early_checks: 0, scope: scope.clone() });
                self.due.set(due, id);
                if self.is_suspect(id.node()) {
                    self.check_early(id, now, 1);
                }
            }
        }
    }

    pub(crate) fn set_suspects(&mut self, suspects: NodeSet, now: Micros) {
        let cleared = self.suspects.without(&suspects);
        if !cleared.is_empty() {
            self.former_suspects = (cleared, now + self.config.delay);
        }
        self.suspects = suspects;
    }

    pub(crate) fn is_suspect(&self, node: NodeId) -> bool {
        self.suspects.contains(node)
    }

    pub(crate) fn was_suspect(&self, node: NodeId, now: Micros) -> bool {
        let (nodes, until) = &self.former_suspects;
        now < *until && nodes.contains(node)
    }

    /// Schedules an early check of `id` after this many of the shortest `waits`, unless it has had them all.
    pub(crate) fn check_early(&mut self, id: TxnId, now: Micros, waits: u64) {
        if let Some(watch) = self.watches.get(&id).filter(|watch| watch.early_checks < EARLY_CHECKS_MAX) {
            self.early.insert((now + Micros(self.config.stagger.0 / EARLY_SHARE * waits), id, watch.early_checks));
        }
    }

    /// Returns an early check that is due, and schedules the one after it.
    pub(crate) fn fire_early(&mut self, now: Micros) -> Option<(TxnId, Scope)> {
        while self.early.first()?.0 <= now {
            let (_, id, earlier) = self.early.pop_first()?;
            if let Some(watch) = self.watches.get_mut(&id).filter(|watch| watch.early_checks == earlier) {
                watch.early_checks += 1;
                let scope = watch.scope.clone();
                self.check_early(id, now, 2 << earlier.min(EARLY_DOUBLINGS));
                return Some((id, scope));
            }
        }
        None
    }

    /// Postpones the next check of `id` according to the size of its body and outcome. Every reply has them, so early
    /// checks would slow the coordinator that they ask about.
    pub(crate) fn postpone_for(&mut self, id: TxnId, bytes: usize) {
        if bytes >= BYTES_PER_DELAY
            && let Some(watch) = self.watches.get_mut(&id)
        {
            self.due.cancel(watch.due, id);
            watch.due = watch.due + Micros(self.config.delay.0 * (bytes / BYTES_PER_DELAY) as u64);
            self.due.set(watch.due, id);
        }
    }

    /// Postpones the first check of `id` by twice the base delay, because another replica is checking it.
    pub(crate) fn leave_to_other(&mut self, id: TxnId, now: Micros) {
        if let Some(watch) = self.watches.get_mut(&id).filter(|watch| watch.attempt == 0) {
            self.due.cancel(watch.due, id);
            watch.attempt = 1;
            watch.due = watch.due.max(now + self.config.delay + self.config.delay);
            self.due.set(watch.due, id);
        }
    }

    /// Resets the backoff of `id`, which is no longer blocked and whose coordinator may have timed out. Otherwise a
    /// chain of abandoned transactions would advance by only one per backoff interval.
    pub(crate) fn reset_backoff(&mut self, id: TxnId, now: Micros, index: usize) {
        if self.was_due(id)
            && self.shorten_wait(id, now, index)
            && let Some(watch) = self.watches.get_mut(&id)
        {
            watch.attempt = 0;
        }
    }

    /// Brings the first check of `id` forward, because it may have no coordinator. Later checks keep their backoff, or
    /// a flapping peer would make the replicas preempt each other forever.
    pub(crate) fn expedite(&mut self, id: TxnId, now: Micros, index: usize) {
        if !self.was_due(id) {
            self.shorten_wait(id, now, index);
        }
    }

    /// Shortens the wait for `id` to this replica's stagger delay. Returns false if it was already due by then.
    fn shorten_wait(&mut self, id: TxnId, now: Micros, index: usize) -> bool {
        let Some(watch) = self.watches.get_mut(&id) else { return false };
        let wait = Micros(self.config.stagger.0 * index as u64 + jitter(id, watch.attempt, self.config.stagger));
        let is_sooner = now + wait < watch.due;
        if is_sooner {
            self.due.cancel(watch.due, id);
            watch.due = now + wait;
            self.due.set(watch.due, id);
        }
        is_sooner
    }

    /// Whether the first check of `id` has run or was left to another replica.
    fn was_due(&self, id: TxnId) -> bool {
        self.watches.get(&id).is_some_and(|watch| watch.attempt > 0)
    }

    /// Stops watching `id`.
    pub(crate) fn done(&mut self, id: TxnId) {
        if let Some(watch) = self.watches.remove(&id) {
            self.due.cancel(watch.due, id);
        }
    }

    /// Returns up to `most` due checks as (id, scope, earlier attempts), and reschedules each with a longer delay.
    pub(crate) fn fire(&mut self, now: Micros, most: usize) -> Vec<(TxnId, Scope, u32)> {
        invariant!(self.due.count() == self.watches.len(), "each watched transaction must have exactly one timer");
        let mut checks = Vec::new();
        while checks.len() < most
            && let Some((due, id)) =
                self.due.first_due(now, |due, id| self.watches.get(&id).is_some_and(|watch| watch.due == due))
        {
            self.due.cancel(due, id);
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            let attempt = watch.attempt;
            watch.attempt += 1;
            let wait =
                (watch.scope.stretch(self.config.delay).0 * u64::from(1 + watch.attempt)).min(self.config.delay_max.0);
            watch.due = now + Micros(wait / 2 + jitter(id, watch.attempt, Micros(wait)));
            self.due.set(watch.due, id);
            checks.push((id, watch.scope.clone(), attempt));
        }
        checks
    }

    pub(crate) fn next_due(&self) -> Option<Micros> {
        let regular = self.due.next_due();
        let Some((early, ..)) = self.early.first() else { return regular };
        Some(regular.map_or(*early, |regular| regular.min(*early)))
    }

    /// The `most` lowest watched ids, in ascending order.
    pub(crate) fn lowest(&self, most: usize) -> Vec<TxnId> {
        let mut ids: Vec<TxnId> = self.watches.keys().copied().collect();
        if ids.len() > most {
            ids.select_nth_unstable(most);
            ids.truncate(most);
        }
        ids.sort_unstable();
        ids
    }

    /// The watched transactions and their known keys, unordered.
    pub(crate) fn scopes(&self) -> impl Iterator<Item = (TxnId, &Scope)> {
        self.watches.iter().map(|(id, watch)| (*id, &watch.scope))
    }

    /// Number of watched transactions.
    pub(crate) fn len(&self) -> usize {
        self.watches.len()
    }
}

/// A deterministic offset below `span`, derived from the id and the attempt number.
fn jitter(id: TxnId, attempt: u32, span: Micros) -> u64 {
    let seed = id.hlc().0 ^ u64::from(id.node().0) << 40 ^ u64::from(attempt) << 52;
    let mixed = (seed ^ seed >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    if span.0 == 0 { 0 } else { (mixed ^ mixed >> 29) % span.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc, NodeId, Participants, TxnShape};

    #[test]
    fn unblocked_transaction_skips_its_backoff() {
        let id = TxnId::new(Epoch(1), Hlc(5), NodeId(1), TxnShape::default());
        let mut log = ProgressLog::new(ProgressConfig::default());
        log.watch(id, &Scope::Part(Participants::of_keys(Vec::new())), Micros(0), || 0);
        let mut now = Micros(0);
        for _ in 0..9 {
            now = log.next_due().expect("the transaction is watched");
            assert_eq!(log.fire(now, 1).len(), 1);
        }
        assert!(log.next_due() > Some(now + Micros::from_secs(3)));
        log.reset_backoff(id, now, 1);
        assert!(log.next_due() <= Some(now + Micros::from_millis(500)));
    }
}
