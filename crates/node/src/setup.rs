//! Loads the configuration and keys that a node needs to start.

use crate::Error;
use crate::clock::Clock;
use crate::identities::{self, unix_seconds};
use crate::links::Dialler;
use auth::{AdminPublic, KeyRing, NodeSecrets, Successors, keygen};
use nix::sys::stat::{Mode, umask};
use protocol::Bytes;
use protocol::NodeId;
use quorum::Interceptor;
use settings::{Address, Config, Mac};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::JoinSet;
use tracing::warn;
use transport::{Endpoint, swap_successors};

/// Everything a node needs to start.
#[derive(Debug)]
pub struct NodeSetup {
    /// The validated configuration.
    pub config: Arc<Config>,
    /// The id of this node.
    pub id: NodeId,
    /// The node's keys, and those of the other nodes of the configuration.
    pub endpoint: Arc<Endpoint>,
    /// The identity record of each node of the configuration. Empty if MACs are off.
    pub records: BTreeMap<NodeId, Bytes>,
    /// The node's certificates, if TLS is on.
    pub tls: Option<Arc<tls::NodeTls>>,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The clocks of the process.
    pub clock: Clock,
    /// The key that signs the policy of hardened tables; `None` if MACs are off.
    pub admin: Option<AdminPublic>,
    /// Makes the node lie. `serve` never sets it in a release build.
    pub interceptor: Option<Box<dyn Interceptor>>,
    /// The program that checks the hints in a process of its own before the node opens them.
    pub probe: Option<PathBuf>,
    /// Gets the reason while a new node waits to join its cluster.
    pub on_waiting: fn(&str),
}

/// How the configuration file compared with the running node at the last reload.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum FileState {
    /// The node runs with the settings of the file.
    #[default]
    Applied,
    /// The file has the settings that are listed here, which only a restart applies.
    NeedsRestart(String),
    /// The file is invalid for this reason, so a restart would fail.
    Invalid(String),
}

impl NodeSetup {
    /// Loads the key files named in `config`. The error names any file that is missing, malformed, expired or from
    /// another cluster. The setup's configuration is fitted to the node's memory.
    pub fn from_files(mut config: Arc<Config>, id: NodeId) -> Result<Self, Error> {
        fit_memory(Arc::make_mut(&mut config), id);
        let mut records = BTreeMap::new();
        let ring = ring_from_files(&config, id, &mut records)?;
        let tls = config.load_tls(id)?.map(Arc::new);
        if tls.is_some() {
            warn_if_shared(&config.tls_settings(id).key_file);
        }
        let paths = config.paths_of(id);
        let admin =
            ring.secrets().map(|_| read_key(&paths.admin_public_file, keygen::parse_admin_public)).transpose()?;
        let data_dir = paths.data_dir;
        let clock = Clock::start();
        let endpoint = endpoint(&config, ring, tls.as_deref())?;
        if check_periods(&config, &endpoint).is_err() {
            fetch_successors(contacts(&config, id), &endpoint)?;
            check_periods(&config, &endpoint)?;
        }
        Ok(Self {
            config,
            id,
            endpoint,
            records,
            tls,
            data_dir,
            clock,
            admin,
            interceptor: None,
            probe: None,
            on_waiting: |_| {},
        })
    }

    pub(crate) fn dialler(&self) -> Dialler {
        Dialler::new(Arc::clone(&self.endpoint), Arc::clone(&self.config), self.admin)
    }
}

/// Creates the node's end of all peer connections.
pub(crate) fn endpoint(config: &Config, ring: KeyRing, tls: Option<&tls::NodeTls>) -> Result<Arc<Endpoint>, Error> {
    let entropy = |bytes: &mut [u8]| {
        if let Err(error) = crate::entropy::fill(bytes) {
            // A predictable nonce would allow handshakes to be replayed.
            crate::stop_process(&error.to_string());
        }
    };
    Endpoint::new(ring, crate::entropy::number()?, config.transport_settings(tls), entropy)
        .map_err(|error| Error::Failed(error.to_string()))
}

fn fit_memory(config: &mut Config, id: NodeId) {
    config.fit_memory(id, crate::memory::host::available());
    let shares = config.memory_shares();
    if let Some(limit) = config.node.memory_max.filter(|limit| shares > *limit) {
        warn!(
            "the caches and queues may grow to {} MiB, but the node has {} MiB ([node] memory_max); lower the settings \
             that the table accord.memory lists, or remove them from the configuration",
            shares >> 20,
            limit >> 20
        );
    }
}

/// The peer ports of the seeds and of the other nodes of the configuration.
pub(crate) fn contacts(config: &Config, id: NodeId) -> BTreeSet<Address> {
    let own = config.entry(id).map(|entry| &entry.peer_addr);
    let addresses = config.cluster.seeds.iter().chain(config.cluster.nodes.iter().map(|entry| &entry.peer_addr));
    addresses.filter(|address| Some(*address) != own).cloned().collect()
}

fn check_periods(config: &Config, endpoint: &Endpoint) -> Result<(), Error> {
    for identity in endpoint.ring().identities() {
        let file = config.paths_of(NodeId(identity.id())).identity_file;
        identity.check_period(unix_seconds()).map_err(|error| broken(&file, &error))?;
    }
    Ok(())
}

