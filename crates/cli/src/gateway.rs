//! `accordd gateway`: a CQL port whose statements are signed and verified with a client key.
//!
//! To a driver it is a cluster of one node that has only the hardened tables.

use super::{OK, say};
use client::{ConnectOptions, ErrorCode, Hardened, HardenedOptions};
use client_args::{SecurityArgs, read_key_file};
use cql_server::{
    Answer, Answered, Backend, ClientPort, NewTxn, NodeInfo, PortConfig, PortGroup, PortHandle, QuorumOptions, Reason,
    Shortfall,
};
use cql_txn::{Allowance, Ddl, Prepared, Schema};
use node::Error;
use protocol::message::{ListKeys, RangeRead};
use protocol::{NodeId, TxnKind};
use settings::Config;
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

/// How often the gateway asks for a newer policy.
const REFRESH_PERIOD: Duration = Duration::from_secs(1);

/// Below a driver's usual timeout of 10 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// What drivers see by default.
pub(crate) const DATA_CENTRE: &str = "datacenter1";

/// Options of `gateway`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The client key that signs every write.
    #[arg(long, value_name = "FILE", env = "ACCORDD_KEY")]
    pub key: PathBuf,
    /// Client address of a node, to fetch the policy from. Repeat for several.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact, default_values_t = ["127.0.0.1:9042".to_owned()])]
    pub contacts: Vec<String>,
    /// Take the contacts and the TLS settings from this configuration file of the cluster.
    #[arg(long, value_name = "FILE", conflicts_with = "contacts")]
    pub config: Option<PathBuf>,
    /// The address for drivers.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:9142")]
    pub listen: SocketAddr,
    /// Allow an address that is not loopback. Anyone who reaches it can then use the key.
    #[arg(long)]
    pub allow_remote: bool,
    /// The data centre that drivers see.
    #[arg(long, value_name = "NAME", default_value = DATA_CENTRE)]
    pub data_centre: String,
    /// The memory to plan with, as `[node] memory_max`. The default is that of the machine or the cgroup.
    #[arg(long, value_name = "SIZE", value_parser = settings::parse_memory)]
    pub memory_max: Option<u64>,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// Serves until SIGTERM or SIGINT.
///
/// # Errors
/// [`Error::Config`] for an invalid key or address, [`Error::Failed`] if the policy or the port is not available.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    node::logging::start("warn");
    if !args.listen.ip().is_loopback() && !args.allow_remote {
        let text = "the gateway has no logins, so anyone who reaches it can use its key; listen on loopback or add --allow-remote";
        return Err(Error::Config(text.into()));
    }
    let mut args = args.clone();
    if let Some(file) = &args.config {
        (args.contacts, args.security) = super::status::contacts_in(file, args.security.clone())?;
    }
    LocalSet::new().block_on(&super::runtime()?, serve(&args)).map(|()| OK)
}

async fn serve(args: &Args) -> Result<(), Error> {
    let gateway = start(args).await?;
    let listen = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    say(&format!("the gateway is ready on {}\n", gateway.address));
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    gateway.stop().await;
    Ok(())
}

/// A gateway that serves drivers, in tasks of the current `LocalSet`.
pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    port: PortHandle,
    serving: JoinHandle<()>,
}

impl Running {
    /// Lets the requests in flight end.
    pub(crate) async fn stop(self) {
        self.port.stop();
        drop(timeout(REQUEST_TIMEOUT, self.serving).await);
    }
}

pub(crate) async fn start(args: &Args) -> Result<Running, Error> {
    let key = read_key_file(&args.key).map_err(|error| Error::Config(error.to_string()))?;
    let connect = ConnectOptions {
        request_timeout: REQUEST_TIMEOUT,
        driver_name: "accordd gateway".into(),
        ..ConnectOptions::default()
    };
    let options = HardenedOptions::new(connect, args.security.tls_options());
    let client =
        Hardened::connect(&args.contacts, key, options).await.map_err(|error| Error::Failed(error.to_string()))?;
    let gateway = Rc::new(Gateway {
        client: client.clone(),
        address: Cell::new(args.listen),
        data_centre: args.data_centre.clone(),
    });
    let listener = TcpListener::bind(args.listen).await;
    let listener = listener.map_err(|error| Error::Failed(format!("cannot listen on {}: {error}", args.listen)))?;
    let mut config = Config::default();
    config.node.memory_max = args.memory_max;
    config.fit_memory(gateway.local_node(), node::memory::host::available());
    // The gateway creates no table, and only confirms that one exists.
    let ignored_table_options = &["hardened", "hardened_options"];
    let group = PortGroup::new(PortConfig { ignored_table_options, ..config.port_config() }, 1);
    spawn_local(node::memory::guard::run(Arc::clone(&group), config.node.memory_max));
    let port = ClientPort::in_group(group, 0, Rc::clone(&gateway) as _).with_listener(listener);
    gateway.address.set(port.local_addr().unwrap_or(args.listen));
    let changed = port.handle();
    spawn_local(async move {
        loop {
            sleep(REFRESH_PERIOD).await;
            client.refresh().await;
            changed.schema_changed();
        }
    });
    Ok(Running { address: gateway.address.get(), port: port.handle(), serving: spawn_local(port.serve()) })
}

