//! Connects the commands to a real cluster, as its configuration file and the options say.

use crate::args::TargetArgs;
use crate::from_node;
use backup_commands::effects::{Administrator, Link, Network, Pending};
use backup_commands::text::plain;
use backup_commands::trust::Signer;
use backup_commands::{Env, Error, Target};
use client::{ConnectOptions, Connection};
use client_args::{Security, SecurityArgs};
use operator::{Takeover, with_tls_defaults};
use protocol::{Bytes, Micros, NodeId, Topology};
use settings::Config;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

pub(crate) fn signer(config: &Config) -> Result<Signer, Error> {
    let admin = node::read_key(&config.paths_of(NodeId(0)).admin_public_file, auth::keygen::parse_admin_public);
    Ok(Signer { cluster: config.cluster_id(), admin: admin.map_err(from_node)? })
}

impl TargetArgs {
    pub(crate) fn config(&self) -> Result<Option<Config>, Error> {
        self.config.as_deref().map(Config::read).transpose().map_err(|error| Error::Config(error.to_string()))
    }

    /// Like [`Self::resolve`], for the commands of a continuous backup.
    pub(crate) fn resolve_for_capture(&self, env: &Env) -> Result<Target, Error> {
        let target = self.resolve(env)?;
        if target.hardened_only.is_some() {
            let why = "hardened tables have no continuous backup; run `accordd backup create` at intervals";
            return Err(Error::Config(why.to_owned()));
        }
        Ok(target)
    }

    pub(crate) fn resolve(&self, env: &Env) -> Result<Target, Error> {
        let config = self.config()?;
        let listed = config.as_ref().map_or(&[][..], |config| &config.cluster.nodes);
        let mut security = self.security.clone();
        if let Some((config, first)) = config.as_ref().zip(listed.first()) {
            security = with_tls_defaults(security, config, NodeId(config.node.id.unwrap_or(first.id)));
        }
        let security = security.resolve().map_err(|error| Error::Config(format!("backup: {error}")))?;
        let addresses =
            BTreeMap::from_iter(listed.iter().map(|entry| (NodeId(entry.id), entry.client_address().to_string())));
        let hardened_only = config.as_ref().filter(|config| config.quorum.hardened_only);
        if hardened_only.is_some() && self.skip_hardened {
            return Err(Error::Config(
                "--skip-hardened would leave out all tables of a hardened_only cluster".to_owned(),
            ));
        }
        let hardened_only = hardened_only.map(|config| config.founding(|_| Bytes::default())).transpose();
        Ok(Target {
            hardened_only: hardened_only.map_err(|error| Error::Config(error.to_string()))?,
            env: env.clone(),
            network: Rc::new(Sockets(security)),
            contacts: if self.contacts.is_empty() {
                addresses.values().cloned().collect()
            } else {
                self.contacts.clone()
            },
            addresses,
            cluster_id: config.as_ref().map(|config| config.cluster_id().to_string()),
            signer: config.as_ref().map(signer),
            skip_hardened: self.skip_hardened,
        })
    }
}

struct Sockets(Security);

impl Network for Sockets {
    fn connect(&self, address: &str) -> Pending<'_, Result<Rc<dyn Link>, Error>> {
        let address = address.to_owned();
        Box::pin(async move {
            let options = ConnectOptions {
                credentials: self.0.credentials.clone(),
                driver_name: backup::command_version::driver_name(),
                ..ConnectOptions::default()
            };
            match Connection::connect_with_tls(&address, &options, self.0.tls.as_ref()).await {
                Ok(connection) => Ok(Rc::new(Socket(connection)) as Rc<dyn Link>),
                Err(error @ (client::Error::Connect { .. } | client::Error::Handshake { .. })) => {
                    Err(Error::Unavailable(plain(error)))
                }
                Err(error) => Err(Error::Failed(plain(error))),
            }
        })
    }
}

struct Socket(Connection);

impl Link for Socket {
    fn relay(&self, request: Vec<u8>, timeout: Micros) -> Pending<'_, Result<Vec<u8>, String>> {
        Box::pin(async move { self.0.relay(&request, Some(Duration::from_micros(timeout.0))).await.map_err(plain) })
    }

    fn notify(&self, request: Vec<u8>) {
        let connection = self.0.clone();
        tokio::spawn(async move { connection.relay(&request, None).await });
    }
}

/// The administrator whose keys are in the files of a configuration.
pub(crate) struct KeyHolder<'a> {
    pub(crate) config: &'a Config,
    pub(crate) secret_file: Option<PathBuf>,
    pub(crate) security: &'a SecurityArgs,
    pub(crate) prepared: Option<Takeover<'a>>,
}

impl Administrator for KeyHolder<'_> {
    fn prepare(&mut self, backed_up: Vec<u8>) -> Pending<'_, Result<Topology, Error>> {
        Box::pin(async move {
            let prepared = Takeover::prepare(self.config, self.secret_file.clone(), self.security, &backed_up).await;
            Ok(self.prepared.insert(prepared.map_err(from_node)?).policy.topology().clone())
        })
    }

    fn publish(&self) -> Pending<'_, Result<(), Error>> {
        let prepared = self.prepared.as_ref().expect("a restore prepares the policy before it changes anything");
        Box::pin(async move { prepared.publish().await.map_err(from_node) })
    }
}
