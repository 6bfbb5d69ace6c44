//! `accordd dev --hardened`: a first hardened table, a client key that may write it, and a gateway with that key.

use crate::gateway::{self, Running};
use crate::hardened::{Action, Term};
use client_args::SecurityArgs;
use node::Error;
use operator::{Confirm, administrator_of, read_saved};
use protocol::NodeId;
use settings::Config;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The fewest nodes of which one may lie.
pub(super) const NODES: u16 = 4;

/// Offset of the gateway's port from the client port of the first node.
const GATEWAY_PORT_STEP: u16 = 100;

pub(super) const KEY_FILE: &str = "app.key";
const GRANT_DAYS: u64 = 36_500;

const SCHEMA: [&str; 2] = [
    "CREATE KEYSPACE IF NOT EXISTS vault WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}",
    "CREATE TABLE IF NOT EXISTS vault.notes (owner text, id int, body text, PRIMARY KEY (owner, id)) WITH hardened = true",
];

/// The options of `dev` for hardened tables.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "hardened_options")]
pub(crate) struct Args {
    /// Start four nodes with the hardened table vault.notes, a key for the client app, and a gateway for drivers.
    #[arg(long, conflicts_with = "links_only")]
    pub hardened: bool,
    /// The port of the gateway on 127.0.0.1 [default: 100 above --port]
    #[arg(long, value_name = "PORT", requires = "hardened")]
    pub gateway_port: Option<u16>,
}

impl Args {
    /// Fails if the cluster in `dir` has too few of `nodes`.
    pub(super) fn check(&self, nodes: usize, dir: &Path) -> Result<(), Error> {
        if self.hardened && nodes < NODES.into() {
            return Err(Error::Config(format!(
                "--hardened needs at least {NODES} nodes, but {} has {nodes}; start that many in another --dir",
                dir.display()
            )));
        }
        Ok(())
    }

    /// Creates what the running cluster of `file` lacks, and starts the gateway. Also returns the lines that describe it.
    pub(super) async fn start(&self, file: &Path) -> Result<(Running, String), Error> {
        let key = file.with_file_name(KEY_FILE);
        let paths = (file.to_owned(), key.clone());
        // The administrator's commands have a runtime of their own.
        let prepared = tokio::task::spawn_blocking(move || prepare(&paths.0, paths.1)).await;
        let first_port = prepared.map_err(|error| Error::Failed(error.to_string()))??;
        let port = self.gateway_port.unwrap_or(first_port + GATEWAY_PORT_STEP);
        let (contacts, security) = crate::status::contacts_in(file, SecurityArgs::default())?;
        let args = gateway::Args {
            key,
            contacts,
            config: None,
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            allow_remote: false,
            data_centre: gateway::DATA_CENTRE.to_owned(),
            memory_max: None,
            security,
        };
        let gateway = gateway::start(&args).await.map_err(|error| match error {
            Error::Failed(why) if why.starts_with("cannot listen") => {
                Error::Failed(format!("{why}; pass --gateway-port"))
            }
            error => error,
        })?;
        let lines = format!(
            "gateway  {}, for the hardened table vault.notes\nkey      {}\npolicy   accordd hardened --config {} --help\n",
            gateway.address,
            args.key.display(),
            file.display()
        );
        Ok((gateway, lines))
    }
}

/// Returns the client port of the first node.
fn prepare(file: &Path, key: PathBuf) -> Result<u16, Error> {
    let config = Config::read(file)?;
    let run = |action| {
        let args = crate::hardened::Args {
            config: Some(file.to_owned()),
            admin_secret: None,
            security: SecurityArgs::default(),
            confirm: Confirm { yes: true },
            action,
        };
        crate::hardened::run(&args).map(drop)
    };
    let (admin, secret_file) = administrator_of(&config, None, &SecurityArgs::default())?;
    let policy = read_saved(&admin, &secret_file.with_extension("policy"))?;
    for entry in &config.cluster.nodes {
        // The cluster was started with another --port.
        let member = policy.as_ref().and_then(|policy| policy.members().get(&NodeId(entry.id)));
        if member.is_some_and(|member| member.until > 0 && member.address != entry.client_address().to_string()) {
            run(Action::RenewNode { node: entry.id })?;
        }
    }
    if !key.exists() {
        run(Action::Ddl { statements: SCHEMA.map(str::to_owned).into() })?;
        let write = vec!["vault".to_owned()];
        run(Action::AddClient {
            name: "app".to_owned(),
            out: key,
            read: Vec::new(),
            write,
            term: Term { days: GRANT_DAYS },
        })?;
    }
    Ok(config.cluster.nodes[0].client_address().port())
}
