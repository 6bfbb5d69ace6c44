//! A simulated cluster controlled by a test, which can hold, drop and duplicate messages, restart nodes and advance
//! time.
//!
//! It uses the same state machines and checkers as a random run. The script replaces only the random choices.

mod backups;
mod clocks;
mod journal;
mod snapshots;

use crate::checker::Rng;
use crate::layout::Layout;
use crate::list_append::{observations, stored_list};
use crate::options::{Generator, Options, Overrides, TICK};
use crate::report::{Counters, Violation};
use crate::world::{RebuildProcess, World};
use coordinator::{CatchUpStatus, CoordinatorInput};
use protocol::message::Message;
use protocol::{Ballot, ClientOutcome, Command, Mutant, NodeId, Participants, ProgressCheck, Scope, TxnId};
use std::sync::Arc;

/// What a script does to a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ruling {
    /// Delivers the message.
    Pass,
    /// Drops the message.
    Drop,
    /// Holds the message until it is released.
    Hold,
    /// Delivers several copies of the message.
    Repeat {
        /// Number of copies.
        copies: u32,
        /// Ticks until the first copy arrives.
        first: u64,
        /// Ticks between the copies.
        apart: u64,
    },
}

/// A sent message, whether or not it was delivered.
#[derive(Clone, Debug)]
pub struct Sent {
    /// The send time, in ticks.
    pub at: u64,
    /// The sender.
    pub from: NodeId,
    /// The recipient.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

pub(crate) type Rule = Box<dyn FnMut(NodeId, NodeId, &Message) -> Ruling>;

/// The configuration of a scripted cluster.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Nodes and shards.
    pub layout: Layout,
    /// Makes the first nodes the electorate of a layout with one shard.
    pub electors: Option<u32>,
    /// Stores per node.
    pub store_count: u16,
    /// The most workers of a node. With several, a node's messages to itself bypass the script's rule.
    pub workers: u16,
    /// Omits durable transactions from deps.
    pub is_elided: bool,
    /// Evicts finished commands from memory.
    pub is_evicted: bool,
    /// Sends Stable only to the replicas that serve the read.
    pub is_thrifty: bool,
    /// Enables the fast path.
    pub is_fast: bool,
    /// Enables the privileged-coordinator fast path.
    pub is_privileged: bool,
    /// A coordinator runs one transaction per key at a time, and bundles those that have waited for it.
    pub has_bundles: bool,
    /// Whether load shedding starts at a backlog of two or three transactions.
    pub sheds: bool,
    /// Whether replicas capture all writes.
    pub has_feed: bool,
    /// Ticks after which a PreAccept is refused as expired.
    pub expire: u64,
    /// Ticks before a transaction's first progress check.
    pub progress: u64,
    /// Ticks after which a vote or read counts as slow. Unanswered requests are resent after 1.5 times this.
    pub timeout: u64,
    /// Ticks after which a client is told that the outcome is unknown.
    pub deadline: u64,
    /// A bug to inject, to verify that the script's assertions can fail.
    pub mutant: Option<Mutant>,
    /// Prints every event to standard error.
    pub is_traced: bool,
}

impl Default for Setting {
    fn default() -> Self {
        Self {
            layout: Layout::Three,
            electors: None,
            store_count: 2,
            workers: 1,
            is_elided: true,
            is_evicted: true,
            is_thrifty: true,
            is_fast: true,
            is_privileged: false,
            has_bundles: false,
            sheds: false,
            has_feed: false,
            expire: 1 << 40,
            progress: 500,
            timeout: 50,
            deadline: 1500,
            mutant: None,
            is_traced: false,
        }
    }
}

/// A scripted cluster. One tick is one millisecond of virtual time.
pub struct Script {
    world: World<'static>,
    rebuild: Option<RebuildProcess>,
}

