//! Cluster connection options.

use std::path::Path;
use std::time::Duration;

use client::{ConnectOptions, Hardened, HardenedOptions, Session, SessionOptions, Version};
use client_args::{Security, SecurityArgs, read_key_file};

use crate::args::parse_duration;
use crate::error::Error;

/// Bounds on stream ids per connection. The minimum leaves spare ids for timed-out requests; the maximum is the
/// protocol's limit. Requests beyond it wait in the client for a free id.
const IN_FLIGHT_MIN: usize = 2048;
const IN_FLIGHT_MAX: usize = 32_768;

/// Default number of clients per connection: half of a node's per-connection request limit.
const CLIENTS_PER_CONNECTION: u32 = 1024;

/// Cluster connection options.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterArgs {
    /// A node's client address; repeat for several nodes.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact, default_values_t = ["127.0.0.1:9042".to_owned()])]
    pub contacts: Vec<String>,
    /// Replication factor: `init` creates the keyspace with it, and `run` records it in the report.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    pub rf: u8,
    /// Send each request to any of its key's --rf replicas, as the Java driver does, and not always to the first.
    #[arg(long)]
    pub any_replica: bool,
    /// Attach a timestamp to each request, as Cassandra's drivers do. The replicas then check each write against the others.
    #[arg(long)]
    pub timestamps: bool,
    /// Version of the native protocol.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(4..=5))]
    pub protocol: u8,
    /// Connections to each contact; one for every 1,024 clients if not given.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub connections: Option<u16>,
    /// Request timeout.
    #[arg(long, default_value = "12s", value_parser = parse_duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub security: SecurityArgs,
}

impl ClusterArgs {
    /// Opens a session sized for `in_flight` concurrent requests to any single node.
    pub(crate) async fn connect(&self, in_flight: u32) -> Result<Session, Error> {
        self.connect_with_key(in_flight, None).await
    }

    /// Like [`Self::connect`], with a key file for hardened tables and the most writes under one signature.
    pub(crate) async fn connect_with_key(&self, in_flight: u32, key: Option<(&Path, u8)>) -> Result<Session, Error> {
        let Security { credentials, tls } = self.security.resolve().map_err(|error| Error::Usage(error.to_string()))?;
        let connect = ConnectOptions {
            version: if self.protocol == 4 { Version::V4 } else { Version::V5 },
            request_timeout: self.timeout,
            in_flight_max: (in_flight as usize).clamp(IN_FLIGHT_MIN, IN_FLIGHT_MAX),
            driver_name: "accordd workload".to_owned(),
            credentials,
            ..ConnectOptions::default()
        };
        let contacts = self.contacts.clone();
        let needed = in_flight.div_ceil(CLIENTS_PER_CONNECTION).clamp(1, 64);
        let connections_per_node = self.connections.map_or(needed as usize, usize::from);
        let options = SessionOptions { contacts, connections_per_node, connect };
        if let Some((file, writes_per_signature)) = key {
            let key = read_key_file(file).map_err(|error| Error::Usage(error.to_string()))?;
            let mut settings = HardenedOptions::new(options.connect.clone(), tls.clone());
            settings.writes_per_signature = writes_per_signature.into();
            let hardened = Hardened::connect(&options.contacts, key, settings).await.map_err(Error::Connect)?;
            return Session::connect_with_key(options, tls.as_ref(), hardened).await.map_err(Error::Connect);
        }
        let session = Session::connect_with_tls(options, tls.as_ref()).await.map_err(|error| match error {
            client::Error::Auth { .. } => Error::Login(error),
            _ => Error::Connect(error),
        })?;
        let session = if self.timestamps { session.with_timestamps() } else { session };
        Ok(if self.any_replica { session.with_any_replica(self.rf.into()) } else { session })
    }
}
