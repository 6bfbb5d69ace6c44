//! The configuration file. Its errors name the line, the key and the remedy.
//!
//! All nodes can share one file: `{id}` in a path is replaced by the node id, which [`Config::choose_node`] selects.

mod address;
mod auth;
mod check_section;
mod convert;
mod members;
mod memory;
mod problem;
mod quorum_section;
mod reference;
mod reload;
mod sections;
mod snapshots_section;
mod source;
mod statistics_section;
mod text;
mod tls_section;
mod units;
mod validate;

pub use address::Address;
pub use auth::{AuthSection, UnconfirmedRoles};
pub use check_section::CheckSection;
pub use convert::RowMemory;
pub use memory::parse_memory;
pub use quorum_section::QuorumSection;
pub use reference::reference_text;
pub use reload::Reload;
pub use sections::{
    BacklogSection, ClientPortSection, ClusterSection, FeedSection, JournalSection, LimitsSection, LogLevel,
    METRICS_PORT_STEP, Mac, MetricsSection, NodeEntry, NodeSection, PathsSection, PeerPortSection, RowsSection,
    SecuritySection, Sync, TableMode, TimeoutsSection, VotesFirst,
};
pub use snapshots_section::SnapshotsSection;
pub use statistics_section::StatisticsSection;
pub use text::read_text;
pub use tls_section::{TlsMode, TlsSection};
pub use units::duration::parse as parse_duration;
pub use validate::STORES_MAX;

use protocol::NodeId;
use serde::{Deserialize, Serialize};
use source::Source;
use std::path::{Path, PathBuf};

/// An invalid configuration. The message names the setting and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// The keys that the file sets, where that matters even if they have their default values.
#[derive(Clone, Copy, Eq, Debug, Default)]
pub struct Written {
    cache_size: bool,
}

impl PartialEq for Written {
    /// Configurations are compared by their values.
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// A node's configuration. [`Config::read`] resolves relative paths against the file's directory.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub node: NodeSection,
    pub cluster: ClusterSection,
    pub client_port: ClientPortSection,
    pub peer_port: PeerPortSection,
    pub security: SecuritySection,
    pub auth: AuthSection,
    pub journal: JournalSection,
    pub rows: RowsSection,
    pub feed: FeedSection,
    pub check: CheckSection,
    pub snapshots: SnapshotsSection,
    pub quorum: QuorumSection,
    pub paths: PathsSection,
    pub backlog: BacklogSection,
    pub limits: LimitsSection,
    pub timeouts: TimeoutsSection,
    pub metrics: MetricsSection,
    pub statistics: StatisticsSection,
    pub tls: TlsSection,
    #[serde(skip)]
    pub written: Written,
}

/// The paths of one node's data directory and key files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodePaths {
    pub data_dir: PathBuf,
    pub identity_file: PathBuf,
    pub key_file: PathBuf,
    pub ecdh_key_file: PathBuf,
    pub admin_public_file: PathBuf,
}

