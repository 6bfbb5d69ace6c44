//! The actor that steps the state machine and performs its effects.

use super::side_store::{EVIDENCE_PER_CULPRIT, SideStore};
use super::store::Store;
use super::{QuorumService, QuorumSetup, completeness, policy_file};
use crate::Error;
use crate::Fatal;
use crate::peers::links::Links;
use actix::{Actor, Addr, AsyncContext, Context, Handler, Message};
use arc_swap::ArcSwap;
use cql_txn::{Schema, Storage};
use journal::Durable;
use protocol::{Budget, ClusterVersion, Micros, NodeSet, Now, TableId, Tell, Topology};
use quorum::hardened::Policy;
use quorum::{Done, Effect, Evidence, Input, Node};
use row_store::JobResult;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// The directories of the two stores, by [`store_of`].
const DIRS: [&str; 2] = ["quorum", "hardened"];

const BUSY_TICK: Duration = Duration::from_millis(10);
const IDLE_TICK: Duration = Duration::from_secs(1);

/// After a store could not be created, the next attempt waits this long.
const OPEN_PAUSE: Micros = Micros::from_secs(5);

/// The interval at which the node logs what a refill or a move waits for.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

fn store_of(table: TableId) -> usize {
    usize::from(Storage::is_hardened(table))
}

/// What another thread reports, with the index of its store.
pub(super) enum Event {
    Input(Input),
    Durable(Durable),
    Jobs(Vec<JobResult>),
    Flushed(Result<(), row_store::Error>),
    /// The stored evidence.
    Evidence(Vec<Evidence>),
    Failed(String),
}

/// The inbox has inputs.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Wake;

/// Closes the stores and stops the actor.
#[derive(Message)]
#[rtype(result = "Result<(), String>")]
pub(super) struct Close;

pub(super) struct QuorumActor {
    pub(super) setup: QuorumSetup,
    service: Rc<QuorumService>,
    pub(super) machine: Node,
    links: Links,
    live: NodeSet,
    /// The connected peers whose builds do not support cluster version 3.
    older: NodeSet,
    /// The schema that Accord stores, and the version that the machine has.
    schema: Option<(Arc<ArcSwap<Schema>>, Option<u64>)>,
    pub(super) stores: [Option<Store>; 2],
    /// Whether each store may lack acknowledged writes.
    pub(super) is_incomplete: [bool; 2],
    /// The journal position after a store's refill, until the store is marked as complete.
    refilled_at: [Option<u64>; 2],
    /// The journal positions that are recorded beside the stores.
    recorded: [u64; 2],
    open_after: Micros,
    side: SideStore,
    address: Addr<Self>,
    fatal: Fatal,
    inputs: Vec<Input>,
    buffer: Vec<u8>,
    is_tick_due: bool,
    budget: Budget,
    /// After a failure or [`Close`], nothing may be acknowledged.
    pub(super) is_stopped: bool,
}

/// The state machine, with the stored policy if that is valid.
fn new_machine(setup: &QuorumSetup, topology: &Arc<Topology>, is_incomplete: [bool; 2]) -> Result<Node, Error> {
    let config = setup.machine_config(Arc::clone(topology), is_incomplete)?;
    let path = policy_file::path(&setup.data_dir);
    let stored =
        policy_file::read(&setup.data_dir).map_err(|error| Error::Failed(format!("{}: {error}", path.display())))?;
    let machine = Node::new(config.clone(), stored.as_deref()).or_else(|why| {
        warn!("{}: {why}; this node serves no hardened table until it has a valid policy", path.display());
        Node::new(config, None)
    });
    machine.map_err(|why| Error::Failed(why.to_owned()))
}

