//! Runs the changes to their end, and checks their progress in two stages. No clock is corrected for either.
//!
//! T-MOVE: while one node stays out of service that no data depends on, moves end and no journal stays under pressure.
//! T-META: once it is back, the cluster becomes stable. T-CONV: the replicas then have the same rows.

use super::super::{FROZEN, World};
use crate::faults::Tail;
use crate::node::Stall;
use crate::options::TICK;
use crate::reshape::simple;
use cluster::{Cluster, MovePhase, Pressure, Register, State};
use cql_txn::Schema;
use protocol::{NodeId, NodeSet, Replicas, Shard};
use std::sync::Arc;

/// Ticks within which the cluster must take its next step after the faults have ended, and between checks.
const STEP_TICKS_MAX: u64 = 60_000;
const POLL_TICKS: u64 = 100;

/// A delayed change may still arrive, so a state counts as reached only after this many checks in a row.
const QUIET_POLLS: u32 = 20;

/// How a node stays out of service.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outage {
    Dead,
    /// Its process is suspended.
    Frozen,
    /// It sends statuses, but its journal never syncs.
    StalledJournal,
    /// It votes, but cannot store a new epoch.
    FailingFiles,
}

/// Whether the cluster cannot be expected to go on without `node`. A node that is still joining is never needed.
fn depends_on(cluster: &Cluster, node: NodeId) -> bool {
    let needs = |set: &Replicas| 2 * set.voters().iter().filter(|other| *other != node).count() <= set.nodes.len();
    let state = cluster.metadata.members.get(&node).map(|member| member.state);
    let is_joining = matches!(state, Some(State::Joining(_) | State::Replacing(_)));
    let metadata = Register::Metadata.key(cluster.metadata.group).routing;
    cluster.topology.shards().iter().any(|shard| {
        let counts_pending = shard.range.contains(metadata) && !is_joining;
        shard.placements.iter().any(|of| needs(&of.current) || (counts_pending && of.deciding_sets().any(needs)))
    })
}

