//! The scripts that `accordd dev` runs at its first start.
//!
//! They run on private ports, and in a directory that becomes the data directory only after the last one. So no client
//! or health check sees a part of their work, and a start after a failure runs them all again.

use super::{failed, start_nodes, wait_until_ready};
use crate::OK;
use clap::Parser;
use client_args::SecurityArgs;
use node::{Error, NodeThread};
use operator::with_tls_defaults;
use protocol::NodeId;
use settings::Config;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

const DATA_DIR: &str = "data";
const STAGING_DIR: &str = "data.unfinished";
const NODE_DIR: &str = "node-{id}";

/// Gives the shell's options their defaults.
#[derive(Parser)]
struct ShellLine {
    #[command(flatten)]
    shell: cql_shell::Args,
}

/// Whether no node has a data directory yet.
pub(super) fn is_due(config: &Config) -> bool {
    config.cluster.nodes.iter().all(|entry| !config.paths_of(NodeId(entry.id)).data_dir.exists())
}

/// The files that `paths` name, in the order in which they run.
pub(super) fn scripts(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Error> {
    let mut scripts = Vec::new();
    for path in paths {
        let unreadable = |error: std::io::Error| Error::Config(format!("--init {}: {error}", path.display()));
        if !path.metadata().map_err(unreadable)?.is_dir() {
            scripts.push(path.clone());
            continue;
        }
        let mut files = Vec::new();
        for entry in fs::read_dir(path).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            // Editors and the volumes of Kubernetes keep hidden files beside the scripts.
            if !entry.file_name().to_string_lossy().starts_with('.') {
                files.push(entry.path());
            }
        }
        files.sort();
        for file in files {
            let is = |wanted: &str| file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted));
            if is("cql") {
                scripts.push(file);
            } else if !is("csv") && !is("tsv") {
                eprintln!("warning: {} is not run, because its name does not end in .cql", file.display());
            }
        }
    }
    Ok(scripts)
}

/// Creates the data directories of `config` in `dir`, with the result of `scripts`.
pub(super) async fn run(config: &Config, dir: &Path, scripts: &[PathBuf]) -> Result<(), Error> {
    let data = dir.join(DATA_DIR);
    let configured_dir = config.node.data_dir.ancestors().nth(2).and_then(|base| base.canonicalize().ok());
    if !config.node.data_dir.ends_with(Path::new(DATA_DIR).join(NODE_DIR)) || configured_dir != dir.canonicalize().ok()
    {
        return Err(Error::Config("--init needs the default [node] data_dir; remove that key".to_owned()));
    }
    let staging = dir.join(STAGING_DIR);
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(failed(&staging))?;
    }
    let mut private = config.clone();
    private.node.data_dir = staging.join(NODE_DIR);
    private.client_port.listen = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    private.metrics.address.clear();
    let configs = config.cluster.nodes.iter().map(|entry| (NodeId(entry.id), private.clone()));
    let nodes = start_nodes(configs.collect()).await?;
    wait_until_ready(&nodes).await?;
    let outcome = run_scripts(config, nodes[0].client_address(), scripts).await;
    NodeThread::stop_all(nodes)?;
    outcome?;
    fs::rename(&staging, &data).map_err(failed(&data))?;
    fs::File::open(dir).and_then(|handle| handle.sync_all()).map_err(failed(dir))
}

async fn run_scripts(config: &Config, contact: SocketAddr, scripts: &[PathBuf]) -> Result<(), Error> {
    let mut shell = ShellLine::parse_from(["cql", "--no-footer", "--timeout=600"]).shell;
    shell.contacts = vec![contact.to_string()];
    // The login and the key in the environment may be those of another cluster.
    shell.key = None;
    shell.security = with_tls_defaults(SecurityArgs::default(), config, NodeId(config.cluster.nodes[0].id));
    if config.auth.enabled {
        shell.security.user = Some("admin".to_owned());
        shell.security.password_file.clone_from(&config.auth.superuser_password_file);
    }
    for script in scripts {
        eprintln!("running {}", script.display());
        shell.file = Some(script.clone());
        match cql_shell::run(&shell).await {
            Ok(OK) => continue,
            // The shell has printed the statement and its error.
            Ok(_) => {}
            Err(error) => eprintln!("error: {error}"),
        }
        return Err(Error::Failed(format!(
            "the script {} failed; correct it, and the next start runs all scripts again on an empty database",
            script.display()
        )));
    }
    Ok(())
}
