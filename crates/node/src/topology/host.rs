//! Performs the agent's effects, and tells it the state of the node.

use super::discover::was_removed;
use super::{Files, RowMover, TopologyService};
use crate::Fatal;
use crate::health::Health;
use crate::links::{Dialler, identity_of};
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::quorum_service::QuorumService;
use crate::schema::board::SchemaBoard;
use crate::storage::log::NodeLog;
use crate::workers::{Clients, Worker};
use cluster::{Change, Cluster, Effect, Input, Job, JournalSpace, JournalUsage, Local, Member, Proposal, State};
use command_store::actor::FindStuck;
use coordinator::CoordinatorInput;
use coordinator::actor::{Output, Submission, Submitted};
use protocol::{ClientOutcome, ClusterVersion, Epoch, NodeId, StoreReport, Tell, TxnKind};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_blocking, spawn_local};
use tokio::time::timeout;
use tracing::{error, info, warn};

/// The longest interval between two reports to the agent.
const REPORT_PERIOD: Duration = Duration::from_millis(100);

/// The interval at which a node without a quorum asks whether it was removed.
const REMOVAL_PERIOD: Duration = Duration::from_secs(2);

/// The shortest interval between two log lines about what a move waits for.
const WAIT_LOG_PERIOD: Duration = Duration::from_secs(5);

/// The interval between two searches for transactions that wait for a shard without a quorum.
const STUCK_PERIOD: Duration = Duration::from_millis(500);

/// The parts of the node that the agent acts on.
pub(crate) struct Host {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) log: Arc<NodeLog>,
    pub(crate) health: Rc<Health>,
    pub(crate) dialler: Rc<Dialler>,
    pub(crate) clients: Rc<OnceCell<Clients>>,
    pub(crate) rows: RowMover,
    pub(crate) files: Files,
    pub(crate) fatal: Fatal,
    /// Notified when the stores have news for the agent.
    pub(crate) report_due: Notify,
    /// Notified once this node has left the cluster.
    pub(crate) removed: Rc<Notify>,
    pub(crate) erasing: RefCell<Option<JoinHandle<()>>>,
}

impl Host {
    /// Reports the state of the node to the agent until the task is cancelled.
    pub(crate) async fn run(self: Rc<Self>) {
        let mut hardened = None;
        let mut awaited = None;
        let mut reported_work = 0;
        let mut asked_at = Instant::now();
        let mut searched_at = Instant::now();
        while let Some(stores) = self.rows.report().await {
            self.topology.give(Input::Local(self.local(stores)));
            let work = self.rows.rows.erased_steps() + self.quorum.merged_pages();
            if std::mem::replace(&mut reported_work, work) != work {
                self.topology.give(Input::Worked(work));
            }
            self.rows.checkpointer.purge_limit.set(self.topology.purge_limit());
            self.rows.checkpointer.purge_limit_ahead.set(Some(self.topology.purge_limit_ahead()));
            self.rows.checkpointer.marks_final.set(*self.view.cluster_version.borrow() >= ClusterVersion::V7);
            self.view.detection.set_left_behind(self.topology.is_left_behind());
            let members = self.quorum.policy_members();
            if hardened.as_ref() != Some(&members) {
                self.dialler.follow(&self.view.cluster.load(), &members);
                hardened = Some(members);
            }
            if searched_at.elapsed() >= STUCK_PERIOD {
                searched_at = Instant::now();
                let stuck = self.find_stuck().await;
                self.health.stuck.replace(stuck);
            }
            if asked_at.elapsed() >= WAIT_LOG_PERIOD {
                asked_at = Instant::now();
                let before = std::mem::replace(&mut awaited, self.topology.waits_for());
                if awaited != before
                    && let Some(awaited) = &awaited
                {
                    info!("the move waits for {awaited}");
                }
            }
            let _ = timeout(REPORT_PERIOD, self.report_due.notified()).await;
        }
    }

    /// Names the oldest transaction that keeps an available key waiting for an unavailable shard.
    async fn find_stuck(&self) -> Option<String> {
        let outage = self.topology.outage()?;
        let mut stuck = BTreeMap::new();
        for store in &self.rows.stores {
            stuck.extend(store.send(FindStuck(outage.down.clone())).await.ok()?);
        }
        let (id, key) = stuck.first_key_value()?;
        let schema = self.schema.current();
        let table = schema.tables().find(|(_, table)| table.id == key.table);
        let table = table.map(|(keyspace, table)| format!(" on table {}.{}", keyspace.name, table.name));
        let others = if stuck.len() > 1 { format!(", the oldest of {},", stuck.len()) } else { String::new() };
        Some(format!("transaction {id}{}{others} cannot finish: it waits for {outage}", table.unwrap_or_default()))
    }