impl QuorumActor {
    pub(super) fn new(
        setup: QuorumSetup,
        service: Rc<QuorumService>,
        (links, schema, topology): (Links, Option<Arc<ArcSwap<Schema>>>, Arc<Topology>),
        address: Addr<Self>,
        fatal: Fatal,
    ) -> Result<Self, Error> {
        let is_incomplete = DIRS.map(|name| completeness::is_incomplete(&setup.data_dir.join(name)));
        let mut actor = Self {
            machine: new_machine(&setup, &topology, is_incomplete)?,
            side: SideStore::new(&setup, address.clone()),
            setup,
            service,
            links,
            live: NodeSet::new(),
            older: NodeSet::new(),
            schema: schema.map(|schema| (schema, None)),
            stores: [None, None],
            is_incomplete,
            refilled_at: [None, None],
            recorded: [0, 0],
            open_after: Micros(0),
            address,
            fatal,
            inputs: Vec::new(),
            buffer: Vec::new(),
            is_tick_due: false,
            budget: Budget::default(),
            is_stopped: false,
        };
        // The replay of the journal merges by the policy.
        actor.setup.policy.store(actor.machine.policy().cloned());
        for (index, name) in DIRS.iter().enumerate().skip(usize::from(actor.schema.is_none())) {
            let dir = actor.setup.data_dir.join(name);
            if completeness::has_store(&dir) {
                let advice =
                    "if it is damaged, move it away and start the node, which refills it from the other replicas";
                actor.open(index).map_err(|why| Error::Failed(format!("{}: {why}; {advice}", dir.display())))?;
            }
        }
        // Only an open store shows that it is an old copy.
        if actor.is_incomplete != is_incomplete {
            actor.machine = new_machine(&actor.setup, &topology, actor.is_incomplete)?;
        }
        if let Some(policy) = actor.machine.policy() {
            actor.publish(policy);
        }
        actor.publish_waits();
        Ok(actor)
    }

    fn open(&mut self, index: usize) -> Result<(), String> {
        let dir = self.setup.data_dir.join(DIRS[index]);
        let is_stored = completeness::has_store(&dir);
        if self.is_incomplete[index] {
            completeness::mark_refilling(&dir).map_err(|error| error.to_string())?;
        }
        let store = Store::open(&self.setup, &dir, index, self.address.clone())?;
        if is_stored && completeness::is_old_copy(&dir, store.journal_ends().0) {
            warn!("{} lacks writes that this node has stored, like an old copy; the node refills it", dir.display());
            completeness::mark_refilling(&dir).map_err(|error| error.to_string())?;
            self.is_incomplete[index] = true;
        }
        completeness::mark_used(&dir).map_err(|error| error.to_string())?;
        self.stores[index] = Some(store);
        self.drop_tables();
        Ok(())
    }

    /// The store of `table`, which is created on first use. Refuses the ticket if that fails.
    pub(super) fn store(&mut self, table: TableId, ticket: u64, now: Now) -> Option<(&mut Store, &mut Vec<Input>)> {
        let index = store_of(table);
        if self.stores[index].is_none()
            && now.mono >= self.open_after
            && let Err(why) = self.open(index)
        {
            warn!("cannot create the store of {} tables: {why}", DIRS[index]);
            self.open_after = now.mono + OPEN_PAUSE;
        }
        if self.stores[index].is_none() {
            self.inputs.push(Input::Done(ticket, Done::Refused));
        }
        self.stores[index].as_mut().map(|store| (store, &mut self.inputs))
    }

    /// Lets each store remove the rows of the tables that its schema has dropped.
    fn drop_tables(&self) {
        let schemas = [
            self.schema.as_ref().map(|(schema, _)| schema.load_full()),
            self.machine.policy().map(|of| Arc::clone(of.definitions())),
        ];
        for (store, schema) in self.stores.iter().zip(schemas).filter_map(|(store, schema)| store.as_ref().zip(schema))
        {
            store.files().want_indexes(schema.index_definitions(Storage::Quorum));
            store.files().drop_tables(Arc::new(move |table| schema.has_dropped(table)));
        }
    }

