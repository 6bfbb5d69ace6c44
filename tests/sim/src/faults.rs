//! Fault classes and fault plans for the `Storm` generator: failures of nodes, links, journals and clocks.
//!
//! A plan is plain data generated before the run, so it can be saved, shrunk and replayed.

use crate::checker::Rng;
use crate::links::{LinkFault, LinkPeriod, Shape};
use crate::world::Away;
use protocol::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A class of faults. Each seed enables a subset of the classes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum FaultClass {
    /// Single messages are lost.
    Loss,
    /// Single messages arrive twice.
    Duplication,
    /// Individual messages are delayed.
    Delay,
    /// Some links delay all messages of a particular transaction.
    Laggards,
    /// A coordinator abandons a transaction between two sends.
    DeadCoordinations,
    /// A process is killed. Its unsynced writes survive.
    Kill,
    /// A node loses power. Any of its unsynced writes may be lost.
    PowerCut,
    /// An fsync fails and the node stops.
    FailedSync,
    /// All nodes lose power at once.
    Blackout,
    /// One node fails permanently.
    LostNode,
    /// A node is suspended, and its timers fire late when it resumes.
    Pause,
    /// Each processing step on a node is delayed.
    SlowNode,
    /// Wall clocks differ by seconds.
    ClockOffset,
    /// Wall clocks run at different rates.
    ClockDrift,
    /// Wall clocks jump forwards or backwards.
    ClockJump,
    /// Links are cut for a while.
    Partition,
    /// Links buffer all messages for a while without losing any.
    Clog,
    /// Links buffer messages for a long time, then deliver them in a burst with duplicates.
    LateBurst,
    /// Finished commands are dropped from memory at any time.
    Eviction,
    /// A synced journal record is corrupted.
    Rot,
    /// The system clocks of one, some or all nodes jump by up to a day, and may never be corrected.
    ClockLeap,
    /// A clock that was far ahead under an older release has left records behind.
    FutureRecords,
    /// A node is suspended for seconds.
    Freeze,
    /// A node's fsync hangs for seconds, while the node goes on.
    HungSync,
}

impl FaultClass {
    /// All classes. The last five are enabled by separate random streams.
    pub const ALL: [Self; 24] = [
        Self::Loss,
        Self::Duplication,
        Self::Delay,
        Self::Laggards,
        Self::DeadCoordinations,
        Self::Kill,
        Self::PowerCut,
        Self::FailedSync,
        Self::Blackout,
        Self::LostNode,
        Self::Pause,
        Self::SlowNode,
        Self::ClockOffset,
        Self::ClockDrift,
        Self::ClockJump,
        Self::Partition,
        Self::Clog,
        Self::LateBurst,
        Self::Eviction,
        Self::Rot,
        Self::ClockLeap,
        Self::FutureRecords,
        Self::Freeze,
        Self::HungSync,
    ];
    const DRAWN: usize = Self::ALL.len() - 5;

    /// Returns the name of the counter of injected faults of this class.
    pub fn counter(self) -> String {
        format!("fault {self:?}")
    }

    /// Chooses a seed's classes: none for 5 % of seeds, exactly one for 5 %, and otherwise each with probability 1/2.
    pub(crate) fn draw(rng: &mut Rng) -> BTreeSet<Self> {
        match rng.below(20) {
            0 => BTreeSet::new(),
            1 => [Self::ALL[rng.index(Self::DRAWN)]].into(),
            _ => Self::ALL.into_iter().take(Self::DRAWN).filter(|_| rng.percent(50)).collect(),
        }
    }
}

/// What happens to unsynced journal records in a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Tail {
    /// All survive, because only the process died.
    Kept,
    /// Power loss: record n reached the disk if bit n is set. The journal ends at the first missing record.
    Torn(u64),
}

/// A fault injected into one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// The node crashes and restarts after `down` ticks, or never if `down` is `None`.
    Crash { tail: Tail, down: Option<u64> },
    /// The node's next fsync fails.
    FailSync { tail: Tail, down: u64 },
    /// The node is suspended for this many ticks.
    Pause(u64),
    /// No fsync of the node returns for this many ticks.
    HangSync(u64),
    /// For the next `ticks` ticks, each step is delayed by up to `step` ticks.
    Slow { step: u64, ticks: u64 },
    /// The node's wall clock jumps by this many microseconds.
    ClockJump(i64),
    /// The node crashes, and the journal record at this index (modulo the length) becomes unreadable.
    Rot(u64),
    /// Records appear that are this many microseconds ahead.
    Leftover(Leftover, u64),
}

/// What a clock that was far ahead has left behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Leftover {
    /// All nodes restart with such a reservation in their journals.
    Reservations,
    /// The newest write loses its coordinator, and its replicas promise such a ballot to a node that then stops.
    Promise,
    /// Replicas record that a transaction with such an id is invalidated.
    Invalidation,
}

/// A scheduled fault and its class.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Planned {
    /// Ticks from the start.
    pub(crate) at: u64,
    pub(crate) node: NodeId,
    pub(crate) fault: Fault,
    pub(crate) class: FaultClass,
}

