//! The first steps of a start or a rebuild: finding the cluster, and recovering the data directory.

use super::ports::{Peers, Port};
use super::security;
use crate::Error;
use crate::Fatal;
use crate::clock::Clock;
use crate::health::Health;
use crate::peers::admission::Admission;
use crate::schema::board::SchemaBoard;
use crate::setup::NodeSetup;
use crate::storage::buffers::Buffers;
use crate::storage::durability::Durability;
use crate::storage::layout::Layout;
use crate::storage::log::NodeLog;
use crate::storage::recover::{Recovered, recover};
use crate::topology::{Files, TopologyService, discover};
use crate::workers::Clients;
use cluster::admission::LEAD_MAX;
use cluster::{Cluster, Register, Stored};
use command_store::CommandStore;
use cql_server::Security;
use cql_txn::Schema;
use cql_txn::roles::roles_key;
use journal::DirLock;
use protocol::{Epoch, NoHooks, NodeClock, NodeId, NodeSet};
use row_store::Rows;
use row_store::disk::RowStore;
use settings::Config;
use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

/// How long startup waits for the system clock to catch up with the journal. A rebuild leaves the journal ahead.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(15);

/// The wait if the system clock is further behind, and so says nothing. It exceeds what a start adds to the journal's lead.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// The shared state that is created before the actors start.
pub(crate) struct NodeBase {
    pub(crate) id: NodeId,
    pub(crate) config: Arc<Config>,
    pub(crate) time: Clock,
    /// The metadata with which the node has started.
    pub(crate) cluster: Arc<Cluster>,
    pub(super) topology: Rc<TopologyService>,
    /// One for each worker.
    pub(super) clocks: Vec<Arc<NodeClock>>,
    pub(crate) layout: Layout,
    pub(super) tls: Option<Arc<tls::NodeTls>>,
    pub(crate) log: Arc<NodeLog>,
    pub(crate) rows: Arc<RowStore>,
    pub(super) buffers: Arc<Buffers>,
    pub(crate) admission: Arc<Admission>,
    pub(super) schema: Rc<SchemaBoard>,
    pub(super) clients: Rc<OnceCell<Clients>>,
    pub(super) health: Rc<Health>,
    pub(super) fatal: Fatal,
    pub(super) data_dir: PathBuf,
    pub(super) security: Security,
}

/// Recovered state that has not been passed to its actor yet.
pub(crate) struct Unclaimed {
    pub(super) lock: DirLock,
    pub(crate) durable_rx: watch::Receiver<Durability>,
    pub(super) stores: Vec<(CommandStore<NoHooks>, Rows)>,
}