    fn publish(&self, policy: &Arc<Policy>) {
        self.service.status.borrow_mut().policy = Some(Arc::clone(policy));
        self.setup.policy.store(Some(Arc::clone(policy)));
        self.service.hardened.store(Arc::clone(policy.described()));
        self.service.policy_members.replace(policy.members().keys().copied().collect());
        if let Some(changed) = self.service.on_new_policy.get() {
            changed();
        }
        self.drop_tables();
    }

    fn publish_waits(&self) {
        let QuorumService { refill_wait, move_wait, .. } = &*self.service;
        for (published, wait) in [(refill_wait, self.machine.refill_wait()), (move_wait, self.machine.move_wait())] {
            if published.borrow().as_deref() != wait {
                published.replace(wait.map(str::to_owned));
            }
        }
    }

    fn log_waits(&mut self, _: &mut Context<Self>) {
        for wait in [self.service.refill_wait(), self.service.move_wait()].into_iter().flatten() {
            info!("{wait}");
        }
    }

    fn on_refilled(&mut self, index: usize, doubtful: &[String]) {
        self.is_incomplete[index] = false;
        self.refilled_at[index] = Some(self.stores[index].as_ref().map_or(0, |store| store.journal_ends().0));
        if !doubtful.is_empty() {
            warn!("acknowledged writes may be lost, because too few replicas had the rows of {}", doubtful.join(", "));
        }
        if self.stores[index].is_some() {
            info!("the node has refilled its {} tables", DIRS[index]);
        }
    }

    /// A comparison skips the entries that the store has already, although they may not be durable yet.
    fn mark_durable_refills(&mut self) {
        for (index, name) in DIRS.iter().enumerate() {
            let durable = self.stores[index].as_ref().map_or(0, |store| store.journal_ends().1);
            if self.refilled_at[index].take_if(|end| *end <= durable).is_some() {
                let dir = self.setup.data_dir.join(name);
                if let Err(error) = completeness::mark_complete(&dir) {
                    warn!("{}: {error}; the node will refill these tables at its next start", dir.display());
                }
            }
        }
    }

    /// Records how far the stores' journals have come. A failed attempt is repeated by the next call.
    fn record_positions(&mut self) {
        for ((store, recorded), name) in self.stores.iter().zip(&mut self.recorded).zip(DIRS) {
            let durable = store.as_ref().map_or(0, |store| store.journal_ends().1);
            if durable > *recorded && completeness::record_position(&self.setup.data_dir.join(name), durable).is_ok() {
                *recorded = durable;
            }
        }
    }

    /// The change of the peers with older builds, if there is one.
    fn build_changes(&mut self) -> Option<Input> {
        let is_older = |version: u8| ClusterVersion::at_most(version) < ClusterVersion::V3;
        let links = self.links.all();
        let older = links.iter().filter(|(_, link)| link.supported_version().is_some_and(is_older));
        let older: NodeSet = older.map(|(node, _)| *node).collect();
        (std::mem::replace(&mut self.older, older) != self.older).then(|| Input::Older(self.older.clone()))
    }

    /// The changes of the links and of the schema since the last turn.
    fn view_changes(&mut self) -> Vec<Input> {
        let mut changes = Vec::new();
        let live: NodeSet =
            self.links.all().iter().filter(|(_, link)| link.reaches_quorum_tables()).map(|(node, _)| *node).collect();
        if live != self.live {
            changes.extend(self.build_changes());
            changes.push(Input::Live(live.clone()));
            self.live = live;
        }
        if let Some((schema, known)) =
            self.schema.as_mut().filter(|(schema, known)| Some(schema.load().version) != *known)
        {
            let schema = schema.load_full();
            *known = Some(schema.version);
            changes.push(Input::Schema(schema));
            self.drop_tables();
        }
        // Version 2 is activated only when no member can go back to a build without it.
        let has_version_1_peer = || self.links.all().iter().any(|(_, link)| link.supported_version() == Some(1));
        if self.service.is_version_1.get() && has_version_1_peer() {
            self.service.is_version_1.set(false);
            changes.push(Input::NeverWritten);
        }
        changes
    }