impl Config {
    /// Reads and validates a file. Fails with an [`Error`] that names the file, line, key and remedy.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let source = Source::read(path)?;
        let mut config = Self::parse(&source)?;
        config.start_paths_at(path)?;
        Ok(config)
    }

    /// Parses and validates `text` without resolving paths. Errors use `name` as the file name.
    pub fn from_text(name: &str, text: &str) -> Result<Self, Error> {
        Self::parse(&Source::new(name, text.to_owned()))
    }

    fn parse(source: &Source) -> Result<Self, Error> {
        source.check_keys()?;
        let mut config: Self = toml::from_str(source.text()).map_err(|error| source.refused(&error))?;
        let written: toml::Table = source.text().parse().map_err(|error| source.refused(&error))?;
        let sets = |section: &str, key: &str| written.get(section).is_some_and(|section| section.get(key).is_some());
        config.written.cache_size = sets("rows", "memory_max") || sets("quorum", "memory_max");
        // A default must not invalidate a file that sets only `rpc_timeout`.
        if !sets("timeouts", "client_deadline") {
            config.timeouts.client_deadline = config.timeouts.client_deadline.max(config.timeouts.rpc_timeout);
        }
        config.validate().map_err(|problem| source.problem(&problem))?;
        Ok(config)
    }

    /// Validates a configuration that was built in code. Fails with [`Error`].
    pub fn check(&self) -> Result<(), Error> {
        self.validate().map_err(|problem| Error(problem.to_string()))
    }

    fn start_paths_at(&mut self, file: &Path) -> Result<(), Error> {
        let place = |error| Error(format!("{}: cannot resolve the path: {error}", file.display()));
        let linked = linked_directory(file).map_err(place)?;
        let file = file.canonicalize().map_err(place)?;
        let base = file.parent().unwrap_or(Path::new("/"));
        let SecuritySection { identity_file, key_file, ecdh_key_file, admin_public_file, .. } = &mut self.security;
        let identities = self.cluster.nodes.iter_mut().filter_map(|node| node.identity.as_mut());
        let paths = [identity_file, key_file, ecdh_key_file, admin_public_file];
        for path in paths
            .into_iter()
            .chain(identities)
            .chain(self.tls.paths_mut())
            .chain(&mut self.auth.superuser_password_file)
        {
            *path = linked.as_ref().map_or_else(|| from_base(base, path), |linked| linked.join(&*path));
        }
        // What the node writes must stay in one place while it runs.
        for path in self.auth.audit_file.iter_mut().chain([&mut self.node.data_dir]) {
            *path = from_base(base, path);
        }
        Ok(())
    }

    /// Selects this process's node id: `asked`, from a flag or environment variable, or else `[node] id`. Fails if
    /// neither is set or the id is not in `[cluster] nodes`.
    pub fn choose_node(&mut self, asked: Option<u32>) -> Result<NodeId, Error> {
        let known = || self.cluster.nodes.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
        let Some(id) = asked.or(self.node.id) else {
            return Err(Error(format!("no node id is set; pass --node with one of {}", known())));
        };
        if self.entry(NodeId(id)).is_none() {
            return Err(Error(format!("node {id} is not among [cluster] nodes; the configured ids are {}", known())));
        }
        self.node.id = Some(id);
        Ok(NodeId(id))
    }

    /// The entry of a node in `[cluster] nodes`.
    pub fn entry(&self, node: NodeId) -> Option<&NodeEntry> {
        self.cluster.nodes.iter().find(|entry| entry.id == node.0)
    }

    /// The paths of `node`, with `{id}` replaced.
    pub fn paths_of(&self, node: NodeId) -> NodePaths {
        let security = &self.security;
        let named = self.entry(node).and_then(|entry| entry.identity.as_ref());
        NodePaths {
            data_dir: with_id(&self.node.data_dir, node),
            identity_file: with_id(named.unwrap_or(&security.identity_file), node),
            key_file: with_id(&security.key_file, node),
            ecdh_key_file: with_id(&security.ecdh_key_file, node),
            admin_public_file: with_id(&security.admin_public_file, node),
        }
    }

    /// The configured audit log of `node`, with `{id}` replaced.
    pub fn audit_file(&self, node: NodeId) -> Option<PathBuf> {
        self.auth.audit_file.as_ref().map(|path| with_id(path, node))
    }

    /// The effective configuration as TOML. It contains key file names but no secrets.
    pub fn to_text(&self) -> String {
        toml::to_string(self).unwrap_or_else(|error| format!("# cannot be printed: {error}\n"))
    }
}

/// The directory of `file`, or of its target, if the path to that has a symbolic link. Kubernetes updates a volume by
/// replacing such a link, so the files that a node reads again must be named through it.
fn linked_directory(file: &Path) -> std::io::Result<Option<PathBuf>> {
    /// As in Linux.
    const LINKS_MAX: usize = 40;
    let mut path = std::path::absolute(file)?;
    for _ in 0..LINKS_MAX {
        let Ok(target) = path.read_link() else { break };
        path.pop();
        path.push(target);
    }
    path.pop();
    Ok(path.ancestors().any(Path::is_symlink).then_some(path))
}

/// Resolves `path` against `base`. `base` must be canonical, so that a leading `..` refers to its parent.
fn from_base(base: &Path, path: &Path) -> PathBuf {
    let mut start = base;
    let mut rest = path;
    while let (Ok(below), Some(above)) = (rest.strip_prefix(".."), start.parent()) {
        start = above;
        rest = below;
    }
    start.join(rest)
}

fn with_id(path: &Path, node: NodeId) -> PathBuf {
    path.to_string_lossy().replace("{id}", &node.0.to_string()).into()
}

#[cfg(test)]
mod tests;