impl World<'_> {
    /// Runs the faults and the changes, waits until the cluster is stable, and stops the agents.
    pub(in crate::world) fn run_changes(&mut self) {
        if self.options.mix().is_some() {
            self.found_tables();
        }
        self.begin_capture();
        self.begin_programs();
        self.begin_checks();
        let mut fenced = NodeSet::new();
        while self.is_faulty() && self.ghost.violation.is_none() {
            self.run_until((self.time + POLL_TICKS * TICK).min(self.fault_end()));
            self.watch_progress();
            self.lose_disk_beside_fencing(&mut fenced);
            if self.time >= self.changes.rebuild_at {
                self.rebuild_lost_disk();
            }
        }
        // Each crash and pause ends by its own plan.
        let is_out = |world: &Self| {
            world.nodes.iter().any(|node| !node.is_lost && (!node.is_up || node.stall.until > world.time))
        };
        while is_out(self) && self.ghost.violation.is_none() {
            self.run_until(self.time + POLL_TICKS * TICK);
        }
        if self.founding().has_regions() && self.nodes.iter().all(|node| !node.is_lost) {
            self.outlast_a_region();
        } else if !self.options.has_moves() {
            self.rebuild_lost_disk();
        } else if let Some((node, outage)) = self.draw_absent().filter(|_| self.ghost.violation.is_none()) {
            self.begin_outage(node, outage);
            self.alter_factor_beside(node);
            self.await_moves_without(node);
            self.check_progress();
            self.end_outage(node);
        }
        self.finish_changes();
    }

    /// A node that has lost its disk, one that is receiving rows, or in half of the other runs any member.
    fn draw_absent(&mut self) -> Option<(NodeId, Outage)> {
        if let Some(lost) = self.nodes.iter().find(|node| node.is_lost) {
            return Some((lost.id, Outage::Dead));
        }
        let node = self.any_receiver().or_else(|| self.changes.rng.percent(50).then(|| self.any_member()))?;
        let outage =
            [Outage::Dead, Outage::Frozen, Outage::StalledJournal, Outage::FailingFiles][self.changes.rng.index(4)];
        (!depends_on(&self.newest_cluster(), node)).then_some((node, outage))
    }

    pub(super) fn begin_outage(&mut self, node: NodeId, outage: Outage) {
        self.trace.say(self.time, || format!("!! {node} stays out of service: {outage:?}"));
        self.counters.add(&format!("moves without a node: {outage:?}"), 1);
        match outage {
            Outage::Dead if self.node(node).is_up => {
                self.unnamed.forget_node(node);
                self.node(node).crash(Tail::Kept);
                self.notify_peers(node);
            }
            Outage::Dead => {}
            Outage::Frozen => self.node(node).stall = Stall { until: FROZEN, step: None },
            Outage::StalledJournal => self.stall_syncs(node, true),
            Outage::FailingFiles => self.host(node).cannot_persist = true,
        }
    }

    pub(super) fn end_outage(&mut self, node: NodeId) {
        self.host(node).cannot_persist = false;
        if self.node(node).stall.until >= FROZEN {
            // The checkers need to know that the node has been paused until now.
            self.node(node).stall.until = self.time;
            for event in std::mem::take(&mut self.changes.parked) {
                self.after(0, event);
            }
        }
        if self.node(node).is_stalled {
            self.stall_syncs(node, false);
        }
        if self.node(node).is_lost {
            self.rebuild_lost_disk();
        } else if !self.node(node).is_up {
            self.restart(node);
        }
    }

    /// Gives the other nodes a move to make in half of the runs.
    fn alter_factor_beside(&mut self, absent: NodeId) {
        let at = self.any_member();
        if at != absent && self.changes.rng.percent(50) {
            let factor = 3 + self.changes.rng.below(3);
            self.run_ddl(at, &format!("ALTER KEYSPACE lists WITH {}", simple(factor)));
        }
    }

    pub(in crate::world) fn newest_schema(&self) -> &Arc<Schema> {
        let schemas = self.hosts.iter().map(|host| host.agent.schema());
        schemas.max_by_key(|schema| schema.version).expect("there are nodes")
    }

    /// Runs until `unfinished` finds nothing for a while. Reports what it finds if the epoch stands still for too long.
    pub(super) fn await_quiet(&mut self, unfinished: impl Fn(&Self) -> Option<(&'static str, String)>) {
        let mut quiet_polls = 0;
        let mut stepped = (self.newest_cluster().epoch(), self.time);
        while self.ghost.violation.is_none() && quiet_polls < QUIET_POLLS {
            self.run_until(self.time + POLL_TICKS * TICK);
            let epoch = self.newest_cluster().epoch();
            if epoch != stepped.0 {
                stepped = (epoch, self.time);
            }
            match unfinished(self) {
                Some((checker, why)) if self.time > stepped.1 + STEP_TICKS_MAX * TICK => {
                    return self.ghost.violate(checker, format!("{why}, long after the last fault and the last step"));
                }
                Some(_) => quiet_polls = 0,
                None => quiet_polls += 1,
            }
        }
    }

    pub(super) fn await_moves_without(&mut self, absent: NodeId) {
        // By then, every refill that does not need the absent node has ended.
        let refilled_at = self.time + STEP_TICKS_MAX * TICK / 2;
        self.await_quiet(|world| {
            let may_wait = world.time > refilled_at && world.is_refill_waiting_for(absent);
            Some(("T-MOVE", world.unfinished_without(absent, may_wait)?))
        });
    }

    /// A node that is down may have the last copy of a write that another has lost. The refill of the other, and any
    /// move from it, must wait until the node returns or the operator removes it.
    fn is_refill_waiting_for(&self, absent: NodeId) -> bool {
        let state = self.newest_cluster().metadata.members.get(&absent).map(|member| member.state);
        let is_down = self.nodes.iter().any(|node| node.id == absent && (!node.is_up || node.stall.until >= FROZEN));
        let is_refilling = self.options.mix().is_some() && self.tables().is_refilling_besides(absent);
        is_refilling && is_down && state == Some(State::Normal)
    }

    fn unfinished_without(&self, absent: NodeId, may_wait: bool) -> Option<String> {
        let cluster = self.newest_cluster();
        if depends_on(&cluster, absent) {
            return None;
        }
        let mut placements = cluster.topology.shards().iter().flat_map(|shard| &shard.placements);
        let is_moving = cluster.metadata.moving.is_some() || placements.any(|of| of.pending.is_some());
        if (is_moving && !may_wait)
            || (cluster.participants().contains(absent) && cluster.has_work(self.newest_schema()))
        {
            let waits = self.has_live_tables().then(|| self.tables().waits());
            return Some(format!("a move waits for {absent}, and the tables for {waits:?}: {:?}", cluster.metadata));
        }
        let mut others = self.nodes.iter().zip(&self.hosts).filter(|(node, _)| node.id != absent);
        let (node, host) = others.find(|(_, host)| host.pressure != Pressure::Low)?;
        Some(format!("the pressure on {} is {:?} without {absent}: {:?}", node.id, host.pressure, cluster.metadata))
    }

    pub(in crate::world) fn await_stable(&mut self) {
        self.await_quiet(|world| match world.instability() {
            Some(why) => Some(("T-META", why)),
            None => Some(("T-CONV", world.divergent_cell()?)),
        });
    }

    pub(super) fn finish_changes(&mut self) {
        if self.has_live_tables() {
            self.await_stable();
            if self.ghost.violation.is_none() {
                self.finish_tables();
            }
        }
        self.finish_capture();
        self.finish_programs();
        self.await_stable();
        self.finish_late_builds();
        self.finish_checks();
        self.check_capture();
        self.changes.is_over = true;
        self.options.topology = Arc::clone(&self.newest_cluster().topology);
    }

    fn instability(&self) -> Option<String> {
        let cluster = self.newest_cluster();
        let schema = self.newest_schema();
        for (node, host) in self.nodes.iter().zip(&self.hosts) {
            let status = host.agent.statuses(node.now(self.time)).remove(&node.id);
            if host.agent.cluster().epoch() != cluster.epoch()
                || status.is_some_and(|own| own.schema != schema.version)
                || !host.agent.is_clean()
            {
                return Some(format!("{} is behind: {status:?}", node.id));
            }
        }
        let is_adapted = |shard: &Shard| shard.latest().current.is_adapted();
        let has_all = cluster.metadata.map.fenced.is_empty() && !cluster.topology.shards().iter().any(is_adapted);
        let is_stable = cluster.phase() == MovePhase::Stable && has_all && !cluster.has_work(schema);
        (!is_stable).then(|| format!("the cluster is {:?}: {:?}", cluster.phase(), cluster.metadata))
    }
}
