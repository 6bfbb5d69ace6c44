//! Runs programs and the builds of views, while an operator creates and drops views and truncates their bases.
//!
//! T-FINISH: once the faults are over, every request gets a result and every build, job and fence ends.

mod builders;
mod claims;
mod crowds;
mod ledger;
#[cfg(all(test, feature = "mutants"))]
mod scripts;
mod sessions;

pub(super) use claims::Handle;
pub(super) use sessions::answer_of;

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::cql::programs::{Attempt, BASES, Catalog, KEYSPACE, oracle};
use crate::options::{Options, TICK};
use cql_txn::Bound;
use protocol::{ClientOutcome, NodeId, TxnKind};
use std::collections::BTreeMap;
use std::sync::Arc;

/// No burst starts while this many requests are open.
const SESSIONS_MAX: usize = 8;

/// Ticks after the faults within which all work must end, and between two checks of that.
const FINISH_TICKS: u64 = 120_000;
const POLL_TICKS: u64 = 200;

#[derive(Clone, Copy)]
pub(super) enum ProgramEvent {
    /// Some clients send their requests to one node.
    Burst,
    Operator,
    /// The next step of the workload of jobs.
    Ledger,
    PollBuilders,
    Claims(NodeId, claims::ClaimEvent),
    /// The session with this number starts its next transaction.
    Resume(u32),
    /// This operation has an answer, or will get none because its coordination was killed.
    Answered(u32),
    /// The same timeout for the task of a builder with this ticket.
    TaskLost(u64),
}

impl ProgramEvent {
    /// Whether it is part of the plan of the faults, which stands still during a hold.
    pub(super) fn is_planned(&self) -> bool {
        matches!(self, Self::Burst | Self::Operator | Self::Ledger)
    }
}

enum Waiter {
    Session(u32),
    Builder(u64),
    Ledger(ledger::Write),
}

pub(super) struct Programs {
    /// A tape records none of its decisions.
    rng: Rng,
    sessions: BTreeMap<u32, sessions::Session>,
    session_count: u32,
    builders: builders::Builders,
    claims: claims::ClaimHosts,
    ledger: ledger::Ledger,
    /// Whether T-TURN applies to new requests.
    checks_turns: bool,
    /// Both are by operation number.
    attempts: BTreeMap<u32, Attempt>,
    waiters: BTreeMap<u32, Waiter>,
}

impl Programs {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        let mut rng = stream(seed, 152);
        let builders = builders::Builders::draw(&mut rng);
        Self {
            rng,
            sessions: BTreeMap::new(),
            session_count: 0,
            builders,
            claims: claims::ClaimHosts::default(),
            ledger: ledger::Ledger::new(seed, options),
            checks_turns: false,
            attempts: BTreeMap::new(),
            waiters: BTreeMap::new(),
        }
    }
}

