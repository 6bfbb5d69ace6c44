//! Runs a node's [`Timekeeper`], and publishes its offsets to all threads.

use super::Clock;
use crate::clients::backend::NodeBackend;
use crate::lock::lock;
use cluster::time::{ClockStatus, Config, Message, Offsets, Timekeeper};
use protocol::{Micros, NoHooks, NodeClock, NodeId, Now};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use tracing::{debug, info, warn};

/// The interval between the probes to each peer.
const PROBE_INTERVAL: Micros = Micros::from_millis(500);

/// The interval between ticks, and the shorter one while clients wait for the time.
const TICK: Duration = Duration::from_millis(50);
const STARTING_TICK: Duration = Duration::from_millis(5);

/// Stands for an offset of `None`.
const NO_OFFSET: i64 = i64::MIN;

/// The state that all copies of a node's [`Clock`] share.
#[derive(Debug)]
pub(super) struct Steering {
    /// `None` until the journal has been replayed.
    keeper: Mutex<Option<(Timekeeper<NoHooks>, Arc<NodeClock>)>>,
    time: AtomicI64,
    calendar: AtomicI64,
    is_refusing: AtomicBool,
    is_behind: AtomicBool,
}

impl Default for Steering {
    fn default() -> Self {
        Self {
            keeper: Mutex::default(),
            time: AtomicI64::new(NO_OFFSET),
            calendar: AtomicI64::new(NO_OFFSET),
            is_refusing: AtomicBool::new(false),
            is_behind: AtomicBool::new(false),
        }
    }
}

impl Steering {
    pub(super) fn offsets(&self) -> Offsets {
        let load = |offset: &AtomicI64| Some(offset.load(Ordering::Relaxed)).filter(|offset| *offset != NO_OFFSET);
        Offsets { time: load(&self.time), calendar: load(&self.calendar) }
    }

    pub(super) fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Relaxed)
    }

    pub(super) fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    pub(super) fn status(&self) -> ClockStatus {
        lock(&self.keeper).as_ref().map(|(keeper, _)| keeper.status()).unwrap_or_default()
    }

    fn publish(&self, keeper: &Timekeeper<NoHooks>) {
        let Offsets { time, calendar } = keeper.offsets();
        self.time.store(time.unwrap_or(NO_OFFSET), Ordering::Relaxed);
        self.calendar.store(calendar.unwrap_or(NO_OFFSET), Ordering::Relaxed);
        self.is_behind.store(keeper.status().is_behind, Ordering::Relaxed);
        self.is_refusing.store(keeper.status().journal_lead.is_some(), Ordering::Relaxed);
    }
}

impl Clock {
    /// Holds the node's replayed logical `clock`. If this clock is steered, [`keep_time`] releases it.
    pub(crate) fn steer(&self, clock: &Arc<NodeClock>, max_clock_skew: Micros, is_steered: bool) {
        let config = Config { node: clock.node(), max_clock_skew, interval: PROBE_INTERVAL };
        let keeper = Timekeeper::new(config, NoHooks, self.system(), clock, is_steered);
        if let Some(steering) = self.steering {
            steering.publish(&keeper);
            *lock(&steering.keeper) = Some((keeper, Arc::clone(clock)));
        }
    }

    /// See [`Timekeeper::steers`].
    pub(crate) fn steers(&self) -> bool {
        let Some(steering) = self.steering else { return false };
        lock(&steering.keeper).as_ref().is_some_and(|(keeper, clock)| keeper.steers(self.system(), clock))
    }

    /// Takes a peer's clock message on any thread, and returns the reply.
    pub(crate) fn on_message(&self, from: NodeId, bytes: &[u8]) -> Option<Vec<u8>> {
        let Some(message) = Message::decode(bytes) else {
            debug!(peer = from.0, "dropped a malformed message about the time");
            return None;
        };
        self.step(|keeper, system, clock| keeper.on_message(system, clock, from, message))
    }

    /// Steps the timekeeper, and returns the message that it sends.
    fn step(&self, step: impl FnOnce(&mut Timekeeper<NoHooks>, Now, &NodeClock) -> Option<Message>) -> Option<Vec<u8>> {
        let steering = self.steering?;
        let mut keeper = lock(&steering.keeper);
        let (keeper, clock) = keeper.as_mut()?;
        let message = step(keeper, self.system(), clock);
        steering.publish(keeper);
        message.map(|message| message.encode())
    }
}

/// Ticks the node's timekeeper, sends its probes, and logs its problems.
pub(crate) async fn keep_time(backend: Rc<NodeBackend>) {
    let NodeBackend { time, view, admission, .. } = &*backend;
    let mut had_problem = false;
    loop {
        if admission.is_admitted() {
            let version = *view.cluster_version.borrow();
            let voters = view.cluster.load().topology.nodes().iter().map(|(node, _)| *node).collect();
            if let Some(probe) = time.step(|keeper, system, clock| keeper.tick(system, clock, version, &voters)) {
                for link in view.links.all().values().filter(|link| link.connected_to().is_some()) {
                    // A lost probe is repeated.
                    let _ = link.try_send(&probe);
                }
            }
        }
        if time.status().is_waiting {
            sleep(STARTING_TICK).await;
            continue;
        }
        let problem = time.objection().or_else(|| time.warning());
        match &problem {
            Some(problem) if !had_problem => warn!("{problem}"),
            None if had_problem => info!("the clocks agree again"),
            _ => {}
        }
        had_problem = problem.is_some();
        sleep(TICK).await;
    }
}
