//! Reads the newest policy from the nodes, and sends them the next one.

use super::links::{Answered, Links};
use auth::rand_core::UnwrapErr;
use auth::{AdminSecret, ClientKey, ClusterId, IdentityRecord, NodeSecrets, PublicKeys};
use client::TlsOptions;
use node::Error;
use node::clock::Clock;
use node::keys::SystemRandom;
use protocol::{Bytes, Micros, NodeId, NodeSet};
use quorum::hardened::{Command, Draft, Member, Order, Plan, Policy, Rollout, Survey, Trust};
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
    /// See [`Trust::accepts_unsigned`].
    pub accepts_unsigned: bool,
}

impl Administrator<'_> {
    fn cluster(&self) -> ClusterId {
        self.config.cluster_id()
    }

    /// Verifies a signed policy.
    pub(crate) fn open(&self, signed: &[u8]) -> Result<Policy, &'static str> {
        Policy::open(signed, &self.secret.public(), Some(self.cluster()))
    }

    /// The policy's entry for a node of the configuration.
    pub fn member(&self, node: NodeId, record: &IdentityRecord) -> Result<Member, String> {
        let now = Clock::start().now().wall.0 / 1_000_000;
        let identity = record.verify(&self.secret.public(), self.cluster(), now).map_err(|error| error.to_string())?;
        let entry = self.config.cluster.nodes.iter().find(|entry| entry.id == node.0 && entry.id == identity.id());
        let token = self.config.tokens().into_iter().find(|(of, _)| *of == node);
        let (entry, (_, token)) =
            entry.zip(token).ok_or("the identity is not that of this node of the configuration")?;
        let (keys, until) = (PublicKeys::from(identity.claims()).encode().into(), identity.claims().not_after);
        Ok(Member { token, address: entry.client_address().to_string(), keys, until })
    }

    /// The first policy. `identity` gives the record of each node.
    pub fn first_draft(&self, identity: impl Fn(NodeId) -> Result<IdentityRecord, Error>) -> Result<Draft, Error> {
        let member = |node: NodeId| {
            let member = self.member(node, &identity(node)?);
            Ok((node, member.map_err(|why| Error::Config(format!("node {}: {why}", node.0)))?))
        };
        let members: Result<_, Error> =
            self.config.cluster.nodes.iter().map(|entry| member(NodeId(entry.id))).collect();
        Ok(Draft::new(self.cluster(), members?))
    }

    /// Adds a client with a new key.
    pub fn add_client(&self, draft: &mut Draft, name: &str) -> Result<ClientKey, String> {
        // Key generation would panic if the random source failed, so test the source first.
        node::entropy::fill(&mut [0; 32]).map_err(|error| error.to_string())?;
        let secrets = NodeSecrets::generate(&mut UnwrapErr(SystemRandom));
        let id = draft.add_client(name, &secrets.public_keys())?;
        Ok(ClientKey { cluster: self.cluster(), id, admin: self.secret.public(), secrets })
    }

    fn trust(&self) -> Trust {
        Trust {
            cluster: self.cluster(),
            admin: self.secret.public(),
            accepts_unsigned: self.accepts_unsigned,
            mutant: None,
        }
    }

    /// The nodes of the configuration.
    fn nodes(&self) -> NodeSet {
        self.config.cluster.nodes.iter().map(|entry| NodeId(entry.id)).collect()
    }

    /// Finds the last published policy, or `saved` if that is newer. Without any, the answers are checked against the
    /// identities in `first`.
    pub async fn fetch(
        &self,
        saved: Option<Arc<Policy>>,
        first: impl FnOnce() -> Result<Draft, Error>,
    ) -> Result<Survey, Error> {
        let mut links = Links::new(self.config, &self.tls);
        let mut known = saved;
        let mut first = Some(first);
        let mut members = BTreeMap::new();
        loop {
            let mut survey = match &known {
                Some(policy) => Survey::after(self.trust(), random()?, Arc::clone(policy)),
                None => Survey::first(self.trust(), random()?, members.clone()),
            };
            let mut nodes = self.nodes();
            if let Some(policy) = &known {
                links.learn(policy);
                nodes = nodes.union(&policy.members().keys().copied().collect());
            }
            for node in nodes.iter() {
                links.ask(node.0.into(), node, survey.request().to_vec());
            }
            while let Some(Answered { id, node, reply }) = links.next().await {
                if let Some(further) = survey.on_reply(node, reply.as_deref().map_err(String::clone)) {
                    links.ask(id, node, further);
                }
            }
            let Err(why) = survey.check_current() else { return Ok(survey) };
            if let Some(newest) =
                survey.newest().filter(|newest| newest.members().keys().any(|of| !nodes.contains(*of)))
            {
                known = Some(Arc::clone(newest));
            } else if let Some(first) = first.take().filter(|_| survey.newest().is_none()) {
                // The identities are read only now, because they may be absent where a policy exists.
                members = first()?.members().clone();
            } else {
                return Err(Error::Failed(format!("nothing was changed: {why}")));
            }
        }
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

fn random() -> Result<[u8; 16], Error> {
    let mut bytes = [0; 16];
    node::entropy::fill(&mut bytes).map_err(|error| Error::Failed(error.to_string()))?;
    Ok(bytes)
}
