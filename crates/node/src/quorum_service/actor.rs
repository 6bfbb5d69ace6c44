//! The actor that steps the state machine of one slice and performs its effects. Each worker has one.

use super::QuorumService;
use super::first::FirstWorker;
use super::inbox::{Inboxes, Job};
use super::part::{Part, Visit};
use super::store::{Stores, store_of};
use crate::lock::lock;
use actix::{Actor, AsyncContext, Context, Handler, Message};
use arc_swap::ArcSwap;
use cql_txn::Schema;
use protocol::{Budget, Epoch, NodeSet, Now, TableId};
use quorum::{Done, Effect, Format, Input, Node, Page, Sealed};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::{spawn_blocking, spawn_local};
use tracing::info;

const BUSY_TICK: Duration = Duration::from_millis(10);
const IDLE_TICK: Duration = Duration::from_secs(1);

/// The interval at which the node logs what a refill or a move waits for.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// The most listings, range reads and scans that run at once. Further ones are refused.
const GATHERING_MAX: usize = 8192;

/// The most signatures of responses that a thread makes or verifies before it reports.
const SIGNATURES_PER_BATCH: usize = 32;

/// The actor has jobs, or something that it waits for has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Wake;

pub(super) struct QuorumActor {
    slice: usize,
    service: Rc<QuorumService>,
    inboxes: Arc<Inboxes>,
    pub(super) stores: Arc<Stores>,
    pub(super) machine: Node,
    pub(super) first: Option<FirstWorker>,
    live: NodeSet,
    /// See [`QuorumService::cut_off`].
    pub(super) cut_off: NodeSet,
    /// The schema that Accord stores, and the version that the machine has.
    schema: Option<(Arc<ArcSwap<Schema>>, Option<u64>)>,
    /// Coordinators with an older epoch may not know the replicas that a shard has now.
    oldest_epoch: Epoch,
    /// The epoch of the policy by which this slice merges.
    policy_epoch: Option<u64>,
    pub(super) parts: [Option<Part>; 2],
    /// The responses to sign or verify. The machine limits their number.
    signatures: VecDeque<Box<dyn FnOnce() -> Input + Send>>,
    is_computing: bool,
    gathering: Arc<Semaphore>,
    jobs: Vec<Job>,
    effects: Vec<Effect>,
    buffer: Vec<u8>,
    is_tick_due: bool,
    budget: Budget,
    /// After a failure, or once the node stops, nothing may be acknowledged.
    pub(super) is_stopped: bool,
}

impl QuorumActor {
    pub(super) fn new(
        service: Rc<QuorumService>,
        stores: Arc<Stores>,
        machine: Node,
        schema: Option<Arc<ArcSwap<Schema>>>,
        first: Option<FirstWorker>,
    ) -> Self {
        let mut actor = Self {
            slice: service.slice,
            inboxes: Arc::clone(&service.inboxes),
            service,
            stores,
            machine,
            first,
            live: NodeSet::new(),
            cut_off: NodeSet::new(),
            schema: schema.map(|schema| (schema, None)),
            oldest_epoch: Epoch::default(),
            policy_epoch: None,
            parts: [None, None],
            signatures: VecDeque::new(),
            is_computing: false,
            gathering: Arc::new(Semaphore::new(GATHERING_MAX)),
            jobs: Vec::new(),
            effects: Vec::new(),
            buffer: Vec::new(),
            is_tick_due: false,
            budget: Budget::default(),
            is_stopped: false,
        };
        let read_memory = actor.stores.setup.config.client_port.in_flight_memory_max as usize;
        actor.machine.set_read_memory(Some(read_memory / actor.inboxes.slices.count()));
        actor.follow_policy();
        if let Some(first) = &mut actor.first {
            first.end_turn(&actor.machine);
        }
        actor
    }

    /// This slice's part of a store that is open.
    fn part(&mut self, index: usize) -> Option<&mut Part> {
        if self.parts[index].is_none() {
            let store = self.stores.get(index)?;
            let timeout = self.stores.setup.config.quorum.timeout;
            self.parts[index] = Part::new(store, index, self.slice, &self.inboxes, self.machine.backlog(), timeout);
        }
        self.parts[index].as_mut()
    }

