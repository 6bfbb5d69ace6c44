//! Finds the epoch with which a node starts: the stored one, that of a running member, or the first.

use super::Files;
use crate::Error;
use crate::links::identity_of;
use crate::setup::{NodeSetup, contacts};
use auth::AdminPublic;
use cluster::{Cluster, State};
use protocol::{NodeId, NodeSet};
use settings::Address;
use settings::Config;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::info;
use transport::Endpoint;
use transport::{Directory, Signed, ask_directory, swap_successors};

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How long a starting node waits to hear that it was removed while it was down.
const REMOVAL_WAIT: Duration = Duration::from_millis(300);

/// Returns the metadata, and whether it has yet to be stored. A new node waits here until it has been added.
pub(crate) async fn discover(setup: &NodeSetup) -> Result<(Cluster, bool), Error> {
    let founding = || setup.config.founding(|node| setup.records.get(&node).cloned().unwrap_or_default());
    let (cluster, is_fetched) = match Files::new(&setup.data_dir).cluster()? {
        Some(stored) => (stored, false),
        None if setup.data_dir.join("journal").exists() => (founding()?, false),
        None => match wait_for_cluster(setup).await? {
            Some(fetched) => (fetched, true),
            None => (founding()?, false),
        },
    };
    let asks = || timeout(REMOVAL_WAIT, was_removed(Arc::clone(&setup.endpoint), &setup.config, setup.admin, &cluster));
    if cluster.metadata.members.get(&setup.id).is_some_and(|member| member.state == State::Left)
        || asks().await == Ok(true)
    {
        return Err(Error::Failed(format!(
            "node {} was removed from the cluster; its data directory can be deleted",
            setup.id.0
        )));
    }
    Ok((cluster, is_fetched))
}

/// The nodes that have left the cluster, as far as the metadata in `data_dir` knows.
///
/// # Errors
/// The metadata is damaged or cannot be read.
pub fn removed_nodes(data_dir: &Path) -> Result<NodeSet, Error> {
    let Some(cluster) = Files::new(data_dir).cluster()? else { return Ok(NodeSet::new()) };
    Ok(cluster.metadata.members.iter().filter(|(_, member)| member.state == State::Left).map(|(id, _)| *id).collect())
}

/// Asks the members of `cluster` whether this node was removed. They refuse its links, so it gets no later epoch.
pub(super) async fn was_removed(
    endpoint: Arc<Endpoint>,
    config: &Config,
    admin: Option<AdminPublic>,
    cluster: &Cluster,
) -> bool {
    let mut asked = JoinSet::new();
    // Only a cluster that has stored metadata answers, and a node of the first release would log the question.
    for entry in config.members(&cluster.metadata).filter(|entry| entry.id != endpoint.own() && cluster.epoch().0 > 1) {
        asked.spawn_local(ask_directory(Arc::clone(&endpoint), entry.peer_addr.to_string()));
    }
    let is_authentic = |signed: &Signed| {
        let sender = NodeId(signed.member);
        let known = endpoint.ring().identity(signed.member);
        let stored =
            |admin| identity_of(&endpoint, &admin, sender, &cluster.metadata.members.get(&sender)?.identity).ok();
        admin.is_none_or(|admin| known.or_else(|| stored(admin)).is_some_and(|identity| signed.is_signed_by(&identity)))
    };
    while let Some(answer) = asked.join_next().await {
        if matches!(answer, Ok(Ok(Directory::Removed(signed))) if is_authentic(&signed)) {
            return true;
        }
    }
    false
}