impl World<'_> {
    fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(self.founding().catalog.as_ref().expect("the run has programs"))
    }

    fn programs_after(&mut self, ticks: u64, event: ProgramEvent) {
        self.after(ticks, Event::Programs(event));
    }

    fn draw_coordinator(&mut self) -> NodeId {
        NodeId(1 + self.programs.rng.index(self.nodes.len()) as u32)
    }

    pub(super) fn begin_programs(&mut self) {
        if !self.options.has_programs || self.ghost.violation.is_some() {
            return;
        }
        self.counters.add("programs: seeds", 1);
        let catalog = self.catalog();
        self.trace.say(self.time, || format!("** the catalog is {}", catalog.text()));
        self.counters.add("programs: many keys", catalog.has_many_keys().into());
        self.counters.add("programs: composite keys", catalog.is_composite.into());
        // A slow build should last about as long with more or larger rows.
        if catalog.has_many_keys() || self.options.mix().is_some() {
            self.programs.builders.rate *= 50;
        } else if catalog.is_varied {
            self.programs.builders.rate *= 8;
        }
        let first_rows = catalog.draw_first_rows(&mut self.programs.rng);
        self.open_session(NodeId(1), first_rows, 0);
        for event in [ProgramEvent::Burst, ProgramEvent::Operator, ProgramEvent::PollBuilders] {
            self.programs_after(50, event);
        }
        if self.programs.ledger.is_on() {
            self.programs_after(1, ProgramEvent::Ledger);
        }
    }

    /// Runs builders in a cluster without clients, for the views that a restore builds again.
    pub(super) fn begin_builders(&mut self) {
        self.programs.builders.rate = u64::MAX;
        self.poll_builders();
    }

    /// Waits for those builds, and has `accordd check` compare all views with their bases.
    pub(super) fn check_restored_views(&mut self) {
        self.options.fault_end = 0;
        self.await_programs(Self::unfinished_programs);
        let members = self.founding().cluster.metadata.members.len();
        self.await_programs(|world| {
            let mut nodes = world.nodes.iter().zip(&world.hosts).take(members);
            let (node, _) =
                nodes.find(|(node, host)| !node.is_up || host.published.version < world.newest_schema().version)?;
            Some(("T-META", format!("{} does not serve the restored tables", node.id)))
        });
        self.run_last_check();
    }

    pub(super) fn on_program_event(&mut self, event: ProgramEvent) {
        match event {
            _ if self.changes.is_over => {}
            _ if event.is_planned() && !self.is_faulty() => {}
            ProgramEvent::Burst => self.send_burst(),
            ProgramEvent::Operator => self.change_views(),
            ProgramEvent::Ledger => self.step_ledger(),
            ProgramEvent::PollBuilders => self.poll_builders(),
            ProgramEvent::Claims(node, event) => self.on_claim_event(node, event),
            ProgramEvent::Resume(session) => self.resume_session(session),
            ProgramEvent::TaskLost(ticket) => self.on_build_transacted(ticket, ClientOutcome::Unknown),
            ProgramEvent::Answered(number) => {
                let Some(waiter) = self.programs.waiters.remove(&number) else { return };
                let outcome = self.answers.get(&number).cloned().unwrap_or(ClientOutcome::Unknown);
                match waiter {
                    Waiter::Session(session) => self.on_attempt_answered(session, outcome),
                    Waiter::Builder(ticket) => self.on_build_transacted(ticket, outcome),
                    Waiter::Ledger(write) => self.on_ledger_answered(write, outcome),
                }
            }
        }
    }

    fn send_burst(&mut self) {
        let pause = if self.programs.rng.percent(30) { 2 } else { self.programs.rng.below(450) };
        self.programs_after(pause, ProgramEvent::Burst);
        let node = self.draw_coordinator();
        if self.programs.sessions.len() >= SESSIONS_MAX || !self.node(node).is_up {
            return;
        }
        if self.programs.rng.percent(crowds::FAULTY_PERCENT) {
            return self.send_crowd();
        }
        if self.options.has_bundles && self.programs.rng.percent(10) {
            for _ in 0..4 {
                let request = self.catalog().draw_insert(&mut self.programs.rng);
                self.open_session(node, request, 0);
            }
            return;
        }
        let schema = Arc::clone(&self.host(node).published);
        for _ in 0..[1, 1, 2, 4][self.programs.rng.index(4)] {
            let request = self.catalog().draw_request(&mut self.programs.rng, &schema);
            let delay = if self.programs.rng.percent(15) { self.programs.rng.below(1200) } else { 0 };
            self.open_session(node, request, delay);
        }
    }

    fn change_views(&mut self) {
        let pause = self.programs.rng.below(800);
        self.programs_after(pause, ProgramEvent::Operator);
        let node = self.draw_coordinator();
        if self.node(node).is_up {
            let text = self.catalog().draw_ddl(&mut self.programs.rng);
            self.counters.add("programs: TRUNCATE sent", text.starts_with("TRUNCATE").into());
            self.run_ddl(node, &text);
        }
        // A mixed run plans its own losses.
        if self.programs.rng.percent(5) && self.options.mix().is_none() {
            self.lose_some_disk();
        }
    }

    /// Starts `bound` as an operation of the history, so that its outcome is looked up if it stays unknown.
    fn start_attempt(&mut self, node: NodeId, bound: Bound, attempt: Attempt, waiter: Waiter) {
        let attempt = Attempt {
            keys: bound.keys.clone(),
            is_write: bound.kind == TxnKind::Write,
            commits_before: self.ghost.commits.len(),
            ..attempt
        };
        self.is_next_near = attempt.is_near;
        let number = self.begin_body(node, (bound.kind, bound.keys, bound.body));
        self.trace.say(self.time, || format!("** op {number} runs {}", attempt.text()));
        self.programs.attempts.insert(number, attempt);
        self.programs.waiters.insert(number, waiter);
        self.programs_after(self.options.deadline + POLL_TICKS, ProgramEvent::Answered(number));
    }

    /// Passes on the answer that operation `number` has just got, if it is an attempt.
    pub(super) fn notify_programs(&mut self, number: u32) {
        if self.programs.attempts.contains_key(&number) {
            // Its result holds no lists.
            self.workload.ops[number as usize].reads.clear();
            self.programs_after(0, ProgramEvent::Answered(number));
        }
    }

    fn unfinished_programs(&self) -> Option<(&'static str, String)> {
        if let Some(session) = self.programs.sessions.values().next() {
            return Some(("T-FINISH", format!("`{}` has no result", session.text())));
        }
        if let Some((.., name, job)) = self.newest_schema().jobs().find(|(.., job)| job.state.is_active()) {
            return Some(("T-FINISH", format!("the job {name} is {job:?}")));
        }
        let mut tables = self.newest_schema().tables();
        let (_, view) = tables.find(|(_, table)| table.build().is_active() || table.fence().is_some())?;
        Some(("T-FINISH", format!("{} is at {:?}, with the fence {:?}", view.name, view.build(), view.fence())))
    }

    fn await_programs(&mut self, unfinished: impl Fn(&Self) -> Option<(&'static str, String)>) {
        let deadline = self.time + FINISH_TICKS * TICK;
        while let Some((checker, why)) = unfinished(self).filter(|_| self.ghost.violation.is_none()) {
            if self.time > deadline {
                return self.ghost.violate(checker, format!("{why}, long after the last fault"));
            }
            self.run_until(self.time + POLL_TICKS * TICK);
        }
    }

    /// Waits for the requests and the builds, and until all replicas have the rows of the committed writes.
    pub(super) fn finish_programs(&mut self) {
        if !self.options.has_programs {
            return;
        }
        if self.options.has_moves() {
            self.await_stable();
        }
        self.check_turns();
        self.await_programs(|world| {
            // A restore may add a table to the keyspace, whose rows are no transaction's writes.
            let is_own = |table: &&cql_txn::Table| BASES.iter().any(|base| table.name.starts_with(base));
            let tables = || world.newest_schema().keyspaces[KEYSPACE].tables.values().filter(is_own);
            let divergent = || tables().find_map(|table| world.divergent_partition(table.id));
            world.unfinished_programs().or_else(|| Some(("T-CONV", divergent().or_else(|| world.divergent_ledger())?)))
        });
        self.programs.builders.stop();
    }

    /// A statement of the operator that was still in flight may have begun a build after [`Self::finish_programs`].
    pub(super) fn finish_late_builds(&mut self) {
        while self.options.has_programs && self.ghost.violation.is_none() && self.unfinished_programs().is_some() {
            self.programs.builders.resume();
            self.poll_builders();
            self.finish_programs();
            self.await_stable();
        }
    }

    pub(super) fn judge_programs(&mut self) {
        if !self.options.has_programs || self.ghost.violation.is_some() {
            return;
        }
        self.check_views_of_tables();
        if self.programs.ledger.is_on() {
            self.judge_ledger();
        }
        let case = oracle::Case {
            catalog: &self.catalog(),
            first_schema: &Arc::clone(&self.founding().schema),
            attempts: &self.programs.attempts,
            ops: &self.workload.ops,
            ids: &self.ids,
            answers: &self.answers,
        };
        if let Err((checker, verdict)) = oracle::judge(&case, &self.ghost, &mut self.counters) {
            self.ghost.violate(checker, verdict);
        }
    }
}