    /// Like [`Self::part`], but creates the store if it does not exist.
    pub(super) fn created_part(&mut self, index: usize) -> Option<&mut Part> {
        if self.part(index).is_none() {
            self.stores.create(index, self.service.clock.now().mono);
            self.part(index)?;
            drop(self.inboxes.visit(0, |actor| {
                if let Some(first) = actor.first.as_mut().filter(|_| !actor.is_stopped) {
                    first.keep_new_stores();
                }
            }));
        }
        self.parts[index].as_mut()
    }

    /// Drops `visit` if the store is not open.
    pub(super) fn visit_part(&mut self, index: usize, visit: Visit) {
        let result = self.part(index).map_or(Ok(()), |part| part.visit(visit));
        self.check(result);
    }

    /// Call it after the effects of a step.
    fn follow_policy(&mut self) {
        let Some(policy) = self.machine.policy().filter(|policy| Some(policy.epoch()) != self.policy_epoch) else {
            return;
        };
        self.policy_epoch = Some(policy.epoch());
        self.stores.slice_policies[self.slice].store(Some(Arc::clone(policy)));
        if let Some(first) = &self.first {
            first.publish(policy);
            if policy.definitions().tables().next().is_some() {
                self.created_part(1);
            }
        }
    }

    fn log_waits(&mut self, _: &mut Context<Self>) {
        for wait in [self.service.refill_wait(), self.service.move_wait()].into_iter().flatten() {
            info!("{wait}");
        }
    }

    /// The changes of the links and of the schema since the last turn.
    fn view_changes(&mut self) -> Vec<Input> {
        let mut changes = Vec::new();
        let links = self.service.links.all();
        let connected = links.iter().filter(|(_, link)| link.reaches_quorum_tables()).map(|(node, _)| *node);
        let live: NodeSet = connected.filter(|node| !self.cut_off.contains(*node)).collect();
        if live != self.live {
            changes.push(Input::Live(live.clone()));
            self.live = live;
        }
        if let Some((schema, known)) =
            self.schema.as_mut().filter(|(schema, known)| Some(schema.load().version) != *known)
        {
            let schema = schema.load_full();
            *known = Some(schema.version);
            if let Some(first) = &self.first {
                first.drop_tables();
                // Creating the store takes several syncs, for which the first request would have to wait.
                if schema.tables().any(|(_, table)| table.storage() == cql_txn::Storage::Quorum) {
                    self.created_part(0);
                }
            }
            changes.push(Input::Schema(schema));
        }
        changes
    }

    /// Handles the queued jobs, then `own` inputs, then all that follows from those.
    fn turn(&mut self, own: impl IntoIterator<Item = Input>, ctx: &mut Context<Self>) {
        let mut jobs = std::mem::take(&mut self.jobs);
        // The jobs are taken first, so that none is handled under a schema or at a time from before it was queued.
        self.inboxes.take(self.slice, &mut jobs);
        let now = self.service.clock.calendar();
        let changes = self.view_changes().into_iter().map(Job::Input);
        for job in changes.chain(jobs.drain(..)).chain(own.into_iter().map(Job::Input)) {
            let result = self.take(now, job);
            self.check(result);
        }
        self.jobs = jobs;
        let result = self.end_turn(now);
        self.check(result);
        self.budget.spend(ctx);
        if !self.is_stopped && self.machine.is_busy() && !std::mem::replace(&mut self.is_tick_due, true) {
            ctx.run_later(BUSY_TICK, |actor, ctx| {
                actor.is_tick_due = false;
                actor.turn([Input::Tick], ctx);
            });
        }
    }