    /// Stops the node if it was removed while it was cut off. It would go on to serve quorum tables at ONE.
    pub(crate) async fn watch_removal(self: Rc<Self>) {
        let view = &self.view;
        let Dialler { endpoint, admin, .. } = &*self.dialler;
        loop {
            tokio::time::sleep(REMOVAL_PERIOD).await;
            if !view.has_quorum()
                && was_removed(Arc::clone(endpoint), &view.config, *admin, &view.cluster.load_full()).await
            {
                return self.leave();
            }
        }
    }

    fn leave(&self) {
        if self.quorum.policy_members().contains(self.view.node) {
            // Any member can change the metadata, so that must not take hardened tables out of service.
            (self.fatal)("this node was removed from the cluster".to_owned());
        } else {
            self.removed.notify_one();
        }
    }

    fn local(&self, stores: StoreReport) -> Local {
        let Self { view, admission, log, health, quorum, schema, topology, .. } = self;
        let stats = log.stats();
        let usage = JournalUsage {
            space: log.space(),
            live_bytes: stats.as_ref().map_or(0, |stats| stats.live_bytes),
            max_bytes: view.config.journal.max_bytes,
            memory: crate::memory::guard::pressure(),
            gc_before: stores.gc_before,
        };
        let pressure = usage.pressure(&view.config.agent_config(view.node), view.time.now().wall);
        let version = *view.cluster_version.borrow();
        let knows_all_tables = || {
            // The schema must be on disk: a new replica that restarts with an older one would lift a range's fence.
            let statuses = topology.statuses();
            let persisted = statuses.get(&view.node).map_or(0, |own| own.schema);
            statuses.values().all(|status| status.schema <= persisted.min(schema.current().version))
        };
        let others_streamed = match quorum.streamed(schema.current().version) {
            Some(epoch) if knows_all_tables() => epoch,
            _ => Epoch::default(),
        };
        Local {
            stores,
            is_enabled: !admission.awaits_founding(),
            shares_links: version >= ClusterVersion::V7,
            rebuilt: admission.rebuilds(view.node).remove(&view.node),
            awaited_sync: stats.filter(|stats| stats.pending_bytes > 0).map(|stats| stats.sync_count),
            is_able: admission.is_admitted() && usage.space != JournalSpace::Exhausted && !self.worker.is_stopping(),
            is_behind: health.catch_up_remaining() > 0,
            pressure,
            others_streamed,
        }
    }

    /// Refuses a change for the reasons that the agent cannot know.
    pub(super) fn check(&self, change: &Change) -> Result<(), String> {
        if let Change::All(changes) = change {
            return changes.iter().try_for_each(|change| self.check(change));
        }
        if let Change::Identify(_) = change {
            return Err("only the nodes give the cluster its identity".to_owned());
        }
        if let Change::Judge(_) = change {
            return Err("only a check blames replicas".to_owned());
        }
        if let Change::TrimFeed(_) = change {
            return Err("only the nodes raise the floor of the feed".to_owned());
        }
        if let Change::Abandon(nodes, _) = change {
            return nodes.iter().try_for_each(|node| self.check(&Change::Remove(node)));
        }
        let view = &self.view;
        if let Change::Remove(node)
        | Change::Withdraw(node)
        | Change::Add(_, Member { state: State::Replacing(node), .. }) = change
            && self.quorum.policy_members().contains(*node)
        {
            return Err(format!(
                "node {} stores hardened tables; move those first with `accordd hardened move`",
                node.0
            ));
        }
        let Change::Add(node, member) = change else { return Ok(()) };
        if view.config.renamed_site(view.node, &view.cluster.load().metadata).is_some() {
            return Err(format!(
                "node {} has another data_centre or rack than it had at first; restore those names first",
                view.node.0
            ));
        }
        member.peer_addr.parse::<settings::Address>()?;
        member.client_addr.parse::<settings::Address>()?;
        if let Some(admin) = &self.dialler.admin {
            identity_of(&self.dialler.endpoint, admin, *node, &member.identity)?;
        }
        Ok(())
    }

