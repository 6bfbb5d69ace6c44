//! A node that serves only hardened tables, and the fallback to it.
//!
//! Accord trusts every member, so a lying one can make a correct node stop: by a contradicting decision, by a refused
//! handshake, or by journal records that fail the next start. A node that has hardened tables then replaces its process
//! by one that opens nothing of Accord.

use super::ports::{Peers, Port};
use super::{probing, security};
use crate::Boxed;
use crate::Error;
use crate::backups::HardenedBackups;
use crate::links::Links;
use crate::observability::http::{MetricsPort, Observed};
use crate::observability::quorum::{HardenedSources, evidence_rows, health_rows, not_ready, samples};
use crate::peers::detection::Detection;
use crate::quorum_service::{QuorumService, QuorumSetup, has_policy};
use crate::storage::row_limit;
use crate::workers::Threads;
use crate::{Fatal, NodeSetup};
use auth::Verified;
use cluster::detector::Probe;
use cql_server::{
    Answer, Answered, Backend, Caller, ClientPort, Field, NewTxn, NodeInfo, PortConfig, PortHandle, Reason, Relay,
    Security, VirtualRow, VirtualTable,
};
use cql_txn::Schema;
use journal::DirLock;
use protocol::{ClusterVersion, NodeId};
use settings::Config;
use std::cell::Cell;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;
use tracing::{error, info};
use transport::{Batch, Candidate, Inbound, Introduction, Profile, Refusal, Versions};

/// Tells the new process why the node has fallen back.
const REASON_VARIABLE: &str = "ACCORDD_FALLBACK_REASON";

const ONLY_HARDENED: &str = "this node serves only hardened tables";

/// The program and the data directory of the node that this process runs.
static ARMED: Mutex<Option<(PathBuf, PathBuf)>> = Mutex::new(None);

/// Makes [`fall_back`] take effect in this process.
pub fn arm_fallback(program: PathBuf, data_dir: PathBuf) {
    *ARMED.lock().unwrap_or_else(PoisonError::into_inner) = Some((program, data_dir));
}

/// A node that was told to stop must not come back.
pub fn disarm_fallback() {
    *ARMED.lock().unwrap_or_else(PoisonError::into_inner) = None;
}

/// Why this process has replaced a failed node, if it has.
pub fn fallback_reason() -> Option<String> {
    std::env::var(REASON_VARIABLE).ok()
}

/// Replaces the process by one that serves only hardened tables. Returns if the node has none.
pub fn fall_back(why: &str) {
    let armed = ARMED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((program, _)) = armed.as_ref().filter(|(_, data_dir)| has_policy(data_dir)) {
        let why: String = why.chars().filter(|letter| !letter.is_control()).take(1000).collect();
        let failure = Command::new(program).args(std::env::args_os().skip(1)).env(REASON_VARIABLE, why).exec();
        error!("cannot go on to serve only the hardened tables: {failure}");
    }
}

/// A running node without Accord.
pub struct HardenedOnly {
    backend: Rc<PortBackend>,
    port: PortHandle,
    group: Arc<cql_server::PortGroup>,
    drain: Cell<Duration>,
    serving: JoinHandle<()>,
    _threads: Threads,
    _lock: DirLock,
}

struct PortBackend {
    config: Arc<Config>,
    id: NodeId,
    address: SocketAddr,
    service: Rc<QuorumService>,
    sources: HardenedSources,
    security: Security,
    backups: Rc<HardenedBackups>,
}

struct Handler {
    service: Rc<QuorumService>,
    links: Links,
    detection: Rc<Detection>,
}