    fn take(&mut self, now: Now, job: Job) -> Result<(), String> {
        match job {
            // The last checkpoint needs these two.
            Job::Visit(visit) => visit(self),
            Job::Verified(index, verified) => {
                return self.part(index).map_or(Ok(()), |part| part.on_verified(verified));
            }
            _ if self.is_stopped => {}
            Job::Input(input) => return self.step(now, input),
            Job::Message(from, epoch, message) if epoch < self.oldest_epoch && message.depends_on_topology() => {
                self.service.note_dropped(from, "that node has not learned of a move");
            }
            Job::Message(from, _, message) => return self.step(now, Input::Message(from, message)),
            Job::Answer(number, outcome) => self.service.answer(number, outcome),
            Job::Perform(effect, sealed) => return self.perform(now, effect, sealed),
            Job::Read(index, results) => return self.part(index).map_or(Ok(()), |part| part.on_read(results)),
            Job::Computed(inputs) => {
                self.is_computing = false;
                for input in inputs {
                    self.step(now, input)?;
                }
            }
            Job::Evidence(stored) => {
                let first = self.first.as_ref().expect("the first worker keeps the evidence");
                for evidence in stored {
                    first.note(evidence, false);
                }
            }
            Job::Failed(why) => return Err(why),
        }
        Ok(())
    }

    fn end_turn(&mut self, now: Now) -> Result<(), String> {
        for part in self.parts.iter_mut().flatten() {
            part.release();
        }
        let slices = self.inboxes.slices;
        while let Some(part) = self.parts.iter_mut().flatten().find(|part| !part.results.is_empty()) {
            for result in std::mem::take(&mut part.results) {
                let mut own = None;
                slices.distribute(result, |slice, input| match slice == self.slice {
                    true => own = Some(input),
                    false => self.inboxes.push(slice, Job::Input(input)),
                });
                if let Some(input) = own.filter(|_| !self.is_stopped) {
                    self.step(now, input)?;
                }
            }
        }
        let mut counts = self.machine.counts();
        for part in self.parts.iter_mut().flatten() {
            part.end_turn()?;
            part.count(&mut counts);
        }
        self.inboxes.set_counts(self.slice, counts);
        self.compute_signatures();
        if let Some(first) = self.first.as_mut().filter(|_| !self.is_stopped) {
            first.end_turn(&self.machine);
        }
        Ok(())
    }

    /// Signs or verifies the next responses on another thread, unless one is at it.
    fn compute_signatures(&mut self) {
        if self.signatures.is_empty() || std::mem::replace(&mut self.is_computing, true) {
            return;
        }
        let batch = Vec::from_iter(self.signatures.drain(..self.signatures.len().min(SIGNATURES_PER_BATCH)));
        let inboxes = Arc::clone(&self.inboxes);
        let slice = self.slice;
        spawn_blocking(move || inboxes.push(slice, Job::Computed(batch.into_iter().map(|run| run()).collect())));
    }

    fn step(&mut self, now: Now, mut input: Input) -> Result<(), String> {
        if let Input::Topology(topology, _) = &input {
            let firsts = topology.shards().iter().map(|shard| shard.placements[0].since);
            self.oldest_epoch = firsts.max().unwrap_or_default();
        }
        if let Some(interceptor) = &self.stores.setup.interceptor {
            lock(interceptor).input(&mut input);
        }
        let mut effects = std::mem::take(&mut self.effects);
        self.machine.step(now, input, &mut effects);
        for mut effect in effects.drain(..) {
            if let Some(interceptor) = &self.stores.setup.interceptor {
                lock(interceptor).effect(&mut effect);
            }
            let sealed = if let Effect::Write(ticket, ..) = &effect { self.machine.sealed(*ticket) } else { None };
            self.perform(now, effect, sealed)?;
        }
        self.effects = effects;
        self.follow_policy();
        Ok(())
    }

    /// This slice's part of the store with this `index`. Refuses the ticket if the store cannot be created.
    fn part_for(&mut self, index: usize, ticket: u64) -> Option<&mut Part> {
        if self.created_part(index).is_none() {
            self.inboxes.give(Input::Done(ticket, Done::Refused));
        }
        self.parts[index].as_mut()
    }

