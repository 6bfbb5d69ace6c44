//! Shares a node between the roles that use it.
//!
//! The queues behind the port serve requests in their order of arrival, so a role that fills them delays all others. While
//! several roles are active, each may therefore run only its share of what the node can start at once. Its further
//! requests wait in a queue of its own. A role that is alone is not restricted.

mod role;

pub(crate) use role::{LocalLoad, RoleLoad, SCAN_UNITS, Usage};

use crate::clients::lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The period in which the shares follow the demand, and in which timeouts are checked.
pub(crate) const TICK: Duration = Duration::from_millis(50);

/// A role stays active for this many ticks after its last request.
const ACTIVE_TICKS: u32 = 200;

/// The most ticks for which no request starts while the backlog of a role that was alone drains.
const DRAIN_TICKS: u32 = 20;

/// Beside other roles, the scans of a role may do more at once for each such time in a round trip.
const NEAR_US: u64 = 4000;

pub(crate) struct Shares {
    state: Mutex<State>,
    threads: usize,
    /// The number of roles that share the node; zero while none is restricted.
    sharing: AtomicUsize,
    /// About the shortest time of a read from a quorum; zero while it is unknown.
    round_trip_us: AtomicU64,
}

#[derive(Default)]
struct State {
    /// By role id. The verifying clients, which have no role, are `None`.
    roles: BTreeMap<Option<u64>, Member>,
    drain_ticks: u32,
}

#[derive(Default)]
struct Member {
    load: Arc<RoleLoad>,
    active_ticks: u32,
}

/// The most that each role may run, by max-min fairness: what a role leaves of an equal part goes to the others.
fn fair_share(mut demands: Vec<usize>, capacity: usize) -> usize {
    demands.sort_unstable();
    let mut left = capacity;
    let mut share = capacity;
    for (served, demand) in demands.iter().enumerate() {
        share = left / (demands.len() - served);
        if *demand >= share {
            break;
        }
        left -= demand;
    }
    share.max(1)
}

impl Shares {
    pub(crate) fn new(threads: usize) -> Self {
        Self { state: Mutex::default(), threads, sharing: AtomicUsize::new(0), round_trip_us: AtomicU64::new(0) }
    }

    pub(crate) fn load_of(&self, role: Option<u64>) -> Arc<RoleLoad> {
        Arc::clone(&lock(&self.state).roles.entry(role).or_default().load)
    }

    pub(crate) fn sharing(&self) -> usize {
        self.sharing.load(Relaxed)
    }

    /// Records that a role wants to run a request. All roles together may run up to `per_thread` for each thread.
    #[inline]
    pub(crate) fn note_use(&self, load: &RoleLoad, role: Option<u64>, per_thread: Option<usize>) {
        if load.was_used.load(Relaxed) {
            return;
        }
        let mut state = lock(&self.state);
        let member = state.roles.get_mut(&role).expect("a role with a connection is kept");
        if std::mem::replace(&mut member.active_ticks, ACTIVE_TICKS) == 0 {
            self.rebalance(&mut state, per_thread);
        }
        load.was_used.store(true, Relaxed);
    }

    pub(crate) fn tick(&self, per_thread: Option<usize>) {
        let mut state = lock(&self.state);
        state.drain_ticks = state.drain_ticks.saturating_sub(1);
        for member in state.roles.values_mut() {
            member.load.was_used.store(false, Relaxed);
            if member.load.demand() == 0 {
                member.active_ticks = member.active_ticks.saturating_sub(1);
            }
        }
        // A client that reconnects must not get a new allowance of its rate.
        state.roles.retain(|_, member| {
            member.active_ticks > 0 || Arc::strong_count(&member.load) > 1 || member.load.has_used_rate()
        });
        self.rebalance(&mut state, per_thread);
    }