impl HardenedOnly {
    /// `reason` is the failure after which the node has fallen back, if there was one.
    pub fn start(setup: NodeSetup, reason: Option<String>, fatal: Fatal) -> Boxed<'static, Result<Self, Error>> {
        Box::pin(Self::open_and_serve(setup, reason, fatal))
    }

    async fn open_and_serve(mut setup: NodeSetup, reason: Option<String>, fatal: Fatal) -> Result<Self, Error> {
        let failed = |error: &dyn std::fmt::Display| Error::Failed(format!("{}: {error}", setup.data_dir.display()));
        security::check_exposure_early(&setup).await?;
        files::create_private_dir(&setup.data_dir).map_err(|error| failed(&error))?;
        let mut lock = DirLock::acquire(&setup.data_dir).map_err(|error| Error::Failed(error.to_string()))?;
        lock.record_pid();
        // The stored metadata only adds links: the failure may have come from it.
        let metadata_files = crate::topology::Files::new(&setup.data_dir);
        let stored = metadata_files.cluster().ok().flatten();
        let expects_roles = metadata_files.expects_roles();
        let has_run_accord = stored.is_some();
        let security = security::open_hardened_only(&setup, has_run_accord);
        let configured = Rc::new(setup.config.founding(|_| protocol::Bytes::default())?);
        let cluster = stored.map_or_else(|| Rc::clone(&configured), Rc::new);
        let workers = setup.config.workers(setup.id).into();
        let threads = Threads::start(setup.id, workers).await?;
        let dialler = setup.dialler().spread_over(threads.runtimes.clone());
        let Peers { listener, dialler, .. } = Peers::open(&setup.config, dialler).await?;
        let quorum = QuorumSetup::take_from(&mut setup);
        let NodeSetup { config, id, endpoint, tls, .. } = setup;
        let latest = ClusterVersion::LATEST as u8;
        let versions = Versions { supported: latest, is_hardened_only: true, ..Versions::default() };
        endpoint.introduce_as(Introduction::default(), Profile { versions, ..Profile::default() });
        dialler.follow(&cluster, &config.cluster.nodes.iter().map(|entry| NodeId(entry.id)).collect());
        // This node learns no further epoch, and must not make its peers wait for one.
        endpoint.set_epoch(1);
        let (service, others) = QuorumService::start(quorum, &dialler.links, (None, &cluster), workers, fatal)?;
        for (worker, other) in (1..).zip(others) {
            threads.run(worker, move || drop(other.start()));
        }
        spawn_local(Arc::clone(&service.row_limit).announce(dialler.links.clone()));
        spawn_local(super::key_reload::run(Arc::clone(&config), Rc::clone(&dialler), Rc::clone(&service)));
        let detection = Rc::new(Detection::new(id));
        let links = dialler.links.clone();
        let runtimes = threads.runtimes.clone();
        service.follow_version(ClusterVersion::FLOOR);
        spawn_local(probing::run_hardened_only(Rc::clone(&service), Rc::clone(&detection), links.clone(), runtimes));
        let handler = Handler { service: Rc::clone(&service), links, detection: Rc::clone(&detection) };
        spawn_local(async move { listener.run(handler).await });
        let trouble = reason.map(|why| format!("{ONLY_HARDENED} until it is restarted, because: {why}"));
        if let Some(trouble) = &trouble {
            error!("{trouble}");
        }
        let backups = HardenedBackups::new(Arc::clone(&config), Rc::clone(&service), security.clone(), has_run_accord);
        let backups = Rc::new(backups);
        let sources = HardenedSources {
            service: Rc::clone(&service),
            backups: Rc::clone(&backups),
            detection,
            cluster: configured,
            trouble,
        };
        if let Some(listen) = config.metrics_listen(id)
            && let Some((port, _)) = MetricsPort::bind(listen, Observed::HardenedOnly(sources.clone())).await
        {
            spawn_local(port.run());
        }
        let address = Port::Client.resolve(&config, id).await?;
        let needs_logins = config.auth.enabled || (expects_roles && !config.auth.ignore_roles);
        let takes_only_keys = needs_logins && security.access.is_none();
        let port_config = PortConfig { takes_only_keys, ..config.port_config() };
        let advertised = match config.advertised(id) {
            Some(listed) => listed.resolve().await.unwrap_or(address),
            None => address,
        };
        let backend = Rc::new(PortBackend { config, id, address: advertised, service, sources, security, backups });
        let listener = tokio::net::TcpListener::bind(address).await;
        let listener =
            listener.map_err(|error| Port::Client.bind_error(&format!("cannot listen on {address}: {error}")))?;
        let group = cql_server::PortGroup::new(port_config, 1);
        spawn_local(crate::memory::guard::run(Arc::clone(&group), backend.config.node.memory_max));
        let port = ClientPort::in_group(Arc::clone(&group), 0, Rc::clone(&backend) as _).with_listener(listener);
        let handle = port.handle();
        let changed = port.handle();
        backend.service.on_new_policy(move || changed.schema_changed());
        let serving = spawn_local(port.with_tls(tls.and_then(|tls| tls.clients.clone())).serve());
        info!(node = id.0, clients = %address, hardened_only = true, "node {} is ready", id.0);
        let drain = Cell::new(backend.config.timeouts.drain);
        Ok(Self { backend, port: handle, group, drain, serving, _threads: threads, _lock: lock })
    }

    /// Like [`super::start::Node::reconfigure`].
    pub fn reconfigure(&self, config: &Config) {
        self.port.reconfigure(self.group.reconfigure(config.port_config()));
        self.backend.service.set_stream_rate(config.cluster.stream_rate);
        self.drain.set(config.timeouts.drain);
    }

    /// Like [`super::start::Node::set_file_state`].
    pub fn set_file_state(&self, state: crate::setup::FileState) {
        self.backend.service.file_state.replace(state);
    }

    /// Like [`super::start::Node::stop`].
    pub async fn stop(self) -> Result<bool, Error> {
        self.port.stop();
        let is_drained = timeout(self.drain.get(), self.serving).await.is_ok();
        self.backend.service.close().await.map(|()| is_drained)
    }
}

