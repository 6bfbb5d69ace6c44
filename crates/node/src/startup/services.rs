//! Gives each service its handles, and passes the workers' requests to the services.

use super::base::NodeBase;
use crate::backups::Backups;
use crate::checks::Checks;
use crate::feeds::Feeds;
use crate::health::{Health, REFUSAL_PREFIX};
use crate::mode_change::{ModeChanges, alter_mode};
use crate::observability::console::{CONSOLE_PREFIX, Console};
use crate::observability::observer::Observer;
use crate::observability::sizes::Surveys;
use crate::observability::sources::Sources;
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::quorum_service::QuorumService;
use crate::rounds::Rounds;
use crate::schema::board::SchemaBoard;
use crate::snapshots::Snapshots;
use crate::storage::durability::Durability;
use crate::topology::{Files, RowMover, TopologyService};
use crate::views::Views;
use crate::workers::{Services, Worker};
use crate::{Boxed, Fatal};
use cql_server::{Answer, Caller, Error, FeedQuery, NewTxn, VirtualRow, VirtualTable};
use protocol::message::Reply;
use protocol::{NodeId, TableId, TxnTrace};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::spawn_local;
use transport::ListenerCounters;

/// All services of a node. They run on its first worker.
pub(super) struct NodeServices {
    pub(super) view: Arc<ClusterView>,
    pub(super) worker: Rc<Worker>,
    pub(super) schema: Rc<SchemaBoard>,
    pub(super) topology: Rc<TopologyService>,
    pub(super) quorum: Rc<QuorumService>,
    pub(super) backups: Rc<Backups>,
    pub(super) rounds: Rc<Rounds>,
    pub(super) feeds: Rc<Feeds>,
    pub(super) checks: Rc<Checks>,
    pub(super) mode_changes: Rc<ModeChanges>,
    pub(super) admission: Arc<Admission>,
    pub(super) health: Rc<Health>,
    pub(super) observer: Rc<Observer>,
    pub(super) console: Rc<Console>,
    snapshots: Rc<Snapshots>,
    fatal: Fatal,
}

impl NodeBase {
    pub(super) fn services(
        &self,
        worker: &Rc<Worker>,
        rows: RowMover,
        inbound: Arc<ListenerCounters>,
        durable_rx: watch::Receiver<Durability>,
    ) -> Rc<NodeServices> {
        let rounds = Rc::new(Rounds::new(Rc::clone(worker), Rc::clone(&self.topology)));
        let sources = Rc::new_cyclic(|sources| self.sources(worker, &rounds, rows, Weak::clone(sources)));
        let observer = Rc::new(Observer {
            sources: Rc::clone(&sources),
            time: self.time,
            workers: Arc::clone(&worker.workers),
            rows: Arc::clone(&self.rows),
            inbound,
            durable_rx,
            surveys: Surveys::new(),
        });
        Rc::new(NodeServices {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            quorum: Rc::clone(&worker.quorum),
            backups: Rc::clone(&sources.backups),
            feeds: Rc::clone(&sources.feeds),
            snapshots: Rc::new(Snapshots::new(Rc::clone(&rounds))),
            rounds,
            checks: Rc::clone(&sources.checks),
            mode_changes: Rc::clone(&sources.mode_changes),
            admission: Arc::clone(&self.admission),
            health: Rc::clone(&self.health),
            // Other nodes' consoles ask this one, even if it has no port.
            console: Rc::new(Console::new(Rc::clone(&observer))),
            observer,
            fatal: Rc::clone(&self.fatal),
        })
    }

