//! Runs the tables of a mixed run to their end, and checks every row, register and batch (Q-LIVE).

use super::World;
use super::clients::{Batch, CONDITION_PARTITIONS, ROW_PARTITIONS};
use crate::features::Feature;
use crate::options::TICK;
use protocol::NodeId;
use quorum::Consistency;

/// Ticks within which each step must end, once the faults are over.
const STEP_TICKS_MAX: u64 = 120_000;
const POLL_TICKS: u64 = 50;

/// The attempts at each of the last reads.
const ATTEMPTS_MAX: u32 = 20;

impl World<'_> {
    /// Call it once the faults are over and the cluster is stable.
    pub(in crate::world) fn finish_tables(&mut self) {
        self.await_tables(|world| {
            let is_done = world.has_begun_all_statements() && world.mixed.statements.is_empty();
            (!is_done).then(|| format!("the statements {:?} are not answered", world.mixed.statements.keys()))
        });
        self.await_tables(|world| {
            let is_due = world.options.features.has(Feature::ModeChange) && !world.has_changed_mode();
            is_due.then(|| format!("the change of mode does not end: {:?}", world.events_table().mode_change()))
        });
        if self.options.has_programs
            && let Some(node) = self.any_coordinator()
        {
            self.create_view(node, &super::views::OF_EVENTS, 100);
        }
        self.finish_table_clients();
        self.await_tables(|world| {
            let mut held = world.tables().batches_held();
            // A removed node's process exits and replays nothing. The last reads check that its batches are whole.
            held.retain(|node, _| world.newest_cluster().state_of(*node) != "left");
            (!held.is_empty() || world.tables().is_refilling())
                .then(|| format!("a refill or a batch log {held:?} remains"))
        });
        self.read_everything();
        if self.ghost.violation.is_none() {
            self.check_histories();
        }
        let report = self.stop_tables();
        self.mixed.is_over = true;
        crate::quorum_seeds::count(&self.mix().cells.clone(), &report, &mut self.counters);
    }

    fn await_tables(&mut self, unfinished: impl Fn(&Self) -> Option<String>) {
        let end = self.time + STEP_TICKS_MAX * TICK;
        while let Some(why) = unfinished(self).filter(|_| self.ghost.violation.is_none()) {
            if self.time > end {
                return self.ghost.violate("Q-LIVE", format!("{why}, long after the last fault"));
            }
            self.run_until(self.time + POLL_TICKS * TICK);
        }
    }

    /// A move may leave out a fenced node, and with it the only copy of a write below QUORUM.
    pub(super) fn keeps_local_writes(&self) -> bool {
        self.counters.get("node fenced") == 0 && self.mixed.clients.lost_disks.len() < 2
    }

    fn read_everything(&mut self) {
        if self.keeps_local_writes() && self.mixed.clients.lost_disks.is_empty() {
            self.mixed.clients.rows.expect_all_writes(self.time - 1);
        }
        if u64::from(self.mix().gc_grace_seconds) * 1000 * TICK > self.time {
            let deleted = self.mixed.clients.rows.deleted();
            self.until_served(deleted, |world, node, id| world.insert_again(node, id));
        }
        self.until_served(ROW_PARTITIONS.collect(), |world, node, of| world.read(node, of, Consistency::ALL));
        self.until_served(CONDITION_PARTITIONS.collect(), |world, node, of| world.read_serially(node, of));
        self.until_served(self.whole_episodes(), |world, node, index| world.read_episode(index, node));
    }

    /// Starts one statement for each of the `subjects`, and repeats those that fail.
    fn until_served<T: Copy>(&mut self, mut subjects: Vec<T>, begin: impl Fn(&mut Self, NodeId, T)) {
        for _ in 0..ATTEMPTS_MAX {
            let mut begun = Vec::new();
            for subject in subjects {
                let node = self.any_coordinator().expect("all members run when the faults are over");
                begin(self, node, subject);
                begun.push((self.mixed.clients.last_opened, subject));
            }
            self.await_tables(|world| (!world.mixed.statements.is_empty()).then(|| "a last read hangs".to_owned()));
            begun.retain(|(id, _)| self.mixed.clients.failed.contains(id));
            subjects = begun.into_iter().map(|(_, subject)| subject).collect();
            if subjects.is_empty() || self.ghost.violation.is_some() {
                return;
            }
            self.run_until(self.time + 10 * POLL_TICKS * TICK);
        }
        self.ghost.violate("Q-LIVE", "the tables cannot be read when all faults are over".to_owned());
    }

    /// A logged batch survives the loss of any one node. If only one replica had a write, that may need a hint.
    fn must_be_whole(&self, Batch { began, alone_at, .. }: &Batch) -> bool {
        let lost = self.mixed.clients.lost_disks.iter().filter(|(at, _)| at >= began);
        match Vec::from_iter(lost)[..] {
            [] => self.counters.get("node fenced") == 0,
            [(_, node)] => self.keeps_local_writes() && self.mix().has_hints && *alone_at != Some(*node),
            _ => false,
        }
    }

    fn check_histories(&mut self) {
        let clients = &self.mixed.clients;
        let batches = Vec::from_iter(clients.batches.iter().filter(|batch| self.must_be_whole(batch)));
        let torn = batches.iter().find_map(|batch| clients.rows.check_whole(&batch.ids).err());
        self.counters.add("batches that were whole or absent", batches.len() as u64);
        if let Some(verdict) = torn {
            self.ghost.violate("Q-BATCH", verdict);
        }
        if let Err(verdict) = clients.registers.check() {
            self.ghost.violate("Q-SERIAL", verdict);
        }
    }
}