    /// Steps the machine until it has no input left.
    pub(super) fn turn(&mut self, ctx: &mut Context<Self>) {
        if self.is_stopped {
            return self.service.inbox.borrow_mut().clear();
        }
        let now = self.setup.clock.calendar();
        let mut inputs = self.view_changes();
        inputs.append(&mut self.service.inbox.borrow_mut());
        for store in self.stores.iter_mut().flatten() {
            store.release(&mut self.inputs);
        }
        inputs.append(&mut self.inputs);
        let result = self.run(now, inputs);
        self.check(result);
        self.budget.spend(ctx);
        self.mark_durable_refills();
        self.publish_waits();
        self.service.status.borrow_mut().counts = self.machine.counts();
        if self.machine.is_busy() && !std::mem::replace(&mut self.is_tick_due, true) {
            ctx.run_later(BUSY_TICK, |actor, ctx| {
                actor.is_tick_due = false;
                actor.inputs.push(Input::Tick);
                actor.turn(ctx);
            });
        }
    }

    fn run(&mut self, now: Now, mut inputs: Vec<Input>) -> Result<(), String> {
        let mut effects = Vec::new();
        while !inputs.is_empty() {
            for mut input in inputs.drain(..) {
                if let Some(interceptor) = &mut self.setup.interceptor {
                    interceptor.input(&mut input);
                }
                self.machine.step(now, input, &mut effects);
                for mut effect in effects.drain(..) {
                    if let Some(interceptor) = &mut self.setup.interceptor {
                        interceptor.effect(&mut effect);
                    }
                    self.perform(now, effect)?;
                }
            }
            std::mem::swap(&mut inputs, &mut self.inputs);
        }
        for store in self.stores.iter_mut().flatten() {
            store.end_turn(now, &self.setup.clock)?;
        }
        Ok(())
    }

    fn perform(&mut self, now: Now, effect: Effect) -> Result<(), String> {
        match effect {
            Effect::Send(to, message) => {
                self.buffer.clear();
                message.encode(&mut self.buffer);
                // A full link drops the message, like a lost packet.
                for node in to.iter() {
                    self.links.with(node, |link| link.send(&self.buffer));
                }
            }
            Effect::Answer(number, outcome) => {
                let waiting = self.service.waiting.borrow_mut().remove(&number);
                if let Some(answer) = waiting {
                    answer(outcome);
                }
            }
            Effect::Write(ticket, key, entries) => {
                if let Some((store, out)) = self.store(key.table, ticket, now) {
                    store.write(ticket, &key, &entries, out)?;
                }
            }
            Effect::Read(ticket, key, query) => {
                if let Some((store, out)) = self.store(key.table, ticket, now) {
                    store.read(ticket, key, query, now, out);
                }
            }
            Effect::List(ticket, list) => {
                if let Some((store, out)) = self.store(list.table, ticket, now) {
                    store.list(ticket, list, out);
                }
            }
            Effect::ReadRange(ticket, read) => {
                if let Some((store, out)) = self.store(read.list.table, ticket, now) {
                    store.read_range(ticket, read, out);
                }
            }
            Effect::Scan(ticket, table, fetch) => {
                if let Some((store, _)) = self.store(table, ticket, now) {
                    store.scan(ticket, table, fetch, now);
                }
            }
            Effect::Audit(ticket, audit) => {
                let address = self.address.clone();
                spawn_blocking(move || {
                    address.do_send(Tell((0, Event::Input(Input::Done(ticket, Done::Audited(audit.run()))))))
                });
            }
            Effect::Retain { is_hardened, kept } => {
                if let Some(store) = &mut self.stores[usize::from(is_hardened)] {
                    store.retain(kept);
                }
            }
            Effect::Refilled { is_hardened, doubtful } => self.on_refilled(usize::from(is_hardened), &doubtful),
            Effect::SaveHint(to, hint) => self.side.save_hint(to, hint),
            Effect::LoadHints(to) => {
                self.inputs.extend((!self.side.load_hints(to)).then(|| Input::Hints(to, Vec::new())))
            }
            Effect::DropHints(to, numbers) => self.side.drop_hints(to, numbers),
            Effect::SavePolicy(policy) => {
                let written = policy_file::write(&self.setup.data_dir, policy.signed());
                written.map_err(|error| format!("cannot store the policy of the hardened tables: {error}"))?;
                info!(epoch = policy.epoch(), "new policy for hardened tables");
                self.publish(&policy);
            }
            Effect::Accuse(evidence) => {
                self.side.save_evidence(evidence.clone());
                self.note(evidence, true);
            }
        }
        Ok(())
    }

