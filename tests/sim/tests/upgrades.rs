//! Holding, finalising and rolling back an upgrade, with crashes, slow disks and late frames.
//!
//! A node that is rolled back behaves like one that holds the version, so a restart with a hold stands for both.

use cluster::admission::{AdmissionConfig, Input, NodeAdmission, NodeMetadata};
use protocol::handshake::{Candidate, FrameStatus, Introduction};
use protocol::{ClusterVersion, Micros, NodeId, Now, Token};
use sim::checker::Rng;
use std::collections::{BTreeMap, VecDeque};

const HELD: ClusterVersion = ClusterVersion::at_most(ClusterVersion::LATEST as u8 - 1);
const COUNT: usize = 4;
const SEEDS: u64 = 200;
const NOW: Now = Now { mono: Micros(0), wall: Micros(0) };

fn id(index: usize) -> NodeId {
    NodeId(index as u32 + 1)
}

struct Process {
    machine: NodeAdmission,
    run: u64,
    /// A record's position is its index.
    journal: Vec<NodeMetadata>,
    durable: usize,
}

impl Process {
    fn start(index: usize, run: u64, stored: NodeMetadata, hold: Option<ClusterVersion>) -> Self {
        let config = AdmissionConfig { node: id(index), run, run_start: 0 };
        let mut machine = NodeAdmission::new(config, stored.clone());
        machine.hold(hold);
        Self { machine, run, journal: vec![stored], durable: 0 }
    }

    /// Returns false if it refuses a peer.
    fn step(&mut self, input: Input<'_>) -> bool {
        let output = self.machine.step(NOW, self.durable as u64, input);
        if let Some(write) = output.write {
            self.machine.on_appended(write, self.journal.len() as u64);
            self.journal.push(self.machine.metadata().clone());
        }
        output.verdict.is_ok()
    }

    fn stored(&self) -> &NodeMetadata {
        &self.journal[self.durable]
    }
}

struct Upgrade {
    seed: u64,
    rng: Rng,
    nodes: Vec<Process>,
    /// The frames on each open connection, by sender and receiver.
    links: BTreeMap<(usize, usize), VecDeque<FrameStatus>>,
}

impl Upgrade {
    fn held(seed: u64) -> Self {
        let start = |index| {
            let ring = (0..COUNT).map(|other| (id(other), Token(other as i64))).collect();
            let own = Some(Introduction { journal: 1, is_admitted: true, ..Introduction::default() });
            let stored = NodeMetadata { ring, own, required: HELD, active: HELD, ..NodeMetadata::default() };
            Process::start(index, 1, stored, Some(HELD))
        };
        Self { seed, rng: Rng::from_seed(seed), nodes: (0..COUNT).map(start).collect(), links: BTreeMap::new() }
    }

    fn restart(&mut self, index: usize, hold: Option<ClusterVersion>) {
        let run = self.nodes[index].run;
        self.nodes[index] = Process::start(index, run + 1, self.nodes[index].stored().clone(), hold);
        self.links.retain(|(from, to), _| *from != index && *to != index);
        for node in &mut self.nodes {
            node.machine.on_closed(id(index), run);
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        let sender = &self.nodes[from];
        let profile = sender.machine.profile(sender.durable as u64);
        if let Some(frames) = self.links.get_mut(&(from, to)) {
            return frames.push_back(FrameStatus { versions: profile.versions, ..FrameStatus::default() });
        }
        let introduction = sender.stored().own.expect("it has a journal");
        let candidate = Candidate { node: id(from), incarnation: sender.run, introduction, profile };
        assert!(self.nodes[to].step(Input::Dialled(&candidate)), "seed {}: a member is refused", self.seed);
        self.links.insert((from, to), VecDeque::new());
    }

    fn receive(&mut self, from: usize, to: usize) {
        let run = self.nodes[from].run;
        if let Some(status) = self.links.get_mut(&(from, to)).and_then(VecDeque::pop_front) {
            self.nodes[to].machine.on_frame(id(from), run, status, NOW.mono);
        }
        self.nodes[to].step(Input::Poll);
    }

    /// The `changing` nodes, which are the first, get and lose their holds at random. If there are any, all nodes crash.
    fn run(&mut self, steps: usize, changing: usize) {
        for _ in 0..steps {
            let index = self.rng.index(COUNT);
            let peer = (index + 1 + self.rng.index(COUNT - 1)) % COUNT;
            let hold = (index >= changing || self.rng.percent(25)).then_some(HELD);
            match self.rng.below(40) {
                0 if changing > 0 => self.restart(index, hold),
                1..3 if changing > 0 => self.nodes[index].machine.hold(hold),
                3..6 => self.nodes[index].durable = self.nodes[index].journal.len() - 1,
                6..20 => self.send(index, peer),
                _ => self.receive(index, peer),
            }
            let can_go_back = self.nodes.iter().any(|node| node.stored().required == HELD);
            assert!(!can_go_back || self.active_count() == 0, "seed {}: an old build can meet new formats", self.seed);
        }
    }

    fn active_count(&self) -> usize {
        self.nodes.iter().filter(|node| node.machine.metadata().active == ClusterVersion::LATEST).count()
    }
}

#[test]
fn every_node_can_be_rolled_back_while_one_holds_the_version() {
    for seed in 0..SEEDS {
        let mut upgrade = Upgrade::held(seed);
        upgrade.run(1000, COUNT - 1);
        assert!(upgrade.nodes.iter().all(|node| node.machine.metadata().required == HELD), "seed {seed}");
    }
}

#[test]
fn holds_that_come_and_go_never_split_the_cluster_and_it_is_finalised_without_them() {
    let mut finalised_early = 0;
    for seed in 0..SEEDS {
        let mut upgrade = Upgrade::held(seed);
        upgrade.run(600, COUNT);
        finalised_early += u64::from(upgrade.active_count() > 0);
        for node in &mut upgrade.nodes {
            node.machine.hold(None);
        }
        upgrade.run(3000, 0);
        assert_eq!(upgrade.active_count(), COUNT, "seed {seed}");
    }
    assert!((1..SEEDS).contains(&finalised_early), "{finalised_early} runs were finalised among the faults");
}