    /// Answers `ticket` with the result of a task that reads the store of `table` on several slices.
    fn gather(
        &mut self,
        ticket: u64,
        table: TableId,
        task: impl AsyncFnOnce(&Inboxes, usize) -> Option<Result<Done, row_store::Error>> + 'static,
    ) {
        let inboxes = Arc::clone(&self.inboxes);
        let Ok(permit) = Arc::clone(&self.gathering).try_acquire_owned() else {
            return inboxes.give(Input::Done(ticket, Done::Refused));
        };
        if self.part_for(store_of(table), ticket).is_none() {
            return;
        }
        spawn_local(async move {
            match task(&inboxes, store_of(table)).await {
                Some(Ok(done)) => inboxes.give(Input::Done(ticket, done)),
                Some(Err(row_store::Error::Skipped(_))) => inboxes.give(Input::Done(ticket, Done::Refused)),
                Some(Err(error)) => inboxes.push(0, Job::Failed(error.fatal_message())),
                // The node is stopping.
                None => {}
            }
            drop(permit);
        });
    }

    fn perform(&mut self, now: Now, effect: Effect, sealed: Option<Sealed>) -> Result<(), String> {
        let slices = self.inboxes.slices;
        match effect {
            Effect::Send(to, message) => self.service.send(&to, &message, &mut self.buffer),
            Effect::Answer(number, outcome) if slices.of_id(number) == self.slice => {
                self.service.answer(number, outcome)
            }
            Effect::Answer(number, outcome) => self.inboxes.push(slices.of_id(number), Job::Answer(number, outcome)),
            Effect::Write(_, ref key, _) | Effect::Read(_, ref key, _) if slices.of_key(key) != self.slice => {
                self.inboxes.push(slices.of_key(key), Job::Perform(effect, sealed));
            }
            Effect::Write(ticket, key, entries) => {
                self.stores.snapshots.on_write(&key, &entries);
                if let Some(part) = self.part_for(store_of(key.table), ticket) {
                    part.write(ticket, key, entries, sealed)?;
                }
            }
            Effect::Read(ticket, key, query) => {
                let query = Format::query_body(query, self.machine.read_limit(ticket));
                let horizon = self.machine.horizon(key.table, now.wall);
                if let Some(part) = self.part_for(store_of(key.table), ticket) {
                    part.read(ticket, key, query, horizon)?;
                }
            }
            Effect::List(ticket, list) => {
                self.gather(ticket, list.table, async move |inboxes, index| {
                    Some(inboxes.list(index, &list).await?.map(Done::Listed))
                });
            }
            Effect::ReadRange(ticket, read) => {
                let table = read.list.table;
                self.gather(ticket, table, async |inboxes, index| {
                    Some(inboxes.read_range(index, read).await?.map(Done::RangeRead))
                });
            }
            Effect::Scan(ticket, table, fetch) => {
                let horizon = self.machine.horizon(table, now.wall);
                self.gather(ticket, table, async move |inboxes, index| {
                    let pager = inboxes.pager(index, fetch, horizon).await?;
                    spawn_blocking(move || Ok(Done::Scanned(Page::of(pager()?, table, horizon)))).await.ok()
                });
            }
            Effect::Audit(ticket, audit) => {
                let inboxes = Arc::clone(&self.inboxes);
                spawn_blocking(move || inboxes.give(Input::Done(ticket, Done::Audited(audit.run()))));
            }
            Effect::Transact(ticket, keys, body) => self.service.write_through_accord(ticket, keys, body),
            Effect::Sign(signing) => self.signatures.push_back(Box::new(|| signing.run())),
            Effect::Check(checking) => self.signatures.push_back(Box::new(|| checking.run())),
            Effect::Pass(slice, internal) => self.inboxes.push(slice, Job::Input(Input::Internal(internal))),
            effect => self.first.as_mut().expect("only the first slice has other effects").perform(effect)?,
        }
        Ok(())
    }

    fn check(&mut self, result: Result<(), String>) {
        if let Err(why) = result
            && !std::mem::replace(&mut self.is_stopped, true)
        {
            match &self.first {
                Some(first) => (first.fatal)(format!("the store of quorum or hardened tables has failed: {why}")),
                None => self.inboxes.push(0, Job::Failed(why)),
            }
        }
    }

    fn every_second(&mut self, ctx: &mut Context<Self>) {
        self.turn([Input::Tick], ctx);
        if let Some(first) = self.first.as_mut().filter(|_| !self.is_stopped) {
            first.every_second(&self.machine);
        }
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
        self.turn([], ctx);
    }
}

impl Drop for QuorumActor {
    fn drop(&mut self) {
        self.inboxes.close(self.slice);
    }
}
