//! An operator's changes to the members.

use crate::strategy::Strategy;
use crate::{MEMBERS_MAX, Member, Metadata, State, Status, TOKENS_MAX, steps};
use cql_txn::Schema;
use protocol::{NodeId, NodeSet, Range};
use serde::{Deserialize, Serialize};

/// The most bytes of a member's addresses, site and identity together.
const MEMBER_BYTES_MAX: usize = 2048;

/// A change of the members. Repeating one is harmless.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node whose state is `Joining` or `Replacing`. For a member, it updates the addresses and the identity.
    Add(NodeId, Member),
    /// Moves a node's data to the others and removes the node.
    Remove(NodeId),
    /// Makes the changes in order and in one epoch, or none of them. Released nodes cannot decode it.
    All(Vec<Self>),
    /// Raises [`Metadata::feed_floor`]. Only a node asks for it.
    TrimFeed(protocol::Hlc),
    /// Cancels the removal of a node, unless its move has been cut over. Released nodes cannot decode it.
    Keep(NodeId),
    /// Removes a node that was added, unless its move has been cut over. Released nodes cannot decode it.
    Withdraw(NodeId),
    /// Gives the cluster an identity with this time, unless it has one. Only a node asks for it.
    Identify(protocol::Hlc),
    /// Stores what a check has found. Only a node asks for it.
    Judge(Box<protocol::Judgement>),
    /// Begins to fence nodes that are down. Released nodes cannot decode it.
    Fence(NodeSet),
    /// Removes nodes that are gone for good, and gives up the shards that have no majority without them. The operator has
    /// confirmed the loss of these ranges. It needs cluster version 7.
    Abandon(NodeSet, Vec<Range>),
}

/// Why a change is unsafe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Refusal {
    pub(crate) text: String,
    /// Whether the cause is a lost quorum.
    pub(crate) lacks_quorum: bool,
}

impl From<String> for Refusal {
    fn from(text: String) -> Self {
        Self { text, lacks_quorum: false }
    }
}

impl Change {
    /// Whether a node with this status is up for the purposes of the change.
    pub(crate) fn counts_as_up(&self, status: Option<&Status>) -> bool {
        status.is_some_and(|status| status.is_able || !matches!(self, Self::Fence(_)))
    }

    /// The metadata after the change, in the same epoch, or why the change is unsafe. `is_up` is the failure detector.
    pub(crate) fn apply(
        &self,
        metadata: &Metadata,
        schema: &Schema,
        is_up: &dyn Fn(NodeId) -> bool,
    ) -> Result<Metadata, Refusal> {
        let mut next = metadata.clone();
        match self {
            Self::Add(node, member) => add(&mut next, *node, member)?,
            Self::Remove(node) => remove(&mut next, *node)?,
            Self::Keep(node) => keep(&mut next, *node)?,
            Self::Withdraw(node) if next.tokens_of(*node).next().is_some() => {
                return Err(format!(
                    "node {0} has joined already; `accordd node remove {0}` moves its data back",
                    node.0
                )
                .into());
            }
            Self::Withdraw(node) => remove(&mut next, *node)?,
            Self::Identify(now) => next.identify(*now, schema),
            Self::Judge(judgement) => next.judge(judgement),
            Self::Fence(nodes) => fence(&mut next, nodes, is_up)?,
            Self::Abandon(..) => return Err("nodes are abandoned only in a request of its own".to_owned().into()),
            Self::TrimFeed(floor) => return Ok(Metadata { feed_floor: next.feed_floor.max(Some(*floor)), ..next }),
            Self::All(changes) if changes.len() > MEMBERS_MAX => {
                return Err(format!("a request changes at most {MEMBERS_MAX} nodes").into());
            }
            Self::All(changes) => {
                return changes.iter().try_fold(next, |next, change| change.apply(&next, schema, is_up));
            }
        }
        if next == *metadata {
            return Ok(next);
        }
        check_factors(metadata, &next, schema)?;
        if let Self::Remove(gone) | Self::Add(_, Member { state: State::Replacing(gone), .. }) = self
            && !is_up(*gone)
        {
            check_quorums(&next, schema, *gone, is_up).map_err(|text| Refusal { text, lacks_quorum: true })?;
        }
        Ok(next)
    }
}

pub(crate) fn state_of(metadata: &Metadata, node: NodeId) -> Result<State, String> {
    metadata.members.get(&node).map(|member| member.state).ok_or_else(|| format!("node {} is not a member", node.0))
}

