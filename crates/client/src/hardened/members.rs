//! The connections to the nodes. Each is opened when it is first needed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use auth::ClientKey;
use hardened_client::{Survey, Verifier};
use protocol::{Micros, NodeId};
use quorum_protocol::hardened::{Policy, faults_tolerated};
use quorum_protocol::message::{Reply, Request};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::HardenedOptions;
use crate::connection::Connection;
use crate::error::Error;

/// After a failed attempt to connect to a node, requests to it fail at once for this long.
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// How long a node may take to send the policy.
const POLICY_TIMEOUT: Duration = Duration::from_secs(2);

/// Once all but f nodes have answered, the others get this much more time.
const POLICY_GRACE: Duration = Duration::from_millis(50);

type Link = tokio::sync::Mutex<Option<Result<Connection, (Instant, Error)>>>;

pub(super) struct Members {
    options: HardenedOptions,
    /// By address. Only contacts and signed policies add to it.
    links: Mutex<HashMap<String, Arc<Link>>>,
    /// The shortest time in which each address has answered a request for the policy.
    round_trips: Mutex<HashMap<String, Duration>>,
}

/// The addresses of the members that are not revoked.
pub(super) fn addresses(policy: &Policy) -> Vec<String> {
    policy.members().values().filter(|member| member.until > 0).map(|member| member.address.clone()).collect()
}

impl Members {
    pub(super) fn new(options: &HardenedOptions) -> Self {
        Self { options: options.clone(), links: Mutex::default(), round_trips: Mutex::default() }
    }

    /// Sends a request and returns the reply. `limit` includes the time to connect.
    pub(super) async fn ask(&self, address: &str, request: &[u8], limit: Duration) -> Result<Vec<u8>, Error> {
        if let Some(connection) = self.open_connection(address) {
            return connection.relay(request, Some(limit)).await;
        }
        let asked = Box::pin(async { self.connection(address).await?.relay(request, Some(limit)).await });
        timeout(limit, asked).await.unwrap_or(Err(Error::Timeout { after: limit }))
    }

    /// Like [`Self::ask`], for a request that the node answers without its peers.
    async fn ask_for_policy(&self, address: &str, request: &[u8]) -> Result<Vec<u8>, Error> {
        let began = Instant::now();
        let reply = self.ask(address, request, POLICY_TIMEOUT).await?;
        let time = began.elapsed();
        let mut round_trips = self.round_trips.lock().unwrap_or_else(PoisonError::into_inner);
        let shortest = round_trips.entry(address.to_owned()).or_insert(time);
        *shortest = time.min(*shortest);
        Ok(reply)
    }

    /// Tells `verifier` how far away the members are.
    pub(super) fn report_round_trips(&self, verifier: &mut Verifier) {
        let round_trips = self.round_trips.lock().unwrap_or_else(PoisonError::into_inner);
        for (node, member) in Arc::clone(verifier.policy()).members() {
            if let Some(time) = round_trips.get(&member.address) {
                verifier.on_round_trip(*node, Micros(time.as_micros() as u64));
            }
        }
    }

    fn open_connection(&self, address: &str) -> Option<Connection> {
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let link = links.get(address)?.try_lock().ok()?;
        link.as_ref()?.as_ref().ok().filter(|connection| connection.is_live()).cloned()
    }

    async fn connection(&self, address: &str) -> Result<Connection, Error> {
        let link = {
            let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
            links.get(address).cloned().unwrap_or_else(|| Arc::clone(links.entry(address.to_owned()).or_default()))
        };
        let mut link = link.lock().await;
        match &*link {
            Some(Ok(connection)) if connection.is_live() => return Ok(connection.clone()),
            Some(Err((at, error))) if at.elapsed() < RECONNECT_PAUSE => return Err(error.clone()),
            _ => {}
        }
        let HardenedOptions { connect, tls, .. } = &self.options;
        let opened = Box::pin(Connection::connect_for_keys(address, connect, tls.as_ref())).await;
        *link = Some(opened.clone().map_err(|error| (Instant::now(), error)));
        opened
    }

