//! Connects the quorum and hardened tables to the nodes, the clocks, the network and Accord.
//!
//! [`Tables`] has the replicas and the verifying clients. The modules here add what needs Accord too: the coordinators of
//! clients' statements, conditions and the change of mode, with their workload and their checks.

mod clients;
mod copying;
mod ending;
mod episodes;
mod founding;
mod nodes;
mod registers;
mod rows;
#[cfg(all(test, feature = "mutants"))]
mod scripts;
mod statements;
mod transactions;
mod views;

pub(crate) use statements::ints;

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::hardened::{self, Output, Tables};
use crate::links::LinkFault;
use crate::network::Network;
use crate::options::{Options, TICK};
use protocol::{Epoch, NodeId};
use quorum::Outcome;
use std::collections::BTreeMap;

pub(super) enum TableEvent {
    /// An event of [`Tables`].
    Own(hardened::Event),
    /// A node answers the submission with this ticket.
    Answer(u64, Outcome),
    /// The nodes look at their links, and their copiers take a step.
    Poll,
    /// A statement that is held looks at its routes again.
    Resume(u64),
    /// The transaction with this ticket has had no answer, because its coordination was killed.
    Abandon(u64),
    /// The program that waits with this ticket has slept.
    Wake(u64),
    /// A client starts a statement.
    Client,
    /// A client changes the mode of `q.events`, unless that has begun.
    Alter,
    LoseDisk,
}

impl TableEvent {
    /// The node whose process handles the event.
    pub(super) fn node(&self) -> Option<NodeId> {
        if let Self::Own(event) = self { event.node() } else { None }
    }

    /// Whether it is part of the plan of the faults, which stands still during a hold.
    pub(super) fn is_planned(&self) -> bool {
        matches!(self, Self::Client | Self::Alter | Self::LoseDisk)
    }
}

/// What a mixed run has besides its [`Tables`].
pub(super) struct Mixed {
    seed: u64,
    /// A tape records no decision about the tables, so they draw from no stream that a replay leaves out.
    rng: Rng,
    network: Network,
    /// Each node's part above its quorum node. Empty until the tables exist.
    hosts: BTreeMap<NodeId, nodes::Host>,
    last_ticket: u64,
    /// What waits for each submission and transaction, with the node and the incarnation that have started it.
    waiters: BTreeMap<u64, (NodeId, u32, transactions::Waiter)>,
    statements: BTreeMap<u64, statements::Statement>,
    clients: clients::Clients,
    trap: transactions::Trap,
    /// The events of the tables so far. They never end by themselves, so they are no sign of a livelock.
    pub(super) events: u64,
    /// Set once the tables have been checked. Their events are then dropped, so that the queue can empty.
    is_over: bool,
}

impl Mixed {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        Self {
            seed,
            rng: stream(seed, 123),
            network: Network::new(stream(seed, 124), options),
            hosts: BTreeMap::new(),
            last_ticket: hardened::FIRST_TICKET,
            waiters: BTreeMap::new(),
            statements: BTreeMap::new(),
            clients: clients::Clients::default(),
            trap: transactions::Trap::default(),
            events: 0,
            is_over: false,
        }
    }

    fn ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }
}

impl World<'_> {
    pub(crate) fn add_tables(&mut self, mut tables: Tables) {
        tables.is_traced = self.trace.print.is_some();
        self.tables = Some(Box::new(tables));
    }

    pub(crate) fn tables(&self) -> &Tables {
        self.tables.as_ref().expect("the run has quorum or hardened tables")
    }

    /// Whether the tables share their nodes with Accord, and have not been stopped.
    pub(super) fn has_live_tables(&self) -> bool {
        !self.mixed.hosts.is_empty() && !self.mixed.is_over
    }

    /// Runs `work` on the tables at the current time, and performs its outputs.
    pub(crate) fn with_tables<T>(&mut self, work: impl FnOnce(&mut Tables) -> T) -> T {
        let mut tables = self.tables.take().expect("the run has tables, and their work does not nest");
        tables.time = self.time;
        if self.has_live_tables() {
            self.follow_nodes(&mut tables);
        }
        let result = work(&mut tables);
        if let Some(found) = tables.report.violations.first() {
            self.ghost.violate(crate::quorum_seeds::code_of(found.check), found.what.clone());
        }
        let outputs = std::mem::take(&mut tables.outputs);
        self.tables = Some(tables);
        for output in outputs {
            self.perform_output(output);
        }
        result
    }

    /// None of these calls the tables at once, so the outputs keep their order.
    fn perform_output(&mut self, output: Output) {
        match output {
            Output::Schedule(time, event) => self.at(time, Event::Tables(Box::new(TableEvent::Own(event)))),
            Output::Say(text) => self.trace.say(self.time, || text),
            Output::Send(from, to, epoch, bytes) => self.send_about_tables(from, to, epoch, &bytes),
            Output::Answer(ticket, outcome) => self.tables_after(0, TableEvent::Answer(ticket, outcome)),
            Output::Transact(node, ticket, keys, body) => self.write_for_batch_log(node, ticket, keys, body),
        }
    }

    fn tables_after(&mut self, ticks: u64, event: TableEvent) {
        self.after(ticks, Event::Tables(Box::new(event)));
    }

    fn send_about_tables(&mut self, from: NodeId, to: NodeId, epoch: Epoch, bytes: &[u8]) {
        let is_faulty = self.is_faulty_between(from, to);
        let deliveries = match self.link_fault(from, to) {
            _ if self.mixed.hosts[&from].handicaps.is_mute => Vec::new(),
            Some(LinkFault::Cut) => Vec::new(),
            Some(LinkFault::Held { release, copies }) => vec![release + 1 - self.time / TICK; copies as usize],
            None => self.mixed.network.plain_deliveries(&self.options, is_faulty),
        };
        for delay in deliveries {
            self.tables_after(delay, TableEvent::Own(hardened::Event::Message(from, to, epoch, bytes.to_vec())));
        }
    }

    pub(super) fn on_table_event(&mut self, event: TableEvent) {
        if self.mixed.is_over {
            return;
        }
        self.mixed.events += 1;
        match event {
            TableEvent::Own(event) => self.with_tables(|tables| tables.handle(event)),
            TableEvent::Answer(ticket, outcome) => self.on_submission_answered(ticket, outcome),
            TableEvent::Poll => self.poll_nodes(),
            TableEvent::Resume(id) => self.advance_statement(id),
            TableEvent::Abandon(ticket) => self.on_transacted(ticket, &protocol::ClientOutcome::Unknown),
            TableEvent::Wake(ticket) => self.wake_driven(ticket),
            TableEvent::Client => self.begin_any_statement(),
            TableEvent::Alter => self.alter_mode(),
            TableEvent::LoseDisk if self.is_faulty() => self.lose_some_disk(),
            TableEvent::LoseDisk => {}
        }
    }

    /// Handles events for up to `duration`, and returns whether `is_done` ended that.
    pub(crate) fn run_for_at_most(&mut self, duration: u64, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.time + duration;
        while self.ghost.violation.is_none() && self.time < end && !is_done(self) {
            assert!(!self.queue.is_empty(), "the ticks of the agents and the tables never end");
            self.take_next();
        }
        is_done(self)
    }
}