pub(crate) fn successor(metadata: &Metadata, node: NodeId) -> Option<NodeId> {
    metadata.nodes().find(|(_, member)| member.state == State::Replacing(node)).map(|(node, _)| node)
}

fn add(metadata: &mut Metadata, node: NodeId, member: &Member) -> Result<(), String> {
    let Member { peer_addr, client_addr, site, identity, state } = member;
    let texts = [peer_addr, client_addr, &site.data_centre, &site.rack];
    if node.0 == 0
        || texts.iter().any(|text| text.is_empty())
        || texts.map(String::len).iter().sum::<usize>() + identity.len() > MEMBER_BYTES_MAX
    {
        return Err(format!(
            "a node needs an id above 0, two addresses, a data centre and a rack, within {MEMBER_BYTES_MAX} bytes"
        ));
    }
    let addresses = [peer_addr, client_addr];
    let is_clash = |(other, known): &(NodeId, &Member)| {
        // A replacement may run on the machine of the node that it replaces.
        let is_predecessor = *state == State::Replacing(*other);
        *other != node
            && !is_predecessor
            && (addresses.contains(&&known.peer_addr) || addresses.contains(&&known.client_addr))
    };
    if let Some((other, known)) = metadata.nodes().find(is_clash) {
        let taken = if addresses.contains(&&known.peer_addr) { &known.peer_addr } else { &known.client_addr };
        return Err(format!("node {} already has the address {taken}", other.0));
    }
    // A repeated replacement finds its node replacing, or the old node gone.
    if let (State::Replacing(old), Some(known)) = (*state, metadata.members.get(&node))
        && !matches!(known.state, State::Leaving | State::Left)
        && known.state != *state
        && !matches!(state_of(metadata, old)?, State::Leaving | State::Left)
    {
        return Err(format!("node {} is already a member; a replacement needs a new node", node.0));
    }
    if let Some(known) = metadata.members.get_mut(&node) {
        return match known.state {
            State::Leaving => Err(format!(
                "node {0} is leaving; `accordd node cancel {0}` keeps it, unless the others have taken its data over",
                node.0
            )),
            State::Left => Err(format!("node {} was removed; give the new node another id", node.0)),
            _ if known.site != *site => {
                Err(format!("node {} is in another data centre or rack, and cannot move", node.0))
            }
            _ => {
                *known = Member { state: known.state, ..member.clone() };
                Ok(())
            }
        };
    }
    match *state {
        State::Joining(1..=TOKENS_MAX) if metadata.nodes().count() < MEMBERS_MAX => {}
        State::Joining(1..=TOKENS_MAX) => {
            return Err(format!("the cluster has {MEMBERS_MAX} nodes, which is the limit"));
        }
        State::Replacing(old) if state_of(metadata, old)? != State::Normal || successor(metadata, old).is_some() => {
            return Err(format!("node {} is joining, leaving or being replaced; see `accordd node list`", old.0));
        }
        State::Replacing(old) if metadata.members[&old].site.data_centre != site.data_centre => {
            return Err(format!("node {} is in another data centre; add the new node and remove it instead", old.0));
        }
        State::Replacing(_) => {}
        _ => return Err(format!("a new node has 1 to {TOKENS_MAX} tokens")),
    }
    metadata.members.insert(node, member.clone());
    Ok(())
}

fn remove(metadata: &mut Metadata, node: NodeId) -> Result<(), String> {
    if matches!(state_of(metadata, node)?, State::Leaving | State::Left) {
        return Ok(());
    }
    if let Some(new) = successor(metadata, node) {
        return Err(format!("node {} is being replaced by node {}; to cancel that, remove node {1}", node.0, new.0));
    }
    if !metadata.nodes().any(|(other, member)| other != node && member.state == State::Normal) {
        return Err(format!("node {} is the last one; add another and let it join first", node.0));
    }
    if metadata.tokens_of(node).next().is_none() {
        steps::cancel_move(metadata);
    }
    metadata.members.entry(node).and_modify(|member| member.state = State::Leaving);
    Ok(())
}