/// The deviation of a node's wall clock from simulated time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClockError {
    /// Offset in microseconds.
    pub(crate) offset: i64,
    /// Drift in microseconds per second.
    pub(crate) drift: i64,
}

/// The fault plan of a run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Storm {
    pub(crate) classes: BTreeSet<FaultClass>,
    pub(crate) planned: Vec<Planned>,
    pub(crate) links: Vec<LinkPeriod>,
    /// Clock errors in node order.
    pub(crate) clocks: Vec<ClockError>,
    /// Probability per thousand store steps of evicting a completed command.
    pub(crate) evict_permille: u64,
    /// The order in which nodes are chosen to stay faulty while a majority heals, and their failure mode.
    pub(crate) leaving: Vec<NodeId>,
    pub(crate) away: Away,
    /// Whether the nodes keep the cluster time. Otherwise they use their system clocks.
    #[serde(default)]
    pub(crate) keeps_time: bool,
}

impl Storm {
    /// Generates a fault plan for `nodes` that lasts `span` ticks.
    pub(crate) fn draw(rng: &mut Rng, nodes: &[NodeId], span: u64) -> Self {
        let classes = FaultClass::draw(rng);
        let mut leaving = nodes.to_vec();
        (1..leaving.len()).for_each(|at| leaving.swap(at, rng.index(at + 1)));
        let away = Away::ALL[rng.index(Away::ALL.len())];
        let mut storm = Self { classes, leaving, away, ..Self::default() };
        for class in FaultClass::ALL.into_iter().take(FaultClass::DRAWN) {
            // Derive a generator even for a disabled class, so that toggling one class does not affect the others.
            let mut own = Rng::from_seed(rng.next_u64());
            if storm.has(class) {
                storm.add(class, &mut own, nodes, span);
            }
        }
        storm.planned.sort_by_key(|planned| planned.at);
        storm
    }

    /// Adds journal corruption to one plan in five, using a separate random stream.
    pub(crate) fn add_rot(&mut self, rng: &mut Rng, nodes: &[NodeId], span: u64) {
        if rng.percent(20) {
            let (class, count) = (FaultClass::Rot, 1 + rng.below(3));
            self.classes.insert(class);
            self.plan(class, rng, count, span, |rng| nodes[rng.index(nodes.len())], |rng| Fault::Rot(rng.below(1000)));
            self.planned.sort_by_key(|planned| planned.at);
        }
    }

    /// Makes half of the plans keep the cluster time under leaps of the system clocks, and adds leftovers to a third.
    /// A plan that keeps the cluster time already goes on doing so.
    pub(crate) fn add_clock_faults(&mut self, rng: &mut Rng, nodes: &[NodeId], span: u64) {
        self.keeps_time |= rng.percent(50);
        if self.keeps_time {
            self.classes.insert(FaultClass::ClockLeap);
            for _ in 0..1 + rng.below(3) {
                self.add_leap(rng, nodes, span);
            }
        }
        if rng.percent(33) {
            let class = FaultClass::FutureRecords;
            let kinds = [Leftover::Promise, Leftover::Invalidation, Leftover::Reservations];
            // Only nodes that keep the cluster time get over such reservations.
            let kinds = &kinds[..if self.keeps_time { 3 } else { 2 }];
            let count = 1 + rng.below(3);
            let leftover = |rng: &mut Rng| Fault::Leftover(kinds[rng.index(kinds.len())], leap(rng));
            self.classes.insert(class);
            self.plan(class, rng, count, span, |_| nodes[0], leftover);
        }
        self.planned.sort_by_key(|planned| planned.at);
    }

    fn add_leap(&mut self, rng: &mut Rng, nodes: &[NodeId], span: u64) {
        let leaping = match rng.below(5) {
            0 | 1 => vec![nodes[rng.index(nodes.len())]],
            2 => nodes.iter().copied().filter(|_| rng.percent(50)).collect(),
            _ => nodes.to_vec(),
        };
        let at = if rng.percent(10) { 0 } else { rng.below(span) };
        let size = leap(rng).cast_signed() * if rng.percent(50) { 1 } else { -1 };
        let corrected_at = rng.percent(40).then(|| at + rng.below(span - at));
        let class = FaultClass::ClockLeap;
        for node in leaping {
            self.planned.push(Planned { at, node, fault: Fault::ClockJump(size), class });
            self.planned.extend(corrected_at.map(|at| Planned { at, node, fault: Fault::ClockJump(-size), class }));
        }
    }

    pub(crate) fn has(&self, class: FaultClass) -> bool {
        self.classes.contains(&class)
    }