    /// `result` is the handle of what this returns: checks wait for the node's health, which covers their results.
    fn sources(&self, worker: &Rc<Worker>, rounds: &Rc<Rounds>, rows: RowMover, result: Weak<Sources>) -> Sources {
        let feeds = Rc::new(Feeds {
            view: Arc::clone(&worker.view),
            rounds: Rc::clone(rounds),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            state: Default::default(),
        });
        let not_ready = Box::new(move || match result.upgrade() {
            Some(sources) => sources.not_ready(),
            None => Some("the node is stopping".to_owned()),
        });
        let checks = Rc::new(Checks {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            rounds: Rc::clone(rounds),
            admission: Arc::clone(&self.admission),
            not_ready,
            sessions: Default::default(),
            record: Default::default(),
        });
        let backups = Rc::new(Backups {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            quorum: Rc::clone(&worker.quorum),
            feeds: Rc::clone(&feeds),
            admission: Arc::clone(&self.admission),
            health: Rc::clone(&self.health),
            rows,
            files: Files::new(&self.data_dir),
            pins: Default::default(),
        });
        let mode_changes = Rc::new(ModeChanges {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            quorum: Rc::clone(&worker.quorum),
            reports: Default::default(),
        });
        Sources {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            quorum: Rc::clone(&worker.quorum),
            log: Arc::clone(&self.log),
            admission: Arc::clone(&self.admission),
            health: Rc::clone(&self.health),
            backups,
            feeds,
            checks,
            mode_changes,
            rows: Arc::clone(&self.rows),
            time: self.time,
            samples: Default::default(),
        }
    }

    pub(super) fn views(&self, worker: &Rc<Worker>) -> Views {
        Views {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
        }
    }
}

impl Services for NodeServices {
    fn alter_mode(&self, table: TableId, txn: NewTxn) -> Boxed<'static, Option<(Answer, Option<Box<TxnTrace>>)>> {
        let changes = Rc::clone(&self.mode_changes);
        Box::pin(async move { alter_mode(&changes, table, txn).await })
    }

    fn relay(&self, request: Vec<u8>, caller: Caller, answer: Box<dyn FnOnce(Vec<u8>)>) {
        super::relay::relay(self, request, caller, answer);
    }

    fn read_feed(&self, query: FeedQuery, answer: Box<dyn FnOnce(Result<feed::Page, Error>)>) {
        if let Some((_, text)) = self.view.detection.refusal() {
            return answer(Err(Error::Stopping(text)));
        }
        let feeds = Rc::clone(&self.feeds);
        spawn_local(async move { answer(crate::feeds::serve(&feeds, query).await) });
    }

    fn use_snapshot(&self, request: snapshot::Request, answer: Box<dyn FnOnce(Result<snapshot::Response, Error>)>) {
        let snapshots = Rc::clone(&self.snapshots);
        spawn_local(async move { answer(snapshots.serve(request).await) });
    }

    fn read_virtual_table(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        let observer = Rc::clone(&self.observer);
        spawn_local(async move { answer(observer.rows(table).await) });
    }

    fn when_schema_agreed(&self, version: u64, keyspace: Option<String>, agreed: Box<dyn FnOnce()>) {
        self.topology.when_agreed(version, cluster::AwaitedDrops(Vec::from_iter(keyspace)), agreed);
    }

    fn is_schema_everywhere(&self, version: u64) -> bool {
        let statuses = self.topology.statuses();
        self.view.nodes().iter().all(|member| statuses.get(&member.id).is_some_and(|status| status.schema >= version))
    }

    fn may_quorum_lack_schema(&self, group: u8, version: u64) -> bool {
        let statuses = self.topology.statuses();
        let may_lack = |node: &NodeId| statuses.get(node).is_none_or(|status| status.schema < version);
        let cluster = self.view.cluster.load();
        cluster.topology.shards_in(protocol::Range::whole(group)).any(|(_, shard)| {
            let replicas = &shard.latest().current;
            replicas.voters().iter().filter(may_lack).count() >= protocol::quorum::slow_quorum(replicas.nodes.len())
        })
    }

    fn schema(&self) -> &SchemaBoard {
        &self.schema
    }

    fn tell_agent(&self, input: cluster::Input) {
        self.topology.give(input);
    }

    fn take_round_reply(&self, from: NodeId, reply: Reply) {
        self.rounds.take(from, reply);
    }

    fn take_message(&self, from: NodeId, bytes: &[u8]) {
        if bytes.starts_with(&REFUSAL_PREFIX) {
            self.health.peer_refusals.take(from, bytes, self.view.time.now().mono);
        } else if bytes.starts_with(&check::wire::PREFIX) {
            crate::checks::schedule::take(&self.checks, bytes);
        } else if bytes.starts_with(&CONSOLE_PREFIX) {
            self.console.take(from, bytes);
        } else if !self.admission.is_hardened_only(from) {
            self.topology.takes(from, bytes);
        }
    }

    fn fail(&self, why: String) {
        (self.fatal)(why);
    }
}