    pub(super) fn perform(self: &Rc<Self>, effect: Effect) {
        let host = Rc::clone(self);
        let service = &self.topology;
        match effect {
            Effect::Send(to, message) => {
                let bytes = message.encode();
                // A full link drops the message, like a lost packet.
                for node in to.iter() {
                    self.dialler.links.with(node, |link| link.send(&bytes));
                }
            }
            Effect::Request(to, message) => {
                self.worker.switch.borrow_mut().take_output(Output { sends: vec![(to, message)], ..Output::default() })
            }
            Effect::Persist(job, register, value) => {
                self.write(job, move |files| files.write_register(register, &value))
            }
            Effect::SaveProgress(job, progress) => self.write(job, move |files| files.write_progress(&progress)),
            Effect::SaveDrops(job, drops) => self.write(job, move |files| files.write_drops(&drops)),
            Effect::Adopt(cluster) => self.adopt(&cluster),
            Effect::Drop(dropped) => {
                self.worker.switch.borrow_mut().refuse_tables(&dropped);
                self.report_due.notify_one();
            }
            Effect::Publish(schema) => self.schema.publish(schema),
            Effect::SyncPoint(ranges) => {
                self.worker.handle().coordinator.do_send(Tell(vec![CoordinatorInput::SyncPointFor(ranges)]));
            }
            Effect::ProgressCheck(check) => {
                let input = CoordinatorInput::ProgressCheck(check);
                let handles = &self.worker.workers.handles;
                handles[input.worker(handles.len())].coordinator.do_send(Tell(vec![input]));
            }
            Effect::Propose(job, proposal) => self.propose(job, proposal),
            Effect::Ingest(job, outdated, entries) => drop(self.start(job, async move {
                host.rows.outdate(outdated).await?;
                host.rows.ingest(entries).await
            })),
            Effect::Flush(job) => drop(self.start(job, async move { host.rows.checkpointer.flush_all().await })),
            Effect::Erase(job, kept) => {
                info!(epoch = service.current.load().epoch().0, "erasing any rows that this node does not replicate");
                self.erasing.replace(Some(self.start(job, async move { host.rows.checkpointer.erase(kept).await })));
            }
            Effect::Answer(ticket, result) => service.answer(ticket, result),
            Effect::Agreed(ticket) => service.answer(ticket, Ok(())),
            Effect::Stuck(why) => error!("the cluster's metadata cannot advance: {why}"),
        }
    }

    fn start(&self, job: Job, work: impl Future<Output = Option<()>> + 'static) -> JoinHandle<()> {
        let service = Rc::clone(&self.topology);
        spawn_local(async move {
            let has_succeeded = work.await.is_some();
            service.give(Input::Done(job, has_succeeded));
        })
    }

    fn write(&self, job: Job, write: impl FnOnce(&Files) -> io::Result<()> + Send + 'static) {
        // A data directory that was removed must not come back in part.
        if self.admission.data_dir_moved().is_some() {
            return;
        }
        let files = self.files.clone();
        self.start(job, async {
            let written = spawn_blocking(move || write(&files)).await.ok()?;
            written.inspect_err(|error| warn!("cannot store the cluster's metadata, and will retry: {error}")).ok()
        });
    }

    /// Bypasses the admission of clients' writes, because the next epoch may be what frees the journal.
    fn propose(&self, job: Job, Proposal { keys, body }: Proposal) {
        let service = Rc::downgrade(&self.topology);
        let completion = Box::new(move |_, outcome, _| {
            let result = if let ClientOutcome::Applied { result, .. } = outcome { Some(result) } else { None };
            spawn_local(async move {
                if let Some(service) = service.upgrade() {
                    service.give(Input::Proposed(job, result));
                }
            });
        });
        if self
            .worker
            .request_queue
            .submit(Submission { kind: TxnKind::Write, keys, body, is_traced: false, stamp: None }, completion)
        {
            self.worker.handle().coordinator.do_send(Tell(Submitted));
        }
    }

    fn adopt(&self, cluster: &Arc<Cluster>) {
        let Self { view, admission, quorum, topology, .. } = self;
        if let Some(erasing) = self.erasing.take() {
            erasing.abort();
            self.rows.rows.stop_erasing();
        }
        let old = topology.current.swap(Arc::clone(cluster));
        if let Err(why) = admission.adopt(cluster) {
            return (self.fatal)(why);
        }
        self.dialler.follow(cluster, &quorum.policy_members());
        self.worker.switch.borrow_mut().adopt(Arc::clone(&cluster.topology));
        quorum.adopt(cluster);
        self.report_due.notify_one();
        log_changes(&old, cluster);
        if let Some(clients) = self.clients.get() {
            clients.ring_changed(&old);
        }
        if cluster.state_of(view.node) == "left" {
            self.leave();
        }
    }
}

fn log_changes(old: &Cluster, new: &Cluster) {
    let epoch = new.epoch().0;
    for NodeId(id) in new.metadata.members.keys().copied().filter(|node| old.state_of(*node) != new.state_of(*node)) {
        match new.state_of(NodeId(id)) {
            "fenced" => warn!(
                epoch,
                "node {id} is fenced, so that the others can collect garbage; it updates its rows when it returns"
            ),
            "left" => info!(epoch, "node {id} has left the cluster"),
            state => info!(epoch, "node {id} is {state}"),
        }
    }
    let is_moving = new.metadata.moving.is_some();
    info!(epoch, phase = ?new.phase(), is_moving, is_learning = new.is_learning(), "new cluster metadata");
}