    fn add(&mut self, class: FaultClass, rng: &mut Rng, nodes: &[NodeId], span: u64) {
        let count = 1 + rng.below(3);
        let node = |rng: &mut Rng| nodes[rng.index(nodes.len())];
        match class {
            FaultClass::Kill => {
                self.plan(class, rng, count, span, node, |rng| Fault::Crash { tail: Tail::Kept, down: down(rng) })
            }
            FaultClass::PowerCut => {
                self.plan(class, rng, count, span, node, |rng| Fault::Crash { tail: torn(rng), down: down(rng) })
            }
            FaultClass::FailedSync => self.plan(class, rng, count, span, node, |rng| {
                let down = 5 + rng.below(300);
                Fault::FailSync { tail: torn(rng), down }
            }),
            FaultClass::LostNode => {
                self.plan(class, rng, 1, span, node, |rng| Fault::Crash { tail: torn(rng), down: None });
            }
            FaultClass::Pause => self.plan(class, rng, count, span, node, |rng| Fault::Pause(20 + rng.below(800))),
            FaultClass::SlowNode => self.plan(class, rng, count, span, node, |rng| Fault::Slow {
                step: [2, 10, 60][rng.index(3)],
                ticks: 100 + rng.below(1000),
            }),
            FaultClass::ClockJump => {
                self.plan(class, rng, count, span, node, |rng| Fault::ClockJump(within(rng, 10_000_000)));
            }
            FaultClass::Blackout => {
                let at = rng.below(span);
                let crash = |rng: &mut Rng| Fault::Crash { tail: torn(rng), down: down(rng) };
                self.planned.extend(nodes.iter().map(|node| Planned { at, node: *node, fault: crash(rng), class }));
            }
            FaultClass::ClockOffset | FaultClass::ClockDrift => self.set_clocks(class, rng, nodes),
            FaultClass::Partition | FaultClass::Clog | FaultClass::LateBurst => {
                self.links.extend((0..count).map(|_| link_period(class, rng, nodes, span)));
            }
            FaultClass::Eviction => self.evict_permille = [10, 300, 1000][rng.index(3)],
            // Message-level faults are rates in `Options`, and the last five classes have methods of their own.
            FaultClass::Loss
            | FaultClass::Duplication
            | FaultClass::Delay
            | FaultClass::Laggards
            | FaultClass::DeadCoordinations
            | FaultClass::Rot
            | FaultClass::ClockLeap
            | FaultClass::FutureRecords
            | FaultClass::Freeze
            | FaultClass::HungSync => {}
        }
    }

    fn plan(
        &mut self,
        class: FaultClass,
        rng: &mut Rng,
        count: u64,
        span: u64,
        node: impl Fn(&mut Rng) -> NodeId,
        fault: impl Fn(&mut Rng) -> Fault,
    ) {
        for _ in 0..count {
            let (at, node, fault) = (rng.below(span), node(rng), fault(rng));
            self.planned.push(Planned { at, node, fault, class });
        }
    }

    fn set_clocks(&mut self, class: FaultClass, rng: &mut Rng, nodes: &[NodeId]) {
        self.clocks.resize(nodes.len(), ClockError::default());
        for clock in &mut self.clocks {
            match class {
                FaultClass::ClockOffset => clock.offset = within(rng, 5_000_000),
                _ => clock.drift = within(rng, 500),
            }
        }
    }
}

/// The size of a clock error in microseconds, from a second to a day.
fn leap(rng: &mut Rng) -> u64 {
    let most = [30, 600, 3600, 86_400][rng.index(4)];
    1_000_000 + rng.below((most - 1) * 1_000_000)
}

/// Ticks until a node is started again.
fn down(rng: &mut Rng) -> Option<u64> {
    let most = [60, 300, 2000][rng.index(3)];
    Some(5 + rng.below(most))
}

/// Chooses which unsynced records survive: none, a random half, or most.
fn torn(rng: &mut Rng) -> Tail {
    // Use 63 bits, because integers in case files are signed.
    let bits = rng.next_u64() >> 1;
    Tail::Torn([0, bits, bits | (rng.next_u64() | rng.next_u64()) >> 1][rng.index(3)])
}

/// Returns a random number in `-bound..=bound`.
fn within(rng: &mut Rng, bound: i64) -> i64 {
    rng.below(2 * bound as u64 + 1) as i64 - bound
}

fn link_period(class: FaultClass, rng: &mut Rng, nodes: &[NodeId], span: u64) -> LinkPeriod {
    let from = rng.below(span);
    let most = [100, 600, 2000][rng.index(3)];
    let until = (from + 20 + rng.below(most)).min(span);
    let fault = match class {
        FaultClass::Partition => LinkFault::Cut,
        FaultClass::Clog => LinkFault::Held { release: until, copies: 1 },
        _ => LinkFault::Held { release: until + rng.below(5000), copies: 1 + rng.below(4) as u32 },
    };
    let links = Shape::ALL[rng.index(Shape::ALL.len())].links(rng, nodes);
    LinkPeriod { from, until, fault, links, class }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_enable_zero_one_or_many_classes() {
        let mut rng = Rng::from_seed(3);
        let sizes: Vec<usize> = (0..2000).map(|_| FaultClass::draw(&mut rng).len()).collect();
        let share = |size: usize| sizes.iter().filter(|other| **other == size).count();
        assert!((50..200).contains(&share(0)) && (50..200).contains(&share(1)), "{} {}", share(0), share(1));
        assert!(sizes.iter().sum::<usize>() / sizes.len() > 6);
    }
}
