//! Starts the submissions and the transactions of a node's statements, conditions, batch log and copier, and passes
//! each outcome back.

use super::views::Driven;
use super::{TableEvent, World};
use cql_txn::program::Program;
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, ClientOutcome, Key, NodeId, NotApplied, TxnKind};
use quorum::conditions::{self, Verdict};
use quorum::mode_change::TaskResult;
use quorum::statement::Part;
use quorum::{Done, Input, Outcome, Submission};

/// The kind, the keys and the body of a transaction.
pub(super) type Txn = (TxnKind, Vec<Key>, Blob);

pub(super) enum Waiter {
    Copier,
    /// A statement, with the part of its leg if that runs a plan with quorums.
    Statement(u64, Option<Part>),
    /// The node's conditions, with their ticket.
    Conditions(u64),
    /// Its batch log, likewise.
    BatchLog(u64),
    Program(Box<Driven>),
}

/// What a script does to transactions before they reach Accord.
#[derive(Default)]
pub(super) struct Trap {
    /// Makes the next transaction that copies rows wait in `held`.
    pub(super) holds_copy: bool,
    /// With its coordinator and its ticket.
    pub(super) held: Option<(NodeId, u64, Txn)>,
    /// Makes every transaction fail.
    pub(super) refuses: bool,
}

impl World<'_> {
    pub(super) fn wait(&mut self, node: NodeId, waiter: Waiter) -> u64 {
        let ticket = self.mixed.ticket();
        let incarnation = self.node(node).incarnation;
        self.mixed.waiters.insert(ticket, (node, incarnation, waiter));
        ticket
    }

    /// `None` if the ticket has had its answer, or its process has ended.
    pub(super) fn take_waiter(&mut self, ticket: u64) -> Option<(NodeId, Waiter)> {
        let (node, incarnation, waiter) = self.mixed.waiters.remove(&ticket)?;
        (self.is_alive(node, incarnation) && self.has_live_tables()).then_some((node, waiter))
    }

    pub(super) fn submit(&mut self, node: NodeId, submission: Submission, waiter: Waiter) {
        let ticket = self.wait(node, waiter);
        self.with_tables(|tables| tables.give(node, Input::Submit(ticket, submission)));
    }

    pub(super) fn on_submission_answered(&mut self, ticket: u64, outcome: Outcome) {
        assert!(self.mixed.waiters.contains_key(&ticket), "a submission is answered once");
        let Some((node, waiter)) = self.take_waiter(ticket) else { return };
        match (waiter, outcome) {
            (Waiter::Statement(id, part), outcome) => self.on_quorum_outcome(id, part, outcome),
            (Waiter::Conditions(own), outcome) => self.give_conditions(node, conditions::Input::Outcome(own, outcome)),
            (Waiter::Copier, Outcome::Page(page)) => self.on_task_result(node, TaskResult::Page(page)),
            (Waiter::Copier, other) => self.on_task_result(node, TaskResult::Failed(format!("{other:?}"))),
            (Waiter::Program(_), _) => unreachable!("a program runs only transactions"),
            (Waiter::BatchLog(_), _) => unreachable!("the batch log is part of the node"),
        }
    }

    pub(super) fn transact(&mut self, node: NodeId, txn: Txn, waiter: Waiter) {
        let (kind, keys, body) = &txn;
        if self.options.has_programs
            && *kind == TxnKind::Write
            && let Some(process) = self.process(node)
            && let Some(program) = Program::around(keys, body, &process.schema).expect("the views are valid")
        {
            self.counters.add("programs: write of the batch log", matches!(waiter, Waiter::BatchLog(_)).into());
            return self.drive(node, program, waiter);
        }
        let ticket = self.wait(node, waiter);
        // The guard is the only key of a transaction that copies nothing.
        if body.kind == cql_txn::BodyKind::ModeCopy.tag()
            && keys.len() > 1
            && std::mem::take(&mut self.mixed.trap.holds_copy)
        {
            self.mixed.trap.held = Some((node, ticket, txn));
        } else if self.mixed.trap.refuses {
            self.tables_after(1, TableEvent::Abandon(ticket));
        } else {
            self.coordinate(node, ticket, txn);
        }
    }

    /// A real coordination ends only with its process. A simulated one may be killed alone.
    pub(super) fn coordinate(&mut self, node: NodeId, ticket: u64, txn: Txn) {
        self.start_for_tables(node, ticket, txn);
        self.tables_after(2 * self.options.deadline, TableEvent::Abandon(ticket));
    }

    pub(super) fn write_for_batch_log(&mut self, node: NodeId, ticket: u64, keys: Vec<Key>, body: Blob) {
        self.counters.add("writes of logged batches through Accord", 1);
        self.transact(node, (TxnKind::Write, keys, body), Waiter::BatchLog(ticket));
    }

    pub(in crate::world) fn on_transacted(&mut self, ticket: u64, outcome: &ClientOutcome) {
        let Some((node, waiter)) = self.take_waiter(ticket) else { return };
        let result = if let ClientOutcome::Applied { result, .. } = outcome { Some(result.clone()) } else { None };
        match waiter {
            Waiter::Statement(id, _) => self.on_accord_outcome(id, outcome),
            Waiter::Program(driven) => self.on_driven_answered(node, driven, outcome),
            Waiter::Conditions(own) => {
                let verdict = match outcome {
                    ClientOutcome::NotApplied(NotApplied::Invalidated) => Verdict::Invalidated,
                    ClientOutcome::NotApplied(why) => {
                        Verdict::Refused(conditions::Error::Overloaded(format!("{why:?}")))
                    }
                    _ => result.map_or(Verdict::Unknown, Verdict::Executed),
                };
                self.give_conditions(node, conditions::Input::Verdict(own, verdict));
            }
            Waiter::BatchLog(own) => {
                let done = if result.as_ref().is_some_and(is_void) { Done::Stored } else { Done::Refused };
                self.with_tables(|tables| tables.give(node, Input::Done(own, done)));
            }
            Waiter::Copier => {
                let result = match outcome {
                    ClientOutcome::NotApplied(why) => TaskResult::Failed(format!("{why:?}")),
                    _ => result.map_or(TaskResult::Unknown, TaskResult::Executed),
                };
                self.on_task_result(node, result);
            }
        }
    }

    pub(super) fn list_through_accord(&mut self, node: NodeId, list: ListKeys, waiter: Waiter) {
        let ticket = self.wait(node, waiter);
        self.list_for_tables(node, ticket, list);
        self.tables_after(2 * self.options.deadline, TableEvent::Abandon(ticket));
    }

    pub(in crate::world) fn on_listed_for_tables(&mut self, ticket: u64, listed: Result<RangeRead, NotApplied>) {
        let read = match listed {
            Ok(read) => read,
            Err(why) => return self.on_transacted(ticket, &ClientOutcome::NotApplied(why)),
        };
        match self.take_waiter(ticket) {
            Some((_, Waiter::Statement(id, _))) => self.on_accord_listing(id, read),
            Some((node, _)) => self.on_task_result(node, TaskResult::Listed(read.into())),
            None => {}
        }
    }
}

pub(super) fn is_void(result: &Blob) -> bool {
    cql_txn::decode_result(result).is_ok_and(|result| result.outcome == cql_txn::Outcome::Void)
}
