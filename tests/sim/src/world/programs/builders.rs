//! Performs the tasks of each node's [`Builder`], as a real node does.

use super::super::World;
use super::{ProgramEvent, Waiter};
use crate::checker::Rng;
use crate::cql::programs::{Attempt, Purpose};
use cql_txn::program::{Awaited, BuildTask, Builder, JobRights, TaskResult};
use protocol::message::RangeRead;
use protocol::{ClientOutcome, ClusterVersion, Mutant, NoHooks, NodeId, NodeSet, NotApplied};
use std::collections::BTreeMap;

const POLL_TICKS: u64 = 40;

struct Process {
    incarnation: u32,
    builder: Builder,
    /// The ticket of the task in flight.
    task: Option<u64>,
}

pub(super) struct Builders {
    processes: BTreeMap<NodeId, Process>,
    /// Bytes per second. At the lowest rate a build lasts long enough to store its progress.
    pub(super) rate: u64,
    /// A node that builds although it is not the lowest, as one does that wrongly takes its peers for down.
    pub(super) rival: Option<NodeId>,
    last_ticket: u64,
    is_stopped: bool,
}

impl Builders {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let rate = if rng.percent(5) { 200 } else { [3000, 1 << 20][rng.index(2)] };
        let rival = rng.percent(30).then(|| NodeId(2 + rng.below(2) as u32));
        Self { processes: BTreeMap::new(), rate, rival, last_ticket: 0, is_stopped: false }
    }

    pub(super) fn resume(&mut self) {
        self.is_stopped = false;
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }
}

impl World<'_> {
    pub(super) fn poll_builders(&mut self) {
        if !self.programs.builders.is_stopped {
            self.programs_after(POLL_TICKS, ProgramEvent::PollBuilders);
            for node in self.options.node_ids() {
                self.poll_builder(node);
            }
        }
    }

    fn next_build_task(&mut self, node: NodeId) -> Option<BuildTask> {
        let state = self.nodes.get(node.0 as usize - 1).filter(|state| state.is_up)?;
        let host = &self.hosts[node.0 as usize - 1];
        let builders = &mut self.programs.builders;
        let now = state.now(self.time);
        let statuses = host.agent.statuses(now);
        let able = || statuses.iter().filter(|(_, status)| status.is_able);
        let rank = if builders.rival == Some(node) { 0 } else { able().position(|(id, _)| *id == node)? };
        if rank > 0 && self.options.mutant == Some(Mutant::BuildNeverRetries) {
            return None;
        }
        let start = || Process { incarnation: state.incarnation, builder: Builder::new(builders.rate), task: None };
        let process = builders.processes.entry(node).or_insert_with(start);
        if process.incarnation != state.incarnation {
            *process = start();
        }
        if process.task.is_some() || !host.agent.reaches_quorum(now) {
            return None;
        }
        let is_enforced = |group, tables: &[protocol::TableId], awaited| {
            let enforcing = able().filter(|(_, status)| status.enforces(state.topology.epoch(), group, awaited));
            let nodes: NodeSet = enforcing.map(|(id, _)| *id).collect();
            let skipping = match awaited {
                Awaited::Generations(_) => Mutant::BuildSkipsFence,
                Awaited::Drops(_) => Mutant::DropSkipsFence,
            };
            self.options.mutant == Some(skipping)
                || feed::coverage::suffices_in(
                    &state.topology,
                    group,
                    feed::coverage::Keys::Of(tables),
                    &nodes,
                    &NoHooks,
                )
        };
        process.builder.set_rank(rank);
        process.builder.set_requests(self.ghost.commits.len() as u64);
        // A node learns of a new cluster version later than others, so both kinds of copy can meet.
        let is_behind = builders.rival == Some(node);
        process.builder.set_cluster_version(if is_behind { ClusterVersion::FLOOR } else { ClusterVersion::LATEST });
        process.builder.set_job_rights(JobRights::Unchecked);
        let task = process.builder.poll(now.mono, &host.published, &is_enforced)?;
        builders.last_ticket += 1;
        process.task = Some(builders.last_ticket);
        Some(task)
    }

    fn poll_builder(&mut self, node: NodeId) {
        let Some(task) = self.next_build_task(node) else { return };
        let builders = &self.programs.builders;
        let ticket = builders.last_ticket;
        let busy = builders
            .processes
            .iter()
            .filter(|(node, of)| of.task.is_some() && self.is_alive(**node, of.incarnation))
            .count();
        self.counters.add("programs: two builders at once", (busy > 1).into());
        self.counters.add("programs: build during a move", self.newest_cluster().metadata.moving.is_some().into());
        match task {
            BuildTask::List(list, body) => {
                self.list_for_builder(node, ticket, list, body);
                self.programs_after(2 * self.options.deadline, ProgramEvent::TaskLost(ticket));
            }
            BuildTask::Transact(bound) => {
                let attempt = Attempt::new(Purpose::Build, &[], &self.host(node).published);
                self.start_attempt(node, bound, attempt, Waiter::Builder(ticket));
            }
        }
    }

    pub(in crate::world) fn on_listed_for_builder(&mut self, ticket: u64, listed: Result<RangeRead, NotApplied>) {
        let has_rows = listed.iter().flat_map(|read| &read.parts).any(|part| part.data.is_some());
        self.counters.add("programs: build scouts by a range read", has_rows.into());
        self.end_build_task(ticket, listed.map_or(TaskResult::Failed, TaskResult::Listed));
    }

    pub(super) fn on_build_transacted(&mut self, ticket: u64, outcome: ClientOutcome) {
        let result = if let ClientOutcome::Applied { result, .. } = outcome {
            TaskResult::Executed(result)
        } else {
            TaskResult::Failed
        };
        self.end_build_task(ticket, result);
    }

    fn end_build_task(&mut self, ticket: u64, result: TaskResult) {
        let mut processes = self.programs.builders.processes.iter_mut();
        let Some((node, process)) = processes.find(|(_, process)| process.task == Some(ticket)) else { return };
        if result == TaskResult::Failed {
            self.counters.add("programs: build task failed", 1);
            if self.options.mutant == Some(Mutant::BuildNeverRetries) {
                return;
            }
        }
        process.task = None;
        process.builder.set_requests(self.ghost.commits.len() as u64);
        process.builder.on_result(self.nodes[node.0 as usize - 1].now(self.time).mono, result);
    }
}