/// `None` if this node is a founder of a cluster that has stored no metadata yet. Fails if its id was removed.
pub(crate) async fn wait_for_cluster(setup: &NodeSetup) -> Result<Option<Cluster>, Error> {
    let seeds = &setup.config.cluster.seeds;
    let own = setup.config.entry(setup.id).map(|entry| &entry.peer_addr);
    let may_found = seeds.is_empty() || seeds.iter().any(|seed| Some(seed) == own);
    let mut logged = String::new();
    loop {
        let mut is_founder = false;
        let mut is_unknown = false;
        let mut is_removed = false;
        let mut removals = 0;
        let mut reasons = Vec::new();
        let mut asked = ask_all(setup);
        while let Some(Ok((address, answer))) = asked.join_next().await {
            let why = match answer.and_then(|answer| {
                if let Directory::Found(signed) = &answer { verified(setup, signed).map(Ok) } else { Ok(Err(answer)) }
            }) {
                Ok(Ok(cluster)) => return Ok(Some(cluster)),
                Ok(Err(Directory::Founding(is_member))) => {
                    is_founder |= is_member;
                    "it is still founding or upgrading its cluster".to_owned()
                }
                Ok(Err(Directory::Removed(signed))) => {
                    is_unknown = true;
                    is_removed |= is_from_listed_node(setup, &signed);
                    removals += 1;
                    format!("node {} was removed; give this node another id", setup.id.0)
                }
                Ok(Err(_)) => {
                    is_unknown = true;
                    let id = setup.id.0;
                    format!(
                        "it does not know this node or its keys; run `accordd node add {id}`, or \
                         `accordd node replace OLD {id}` if this node replaces another"
                    )
                }
                Err(why) => why,
            };
            reasons.push(format!("{address}: {why}"));
        }
        // A node whose file lists only itself cannot verify a seed's answer, and needs the word of them all.
        if is_removed || (removals > 0 && removals == reasons.len()) {
            return Err(Error::Failed(format!(
                "node {} was removed from the cluster, and its id cannot be used again; give this node another id",
                setup.id.0
            )));
        }
        if !is_unknown && (is_founder || may_found) {
            return Ok(None);
        }
        reasons.sort_unstable();
        if logged != reasons.join("; ") {
            logged = reasons.join("; ");
            let status = format!("waiting to join the cluster: {logged}");
            info!("{status}");
            (setup.on_waiting)(&status);
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Whether a node of the configuration has signed the answer, unless MACs are off.
fn is_from_listed_node(setup: &NodeSetup, signed: &Signed) -> bool {
    let identity = setup.endpoint.ring().identity(signed.member);
    setup.admin.is_none() || identity.is_some_and(|identity| signed.is_signed_by(&identity))
}

/// The newest metadata that the seeds and the nodes of the configuration have.
pub(crate) async fn newest(setup: &NodeSetup) -> Option<Cluster> {
    let found = ask_all(setup).join_all().await.into_iter().filter_map(|(_, answer)| match answer {
        Ok(Directory::Found(signed)) => verified(setup, &signed).ok(),
        _ => None,
    });
    found.max_by_key(Cluster::epoch)
}

fn ask_all(setup: &NodeSetup) -> JoinSet<(Address, Result<Directory, String>)> {
    let mut asked = JoinSet::new();
    for address in contacts(&setup.config, setup.id) {
        let endpoint = Arc::clone(&setup.endpoint);
        asked.spawn_local(async move {
            // Either node may have a key that the other's files do not have.
            swap_successors(Arc::clone(&endpoint), address.to_string()).await;
            let answer = ask_directory(endpoint, address.to_string()).await;
            (address, answer)
        });
    }
    asked
}

fn verified(setup: &NodeSetup, signed: &Signed) -> Result<Cluster, String> {
    let cluster = Cluster::decode(&signed.metadata)?;
    let sender = NodeId(signed.member);
    let Some(admin) = &setup.admin else { return Ok(cluster) };
    let record = setup.records.get(&sender).or(cluster.metadata.members.get(&sender).map(|member| &member.identity));
    let identity = identity_of(&setup.endpoint, admin, sender, record.map_or(&[], |record| record))?;
    if signed.is_signed_by(&identity) { Ok(cluster) } else { Err("its answer has a wrong signature".to_owned()) }
}
