//! Reads a running node's configuration file again, and logs what that changes.

use crate::setup::{FileState, NodeSetup};
use protocol::NodeId;
use settings::{Config, Reload};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

/// The file of a running node, and what the node has taken from it.
pub struct ConfigFile {
    path: PathBuf,
    node: NodeId,
    started: Arc<Config>,
    current: Arc<Config>,
}

impl ConfigFile {
    /// For the node of `setup`, whose configuration came from `path`.
    pub fn new(path: &Path, setup: &NodeSetup) -> Self {
        let started = Arc::clone(&setup.config);
        Self { path: path.to_owned(), node: setup.id, current: Arc::clone(&started), started }
    }

    /// Calls `apply` with the node's new configuration, unless the file is invalid or changes nothing.
    pub async fn reload(&mut self, apply: impl FnOnce(&Arc<Config>)) -> FileState {
        let path = self.path.clone();
        let node = self.node;
        let file = spawn_blocking(move || read(&path, node).map_err(|error| error.to_string())).await;
        let file = match file.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(file) => file,
            Err(why) => return FileState::Invalid(refuse(&why)),
        };
        let reload = match Reload::of(&self.started, &self.current, &file) {
            Ok(reload) => reload,
            Err(why) => return FileState::NeedsRestart(refuse(&why.to_string())),
        };
        let Reload { config, applied, needs_restart } = reload;
        if !applied.is_empty() {
            crate::logging::set_level(config.node.log_level);
            self.current = Arc::new(config);
            apply(&self.current);
        }
        for setting in &applied {
            info!("applied: {setting}");
        }
        for setting in &needs_restart {
            warn!("needs a restart: {setting}");
        }
        info!(applied = applied.len(), needs_restart = needs_restart.len(), "reloaded the configuration");
        if needs_restart.is_empty() {
            return FileState::Applied;
        }
        // The values stay in the log, because every role may read the node's health.
        let keys = needs_restart.iter().map(|setting| setting.split(" = ").next().unwrap_or(setting));
        FileState::NeedsRestart(Vec::from_iter(keys).join(", "))
    }
}

/// Logs why a reload has changed nothing, and returns the first line of that.
fn refuse(why: &str) -> String {
    error!("cannot reload the configuration, so nothing has changed: {why}");
    why.lines().next().unwrap_or_default().to_owned()
}

/// The configuration that a restart would give the node.
fn read(path: &Path, node: NodeId) -> Result<Config, settings::Error> {
    let mut config = Config::read(path)?;
    config.choose_node(Some(node.0))?;
    config.fit_memory(node, crate::memory::host::available());
    Ok(config)
}