/// A leaving node has its tokens until the cut-over, and is a replica like any other for as long.
fn keep(metadata: &mut Metadata, node: NodeId) -> Result<(), String> {
    match state_of(metadata, node)? {
        State::Normal if successor(metadata, node).is_none() => return Ok(()),
        State::Leaving if metadata.tokens_of(node).next().is_some() => {}
        State::Leaving | State::Left => {
            return Err(format!(
                "it is too late to keep node {}, because the other nodes have taken its data over; once it has left, \
                 its machine can join with another id and an empty data directory",
                node.0
            ));
        }
        _ => return Err(format!("node {} is joining or being replaced; see `accordd node list`", node.0)),
    }
    if metadata.moving.as_ref().is_some_and(|moving| moving.ring.iter().all(|(owner, _)| *owner != node)) {
        steps::cancel_move(metadata);
    }
    metadata.members.entry(node).and_modify(|member| member.state = State::Normal);
    Ok(())
}

fn fence(metadata: &mut Metadata, nodes: &NodeSet, is_up: &dyn Fn(NodeId) -> bool) -> Result<(), String> {
    let bypassed = steps::bypass::bypassed(metadata);
    let new = nodes.without(&metadata.map.fenced).without(&bypassed);
    for node in new.iter() {
        state_of(metadata, node)?;
        if !metadata.map.shards.iter().any(|shard| shard.has_voter(node)) {
            return Err(format!("node {} replicates no data, so no node waits for it", node.0));
        }
        if is_up(node) {
            return Err(format!("node {} is up, and would rejoin at once; stop it first", node.0));
        }
    }
    if new.is_empty() {
        return Ok(());
    }
    let all = bypassed.union(nodes);
    // The fencing ends only once every other replica has the writes of these nodes.
    let affected = metadata.map.shards.iter().filter(|shard| steps::bypass::can_bypass(shard, &all));
    let mut others = affected.flat_map(|shard| Vec::from_iter(shard.latest().current.voters().without(&all).iter()));
    if let Some(NodeId(other)) = others.find(|node| !is_up(*node)) {
        return Err(format!(
            "node {other} is down too, and replicates some of the same data; start it, or fence it too"
        ));
    }
    steps::bypass::begin(metadata, &all);
    Ok(())
}

/// Fails if a keyspace would be left with fewer nodes than replicas.
fn check_factors(before: &Metadata, after: &Metadata, schema: &Schema) -> Result<(), String> {
    let count = |metadata: &Metadata, data_centre: Option<&str>| {
        let nodes = metadata.nodes().filter(|(_, member)| member.state == State::Normal);
        nodes.filter(|(_, member)| data_centre.is_none_or(|name| name == member.site.data_centre)).count()
    };
    for keyspace in schema.keyspaces.values() {
        let strategy = Strategy::of(&keyspace.replication, &before.members);
        let factors = match &strategy {
            Strategy::Simple(factor) => vec![(None, *factor)],
            Strategy::PerDataCentre(factors) => factors.iter().map(|(name, factor)| (Some(&**name), *factor)).collect(),
        };
        for (data_centre, factor) in factors {
            let left = count(after, data_centre);
            let location = data_centre.map(|name| format!(" in {name}")).unwrap_or_default();
            if left < factor && left < count(before, data_centre) {
                return Err(format!(
                    "keyspace {} has {factor} replicas{location}, but the nodes left would be {left}; add a node or lower the replication factor first",
                    keyspace.name
                ));
            }
        }
    }
    Ok(())
}

/// Fails if some data of the node `gone`, which is down, has no quorum without it.
fn check_quorums(
    metadata: &Metadata,
    schema: &Schema,
    gone: NodeId,
    is_up: impl Fn(NodeId) -> bool,
) -> Result<(), String> {
    for shard in metadata.map.shards.iter().filter(|shard| !shard.is_closed) {
        let set = &shard.latest().current;
        let up = set.voters().iter().filter(|node| is_up(*node)).count();
        let keyspace = schema.placed_keyspaces().find(|keyspace| keyspace.replication.group() == shard.range.group);
        if let Some(keyspace) = keyspace
            && set.has_voter(gone)
            && 2 * up <= set.nodes.len()
        {
            return Err(format!(
                "node {0} is down, and part of keyspace {1} has {up} of {2} replicas up without it; start the nodes that \
                 are down, or drop and purge the keyspace; if the disk of node {0} is lost, run `accordd rebuild --node {0}` for it, \
                 start it, and try again; if a majority is lost for good, see `accordd node abandon --help` and \
                 `accordd backup salvage --help`",
                gone.0,
                keyspace.name,
                set.nodes.len()
            ));
        }
    }
    Ok(())
}