    fn rebalance(&self, state: &mut State, per_thread: Option<usize>) {
        let active = state.roles.values().filter(|member| member.active_ticks > 0);
        let demands: Vec<usize> = active.map(|member| member.load.demand()).collect();
        let mut share = usize::MAX;
        if let Some(per_thread) = per_thread.filter(|_| demands.len() > 1) {
            // With near replicas, half of the slots keep the workers busy. The others would mostly add latency.
            let per_thread = if self.distance() == 1 { per_thread.div_ceil(2) } else { per_thread };
            let capacity = per_thread.saturating_mul(self.threads);
            let running: usize = state.roles.values().map(|member| member.load.running()).sum();
            let was_shared = self.sharing.swap(demands.len(), Relaxed) > 0;
            // The coordinators would refuse the newcomer because of their backlog.
            if running <= capacity.saturating_mul(2) {
                state.drain_ticks = 0;
            } else if !was_shared {
                state.drain_ticks = DRAIN_TICKS;
            }
            share = if state.drain_ticks > 0 { 0 } else { fair_share(demands, capacity) };
        } else {
            self.sharing.store(0, Relaxed);
        }
        for member in state.roles.values() {
            member.load.set_share(share);
        }
    }

    /// The estimate falls at once and rises slowly, because load only lengthens a read.
    pub(crate) fn record_round_trip(&self, time: Duration) {
        let old = self.round_trip_us.load(Relaxed);
        let most = if old == 0 { u64::MAX } else { old + old / 16 };
        self.round_trip_us.store((time.as_micros() as u64).min(most), Relaxed);
    }

    /// One if the replicas are near. A scan of distant ones mostly waits, so it needs larger steps and harms less.
    pub(crate) fn distance(&self) -> usize {
        (1 + self.round_trip_us.load(Relaxed) / NEAR_US) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_txn::roles::RoleLimits;
    use std::rc::Rc;
    use std::time::Instant;

    const CAPACITY: Option<usize> = Some(20);

    /// Starts as many of `count` requests as the role may.
    fn start(shares: &Shares, role: u64, count: usize) -> Vec<Usage> {
        let load = Rc::new(shares.load_of(Some(role)));
        shares.note_use(&load, Some(role), CAPACITY);
        let attempt = |_| {
            let mut usage = Usage::begin(&load, &RoleLimits::default(), Instant::now()).unwrap();
            usage.try_start().then_some(usage)
        };
        (0..count).filter_map(attempt).collect()
    }

    #[test]
    fn what_a_role_leaves_goes_to_the_others() {
        assert_eq!(fair_share(vec![5000, 2], 100), 98);
        assert_eq!(fair_share(vec![5000, 10, 70], 100), 45);
        assert_eq!(fair_share(vec![3, 2], 100), 98);
        assert_eq!(fair_share(vec![9; 200], 100), 1);
    }

    #[test]
    fn a_role_is_restricted_only_while_another_is_active() {
        let shares = Shares::new(1);
        let backlog = start(&shares, 1, 100);
        assert_eq!(backlog.len(), 100);
        assert!(start(&shares, 2, 1).is_empty(), "the backlog drains first");
        drop(backlog);
        shares.tick(CAPACITY);
        let flood = start(&shares, 1, 100);
        assert_eq!((flood.len(), start(&shares, 2, 3).len()), (10, 3));
        shares.record_round_trip(Duration::from_millis(50));
        shares.tick(CAPACITY);
        assert_eq!(start(&shares, 1, 100).len(), 10, "distant replicas need all slots");
        for _ in 0..ACTIVE_TICKS {
            shares.tick(CAPACITY);
        }
        assert_eq!(start(&shares, 1, 100).len(), 100);
        assert_eq!(lock(&shares.state).roles.len(), 1);
    }

    #[test]
    fn a_backlog_that_does_not_drain_holds_up_only_its_own_role() {
        let shares = Shares::new(1);
        let _stuck = start(&shares, 1, 100);
        start(&shares, 2, 1);
        for _ in 0..DRAIN_TICKS {
            shares.tick(CAPACITY);
        }
        assert_eq!((start(&shares, 1, 1).len(), start(&shares, 2, 1).len()), (0, 1));
        shares.tick(None);
        assert_eq!(start(&shares, 1, 1).len(), 1, "sharing is off");
    }
}