    fn note(&self, evidence: Evidence, is_new: bool) {
        let mut all = self.service.evidence.borrow_mut();
        let records = all.entry(evidence.culprit).or_default();
        if is_new && records.back().is_none_or(|last| evidence.at > last.at + 60_000_000 || last.what != evidence.what)
        {
            warn!("caught lying: {} {}; see the table accord.evidence", evidence.culprit, evidence.what);
        }
        records.push_back(evidence);
        records.drain(..records.len().saturating_sub(EVIDENCE_PER_CULPRIT));
    }

    fn check(&mut self, result: Result<(), String>) {
        if let Err(why) = result
            && !std::mem::replace(&mut self.is_stopped, true)
        {
            (self.fatal)(format!("the store of quorum or hardened tables has failed: {why}"));
        }
    }

    fn every_second(&mut self, ctx: &mut Context<Self>) {
        let result = self.stores.iter().flatten().try_for_each(Store::check);
        self.check(result);
        // A peer of the first release is never among the live ones.
        let changed = self.build_changes();
        self.inputs.extend(changed);
        self.inputs.push(Input::Tick);
        self.turn(ctx);
        self.record_positions();
        self.service.streamed.set(self.machine.streamed());
        let mut status = self.service.status.borrow_mut();
        status.epoch = self.machine.policy().map_or(0, |policy| policy.epoch());
        status.repair = self.machine.repair_progress();
        status.merged_pages = self.machine.merged_pages();
        status.shortage = self.stores.iter().flatten().find_map(Store::shortage);
        status.hint_bytes = self.side.hint_bytes();
        status.row_bytes = self.stores.iter().flatten().map(|store| store.memory() as u64).sum();
        status.file_bytes = self.stores.iter().flatten().map(|store| store.files().stats().file_bytes).sum();
    }
}

impl Actor for QuorumActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(IDLE_TICK, Self::every_second);
        ctx.run_interval(REPORT_PERIOD, Self::log_waits);
        self.every_second(ctx);
    }
}

impl Handler<Wake> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        self.turn(ctx);
    }
}

impl Handler<Tell<(usize, Event)>> for QuorumActor {
    type Result = ();

    fn handle(&mut self, Tell((index, event)): Tell<(usize, Event)>, ctx: &mut Context<Self>) {
        let mut result = Ok(());
        match (event, self.stores[index].as_mut()) {
            (Event::Input(input), _) => self.inputs.push(input),
            (Event::Evidence(stored), _) => {
                for evidence in stored {
                    self.note(evidence, false);
                }
            }
            (Event::Failed(why), _) => result = Err(why),
            (Event::Durable(durable), Some(store)) => result = store.on_durable(durable),
            (Event::Jobs(results), Some(store)) => result = store.on_jobs(results, &mut self.inputs),
            (Event::Flushed(flushed), Some(store)) => result = store.on_flushed(flushed, self.setup.clock.now()),
            (_, None) => {}
        }
        self.check(result);
        self.turn(ctx);
    }
}

impl Handler<Close> for QuorumActor {
    type Result = Result<(), String>;

    fn handle(&mut self, _: Close, _: &mut Context<Self>) -> Self::Result {
        self.is_stopped = true;
        self.side.close();
        self.record_positions();
        for store in self.stores.iter_mut().filter_map(Option::take) {
            store.close()?;
        }
        Ok(())
    }
}