    /// Runs `survey` on the members of `policy`, until it shows the current policy or all have answered.
    pub(super) async fn survey(self: &Arc<Self>, survey: &mut Survey, policy: &Policy) {
        let ask = |node: NodeId, request: Vec<u8>| {
            let members = Arc::clone(self);
            let address = policy.members()[&node].address.clone();
            async move { (node, members.ask_for_policy(&address, &request).await) }
        };
        let valid = policy.members().iter().filter(|(_, member)| member.until > 0);
        let mut asked: JoinSet<_> = valid.map(|(node, _)| ask(*node, survey.request().to_vec())).collect();
        while survey.check_current().is_err()
            && let Some(Ok((node, reply))) = asked.join_next().await
        {
            survey.on_reply(node, reply.as_deref().map_err(ToString::to_string));
        }
    }

    /// The newest policy after `known` that its members have, or the members of a later one. All those members may have
    /// left since, so the `contacts` are asked if none answers, or if the client `is_stuck`.
    pub(super) async fn follow(
        self: &Arc<Self>,
        known: &Policy,
        (contacts, is_stuck): (&[String], bool),
        key: &ClientKey,
    ) -> Option<Policy> {
        let mut asked = addresses(known);
        let found = self.newest_policy(asked.clone(), key, known.epoch()).await;
        let needs_contacts = is_stuck || found.is_err();
        let mut newest = found.ok().flatten();
        if newest.is_none() && needs_contacts {
            let others = contacts.iter().filter(|contact| !asked.contains(contact));
            newest = self.newest_policy(others.cloned().collect(), key, known.epoch()).await.ok().flatten();
        }
        // Each round needs a further signed policy, so this ends.
        while let Some(policy) = newest.as_ref().filter(|policy| addresses(policy) != asked) {
            asked = addresses(policy);
            let later = self.newest_policy(asked.clone(), key, policy.epoch()).await.ok().flatten();
            newest = later.or(newest);
        }
        newest
    }

    /// The newest valid policy above `epoch` that these nodes have. Fails only if none gives a valid reply.
    pub(super) async fn newest_policy(
        self: &Arc<Self>,
        addresses: Vec<String>,
        key: &ClientKey,
        epoch: u64,
    ) -> Result<Option<Policy>, Error> {
        let mut request = Vec::new();
        quorum_protocol::encode(&Request::GetPolicy(epoch), &mut request);
        let mut needed = addresses.len() - faults_tolerated(addresses.len());
        let ask = |address: String| {
            let (members, request) = (Arc::clone(self), request.clone());
            async move { members.ask_for_policy(&address, &request).await }
        };
        let mut asked: JoinSet<_> = addresses.into_iter().map(ask).collect();
        let mut newest = Err(Error::Options { reason: "at least one contact point is needed".to_owned() });
        let mut deadline = Instant::now() + 2 * POLICY_TIMEOUT;
        while let Ok(Some(Ok(reply))) = timeout_at(deadline, asked.join_next()).await {
            match reply.and_then(|reply| open(&reply, key)) {
                Ok(policy) => {
                    let known = newest.ok().flatten().into_iter();
                    newest = Ok(known.chain(policy).filter(|policy| policy.epoch() > epoch).max_by_key(Policy::epoch));
                    needed = needed.saturating_sub(1);
                }
                Err(error) => newest = newest.or(Err(error)),
            }
            if needed == 0 {
                deadline = deadline.min(Instant::now() + POLICY_GRACE);
            }
        }
        newest
    }
}

fn open(reply: &[u8], key: &ClientKey) -> Result<Option<Policy>, Error> {
    let Some(Reply::Policy(signed)) = quorum_protocol::decode(reply) else {
        return Err(Error::Unexpected { wanted: "policy", got: "another reply" });
    };
    let opened = signed.map(|signed| Policy::open(&signed, &key.admin, Some(key.cluster))).transpose();
    opened.map_err(|reason| Error::Key { reason: format!("the client key is not for this cluster: {reason}") })
}
