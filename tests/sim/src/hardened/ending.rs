//! Runs the tables' clients to their end, and then lets the replicas converge.

use super::statement::Statement;
use super::tables::{MILLISECOND, PARTITIONS, SECOND};
use super::{Check, Convergence, Misbehaviour, Options, Report, Tables, Violation};
use crate::script::Setting;
use crate::world::World;
use protocol::NodeId;
use quorum::Consistency;
use quorum::message::{Reply, Request};

/// The faults of a run without Accord end at this time at the latest.
const FAULTS_END: u64 = 20 * SECOND;

/// How long the serial statements may stand still after the network has healed.
const STALL_MAX: u64 = 60 * SECOND;

impl Tables {
    /// What the refill or the move of each running node waits for.
    pub(crate) fn waits(&self) -> Vec<Option<&str>> {
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        nodes.map(|node| node.refill_wait().or(node.move_wait())).collect()
    }
}

/// Simulates one cluster until its clients have finished and its replicas have converged, or until a check fails.
pub fn run(options: &Options) -> Report {
    run_traced(options, None)
}

/// Like [`run`]. `print` gets a line for each fault, change of the replicas, refill, request and write.
pub(crate) fn run_traced(options: &Options, print: Option<&mut dyn FnMut(&str)>) -> Report {
    if options.runs_agents() {
        return run_with_agents(options, print);
    }
    let mut world = World::of_tables(Tables::new(options.clone()), print);
    world.with_tables(|tables| {
        tables.say(|_| format!("{options:?}"));
        tables.start();
    });
    world.run_tables_until(FAULTS_END, |tables| 4 * tables.begun >= 3 * tables.options.operations);
    world.with_tables(Tables::heal);
    world.finish_table_clients();
    world.stop_tables()
}

fn run_with_agents(options: &Options, print: Option<&mut dyn FnMut(&str)>) -> Report {
    let seed = options.seed;
    let (mut world, outcome) = World::new(seed, crate::Options::of_moving_table(options), print).finish(seed);
    let mut report = world.tables.take().map(|tables| tables.report).unwrap_or_default();
    report.add("nodes fenced", outcome.counters.get("node fenced"));
    if let Some(found) = outcome.violation.filter(|_| report.violations.is_empty()) {
        let what = format!("{}: {}", found.checker, found.verdict);
        report.violations.push(Violation { seed, check: Check::Cluster, what });
    }
    report
}

impl<'a> World<'a> {
    /// A world in which Accord is idle.
    pub(super) fn of_tables(tables: Tables, print: Option<&'a mut dyn FnMut(&str)>) -> Self {
        let mut world = Self::new(tables.options.seed, Setting::default().options(), print);
        world.add_tables(tables);
        world
    }

    /// Handles events for up to `duration`, and returns whether `is_done` ended that.
    pub(super) fn run_tables_until(&mut self, duration: u64, is_done: impl Fn(&Tables) -> bool) -> bool {
        self.run_for_at_most(duration, |world| is_done(world.tables()))
    }

    fn fail_tables(&mut self, check: Check, what: String) {
        self.with_tables(|tables| tables.fail(check, what));
    }

    /// Call it once the faults are over. The lies go on until all statements have ended.
    pub(crate) fn finish_table_clients(&mut self) {
        self.finish_statements();
        self.finish_serial_statements();
        self.finish_revocation();
        self.converge();
    }

    /// Stops the nodes of the tables, whose events then end.
    pub(crate) fn stop_tables(&mut self) -> Report {
        self.with_tables(Tables::finish);
        self.tables().report.clone()
    }

    pub(super) fn finish_statements(&mut self) {
        let healed_at = self.time;
        while !self.run_tables_until(SECOND, Tables::has_ended_statements) && self.ghost.violation.is_none() {
            self.with_tables(|tables| tables.check_statements_end(healed_at));
        }
    }

    fn finish_serial_statements(&mut self) {
        while let left @ 1.. = self.tables().serial_statements_left()
            && self.ghost.violation.is_none()
        {
            if !self.run_tables_until(STALL_MAX, |tables| tables.serial_statements_left() < left) {
                self.fail_tables(Check::Liveness, "the serial statements hang".to_owned());
            }
        }
    }

    /// Runs until the revocation and the last schema change have ended, while the liars go on. They can hold up a move.
    pub(super) fn finish_revocation(&mut self) {
        self.run_tables_until(300 * SECOND, |tables| tables.unfinished_command().is_none());
        if let Some(what) = self.tables().unfinished_command() {
            self.fail_tables(Check::Liveness, what);
        }
        if !self.tables().options.has(Misbehaviour::Revoked) {
            return;
        }
        // The workload may have ended before the revocation, and would then miss what that has lost.
        self.with_tables(|tables| {
            for partition in 0..PARTITIONS {
                let session = tables.add_session();
                tables.begin(session, (partition, Statement::ALL_ROWS), None);
            }
        });
        self.finish_statements();
    }

    /// Runs until the last move and the last refill have ended, with no help from an operator.
    pub(super) fn finish_disruptions(&mut self) {
        if !self.run_tables_until(300 * SECOND, Tables::is_undisturbed) {
            let waits = self.tables().waits();
            self.fail_tables(Check::Liveness, format!("a move or a refill does not end: {waits:?}"));
        }
        self.with_tables(|tables| tables.check_acknowledged("all moves and refills"));
    }

    fn await_repairs(&mut self) {
        let deadline = self.time + 600 * SECOND;
        for node in self.tables().nodes() {
            while let Some(Reply::Repair(progress)) = self.with_tables(|of| of.ask(node, &Request::RepairProgress))
                && progress.remaining > 0
                && self.ghost.violation.is_none()
            {
                self.run_tables_until(100 * MILLISECOND, |_| false);
                if self.time > deadline {
                    self.fail_tables(Check::Liveness, format!("the repair of node {} hangs: {progress:?}", node.0));
                }
            }
        }
    }

    fn converge(&mut self) {
        // The liars stop, because they could hand a withheld write to one replica at any time.
        self.with_tables(|tables| tables.adversary.intensity = 0);
        self.run_tables_until(3 * SECOND, |_| false);
        if self.tables().options.is_disrupted() {
            self.finish_disruptions();
        }
        match self.tables().options.convergence {
            Convergence::Repair => {
                self.await_repairs();
                for node in self.tables().nodes() {
                    self.with_tables(|tables| tables.begin_repair(node));
                }
                self.await_repairs();
            }
            Convergence::Hints => _ = self.run_tables_until(60 * SECOND, |of| of.host(NodeId(0)).hints.is_empty()),
            Convergence::Reads => {
                for partition in 0..PARTITIONS {
                    self.with_tables(|of| of.begin(0, (partition, Statement::ALL_ROWS), Some(Consistency::ALL)));
                    self.finish_statements();
                    // The session pauses after each statement.
                    self.run_tables_until(100 * MILLISECOND, |_| false);
                }
            }
        }
        self.with_tables(Tables::check_convergence);
    }
}