impl Setting {
    /// The options for a run without random faults or clients.
    pub(crate) fn options(&self) -> Options {
        let overrides = Overrides {
            generator: Some(Generator::Calm),
            layout: Some(self.layout),
            mutant: self.mutant,
            ..Overrides::default()
        };
        let drawn = Options::draw(&mut Rng::from_seed(7), &overrides);
        let topology = self.electors.map(|count| Arc::new(self.layout.with_electors(count)));
        Options {
            topology: topology.unwrap_or_else(|| Arc::clone(&drawn.topology)),
            store_count: self.store_count,
            workers: self.workers,
            is_batched: self.has_bundles,
            txn_count: 0,
            client_count: 0,
            keys: 0b1111,
            base: 1,
            sync: 0,
            skew: 0,
            period: 20,
            lag: 200,
            timeout: self.timeout,
            expire: self.expire,
            progress: self.progress,
            deadline: self.deadline,
            is_medium: true,
            is_fast: self.is_fast,
            is_privileged: self.is_privileged,
            is_elided: self.is_elided,
            is_evicted: self.is_evicted,
            is_thrifty: self.is_thrifty,
            is_eager: false,
            is_ephemeral: true,
            has_bundles: self.has_bundles,
            has_wide_bundles: false,
            sheds: self.sheds,
            has_feed: self.has_feed,
            key_in_flight_max: self.has_bundles.into(),
            ..drawn
        }
    }
}

impl Script {
    /// Creates an idle cluster.
    pub fn new(setting: Setting) -> Self {
        let print: Option<&'static mut dyn FnMut(&str)> =
            if setting.is_traced { Some(Box::leak(Box::new(|line: &str| eprintln!("{line}")))) } else { None };
        let mut world = World::new(7, setting.options(), print);
        world.sent = Some(Vec::new());
        Self { world, rebuild: None }
    }

    /// Tells `node` its round trip to each of the `peers`, in ticks. The links stay as they are.
    pub fn set_distances(&mut self, node: u32, peers: &[(u32, u64)]) {
        let distances = peers.iter().map(|(peer, ticks)| (NodeId(*peer), protocol::Micros::from_millis(*ticks)));
        self.world.set_distances(NodeId(node), protocol::Distances::new(distances));
    }

    /// Applies `rule` to every message from now on.
    pub fn rule(&mut self, rule: impl FnMut(NodeId, NodeId, &Message) -> Ruling + 'static) {
        self.world.network.rule = Some(Box::new(rule));
    }

    /// Removes the rule and delivers all held messages.
    pub fn release(&mut self) {
        self.world.network.rule = None;
        self.release_where(|_, _, _| true);
    }

    /// Delivers the held messages that match `which`. The rule stays in force.
    pub fn release_where(&mut self, which: impl Fn(NodeId, NodeId, &Message) -> bool) {
        self.world.release_held(which);
    }

    /// Drops all held messages.
    pub fn drop_held(&mut self) {
        self.world.network.held.clear();
    }

    /// Starts a transaction at `node` and returns its number. `reads` and `appends` are bit sets of keys.
    pub fn begin(&mut self, node: u32, reads: u8, appends: u8) -> u32 {
        self.world.begin_scripted(NodeId(node), reads, appends)
    }

    /// Adds the client of [`Self::draft`], with a clock that is `ticks` ahead.
    pub fn add_client(&mut self, driver: crate::Driver, ticks: i64) {
        self.world.add_scripted_client(driver, ticks);
    }

    /// Lets the script's only driver take a timestamp for a write to one cell of each of the `keys`. Returns the write.
    pub fn draft(&mut self, driver: crate::Driver, keys: u8, change: protocol::stamp::Change) -> usize {
        self.world.draft_scripted(driver, keys, change)
    }

    /// Starts an attempt of a drafted write at `node`, and returns its number.
    pub fn attempt(&mut self, write: usize, node: u32) -> u32 {
        self.world.attempt_scripted(write, NodeId(node))
    }

    /// Sends an attempt of a drafted write to `node`, where it waits for [`Self::read_attempt`].
    pub fn send_attempt(&mut self, write: usize, node: u32) -> usize {
        self.world.send_scripted(write, NodeId(node))
    }

    /// Starts an attempt that has been sent, and returns its number.
    pub fn read_attempt(&mut self, attempt: usize) -> u32 {
        self.world.read_scripted(attempt)
    }

    /// Starts an ephemeral read of one key and returns its number.
    pub fn read(&mut self, node: u32, key: u32) -> u32 {
        self.world.begin_ephemeral_read(NodeId(node), key)
    }

    /// Starts a range read of the first `most` keys. [`Self::finish`] checks its result.
    pub fn read_range(&mut self, node: u32, most: u32) {
        let range = protocol::Range::whole(self.world.options.group());
        let list =
            protocol::message::ListKeys { range, table: crate::list_append::table(), after: None, most, index: None };
        self.world.read_range(NodeId(node), list);
    }