struct Gateway {
    client: Hardened,
    address: Cell<SocketAddr>,
    data_centre: String,
}

const ONLY_HARDENED: &str =
    "the gateway serves only reads and writes of hardened tables; connect to a node for other statements";

fn error_of(error: client::Error, kind: TxnKind, consistency: u16) -> cql_server::Error {
    match error {
        client::Error::Server(error) if error.code == ErrorCode::Unauthorized => {
            cql_server::Error::Unauthorized(error.message)
        }
        client::Error::Server(error) if error.code == ErrorCode::Invalid => cql_server::Error::Invalid(error.message),
        error => {
            let kind = if kind == TxnKind::Write { Shortfall::WriteTimeout } else { Shortfall::ReadTimeout };
            cql_server::Error::TooFewReplicas { message: error.to_string(), kind, consistency, required: 1, found: 0 }
        }
    }
}

/// Lets DDL succeed if it changes nothing, as in an application that replays its schema at startup.
fn confirm_unchanged(ddl: &Ddl, schema: &Schema) -> Result<(), cql_server::Error> {
    // A node's checks refuse every ALTER of a hardened table, also one that changes nothing.
    if !matches!(ddl, Ddl::AlterTable { .. }) {
        ddl.encode(schema)?;
    }
    if ddl.apply_signed(schema)?.keyspaces != schema.keyspaces {
        // As a missing object, it is tried again with the newest policy.
        return Err(cql_server::Error::Missing(
            "run this statement with `accordd hardened ddl`, which signs it".into(),
        ));
    }
    Ok(())
}

impl Backend for Gateway {
    fn schema(&self) -> Arc<Schema> {
        Arc::clone(self.client.policy().described())
    }

    fn explain_missing(&self, message: String) -> String {
        format!("{message}; the gateway knows only hardened tables")
    }

    fn decide_ddl(&self, ddl: &Ddl, schema: &Schema) -> Option<Result<(), cql_server::Error>> {
        Some(confirm_unchanged(ddl, schema))
    }

    fn check_hardened(&self, _: &Prepared) -> Result<Option<&'static str>, cql_server::Error> {
        Ok(None)
    }

    fn submit(&self, mut txn: NewTxn, answer: Answered) {
        let Some(options) = txn.quorum else {
            return answer(
                Answer::NotApplied { reason: Reason::Refused, text: ONLY_HARDENED.into(), txn_id: None },
                None,
            );
        };
        // The largest allowance does not limit what is fetched. Beyond this one, the port reads the partitions one by one.
        if txn.kind != TxnKind::Write && txn.keys.len() > 1 && Allowance::limit_of(&txn.body).is_none() {
            Allowance::Large.grant(&mut txn.body);
        }
        let client = self.client.clone();
        spawn_local(async move {
            let result = match options.timestamp.filter(|_| txn.kind == TxnKind::Write) {
                Some(timestamp) => client.run_for_driver(txn.body, txn.keys, timestamp).await,
                None => client.run(txn.body, txn.keys, None).await,
            };
            answer(Answer::Quorum(result.map_err(|error| error_of(error, txn.kind, options.consistency))), None);
        });
    }

    fn list_quorum_keys(
        &self,
        list: ListKeys,
        _: Option<protocol::Blob>,
        options: QuorumOptions,
        answer: Box<dyn FnOnce(Result<RangeRead, cql_server::Error>)>,
    ) {
        let client = self.client.clone();
        spawn_local(async move {
            let listed = client.list(list).await.map(RangeRead::from);
            answer(listed.map_err(|error| error_of(error, TxnKind::Read, options.consistency)));
        });
    }

    fn refresh_schema(&self, renewed: Box<dyn FnOnce(bool)>) {
        let client = self.client.clone();
        spawn_local(async move {
            client.refresh().await;
            renewed(true);
        });
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        vec![NodeInfo {
            id: self.local_node(),
            address: self.address.get().ip(),
            port: self.address.get().port(),
            peer_port: 0,
            tokens: vec![0],
            is_up: true,
            schema_version: self.schema().version,
            data_centre: self.data_centre.clone(),
            rack: "rack1".to_owned(),
        }]
    }

    fn local_node(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster_name(&self) -> String {
        format!("gateway to {}", self.client.policy().cluster())
    }
}