impl Inbound for Handler {
    async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        self.links.with(candidate.node, |link| link.follow(candidate.incarnation));
        Ok(())
    }

    async fn processed(&self, bytes: usize) {
        self.service.processed().await;
        crate::memory::guard::slow_peer(bytes).await;
    }

    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>) {
        for bytes in batch.into_inner() {
            if row_limit::is_notice(bytes) {
                self.service.row_limit.take(NodeId(from), true, bytes);
                continue;
            }
            if let Some(probe) = Probe::decode(bytes) {
                let now = self.service.clock.now().mono;
                self.detection.detector().on_probe(now, NodeId(from), probe.only_about(NodeId(from)));
                continue;
            }
            // The node serves no table that the metadata places, so no epoch is outdated.
            self.service.takes(NodeId(from), protocol::Epoch(u64::MAX), bytes);
        }
    }
}

impl Backend for PortBackend {
    fn schema(&self) -> Arc<Schema> {
        self.service.hardened_schema().load_full()
    }

    fn submit(&self, txn: NewTxn, answer: Answered) {
        if let Some((reason, text)) = self.sources.detection.refusal() {
            // The caller expects the answer only after this call has returned.
            spawn_local(async move { answer(Answer::NotApplied { reason, text, txn_id: None }, None) });
            return;
        }
        match txn.quorum {
            Some(options) => self.service.run(txn, options, |result| answer(Answer::Quorum(result), None)),
            None => answer(
                Answer::NotApplied { reason: Reason::Overloaded, text: ONLY_HARDENED.into(), txn_id: None },
                None,
            ),
        }
    }

    fn security(&self) -> Security {
        self.security.clone()
    }

    fn stores_roles(&self) -> bool {
        false
    }

    /// Only this node, so that a driver does not compare its schema with that of the others.
    fn nodes(&self) -> Vec<NodeInfo> {
        let site = self.sources.cluster.metadata.members.get(&self.id).map(|member| member.site.clone());
        let cluster::Site { data_centre, rack } = site.unwrap_or_default();
        let tokens = self.config.tokens().into_iter();
        vec![NodeInfo {
            id: self.id,
            address: self.address.ip(),
            port: self.address.port(),
            peer_port: self.config.peer_listen(self.id).map_or(0, |listen| listen.port()),
            tokens: tokens.filter(|(node, _)| *node == self.id).map(|(_, token)| token.0).collect(),
            is_up: true,
            schema_version: self.schema().version,
            data_centre,
            rack,
        }]
    }

    fn local_node(&self) -> NodeId {
        self.id
    }

    fn cluster_name(&self) -> String {
        self.config.cluster.name.clone()
    }

    fn virtual_rows(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        answer(match table {
            VirtualTable::Metrics => samples(&self.sources).rows(),
            VirtualTable::Health => health_rows(&self.sources),
            VirtualTable::Evidence => evidence_rows(&self.service),
            VirtualTable::Nodes => {
                let trouble = not_ready(&self.sources);
                let state = Field::Text(if trouble.is_some() { "not ready" } else { "ready" }.to_owned());
                let reason = trouble.map(|trouble| ("reason", Field::Text(trouble)));
                vec![
                    [("node", Field::Int(self.id.0.cast_signed())), ("state", state)]
                        .into_iter()
                        .chain(reason)
                        .collect(),
                ]
            }
            _ => Vec::new(),
        });
    }

    fn relay(&self) -> Option<&dyn Relay> {
        Some(self)
    }
}

impl Relay for PortBackend {
    fn relay(&self, request: Vec<u8>, caller: Caller, answer: Box<dyn FnOnce(Vec<u8>)>) {
        if request.first() == backup::wire::PREFIX.first() {
            return Rc::clone(&self.backups).relay(request, caller, answer);
        }
        self.service.relay(request, &caller, answer);
    }

    fn proves_key(&self, reply: &[u8]) -> bool {
        quorum::decode(reply).as_ref().is_some_and(quorum::message::Reply::was_served)
    }
}
