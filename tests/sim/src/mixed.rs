//! The cluster and the tables of a *mixed* run, in which the same nodes serve every kind of table.

use crate::checker::Rng;
use crate::features::{Feature, Features};
use crate::hardened::{self, Convergence, Misbehaviour};
use crate::layout::Layout;
use crate::regions;
use crate::reshape::{Founding, NODES_MAX, simple};
use cluster::Cluster;
use protocol::{NodeSet, TableId};
use std::collections::BTreeMap;

/// The data centres of the nodes in a run with two.
const TWO_SITES: [&str; NODES_MAX] = ["east", "west", "east", "west", "east", "west", "east", "west", "east"];

/// What a mixed run adds to a [`Founding`].
#[derive(Clone, Debug)]
pub(crate) struct Mix {
    /// The option of the keyspace `q`.
    pub(crate) replication: String,
    /// The table `q.t` or the hardened tables, and their clients.
    pub(crate) cells: hardened::Options,
    /// How many statements the clients of `q.events` and `q.lists` start.
    pub(crate) statements: u64,
    pub(crate) gc_grace_seconds: u32,
    /// The bytes per second of a change of mode, which determine the size of its ranges.
    pub(crate) copy_rate: u64,
    pub(crate) has_hints: bool,
    pub(crate) has_repairs: bool,
    /// Whether the nodes' clocks have offsets and jump.
    pub(crate) has_wrong_clocks: bool,
}

impl Mix {
    /// Tables without clients.
    pub(crate) fn idle(seed: u64, replication: String) -> Self {
        let cells = hardened::Options {
            seed,
            replicas: 4,
            table: None,
            liars: 0,
            misbehaviours: Vec::new(),
            has_faults: true,
            disk_losses: 0,
            moves: 0,
            has_agents: true,
            schema_changes: 0,
            has_shifted_clock: false,
            mutant: None,
            convergence: Convergence::Repair,
            operations: 0,
            serial_operations: 0,
        };
        Self {
            replication,
            cells,
            statements: 0,
            gc_grace_seconds: 864_000,
            copy_rate: 1 << 20,
            has_hints: false,
            has_repairs: false,
            has_wrong_clocks: false,
        }
    }

    fn draw(seed: u64, rng: &mut Rng, features: Features, replication: String) -> Self {
        let mut mix = Self {
            statements: 100 + rng.below(200),
            copy_rate: [2 << 10, 4 << 10, 16 << 10, 1 << 20][rng.index(4)],
            has_hints: rng.percent(70),
            has_repairs: rng.percent(30),
            // The replicas of a hardened table refuse a timestamp that is ahead of their clocks.
            has_wrong_clocks: !features.has(Feature::HardenedTables) && rng.percent(50),
            ..Self::idle(seed, replication)
        };
        let cells = &mut mix.cells;
        cells.disk_losses = if features.has(Feature::LostDisks) { usize::MAX / 2 } else { 0 };
        cells.moves = if features.has(Feature::Moves) { 2 } else { 0 };
        // Their check of expiries needs one time for all.
        cells.operations = if mix.has_wrong_clocks { 0 } else { 60 + rng.below(60) };
        if features.has(Feature::HardenedTables) {
            cells.table = Some(quorum::hardened::Options::default());
            cells.serial_operations = if features.has(Feature::SerialTables) { 12 } else { 0 };
            cells.schema_changes = if rng.percent(25) { 2 } else { 0 };
            cells.has_shifted_clock = rng.percent(25);
            if rng.percent(30) {
                cells.misbehaviours = vec![Misbehaviour::OF_CLIENT[rng.index(Misbehaviour::OF_CLIENT.len())]];
            }
        }
        if features.has(Feature::Programs) {
            // That makes up for the cost of the programs.
            cells.operations /= 2;
            mix.statements = mix.statements * 2 / 3;
        }
        mix
    }
}

/// The option of a keyspace with `factor` replicas in each of two data centres.
pub(crate) fn in_two_sites(factor: u64) -> String {
    format!("replication = {{'class': 'NetworkTopologyStrategy', 'east': {factor}, 'west': {factor}}}")
}

/// The members of each data centre.
pub(crate) fn data_centres(cluster: &Cluster) -> Vec<NodeSet> {
    let mut members: BTreeMap<&str, NodeSet> = BTreeMap::new();
    for (node, member) in &cluster.metadata.members {
        members.entry(&member.site.data_centre).or_default().insert(*node);
    }
    members.into_values().collect()
}

impl Founding {
    /// The ids of `q.events`, a quorum table that may change its mode, and of the transactional `q.lists`. A run creates them
    /// right after `q.t`, which is for the clients of [`hardened`].
    pub(crate) fn mixed_tables(&self) -> [TableId; 2] {
        let last = self.schema.tables().map(|(_, table)| table.id.0).max().expect("the first schema has a table");
        [2, 3].map(|nth| TableId(last + nth))
    }

    pub(crate) fn draw_mixed(seed: u64, rng: &mut Rng, features: Features) -> Self {
        let has_two_sites = rng.percent(25);
        let count = if has_two_sites { [4, 4, 6][rng.index(3)] } else { [3, 3, 4, 4, 5][rng.index(5)] };
        let count = if features.has(Feature::Regions) { regions::draw_count(seed) } else { count };
        let (founding, replication) = if features.has(Feature::Regions) {
            (Self::in_regions(count), regions::in_all_regions(count))
        } else if has_two_sites {
            (Self::in_sites(count, 3, TWO_SITES), in_two_sites(u64::from(count) / 2))
        } else {
            // One replica cannot survive the loss of its disk.
            let least = if features.has(Feature::LostDisks) { 2 } else { 1 };
            let factor = [1, 2, 3, 3, 3, 3, 3, 5][rng.index(8)].clamp(least, count);
            (Self::new(count, 3), simple(factor.into()))
        };
        // The policy of the hardened tables has four replicas, and a move needs a further node.
        let layout = Layout::with_nodes(count.max(4) + u32::from(features.has(Feature::Moves)));
        Self {
            layout,
            journal_max: if features.has(Feature::Moves) { [150, 600, u64::MAX][rng.index(3)] } else { u64::MAX },
            job_failure_percent: [0, 5, 30][rng.index(3)],
            has_capture: features.has(Feature::Capture),
            mix: Some(Mix::draw(seed, rng, features, replication)),
            ..founding
        }
    }
}