    /// Like [`Self::read_range`], through an index that lists every key.
    pub fn read_by_index(&mut self, node: u32) {
        use protocol::message::{IndexLookup, ListKeys};
        let table = crate::list_append::table();
        let index = IndexLookup { id: table, definition: Default::default(), start: Default::default(), end: None };
        let range = protocol::Range::whole(self.world.options.group());
        self.world.read_range(NodeId(node), ListKeys { range, table, after: None, most: 8, index: Some(index) });
    }

    /// Delivers a message built by the test. The reply goes to `from`.
    pub fn deliver(&mut self, from: u32, to: u32, message: Message) {
        self.world.deliver_soon(NodeId(from), NodeId(to), message);
    }

    /// Starts a progress check at `node`. If the node does not know the transaction, it is given only the keys.
    pub fn progress_check(&mut self, node: u32, number: u32) {
        let Some(txn_id) = self.txn_id(number) else { return };
        let known = self.commands(node, number).into_iter().find(|command| command.route().is_some());
        let route = self.world.ghost.txns.get(&txn_id).and_then(|txn| txn.route.as_ref());
        let keys = route.map(|route| Participants::of_keys(route.keys().to_vec()));
        let Some(scope) = known.as_ref().and_then(|command| command.scope().cloned()).or(keys.map(Scope::Part)) else {
            return;
        };
        let txn = known.and_then(|command| command.txn().cloned());
        self.world.input_scripted(
            NodeId(node),
            CoordinatorInput::ProgressCheck(ProgressCheck {
                txn_id,
                scope,
                txn,
                attempt: 0,
                is_early: false,
                is_for_peers: false,
            }),
        );
    }

    /// Starts a sync point for the replica sets in which `node` has the lowest id.
    pub fn sync_point(&mut self, node: u32) {
        self.world.input_scripted(NodeId(node), CoordinatorInput::SyncPoint);
    }

    /// Starts to read the feed through `node`, up to its clock. The counter "feed change" counts the results.
    pub fn read_feed(&mut self, node: u32) {
        self.world.read_feed(NodeId(node));
    }

    /// Gives `node` one catch-up tick.
    pub fn catch_up(&mut self, node: u32) {
        self.world.input_scripted(NodeId(node), CoordinatorInput::CatchUp);
    }

    /// The catch-up status that `node` reports.
    pub fn catch_up_status(&self, node: u32) -> CatchUpStatus {
        self.world.nodes[node as usize - 1].workers[0].coordinator.catch_up_status()
    }

    /// Number of transactions in the progress logs of `node`.
    pub fn watched_count(&self, node: u32) -> usize {
        self.world.nodes[node as usize - 1].stores.iter().map(|store| store.machine.watched_count()).sum()
    }

    /// Number of commands that `node` holds in memory.
    pub fn command_count(&self, node: u32) -> usize {
        self.world.nodes[node as usize - 1].stores.iter().map(|store| store.machine.command_count()).sum()
    }

    /// Runs until no events remain.
    pub fn run(&mut self) {
        self.world.run();
    }

    /// Runs for `ticks` of virtual time.
    pub fn run_for(&mut self, ticks: u64) {
        self.world.run_until(self.world.time + ticks * TICK);
    }

    /// Kills a node, losing its unsynced journal records.
    pub fn kill(&mut self, node: u32) {
        self.cut_power(node, 0);
    }

    /// Kills a node. Bit `n` of `written` tells whether its `n`th unsynced journal record reached the disk.
    pub fn cut_power(&mut self, node: u32, written: u64) {
        self.world.cut_power(NodeId(node), written);
    }

    /// Restarts a killed node from its journal.
    pub fn start(&mut self, node: u32) {
        self.world.restart(NodeId(node));
    }

    /// Kills a node and deletes its data.
    pub fn lose_disk(&mut self, node: u32) {
        self.world.lose_disk(NodeId(node));
    }

    /// Starts to rebuild a lost node, with a clock that is off by `ticks`.
    pub fn start_rebuild(&mut self, node: u32, ticks: i64) {
        self.rebuild = Some(self.world.start_rebuild(NodeId(node), ticks * TICK as i64));
    }

