//! Sends the requests of `accordd node` to the first member that answers.

use super::{Args, MALFORMED, refusal};
use client::{ConnectOptions, Connection};
use client_args::Security;
use cluster::{Change, Listing, Request};
use node::Error;
use operator::with_tls_defaults;
use protocol::NodeId;
use serde::de::DeserializeOwned;
use settings::Config;
use std::time::Duration;

/// A node retries a change for 20 s before it answers.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The members that can be asked. The last one that answered comes first.
pub(super) struct Contacts {
    pub(super) targets: Vec<(String, Security)>,
    pub(super) connection: Option<Connection>,
}

impl Contacts {
    pub(super) fn of(args: &Args, config: Option<&Config>) -> Result<Self, Error> {
        let listed = config.iter().flat_map(|config| &config.cluster.nodes);
        let mut addresses = args.contacts.clone();
        if addresses.is_empty() {
            addresses.extend(listed.clone().map(|entry| entry.client_address().to_string()));
        }
        if addresses.is_empty() {
            return Err(Error::Config("node needs --config FILE or --contact HOST:PORT".to_owned()));
        }
        let mut targets = Vec::new();
        for address in addresses {
            let entry =
                listed.clone().find(|entry| entry.client_address().to_string() == address).or(listed.clone().next());
            let security = match config.zip(entry) {
                Some((config, entry)) => with_tls_defaults(args.security.clone(), config, NodeId(entry.id)),
                None => args.security.clone(),
            };
            targets.push((address, security.resolve().map_err(|error| Error::Config(format!("node: {error}")))?));
        }
        Ok(Self { targets, connection: None })
    }

    /// Fails if the cluster would refuse `change`. Returns false if every node that answers runs a release that can
    /// neither tell that nor commit several changes at once.
    pub(super) async fn check(&mut self, change: &Change) -> Result<bool, Error> {
        let mut is_released = false;
        for _ in 0..self.targets.len() {
            match self.ask_first::<Listing>(&Request::Check(change.clone())).await {
                Ok(Ok(_)) => return Ok(true),
                Ok(Err(why)) if why == MALFORMED => is_released = true,
                Ok(Err(why)) => return Err(refusal(&why)),
                Err(_) => {}
            }
            self.connection = None;
            self.targets.rotate_left(1);
        }
        if is_released { Ok(false) } else { Err(refusal("no member has answered")) }
    }

    /// Sends `request` to the first node that answers. A change is safe to repeat.
    pub(super) async fn ask(&mut self, request: &Request) -> Result<Listing, Error> {
        self.ask_for(request).await?.map_err(|why| Error::Failed(why.replace(char::is_control, " ")))
    }

    /// Like [`Self::ask`], for any reply. The inner error is the node's refusal.
    pub(super) async fn ask_for<T: DeserializeOwned>(&mut self, request: &Request) -> Result<Result<T, String>, Error> {
        let mut failures = Vec::new();
        for _ in 0..self.targets.len() {
            match self.ask_first(request).await {
                Ok(answer) => return Ok(answer),
                Err(why) => failures.push(why.replace(char::is_control, " ")),
            }
            self.connection = None;
            self.targets.rotate_left(1);
        }
        Err(Error::Failed(format!("no member has answered; name one with --contact\n  {}", failures.join("\n  "))))
    }

    async fn ask_first<T: DeserializeOwned>(&mut self, request: &Request) -> Result<Result<T, String>, String> {
        let (address, Security { credentials, tls }) = &self.targets[0];
        let options = ConnectOptions { credentials: credentials.clone(), ..ConnectOptions::default() };
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::connect_with_tls(address, &options, tls.as_ref())
                .await
                .map_err(|error| error.to_string())?,
        };
        let limit = if matches!(request, Request::Change(_)) { CHANGE_TIMEOUT } else { LIST_TIMEOUT };
        let reply =
            self.connection.insert(connection).relay(&cluster::encode(&cluster::PREFIX, request), Some(limit)).await;
        let reply = reply.map_err(|error| format!("{address}: {error}"))?;
        cluster::decode(&reply).ok_or_else(|| format!("{address}: the node cannot list the members"))
    }

    /// What a move waits for, as the end of a line.
    pub(super) async fn explanation(&mut self) -> Option<String> {
        let awaited = self.ask_first::<Option<String>>(&Request::Explain).await.ok()?.ok()??;
        Some(format!("; it waits for {}", awaited.replace(char::is_control, " ")))
    }
}
