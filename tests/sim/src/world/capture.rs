//! Runs the real commands of `backup_commands` against the nodes of the world and a faulty store (T-CAPTURE).
//!
//! An [`operator`] starts, kills and repeats the commands. [`promises`] compares what the files offer with what they have
//! offered before, and [`restores`] compares each restored state with the [`history`].

mod clients;
mod commands;
mod consumer;
mod ending;
mod grafts;
mod history;
mod new_cluster;
mod operator;
mod pins;
mod plan;
mod process;
mod promises;
mod reads;
mod restores;
#[cfg(test)]
mod scripts;
mod service;
mod store;

pub(super) use service::CALL;

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::options::{Language, Options, TICK};
use backup::Manifest;
use backup::wire::Mark;
use plan::Plan;
use process::{Delivery, Peer};
use protocol::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A restored cluster has the same id.
const CLUSTER_ID: [u8; 16] = [7; 16];

/// The ticks between two [`CaptureEvent::Poll`]s.
const POLL_TICKS: u64 = 100;

pub(super) enum CaptureEvent {
    /// Calls time out, and the operator and the consumer look at their state.
    Poll,
    Act(plan::Action),
    /// The result of an effect reaches the process with this number.
    Resume(u64, Delivery),
    /// A request of that process reaches the store.
    Store(u64, store::Operation),
    /// The call with this number reaches a node.
    Request(u64, Peer, Vec<u8>),
    /// The timer of a read of the feed.
    ReadDue(NodeId, u64),
}

impl CaptureEvent {
    /// The node whose process handles the event.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self {
            Self::Request(_, (node, _), _) | Self::ReadDue(node, _) => Some(*node),
            _ => None,
        }
    }
}

/// What a run with a capture adds to the world.
pub(super) struct Capture<'a> {
    /// A tape records no decision about the capture, so it draws from no stream that a replay leaves out.
    rng: Rng,
    plan: Plan,
    store: store::SimStore,
    /// Processes, calls and reads share one sequence of numbers.
    last_number: u64,
    processes: BTreeMap<u64, commands::Running>,
    calls: BTreeMap<u64, service::Call>,
    readings: BTreeMap<u64, reads::Reading>,
    services: BTreeMap<Peer, service::Service>,
    marks: BTreeMap<NodeId, Mark>,
    operator: operator::Operator<'a>,
    consumer: consumer::Consumer,
    history: history::History,
    promises: promises::Promises,
    /// They are compared at the end, when the history has every write.
    restored: Vec<restores::RestoredState>,
}

impl Capture<'_> {
    pub(super) fn of_run(seed: u64, options: &Options) -> Option<Box<Self>> {
        let Language::Reshape(founding) = &options.language else { return None };
        if !founding.has_capture {
            return None;
        }
        let mut rng = stream(seed, 142);
        let mut plan = Plan::draw(&mut rng, options.fault_end);
        plan.has_consumer |= options.features.has(crate::Feature::Feed);
        Some(Box::new(Self {
            plan,
            store: store::SimStore { locks: rng.percent(50).then(Default::default), ..Default::default() },
            rng,
            last_number: 0,
            processes: BTreeMap::new(),
            calls: BTreeMap::new(),
            readings: BTreeMap::new(),
            services: BTreeMap::new(),
            marks: BTreeMap::new(),
            operator: operator::Operator::default(),
            consumer: consumer::Consumer::default(),
            history: history::History::new(Arc::clone(&founding.schema)),
            promises: promises::Promises::default(),
            restored: Vec::new(),
        }))
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl<'a> World<'a> {
    fn capture(&mut self) -> &mut Capture<'a> {
        self.capture.as_mut().expect("the run has a capture")
    }

    fn capture_at(&mut self, time: u64, event: CaptureEvent) {
        self.at(time, Event::Capture(Box::new(event)));
    }

    fn capture_after(&mut self, ticks: u64, event: CaptureEvent) {
        self.capture_at(self.time + ticks * TICK, event);
    }

    /// Whether a fault happens now, which the plan gives this percentage.
    fn is_hit(&mut self, percent: impl Fn(&Plan) -> u32) -> bool {
        let percent = percent(&self.capture().plan);
        self.is_faulty() && !self.capture().plan.is_warming && self.capture().rng.percent(percent)
    }

    /// Schedules the plan, if the run has a capture.
    pub(super) fn begin_capture(&mut self) {
        let Some(capture) = &mut self.capture else { return };
        self.trace.say(self.time, || format!("cc {:?}", capture.plan));
        self.capture_after(0, CaptureEvent::Poll);
        if self.capture().plan.is_warming {
            self.warm_up();
        }
        for (ticks, action) in std::mem::take(&mut self.capture().plan.actions) {
            self.capture_after(ticks, CaptureEvent::Act(action));
        }
    }

    /// Holds the faults until the backup can restore something. In a storm that often takes until its end.
    fn warm_up(&mut self) {
        self.begin_hold(self.options.node_ids().into_iter().collect());
        for ticks in [0, 50, 1200, 1800] {
            self.capture_after(ticks, CaptureEvent::Act(plan::Action::Write));
        }
        let has_manifest =
            |world: &mut Self| world.capture().store.files.0.keys().any(|of| of.ends_with(Manifest::FILE));
        self.await_capture("the capture takes no first full backup", has_manifest);
        self.capture().plan.is_warming = false;
        self.end_hold();
    }

    pub(super) fn on_capture_event(&mut self, event: CaptureEvent) {
        match event {
            CaptureEvent::Poll => {
                self.capture_after(POLL_TICKS, CaptureEvent::Poll);
                self.end_broken_calls();
                self.supervise();
                if self.capture().plan.has_consumer {
                    self.consume();
                }
            }
            CaptureEvent::Act(action) => self.act(action),
            CaptureEvent::Resume(process, delivery) => self.resume(process, delivery),
            CaptureEvent::Store(process, operation) => self.reach_store(process, operation),
            CaptureEvent::Request(call, peer, request) => self.reach_node(call, peer, request),
            CaptureEvent::ReadDue(_, number) => self.advance_reading(number),
        }
    }
}
