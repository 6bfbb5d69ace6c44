//! Exhaustive crash testing: two conflicting transactions, with a crash at each protocol step and for each subset of
//! nodes that received the last message.
//!
//! Three-node scenarios are all run. Five-node scenarios, which exercise more of recovery, are sampled.

use crate::checker::Rng;
use crate::layout::Layout;
use crate::options::Options;
use crate::report::Violation;
use crate::script::Setting;
use crate::world::{Death, KillPoint, Trap, World};
use protocol::{NodeId, Path};
use std::collections::BTreeSet;
use std::fmt;

/// Requests sent by the original coordinator and by a recovery coordinator.
pub const LIVE: [&str; 5] = ["PreAccept", "Accept", "Commit", "Stable", "Apply"];
const RECOVERY: [&str; 6] = ["BeginRecovery", "NotAccept", "Accept", "Commit", "Stable", "Apply"];

/// Replies from a replica to the original coordinator.
pub const ANSWERS: [&str; 5] = ["PreAcceptOk", "AcceptReply", "CommitReply", "ReadOk", "ApplyReply"];

/// Ticks until a crashed node restarts, unless the crash is permanent.
const DOWN: u64 = 300;

/// One combination of cluster layout, consensus path and crash points.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scenario {
    layout: Layout,
    path: Path,
    /// The crashes to inject, in order.
    traps: Vec<Trap>,
    /// Whether the conflicting transaction starts first.
    is_second: bool,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { layout, path, traps, is_second } = self;
        write!(f, "{layout:?}, {} path, {}", path.name(), if *is_second { "second" } else { "first" })?;
        traps.iter().try_for_each(|trap| write!(f, ", {:?} dies at {:?}", trap.death, trap.point))
    }
}

/// Enumerates single node crashes, and coordination failures followed by a crash of the recovering node.
fn deaths(nodes: u32) -> Vec<Vec<Trap>> {
    let subsets = || 0..1u8 << nodes;
    let mut points: Vec<KillPoint> = vec![KillPoint::Answering];
    for verb in LIVE {
        points.extend(subsets().map(|reached| KillPoint::Sending { verb, reached }));
    }
    for node in (1..=nodes).map(NodeId) {
        points.extend(LIVE.map(|verb| KillPoint::Received { verb, node }));
        points.extend(LIVE.map(|verb| KillPoint::Appended { verb, node }));
        points.extend(ANSWERS.map(|verb| KillPoint::Synced { verb, node }));
        points.extend(ANSWERS.map(|verb| KillPoint::Answered { verb, node }));
    }
    let ends = [Death::Node(Some(DOWN)), Death::Node(None)];
    let live = |point: &KillPoint| ends.map(|death| vec![Trap { point: *point, death, is_recovery: false }]);
    let mut deaths: Vec<Vec<Trap>> = points.iter().flat_map(live).collect();
    let sends = |verb| subsets().map(move |reached| KillPoint::Sending { verb, reached });
    for first in LIVE.into_iter().flat_map(sends) {
        for second in RECOVERY.into_iter().flat_map(sends) {
            deaths.extend(ends.map(|death| {
                let first = Trap { point: first, death: Death::Coordination, is_recovery: false };
                vec![first, Trap { point: second, death, is_recovery: true }]
            }));
        }
    }
    deaths
}

/// Returns every combination of crashes, path and start order for `layout`.
fn grid(layout: Layout, nodes: u32) -> Vec<Scenario> {
    let deaths = deaths(nodes);
    let with = |traps: &Vec<Trap>| {
        let paths = [Path::Fast, Path::Medium, Path::Slow].into_iter();
        let of = |path| [false, true].map(|is_second| Scenario { layout, path, traps: traps.clone(), is_second });
        paths.flat_map(of).collect::<Vec<_>>()
    };
    deaths.iter().flat_map(with).collect()
}

/// All scenarios at three nodes.
pub fn all_at_three() -> Vec<Scenario> {
    grid(Layout::Three, 3)
}

/// Samples `count` five-node scenarios using `seed`.
pub fn some_at_five(count: usize, seed: u64) -> Vec<Scenario> {
    let (all, mut rng) = (grid(Layout::Five, 5), Rng::from_seed(seed));
    (0..count).map(|_| all[rng.index(all.len())].clone()).collect()
}

/// Aggregated results of a set of scenarios.
#[derive(Clone, Debug, Default)]
pub struct Tier {
    /// Scenarios run.
    pub count: usize,
    /// Scenarios in which every planned crash occurred. Some paths never send the triggering message.
    pub complete: usize,
    /// Kill points that triggered a crash.
    points: BTreeSet<KillPoint>,
    /// Total number of simulated events.
    pub events: u64,
    /// Violations, each with the index of its scenario.
    pub failures: Vec<(usize, Violation)>,
}

impl Tier {
    /// Runs `scenario` and records its result under the index `place`.
    pub fn run(&mut self, place: usize, scenario: &Scenario) {
        let (sprung, events, violation) = scenario.run(None);
        self.count += 1;
        self.complete += usize::from(sprung == scenario.traps.len());
        self.points.extend(scenario.traps[..sprung].iter().map(|trap| trap.point));
        self.events += events;
        self.failures.extend(violation.map(|found| (place, found)));
    }

    /// Adds the results of `other`.
    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.complete += other.complete;
        self.points.extend(other.points);
        self.events += other.events;
        self.failures.extend(other.failures);
    }

    /// Returns the number of distinct kill points that triggered a crash.
    pub fn point_count(&self) -> usize {
        self.points.len()
    }

    /// The kinds of message at which a crash occurred, and "answering" for the reply to the client.
    pub fn messages(&self) -> BTreeSet<&'static str> {
        let name = |point: &KillPoint| match *point {
            KillPoint::Answering => "answering",
            KillPoint::Sending { verb, .. }
            | KillPoint::Received { verb, .. }
            | KillPoint::Appended { verb, .. }
            | KillPoint::Synced { verb, .. }
            | KillPoint::Answered { verb, .. } => verb,
        };
        self.points.iter().map(name).collect()
    }
}

impl Scenario {
    /// Runs the scenario. Returns the number of crashes, the number of events and any violation.
    pub fn run(&self, print: Option<&mut dyn FnMut(&str)>) -> (usize, u64, Option<Violation>) {
        let setting = Setting {
            layout: self.layout,
            store_count: 1,
            is_fast: self.path == Path::Fast,
            progress: 25,
            timeout: 20,
            ..Setting::default()
        };
        let options = Options { keys: 1, is_medium: self.path != Path::Slow, ..setting.options() };
        let mut world = World::new(7, options, print);
        world.traps.waiting = self.traps.iter().rev().copied().collect();
        // The crash points apply only to the transaction that node 1 coordinates.
        let order = if self.is_second { [NodeId(2), NodeId(1)] } else { [NodeId(1), NodeId(2)] };
        for node in order {
            world.begin_scripted(node, 0b1, 0b1);
        }
        world.run();
        if world.ghost.violation.is_none() {
            world.close();
        }
        let sprung = self.traps.len() - world.traps.waiting.len();
        (sprung, world.events(), world.ghost.violation.take())
    }
}
