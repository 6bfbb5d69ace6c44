//! The parameters of one run.

use super::Misbehaviour;
use crate::checker::Rng;
use quorum::hardened::{self, Mode, Mutant, Resolver, Unit, faults_tolerated};

/// What must make the replicas equal at the end of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Convergence {
    /// Anti-entropy.
    Repair,
    /// Hints alone. One node coordinates all requests and never crashes. Only for a quorum table.
    Hints,
    /// Reads at level ALL, without hints. Only for a quorum table.
    Reads,
}

/// The parameters of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// Determines all that the other fields leave open.
    pub seed: u64,
    /// The replication factor, from 4 to 7. A quorum table with disk losses or moves draws its own, from 1 to 5.
    pub replicas: usize,
    /// The options of the hardened table; `None` is a quorum table.
    pub table: Option<hardened::Options>,
    /// How many nodes lie, if any misbehaviour is that of a node. Disk losses and moves take the place of one.
    pub liars: usize,
    /// How nodes and the lying client lie.
    pub misbehaviours: Vec<Misbehaviour>,
    /// Whether messages are lost, duplicated and reordered, and nodes crash.
    pub has_faults: bool,
    /// The most disks that are lost, if there are faults.
    pub disk_losses: usize,
    /// The most changes of the members or the replication factor, if there are faults.
    pub moves: usize,
    /// Whether the cluster's agents move a quorum table, through Accord. Otherwise the simulator takes their steps, to
    /// arbitrary replicas.
    pub has_agents: bool,
    /// The most changes of the hardened tables' definitions, if there are faults.
    pub schema_changes: usize,
    /// Whether a verifying client's clock is minutes off and steps, if there are faults.
    pub has_shifted_clock: bool,
    /// A deliberate bug of all nodes and correct clients.
    pub mutant: Option<Mutant>,
    /// How the replicas converge.
    pub convergence: Convergence,
    /// How many statements the correct clients run.
    pub operations: u64,
    /// How many more they run as on a serial table, if the table is hardened.
    pub serial_operations: u64,
}

impl Options {
    /// The options that `seed` selects. Modes with many signatures are rarer and shorter, because they take longer.
    pub fn of_seed(seed: u64, replicas: Option<usize>) -> Self {
        let rng = &mut Rng::from_seed(!seed);
        let drawn = if rng.percent(70) { 4 } else { 7 };
        let replicas = replicas.unwrap_or(drawn);
        let (mode, operations) = match rng.below(100) {
            0..8 => (None, 500),
            8..70 => (Some(Mode::FullSym), 1000),
            70..88 => (Some(Mode::HalfSym), 400),
            _ => (Some(Mode::PublicKey), 150),
        };
        let table = mode.map(|mode| hardened::Options {
            mode,
            proxy_verifies: mode == Mode::PublicKey && rng.percent(50),
            resolver: if rng.percent(50) { Resolver::Proxy } else { Resolver::Client },
            unit: if rng.percent(50) { Unit::Row } else { Unit::Column },
            ..hardened::Options::default()
        });
        let all = Misbehaviour::ALL;
        let misbehaviours = match rng.below(100) {
            _ if table.is_none() => Vec::new(),
            0..5 => Vec::new(),
            5..45 => vec![all[rng.index(all.len())]],
            45..90 => (0..2 + rng.below(5)).map(|_| all[rng.index(all.len())]).collect(),
            _ => all.to_vec(),
        };
        let convergence = match table {
            Some(_) => Convergence::Repair,
            None => [Convergence::Repair, Convergence::Hints, Convergence::Reads][rng.index(3)],
        };
        let (liars, has_faults) = (faults_tolerated(replicas), table.is_none() || rng.percent(70));
        let calm = Self {
            seed,
            replicas,
            table,
            liars,
            misbehaviours,
            has_faults,
            disk_losses: 0,
            moves: 0,
            has_agents: false,
            schema_changes: 0,
            has_shifted_clock: false,
            mutant: None,
            convergence,
            operations,
            serial_operations: if seed % 4 == 3 { operations / 10 } else { 0 },
        };
        let drawn = match rng.below(100) {
            0..20 => Self { table: None, misbehaviours: Vec::new(), operations: 500, ..calm }.disrupted(rng),
            20..32 => calm.disrupted(rng),
            _ => calm,
        };
        Self { schema_changes: if rng.percent(25) { 4 } else { 0 }, has_shifted_clock: rng.percent(25), ..drawn }
    }

    /// Adds disk losses, moves or both.
    fn disrupted(mut self, rng: &mut Rng) -> Self {
        let (disk_losses, moves) = [(3, 0), (0, 4), (3, 4), (3, 4)][rng.index(4)];
        // This one takes any other node for an outsider for good.
        self.misbehaviours.retain(|lie| *lie != Misbehaviour::OutsiderAck);
        // The statuses of eight nodes would take most of a run's time.
        let has_agents = self.replicas == 4 && rng.percent(70);
        Self { disk_losses, moves, has_agents, has_faults: true, convergence: Convergence::Repair, ..self }
    }

    /// Whether disks are lost or tables move.
    pub fn is_disrupted(&self) -> bool {
        self.disk_losses + self.moves > 0
    }

    /// Whether the run needs Accord, which stores the cluster's metadata.
    pub(crate) fn runs_agents(&self) -> bool {
        self.has_agents && self.table.is_none() && self.moves > 0
    }

    pub(super) fn has(&self, misbehaviour: Misbehaviour) -> bool {
        self.misbehaviours.contains(&misbehaviour)
    }

    pub(super) fn mode(&self) -> Option<Mode> {
        self.table.map(|table| table.mode)
    }

    pub(super) fn is_fault_free(&self) -> bool {
        !self.has_faults && self.misbehaviours.is_empty()
    }
}