    /// Runs until the rebuild has ended and its node has started. Returns the number of shards whose rows are lost.
    ///
    /// # Errors
    /// What the rebuild still waits for after `ticks`.
    ///
    /// # Panics
    /// If no rebuild is running.
    pub fn run_rebuild(&mut self, ticks: u64) -> Result<usize, String> {
        let mut process = self.rebuild.take().expect("a rebuild has been started");
        let end = self.world.time + ticks * TICK;
        while self.world.time < end && self.violation().is_none() {
            if let Some(lost) = self.world.step_rebuild(&mut process) {
                return Ok(lost.len());
            }
        }
        let waiting = process.waiting(self.world.time);
        self.rebuild = Some(process);
        Err(self.violation().map_or(waiting, |violation| violation.verdict.clone()))
    }

    /// Blocks or unblocks the journal syncs of `node`.
    pub fn stall_syncs(&mut self, node: u32, is_stalled: bool) {
        self.world.stall_syncs(NodeId(node), is_stalled);
    }

    /// Shifts the wall clock of `node` by `ticks` from now on, back if negative.
    pub fn shift_clock(&mut self, node: u32, ticks: i64) {
        self.world.shift_clock(NodeId(node), ticks * TICK as i64);
    }

    /// Drops the original coordination of transaction `number`, as a crash would.
    pub fn kill_coordination(&mut self, number: u32) {
        if let Some(id) = self.txn_id(number) {
            self.world.kill_coordination(id.node(), protocol::bundle::split_id(id).0, Ballot::ZERO);
        }
    }

    /// Asks `node` for the outcome of transaction `number`. A definite one becomes its [`Self::answer`].
    pub fn look_up(&mut self, node: u32, number: u32) {
        self.world.ask_at(NodeId(node), number);
    }

    /// The id assigned to transaction `number`.
    pub fn txn_id(&self, number: u32) -> Option<TxnId> {
        self.world.ids.get(&number).copied()
    }

    /// The outcome that the client received, if any.
    pub fn answer(&self, number: u32) -> Option<ClientOutcome> {
        self.world.answers.get(&number).cloned()
    }

    /// Whether the client was told that the transaction was applied.
    pub fn is_applied(&self, number: u32) -> bool {
        matches!(self.answer(number), Some(ClientOutcome::Applied { .. }))
    }

    /// The lists that an acknowledged transaction read, by key.
    pub fn reads(&self, number: u32) -> Option<Vec<(u32, Vec<u32>)>> {
        match self.world.answers.get(&number)? {
            ClientOutcome::Applied { result, .. } => Some(observations(result)),
            _ => None,
        }
    }

    /// Every message sent so far, in order.
    pub fn sent(&self) -> &[Sent] {
        self.world.sent.as_deref().unwrap_or_default()
    }

    /// The transaction's command at each store of `node` that has it in memory.
    pub fn commands(&self, node: u32, number: u32) -> Vec<Command> {
        let Some(id) = self.txn_id(number) else { return Vec::new() };
        let stores = &self.world.nodes[node as usize - 1].stores;
        stores.iter().filter_map(|store| store.machine.command(id).cloned()).collect()
    }

    /// The list `node` has stored for `key`.
    pub fn list(&self, node: u32, key: u32) -> Vec<u32> {
        let options = &self.world.options;
        let routed = crate::list_append::key_of(key, options);
        let store = options.slices().store_of(routed.routing);
        stored_list(&self.world.nodes[node as usize - 1].stores[usize::from(store.0)].rows.partition(&routed))
    }

    /// The event counters of the run.
    pub fn counters(&self) -> &Counters {
        &self.world.counters
    }

    /// Virtual time in ticks.
    pub fn now(&self) -> u64 {
        self.world.time / TICK
    }

    /// The violation that the checkers have found, if any.
    pub fn violation(&self) -> Option<&Violation> {
        self.world.ghost.violation.as_ref()
    }

    /// Releases all messages, starts all nodes, reads every key, and runs the final checks of a random run.
    ///
    /// # Panics
    /// If a checker has found a violation.
    pub fn finish(mut self) {
        self.release();
        for node in 1..=self.world.nodes.len() as u32 {
            if !self.world.nodes[node as usize - 1].is_up {
                self.start(node);
            }
        }
        self.run();
        if self.world.ghost.violation.is_none() {
            self.world.close();
        }
        if let Some(violation) = &self.world.ghost.violation {
            panic!("{}: {}", violation.checker, violation.verdict);
        }
    }
}
