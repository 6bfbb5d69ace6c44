//! Runs a node's [`Timekeeper`], and publishes its offsets to all threads.

use super::{Clock, micros};
use crate::lock::lock;
use cluster::time::{ClockStatus, Config, Message, Offsets, Timekeeper};
use protocol::{Micros, NoHooks, NodeClock, NodeId, Now};
use settings::LimitsSection;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use tracing::debug;

/// The interval between the probes to each peer.
const PROBE_INTERVAL: Micros = Micros::from_millis(500);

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
    is_ahead: AtomicBool,
    has_start_jump: AtomicBool,
}

impl Default for Steering {
    fn default() -> Self {
        Self {
            keeper: Mutex::default(),
            time: AtomicI64::new(NO_OFFSET),
            calendar: AtomicI64::new(NO_OFFSET),
            is_refusing: AtomicBool::new(false),
            is_behind: AtomicBool::new(false),
            is_ahead: AtomicBool::new(false),
            has_start_jump: AtomicBool::new(false),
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

    pub(super) fn is_ahead(&self) -> bool {
        self.is_ahead.load(Ordering::Relaxed)
    }

    pub(super) fn has_start_jump(&self) -> bool {
        self.has_start_jump.load(Ordering::Relaxed)
    }

    pub(super) fn status(&self) -> ClockStatus {
        lock(&self.keeper).as_ref().map(|(keeper, _)| keeper.status()).unwrap_or_default()
    }

    fn publish(&self, keeper: &Timekeeper<NoHooks>) {
        let Offsets { time, calendar } = keeper.offsets();
        self.time.store(time.unwrap_or(NO_OFFSET), Ordering::Relaxed);
        self.calendar.store(calendar.unwrap_or(NO_OFFSET), Ordering::Relaxed);
        self.is_behind.store(keeper.status().is_behind, Ordering::Relaxed);
        self.is_ahead.store(keeper.status().is_ahead, Ordering::Relaxed);
        self.has_start_jump.store(keeper.status().start_jump.is_some(), Ordering::Relaxed);
        self.is_refusing.store(keeper.status().journal_lead.is_some(), Ordering::Relaxed);
    }
}

impl Clock {
    /// Holds the node's replayed logical `clock`. If this clock is steered, the timekeeper's ticks release it.
    pub(crate) fn steer(&self, clock: &Arc<NodeClock>, limits: &LimitsSection, is_steered: bool) {
        let config = Config {
            node: clock.node(),
            max_clock_skew: micros(limits.max_clock_skew),
            interval: PROBE_INTERVAL,
            jump_max: micros(limits.clock_jump_max),
            accepts_clock: limits.accepts_clock,
        };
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
    pub(crate) fn step(
        &self,
        step: impl FnOnce(&mut Timekeeper<NoHooks>, Now, &NodeClock) -> Option<Message>,
    ) -> Option<Vec<u8>> {
        let steering = self.steering?;
        let mut keeper = lock(&steering.keeper);
        let (keeper, clock) = keeper.as_mut()?;
        let message = step(keeper, self.system(), clock);
        steering.publish(keeper);
        message.map(|message| message.encode())
    }
}
