//! What a small, short and busy run would never meet: the ends of pages and retentions, idle stretches and long stalls.
//! Only these runs have the failure detector, so that the others test the timeouts without its help.
//!
//! They are drawn last and from a random stream of their own. Without them, a seed has the same options otherwise.

use super::{Generator, Options, Overrides};
use crate::checker::Rng;
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::links::LinkFault;
use crate::world::stream;
use protocol::NodeId;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The percentage of the seeds that have extremes.
const PERCENT: u32 = 50;

/// An idle stretch or a stall outlasts a reservation of the clock, in ticks.
const LONG_TICKS: u64 = 2200;

/// The extremes of one run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Extremes {
    /// The seed of [`protocol::TinySizes`].
    pub(crate) sizes: u32,
    /// The ticks of the fault plan in which no client and no operator starts anything.
    pub(crate) idle: Range<u64>,
    pub(crate) wide_cells: Option<WideCells>,
    #[serde(default)]
    pub(crate) detection: Detection,
    /// Whether the coordinators and progress logs have the long timers of a real node.
    #[serde(default)]
    pub(crate) has_default_timers: bool,
}

/// What the state machines learn from the failure detector.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Detection {
    /// Nothing.
    #[default]
    Off,
    /// Its verdicts.
    On,
    /// During the faults, random suspicions often replace its verdicts.
    Erratic,
}

/// The tables `cells` of a run whose partitions have many rows, TTLs and every kind of deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct WideCells {
    pub(crate) keeps_deletions: bool,
    pub(crate) gc_grace_seconds: u32,
    /// The replication factor of a second keyspace, as far as there are nodes.
    pub(crate) other_factor: u32,
    /// Whether one of three replicas stays away until it is fenced and the others have purged what it has missed. Purging
    /// pauses during a move, so the operator starts none.
    pub(crate) has_absence: bool,
}

impl Options {
    /// Generates all parameters for `seed`.
    pub(crate) fn of_seed(seed: u64, overrides: &Overrides) -> Self {
        let mut options = Self::without_extremes(seed, &Overrides { has_extremes: Some(false), ..*overrides });
        let rng = &mut stream(seed, 170);
        if overrides.has_extremes.unwrap_or(rng.percent(PERCENT)) {
            options.add_extremes(seed, rng);
            options.extremes.detection = if stream(seed, 780).percent(50) { Detection::Erratic } else { Detection::On };
        }
        options.with_drivers(seed, overrides)
    }

    fn add_extremes(&mut self, seed: u64, rng: &mut Rng) {
        self.extremes.sizes = 1 + rng.below(u32::MAX.into()) as u32;
        if !matches!(self.generator, Generator::Storm | Generator::Reshape) {
            return;
        }
        if self.has_programs && self.mix().is_none() {
            // Its catalog is now a varied one.
            self.found_again(seed);
        }
        // Mixed runs, captures and programs have tables and clients of their own.
        let is_plain = self.features.is_empty();
        if is_plain && self.generator == Generator::Reshape {
            let has_absence = rng.percent(40) && !self.has_regions;
            if has_absence {
                self.add_absence(rng);
            }
            self.extremes.wide_cells = Some(WideCells {
                keeps_deletions: rng.percent(60),
                gc_grace_seconds: [0, 1, 4, 864_000, 864_000][rng.index(5)],
                other_factor: [1, 2, 2, 3, 4, 5][rng.index(6)],
                has_absence,
            });
            self.found_again(seed);
        }
        if is_plain && rng.percent(40) {
            self.correct_clocks();
        }
        let from = 1 + rng.below(self.fault_end / 3);
        // Agents make idle time as costly as any other.
        let ticks = LONG_TICKS + rng.below(if self.generator == Generator::Storm { 6000 } else { 1000 });
        if is_plain && rng.percent(50) {
            self.add_idle_stretch(from, ticks);
        }
        if rng.percent(50) {
            let until = self.fault_end.min(from + ticks + rng.below(1000));
            self.add_stall(rng, from..until);
        }
    }

    fn add_absence(&mut self, rng: &mut Rng) {
        // Deletions must commit, and the GC watermark and a checkpoint must pass them.
        self.soften_storm();
        self.compact_percent = self.compact_percent.max(20);
        self.fault_end = self.fault_end.max(6000);
        let at = self.fault_end / 4 + rng.below(self.fault_end / 4);
        let fault = Fault::Crash { tail: Tail::Torn(0), down: Some(self.fault_end - at + rng.below(4000) - 1000) };
        let node = NodeId(1 + rng.below(3) as u32);
        self.storm.planned.push(Planned { at, node, fault, class: FaultClass::PowerCut });
    }

    /// Postpones all that is planned after the tick `from`.
    fn add_idle_stretch(&mut self, from: u64, ticks: u64) {
        let postpone = |tick: &mut u64| {
            if *tick > from {
                *tick += ticks;
            }
        };
        for planned in &mut self.storm.planned {
            postpone(&mut planned.at);
        }
        for period in &mut self.storm.links {
            postpone(&mut period.from);
            postpone(&mut period.until);
            if let LinkFault::Held { release, .. } = &mut period.fault {
                postpone(release);
            }
        }
        self.fault_end += ticks;
        self.extremes.idle = from..from + ticks;
    }

    /// Freezes one of the first nodes, which are members, or hangs its fsync.
    fn add_stall(&mut self, rng: &mut Rng, span: Range<u64>) {
        let nodes = self.node_ids();
        let node = nodes[rng.index(nodes.len().min(3))];
        let ticks = span.end - span.start;
        let (class, fault) = if rng.percent(50) {
            (FaultClass::HungSync, Fault::HangSync(ticks))
        } else {
            // Another pause or a slowness would replace this one, so those follow it.
            for other in self.storm.planned.iter_mut().filter(|other| other.node == node && span.contains(&other.at)) {
                if matches!(other.fault, Fault::Pause(_) | Fault::Slow { .. }) {
                    other.at = span.end;
                }
            }
            (FaultClass::Freeze, Fault::Pause(ticks))
        };
        self.storm.classes.insert(class);
        self.storm.planned.push(Planned { at: span.start, node, fault, class });
    }
}