/// Asks the running nodes for the identities that were renewed while this one was down.
fn fetch_successors(addresses: BTreeSet<Address>, endpoint: &Arc<Endpoint>) -> Result<(), Error> {
    let endpoint = Arc::clone(endpoint);
    // The caller may be inside a runtime, or may have none yet.
    let thread = std::thread::spawn(move || -> io::Result<()> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let swaps = addresses.iter().map(|address| swap_successors(Arc::clone(&endpoint), address.to_string()));
            JoinSet::from_iter(swaps).join_all().await;
        });
        Ok(())
    });
    let fetched = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    fetched.map_err(|error| Error::Failed(format!("cannot ask for renewed identities: {error}")))
}

/// Reads the two secret key files of node `id`.
pub fn read_secrets(config: &Config, id: NodeId) -> Result<NodeSecrets, Error> {
    let own = config.paths_of(id);
    let [signing, agreement] = [read_secret(&own.key_file)?, read_secret(&own.ecdh_key_file)?];
    keygen::parse_node_secrets(&signing, &agreement).map_err(|error| {
        let is_first = matches!(error, auth::Error::Pem { what: keygen::SIGNING_KEY, .. });
        broken(if is_first { &own.key_file } else { &own.ecdh_key_file }, &error)
    })
}

fn ring_from_files(config: &Config, id: NodeId, records: &mut BTreeMap<NodeId, Bytes>) -> Result<KeyRing, Error> {
    let cluster = config.cluster_id();
    let ids = config.cluster.nodes.iter().map(|entry| NodeId(entry.id));
    if config.security.mac == Mac::Off {
        return Ok(KeyRing::without_keys(cluster, id.0, ids.map(|id| id.0)));
    }
    let own = config.paths_of(id);
    let admin = read_key(&own.admin_public_file, keygen::parse_admin_public)?;
    let secrets = read_secrets(config, id)?;
    let mut successors = Successors::new(admin, cluster);
    // What a missing or damaged file lacks comes from the peers again.
    successors.learn(&std::fs::read(own.data_dir.join(identities::FILE)).unwrap_or_default());
    let mut identity = |node: NodeId| {
        let path = config.paths_of(node).identity_file;
        let identity = read_key(&path, |text| {
            let record = keygen::parse_identity(text)?;
            records.insert(node, Bytes::copy_of(&record.encode()));
            successors.learn(&record.encode());
            record.verify_signature(&admin, cluster)
        })?;
        if identity.id() == node.0 {
            return Ok(identity);
        }
        Err(Error::Config(format!(
            "{}: this identity file belongs to node {}, not to {node}",
            path.display(),
            identity.id()
        )))
    };
    let mine = identity(id)?;
    let peers = ids.filter(|peer| *peer != id).map(identity).collect::<Result<Vec<_>, Error>>()?;
    KeyRing::new(cluster, secrets, &mine, peers)
        .map(|ring| ring.with_successors(successors))
        .map_err(|error| Error::Config(format!("[security] the key files of node {} are inconsistent: {error}", id.0)))
}

fn read_text(path: &Path) -> Result<String, Error> {
    settings::read_text(path).map_err(|error| unreadable(path, &error))
}

/// Only a missing file calls for new keys. The other nodes would not know a replacement of one that exists.
fn unreadable(path: &Path, error: &io::Error) -> Error {
    let remedy = match error.kind() {
        ErrorKind::InvalidData => return Error::Config(format!("{}: {error}", path.display())),
        ErrorKind::NotFound => "create the key files with `accordd keygen` or correct the path in [security]",
        ErrorKind::PermissionDenied => {
            "correct the owner or mode of the file and its directories, so that this user can read it"
        }
        _ => "check the path in [security]",
    };
    Error::Config(format!("{}: cannot be read: {error}; {remedy}", path.display()))
}

/// Closes all files and directories that this process creates to other users, also those of its libraries.
pub fn keep_files_private() {
    let others = Mode::S_IRWXG | Mode::S_IRWXO;
    umask(umask(others) | others);
}

/// Reads a secret key file and warns if other users can access it.
fn read_secret(path: &Path) -> Result<String, Error> {
    read_text(path).inspect(|_| warn_if_shared(path))
}

/// Whether other users can access a secret. Kubernetes can give one to a pod's user only as root's file with mode 0440.
pub(crate) fn is_shared(path: &Path) -> bool {
    let Ok(metadata) = path.metadata() else { return false };
    let is_granted_by_root = metadata.uid() == 0 && metadata.mode() & 0o777 == 0o440;
    metadata.mode() & 0o077 != 0 && !is_granted_by_root
}

fn warn_if_shared(path: &Path) {
    if is_shared(path) {
        warn!("{}: other users can read this secret key: chmod 600 it", path.display());
    }
}

/// Reads and parses a key file. The error names the file.
pub fn read_key<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, auth::Error>) -> Result<T, Error> {
    parse(&read_text(path)?).map_err(|error| broken(path, &error))
}

fn broken(path: &Path, error: &auth::Error) -> Error {
    Error::Config(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_key_file_calls_for_keygen() {
        let said = |kind: ErrorKind| unreadable(Path::new("node-1.secret"), &kind.into()).to_string();
        assert!(said(ErrorKind::NotFound).contains("keygen"));
        assert!(said(ErrorKind::PermissionDenied).contains("owner or mode"));
        for kind in [ErrorKind::PermissionDenied, ErrorKind::IsADirectory] {
            assert!(!said(kind).contains("keygen"), "{kind:?}");
        }
    }
}
