//! A run in which the seed chooses the settings, the statements and the faults, and the checks at the end of any run.

use super::Report;
use super::conditions;
use super::host::{Faults, Host};
use super::world::{MILLISECOND, NODES, SECOND, Settings, World, nodes};
use crate::checker::Rng;
use protocol::NodeId;
use quorum::Consistency;

const PARTITIONS: usize = 24;

/// The clients run for this long before the ALTER, and at most for this long with it.
const BEFORE: u64 = 1500 * MILLISECOND;
const DURING_MAX: u64 = 12 * SECOND;

/// Without faults, the change must end in this time.
const HEALING_MAX: u64 = 120 * SECOND;

/// Runs one seed.
pub fn run(seed: u64) -> Report {
    let mut rng = Rng::from_seed(!seed);
    // A lost disk may have the only copy of a write at ONE.
    let loses_disks = rng.percent(25);
    let count = 1 + rng.index(3);
    let settings = Settings {
        mutant: None,
        gc_grace_seconds: 864_000,
        rate: [2 << 10, 4 << 10, 16 << 10, 1 << 20][rng.index(4)],
        page_size: [3, 10, 1000][rng.index(3)],
        has_hints_and_repair: rng.percent(50),
        shards: draw_shards(&mut rng, count, loses_disks),
    };
    let mut world = World::new(seed, settings);
    world.has_faults = true;
    world.run_clients(BEFORE, loses_disks);
    world.alter();
    world.run_clients(DURING_MAX, loses_disks);
    world.finish_run();
    world.report
}

fn draw_shards(rng: &mut Rng, count: usize, loses_disks: bool) -> Vec<Vec<u32>> {
    let factor = if loses_disks { 3 } else { [1, 2, 3, 3, 3, 5][rng.index(6)] };
    let first = rng.below(NODES.into()) as u32;
    (0..count as u32).map(|shard| (0..factor).map(|nth| (first + shard + nth) % NODES).collect()).collect()
}

impl World {
    pub(super) fn alter(&mut self) {
        self.accord.run_ddl("ALTER TABLE q.t WITH transactional_mode = 'full'");
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(self.rng.below(NODES.into()) as u32)
    }

    /// Ends earlier once the change has been over for a second, in which late transactions and old schemas still act.
    fn run_clients(&mut self, duration: u64, loses_disks: bool) {
        let mut end = self.time + duration;
        while self.time < end && self.report.violation.is_none() {
            self.begin_any_statement(loses_disks);
            if self.rng.percent(40) {
                self.begin_any_condition();
            }
            if self.rng.percent(12) {
                self.disturb(loses_disks);
            }
            let pause = self.rng.below(30 * MILLISECOND);
            self.run_for(pause);
            if self.accord.has_changed() {
                end = end.min(self.time + SECOND);
            }
        }
    }

    fn begin_any_statement(&mut self, loses_disks: bool) {
        let node = self.any_node();
        let level = if !loses_disks && self.rng.percent(35) { Consistency::ONE } else { Consistency::QUORUM };
        let partitions = [(); 3].map(|()| self.rng.index(PARTITIONS) as i32);
        let deletable = self.history.deletable();
        match self.rng.below(100) {
            _ if self.host(node).process.is_none() => {}
            0..30 => _ = self.insert(node, &partitions[..1], level),
            30..35 => _ = self.insert(node, &partitions, level),
            35..40 => self.insert_logged(node, &partitions, level),
            40..60 if !deletable.is_empty() => {
                let id = deletable[self.rng.index(deletable.len())];
                self.delete(node, id, level);
            }
            60..65 => self.list(node),
            _ => self.read(node, partitions[0]),
        }
    }

    fn begin_any_condition(&mut self) {
        let node = self.any_node();
        let partition = conditions::PARTITIONS.start + self.rng.index(conditions::PARTITIONS.len()) as i32;
        let level = [Consistency::ONE, Consistency::QUORUM, Consistency::ALL][self.rng.index(3)];
        match self.rng.below(100) {
            _ if self.host(node).process.is_none() => {}
            draw @ 0..70 => self.append(node, partition, draw < 45, level),
            _ => self.read_serially(node, partition),
        }
    }

    /// Begins a fault of one node, or ends those that it has.
    fn disturb(&mut self, loses_disks: bool) {
        let node = self.any_node();
        let other = self.any_node();
        let is_whole = self.moves.is_stable() && self.hosts.iter().all(|host| !host.is_incomplete);
        let draw = self.rng.below(100);
        let faults = &mut self.host_mut(node).faults;
        match draw {
            0..4 => faults.is_isolated = true,
            4..8 => faults.is_mute = true,
            8..20 => faults.misses_schemas = true,
            20..25 => faults.persists_nothing = true,
            25..29 => faults.is_copier_paused = true,
            29..34 => faults.unheard = Some(other),
            34..46 => {
                self.report.count("crashes");
                self.crash(node);
                if self.rng.percent(60) {
                    self.start(node);
                }
            }
            46..49 if loses_disks && is_whole => {
                self.report.count("lost disks");
                self.lose_disk(node);
                self.start(node);
            }
            49..52 if is_whole => {
                let shards = draw_shards(&mut self.rng, self.settings.shards.len(), loses_disks);
                self.moves.begin(&shards);
            }
            _ => {
                for node in nodes() {
                    if self.rng.percent(70) {
                        self.heal(node);
                    }
                }
            }
        }
        self.announce_links();
    }

    fn heal(&mut self, node: NodeId) {
        self.host_mut(node).faults = Faults::default();
        if self.host(node).process.is_none() {
            self.start(node);
        }
    }

    /// Ends all faults, waits for the end of the change, and checks every row.
    pub(super) fn finish_run(&mut self) {
        if self.accord.has_changed() {
            self.report.count("changes that ended under faults");
        }
        self.has_faults = false;
        for node in nodes() {
            self.heal(node);
        }
        self.announce_links();
        if !self.run_until(HEALING_MAX, |world| world.accord.has_changed() && world.statements.is_empty()) {
            return self.fail(format!("the change does not end: {:?}", self.accord.table().mode_change()));
        }
        if !self.run_until(HEALING_MAX, |world| !world.hosts.iter().any(Host::holds_batches)) {
            return self.fail("the batch logs do not empty".to_owned());
        }
        self.history.on_changed(self.time);
        // The transactions that have timed out execute by then.
        self.run_for(3 * SECOND);
        if self.settings.gc_grace_seconds as u64 * SECOND > self.time {
            for id in self.history.deleted() {
                self.replay(NodeId(0), id);
            }
            self.run_for(100 * MILLISECOND);
        }
        for partition in 0..PARTITIONS {
            self.read(NodeId(0), partition as i32);
        }
        for partition in conditions::PARTITIONS {
            self.read_serially(NodeId(0), partition);
        }
        if !self.run_until(SECOND, |world| world.statements.is_empty()) {
            self.fail("the last reads do not end".to_owned());
        }
        let batches = self.batches.iter().try_for_each(|ids| self.history.check_whole(ids));
        if let Err(violation) = batches.and_then(|()| self.registers.check()) {
            self.fail(violation);
        }
    }
}