impl NodeBase {
    /// Recovers the state from disk. The logical clocks issue nothing until the node has learned the time.
    pub(crate) async fn open(
        setup: &NodeSetup,
        ports: &[Port],
        health: Rc<Health>,
        fatal: Fatal,
    ) -> Result<(Self, Unclaimed), Error> {
        let config = Arc::clone(&setup.config);
        let id = setup.id;
        let time = setup.clock;
        let files = Files::new(&setup.data_dir);
        let (cluster, is_fetched) = discover(setup).await?;
        let progress = files.progress()?;
        let serves_clients = ports.iter().any(|port| matches!(port, Port::Client));
        let workers = if serves_clients { config.workers(id) } else { 1 };
        let has_foreign_rows = progress.is_some() || files.restore_mark()?.is_some();
        let replayed = recover(setup, &cluster.topology, has_foreign_rows, workers)?;
        let resume_at = replayed.resume_at;
        let group = cluster.metadata.group;
        wait_for_clock(setup, resume_at).await;
        let has_password = config.auth.superuser_password_file.as_ref().is_some_and(|file| file.exists());
        // Only some nodes store the roles, and a node that joins later finds them there.
        let may_skip =
            !has_password && (is_fetched || progress.is_some() || !cluster.topology.reads(id, &roles_key(group)));
        let roles = replayed.stored(&roles_key(group))?;
        let has_roles = may_skip || roles.is_some();
        let expects_roles = is_fetched || files.expects_roles();
        let security =
            if serves_clients { security::open(setup, has_roles, expects_roles)? } else { Security::default() };
        // They stay unconfirmed until a quorum answers, but are all that a node without one has.
        if let Some(roles) = &roles {
            security::roles_written(&security, roles);
        }
        let mut newest = files.schema()?;
        if let Some(stored) = replayed.stored(&Register::Schema.key(group))? {
            let replayed = Schema::newest(newest.as_ref(), &stored);
            newest = replayed.map_err(|error| Error::Failed(format!("{error}; start a newer accordd")))?;
        }
        let schema = Arc::new(newest.unwrap_or_else(|| Schema::new(group)));
        for port in ports {
            port.check_available(&config, id).await?;
        }
        if replayed.is_below_floor {
            super::migration::check(setup, &cluster).await?;
        }
        // Without the file, the next start would take the journal for that of a founder.
        if is_fetched {
            store_cluster(&setup.data_dir, &cluster)?;
        }
        let Recovered { lock, journal, durable_rx, rows, stores, layout, metadata } = replayed.open().await?;
        let log = Arc::new(NodeLog::new(journal));
        let buffers = Arc::new(Buffers::new(layout.slices().count(), config.rows.memory().flush_at));
        let is_steered = metadata.is_steered;
        let admission = Admission::new(setup, Arc::clone(&log), Arc::clone(&buffers), durable_rx.clone(), metadata)?;
        admission.adopt(&cluster).map_err(Error::Failed)?;
        let clocks = Vec::from_iter(
            NodeClock::new(id, Epoch(1), resume_at).per_worker(workers.into()).into_iter().map(Arc::new),
        );
        let clock = &clocks[0];
        time.steer(clock, &config.limits, is_steered);
        // Without the record, DDL statements only wait for more shards.
        let drops = files.drops().inspect_err(|_| warn!("cannot read the file metadata/drops, and will replace it"));
        let drops = drops.ok().flatten().unwrap_or_default();
        let stored = Stored { cluster: Arc::new(cluster), schema, progress: progress.unwrap_or_default(), drops };
        let base = Self {
            id,
            time,
            cluster: Arc::clone(&stored.cluster),
            schema: Rc::new(SchemaBoard::new(Arc::clone(&stored.schema))),
            topology: TopologyService::new(config.agent_config(id), stored, time, Arc::clone(clock)),
            config,
            clocks,
            layout,
            tls: setup.tls.clone(),
            log,
            rows: Arc::new(rows),
            buffers,
            fatal: explained(&admission, fatal),
            admission,
            clients: Rc::default(),
            health,
            data_dir: setup.data_dir.clone(),
            security,
        };
        Ok((base, Unclaimed { lock, durable_rx, stores }))
    }

    /// Binds the peer port and starts to dial the members. `runtimes` are those of the workers after the first.
    pub(crate) async fn peers(&self, setup: &NodeSetup, runtimes: Vec<tokio::runtime::Handle>) -> Result<Peers, Error> {
        let peers = Peers::open(&self.config, setup.dialler().spread_over(runtimes)).await?;
        self.admission.introduce(Arc::clone(&setup.endpoint), peers.dialler.links.clone());
        peers.dialler.follow(&self.cluster, &NodeSet::new());
        Ok(peers)
    }
}

/// Persists the metadata that a node has fetched before it runs. The node does not know yet whether that cluster has roles.
pub(crate) fn store_cluster(data_dir: &Path, cluster: &Cluster) -> Result<(), Error> {
    let files = Files::new(data_dir);
    let marked = files.set_expects_roles(true);
    let written = marked.and_then(|()| files.write_register(Register::Metadata, &cluster.metadata.encode()));
    written
        .map_err(|error| Error::Failed(format!("{}: cannot store the cluster's metadata: {error}", data_dir.display())))
}

/// Without this wait, a node in a restart loop would run further ahead each time, until its peers refused it.
async fn wait_for_clock(setup: &NodeSetup, resume_at: protocol::Hlc) {
    let lead = resume_at.0.saturating_sub(setup.clock.system().wall.0);
    let ahead = Duration::from_micros(lead.saturating_sub(LEAD_MAX.0));
    if ahead > CLOCK_WAIT_MAX {
        return sleep(RESTART_PAUSE).await;
    }
    if ahead > Duration::from_secs(1) {
        warn!("the journal has timestamps ahead of the system clock; delaying startup by {} s", ahead.as_secs());
    }
    sleep(ahead).await;
}

/// Wraps `fatal` to report a removed data directory in place of the I/O error that it caused.
fn explained(admission: &Arc<Admission>, fatal: Fatal) -> Fatal {
    let admission = Arc::clone(admission);
    Rc::new(move |why| fatal(admission.data_dir_moved().unwrap_or(why)))
}
