//! The holder of the administrator's key, which sends the nodes orders and the next policy.

use super::links::{Answered, Links};
use auth::rand_core::UnwrapErr;
use auth::{AdminSecret, ClientKey, ClusterId, Identity, NodeSecrets, PublicKeys};
use client::TlsOptions;
use node::Error;
use node::clock::Clock;
use node::keys::SystemRandom;
use protocol::{Bytes, Micros, NodeId, NodeSet};
use quorum::hardened::{Command, Draft, Member, Order, Plan, Policy, Rollout, Trust};
use quorum::message::{Reply, Request};
use settings::Config;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The holder of the secret key that signs the policy.
pub struct Administrator<'c> {
    /// The configuration of the cluster.
    pub config: &'c Config,
    /// The key that signs policies.
    pub secret: AdminSecret,
    /// The TLS options for each node that needs some.
    pub tls: BTreeMap<NodeId, TlsOptions>,
}

impl Administrator<'_> {
    fn cluster(&self) -> ClusterId {
        self.config.cluster_id()
    }

    /// Verifies a signed policy.
    pub(crate) fn open(&self, signed: &[u8]) -> Result<Policy, &'static str> {
        Policy::open(signed, &self.secret.public(), Some(self.cluster()))
    }

    /// The policy's entry for a node of the configuration. [`crate::Current::member`] also knows whether the identity was
    /// replaced.
    pub fn member(&self, identity: &Identity) -> Result<Member, Error> {
        let id = identity.id();
        let invalid = |why: &dyn std::fmt::Display| Error::Config(format!("node {id}: {why}"));
        identity.check_period(node::identities::unix_seconds()).map_err(|error| invalid(&error))?;
        let entry = self.config.cluster.nodes.iter().find(|entry| entry.id == id);
        let token = self.config.tokens().into_iter().find(|(of, _)| of.0 == id);
        let (entry, (_, token)) = entry.zip(token).ok_or_else(|| invalid(&"it is not among [cluster] nodes"))?;
        let keys = PublicKeys::from(identity.claims()).encode().into();
        Ok(Member { token, address: entry.client_address().to_string(), keys, until: identity.claims().not_after })
    }

    /// Adds a client with a new key.
    pub fn add_client(&self, draft: &mut Draft, name: &str) -> Result<ClientKey, String> {
        // Key generation would panic if the random source failed, so test the source first.
        node::entropy::fill(&mut [0; 32]).map_err(|error| error.to_string())?;
        let secrets = NodeSecrets::generate(&mut UnwrapErr(SystemRandom));
        let id = draft.add_client(name, &secrets.public_keys())?;
        Ok(ClientKey { cluster: self.cluster(), id, admin: self.secret.public(), secrets })
    }

    pub(crate) fn trust(&self) -> Trust {
        Trust { cluster: self.cluster(), admin: self.secret.public(), mutant: None }
    }

    /// The nodes of the configuration.
    pub(crate) fn nodes(&self) -> NodeSet {
        self.config.cluster.nodes.iter().map(|entry| NodeId(entry.id)).collect()
    }

    /// The nodes of the configuration and the members of `policy`, with links to them.
    pub(crate) fn links_to_members(&self, policy: Option<&Policy>) -> (Links, NodeSet) {
        let mut links = Links::new(self.config, &self.tls);
        let Some(policy) = policy else { return (links, self.nodes()) };
        links.learn(policy);
        (links, self.nodes().union(&policy.members().keys().copied().collect()))
    }

    /// Sends `node` a request that needs a superuser. A refusal is an error.
    pub async fn order(&self, node: NodeId, request: &Request) -> Result<Reply, String> {
        let mut links = Links::new(self.config, &self.tls);
        let mut ask = async |request: Request| {
            links.ask(0, node, encoded(&request));
            match quorum::decode(&links.next().await.ok_or("no reply")?.reply?) {
                Some(Reply::Refused(why)) => Err(why),
                reply => reply.ok_or_else(|| "the reply is malformed".to_owned()),
            }
        };
        // The order is dated by the node's clock. A wrong time only gets it refused.
        let attest = Request::Attest { nonce: Bytes::default(), above: u64::MAX, offered: None };
        let Reply::Attested { attestation, .. } = ask(attest).await? else {
            return Err("the reply is malformed".to_owned());
        };
        ask(Request::Order(Order::new(
            &self.secret,
            (self.cluster(), node),
            Micros(attestation.wall),
            &encoded(request),
        )))
        .await
    }

    /// A rollout that only publishes.
    pub fn plan(&self) -> Result<Plan, Error> {
        Ok(Plan {
            trust: self.trust(),
            nodes: self.nodes(),
            ends_revocations: false,
            ends_move: false,
            seed: random()?,
        })
    }

    /// Runs a rollout, and passes its other commands to `perform`. Returns the number of countersigned writes.
    pub async fn roll_out(
        &self,
        policy: Arc<Policy>,
        plan: Plan,
        mut perform: impl FnMut(Command) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let clock = Clock::start();
        let mut links = Links::new(self.config, &self.tls);
        links.learn(&policy);
        let mut rollout = Rollout::new(&self.secret, policy, plan);
        loop {
            for command in rollout.poll(clock.now()) {
                match command {
                    Command::Ask(id, node, request) => links.ask(id, node, request),
                    Command::End(result) => return result.map_err(Error::Failed),
                    other => perform(other)?,
                }
            }
            tokio::select! {
                Some(Answered { id, reply, .. }) = links.next() => {
                    rollout.on_reply(clock.now(), id, reply.as_deref().map_err(String::clone));
                }
                () = sleep(POLL_PERIOD) => {}
            }
        }
    }
}

fn encoded(request: &Request) -> Vec<u8> {
    let mut bytes = Vec::new();
    quorum::encode(request, &mut bytes);
    bytes
}

pub(crate) fn random() -> Result<[u8; 16], Error> {
    let mut bytes = [0; 16];
    node::entropy::fill(&mut bytes).map_err(|error| Error::Failed(error.to_string()))?;
    Ok(bytes)
}
