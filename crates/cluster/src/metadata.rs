//! One epoch of the cluster's metadata.

use crate::identity::Identity;
use crate::register::{self, Register};
use crate::{layout, tokens};
use protocol::{Bytes, Epoch, GROUP_MAX, Hlc, NodeId, Replicas, Shard, ShardMap, Token, Topology};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most nodes of a cluster.
pub const MEMBERS_MAX: usize = 64;

/// The most tokens that a node starts with.
pub const TOKENS_MAX: u16 = 32;

/// The tokens that a joining node starts with, unless the operator chooses a number or the cluster forms copysets.
pub const TOKENS_DEFAULT: u16 = 4;

/// The most bytes of encoded metadata.
pub(crate) const BYTES_MAX: usize = 3 << 20;

/// Where a node is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Site {
    /// Its data centre.
    pub data_centre: String,
    /// Its rack within the data centre.
    pub rack: String,
}

/// A node's progress in joining or leaving the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum State {
    /// The node has tokens.
    #[default]
    Normal,
    /// The node gets this many tokens once it runs.
    Joining(u16),
    /// The node gets the tokens of this other node once it runs.
    Replacing(NodeId),
    /// Its ranges move to other nodes.
    Leaving,
    /// The node is no longer a member, and its id cannot be used again.
    Left,
}

/// A node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// Its peer port, as `host:port`.
    pub peer_addr: String,
    /// Its client port, as `host:port`.
    pub client_addr: String,
    /// Where it is.
    pub site: Site,
    /// Its identity record, which the administrator has signed. Empty if MACs are off.
    pub identity: Bytes,
    /// Whether it is joining or leaving.
    pub state: State,
}

/// A change of the replicas that has begun and is not cut over yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Move {
    /// The epoch in which it began.
    pub since: Epoch,
    /// The tokens after it.
    pub ring: Vec<(NodeId, Token)>,
}

/// The members and the placement of all data in one epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Metadata {
    /// The epoch, the tokens and the shards.
    pub map: ShardMap,
    /// The replication group of the metadata, the schema and the roles. They all have token zero.
    pub group: u8,
    /// All nodes that the cluster has had.
    pub members: BTreeMap<NodeId, Member>,
    /// The move in progress.
    pub moving: Option<Move>,
    /// Replicas may remove the feed's changes that executed before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed_floor: Option<Hlc>,
    /// The cluster's identity. If it is set, so is `feed_floor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// Whether the metadata's replicas are chosen so that no data centre or rack has half of them. `identity` is then set
    /// too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spread: bool,
    /// The data centres whose replicas are the electors of a keyspace without the `fast_path` option. Empty for all.
    /// Otherwise `is_spread` is set.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub core: BTreeSet<String>,
}

/// Valid metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cluster {
    /// The contents.
    pub metadata: Metadata,
    /// The indexed form of `metadata.map`.
    pub topology: Arc<Topology>,
}

impl Metadata {
    /// Epoch 1, which every founding node derives from its configuration. With one token per node, it has the shards of
    /// the first release.
    pub fn first(members: BTreeMap<NodeId, Member>, ring: &[(NodeId, Token)]) -> Result<Self, String> {
        let group = members.len().min(GROUP_MAX) as u8;
        let map = if ring.len() == members.len() {
            Topology::ring(Epoch(1), ring).map_err(|bad| bad.to_string())?.map().clone()
        } else {
            let mut ring = ring.to_vec();
            ring.sort_unstable_by_key(|(_, token)| *token);
            let replicas = Replicas::of(ring.iter().take(group.into()).map(|(node, _)| *node).collect());
            let shards = vec![Shard::new(layout::metadata_range(group), replicas)];
            ShardMap { epoch: Epoch(1), ring, shards, ..ShardMap::default() }
        };
        Ok(Self {
            map,
            group,
            members,
            moving: None,
            feed_floor: None,
            identity: None,
            is_spread: false,
            core: BTreeSet::new(),
        })
    }

    /// Evenly spaced tokens, `count` for each node. Data centres and racks alternate; within a rack the order is kept.
    pub fn even_ring(nodes: &[(NodeId, Site)], count: u16) -> Vec<(NodeId, Token)> {
        let order = tokens::interleaved(nodes);
        order.iter().copied().cycle().zip(Topology::even_tokens(order.len() * usize::from(count))).collect()
    }

    /// The epoch.
    pub fn epoch(&self) -> Epoch {
        self.map.epoch
    }

    /// The members that have not left.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| member.state != State::Left).map(|(node, member)| (*node, member))
    }

    /// The tokens of `node`.
    pub fn tokens_of(&self, node: NodeId) -> impl Iterator<Item = Token> {
        self.map.ring.iter().filter(move |(owner, _)| *owner == node).map(|(_, token)| *token)
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        crate::encode(&register::header(self.epoch().0), self)
    }
}

impl Cluster {
    /// Fails if the shards are invalid, or name a node that is not a member.
    pub fn new(metadata: Metadata) -> Result<Self, String> {
        let topology = Arc::new(Topology::new(metadata.map.clone()).map_err(|bad| bad.to_string())?);
        let rings = metadata.map.ring.iter().chain(metadata.moving.iter().flat_map(|moving| &moving.ring));
        let named = topology.voters().union(&rings.map(|(node, _)| *node).collect());
        if let Some(node) = named.iter().find(|node| !metadata.members.contains_key(node)) {
            return Err(format!("node {} has data but is not a member", node.0));
        }
        if metadata.map.ring.is_empty() || topology.shard_of(Register::Metadata.key(metadata.group).routing).is_none() {
            return Err("the metadata has no replicas".to_owned());
        }
        Ok(Self { metadata, topology })
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let decoded = register::open(bytes)
            .and_then(|(epoch, body)| crate::decode::<Metadata>(body).filter(|metadata| metadata.epoch().0 == epoch));
        Self::new(decoded.ok_or("the cluster metadata is damaged or has a format that this build cannot read")?)
    }

    /// The epoch.
    pub fn epoch(&self) -> Epoch {
        self.metadata.epoch()
    }

    /// Whether the shards of every keyspace of `schema` exist and are open.
    pub fn has_placed(&self, schema: &cql_txn::Schema) -> bool {
        let groups: BTreeSet<u8> = schema.placed_keyspaces().map(|of| of.replication.group()).collect();
        groups.into_iter().all(|group| {
            let shards = || self.topology.shards_in(protocol::Range::whole(group)).map(|(_, shard)| shard);
            let ends = std::iter::once(None).chain(shards().map(|shard| Some(shard.range.end)));
            shards().all(|shard| !shard.is_closed)
                && ends.eq(shards().map(|shard| shard.range.start).chain([Some(Token(i64::MAX))]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_pinned_and_damage_is_refused() {
        let site = Site { data_centre: "d".into(), rack: "r".into() };
        let member = Member { peer_addr: "p:1".into(), client_addr: "c:2".into(), site, ..Member::default() };
        let ring = vec![(NodeId(1), Token(i64::MAX))];
        let mut metadata = Metadata::first([(NodeId(1), member)].into(), &ring).unwrap();
        metadata.members.insert(NodeId(2), Member { state: State::Joining(4), ..Member::default() });
        metadata.moving = Some(Move { since: Epoch(1), ring });
        let bytes = metadata.encode();
        let pinned = [
            r"\x01\x00\x00\x00\x00\x00\x00\x00\x01\x94\x95\x01\x00\x90\x91\x92\x01\xcf\x7f\xff\xff\xff\xff\xff\xff\xff",
            r"\x91\x94\x93\x01\xc0\xcf\x7f\xff\xff\xff\xff\xff\xff\xff\x91\x93\x00\x93\x91\x01\x91\x01\x90\xc0\x00\xc2",
            r"\x01\x82\x01\x95\xa3p:1\xa3c:2\x92\xa1d\xa1r\xc4\x00\xa6Normal",
            r"\x02\x95\xa0\xa0\x92\xa0\xa0\xc4\x00\x81\xa7Joining\x04\x92\x01\x91\x92\x01\xcf\x7f",
            r"\xff\xff\xff\xff\xff\xff\xff",
        ];
        assert_eq!(bytes.escape_ascii().to_string(), pinned.concat());
        assert_eq!(Cluster::decode(&bytes).unwrap().metadata, metadata);
        assert!((0..bytes.len()).all(|length| Cluster::decode(&bytes[..length]).is_err()));

        metadata.map.shards[0].is_stalled = true;
        let stalled = pinned.concat().replace(r"\x91\x94\x93", r"\x91\x95\x93").replace(r"\xc2", r"\xc2\xc3");
        assert_eq!(metadata.encode().escape_ascii().to_string(), stalled);
        assert_eq!(Cluster::decode(&metadata.encode()).unwrap().metadata, metadata);
        assert_eq!(metadata.encode_for_backups(protocol::ClusterVersion::FLOOR), bytes);

        metadata.map.losses.push(protocol::Loss::rebuilt(protocol::Range::whole(1), Hlc(7)));
        let loss = r"\xc3\x91\x92\x93\x01\xc0\xcf\x7f\xff\xff\xff\xff\xff\xff\xff\x07";
        let with_loss = stalled.replace(r"\x94\x95\x01", r"\x94\x96\x01").replace(r"\xc3", loss);
        assert_eq!(metadata.encode().escape_ascii().to_string(), with_loss);
        assert_eq!(Cluster::decode(&metadata.encode()).unwrap().metadata, metadata);
        assert_eq!(metadata.encode_for_backups(protocol::ClusterVersion::FLOOR), bytes);

        metadata.map.losses[0].abandoned_in = Epoch(8);
        let abandoned =
            with_loss.replace(r"\x91\x92\x93\x01\xc0", r"\x91\x93\x93\x01\xc0").replace(r"\xff\x07", r"\xff\x07\x08");
        assert_eq!(metadata.encode().escape_ascii().to_string(), abandoned);
        assert_eq!(Cluster::decode(&metadata.encode()).unwrap().metadata, metadata);
    }

    #[test]
    fn slow_replicas_and_stuck_keys_are_pinned_and_hidden_from_older_commands() {
        let ring = [(NodeId(1), Token(0))];
        let mut metadata = Metadata::first([(NodeId(1), Member::default())].into(), &ring).unwrap();
        let one = Replicas::of([NodeId(1)].into_iter().collect());
        metadata.map.shards = vec![Shard::new(protocol::Range::whole(1), one.clone())];
        metadata.map.shards[0].placements.push(protocol::Placement::new(Epoch(5), one));
        let plain = metadata.encode();

        let placements = &mut metadata.map.shards[0].placements;
        let (table, token) = (protocol::TableId(64), Token(9));
        placements[0].sealing = protocol::Sealing::Sealed;
        placements[0].stuck.push(protocol::StuckKey { table, token, sealing: protocol::Sealing::Open });
        placements[1].current.is_slow = true;
        let pinned = concat!(
            r"\x92\x96\x00\x93\x91\x01\x91\x01\x90\xc0\xc2\xa6Sealed\x91\x93@\t\xa4Open",
            r"\x93\x05\x95\x91\x01\x91\x01\x90\x90\xc3\xc0"
        );
        assert_eq!(crate::encode(&[], placements).escape_ascii().to_string(), pinned);
        assert_eq!(Cluster::decode(&metadata.encode()).unwrap().metadata, metadata);
        assert_eq!(metadata.encode_for_backups(protocol::ClusterVersion::FLOOR), plain);
    }

    #[test]
    fn the_fields_of_a_shrunken_electorate_are_pinned() {
        let ring = Vec::from_iter((1..=3).map(NodeId).zip(Topology::even_tokens(3)));
        let mut metadata =
            Metadata::first(ring.iter().map(|(node, _)| (*node, Member::default())).collect(), &ring).unwrap();
        let all = Replicas::of((1..=3).map(NodeId).collect());
        let shrunken = Replicas { electorate: (1..=2).map(NodeId).collect(), ..all.clone() };
        metadata.map.shards = vec![Shard::new(protocol::Range::whole(3), all)];
        metadata.map.shards[0].placements.push(protocol::Placement::new(Epoch(5), shrunken));

        let placements = &mut metadata.map.shards[0].placements;
        placements[0].sealing = protocol::Sealing::Drained;
        placements[1].current.absent.insert(NodeId(3));
        let pinned = concat!(
            r"\x92\x95\x00\x93\x93\x01\x02\x03\x93\x01\x02\x03\x90\xc0\xc2\xa7Drained",
            r"\x93\x05\x94\x93\x01\x02\x03\x92\x01\x02\x90\x91\x03\xc0"
        );
        assert_eq!(crate::encode(&[], placements).escape_ascii().to_string(), pinned);
        metadata.map.fast_floor = protocol::FastFloor { through: Hlc(7), schema: 8 };
        assert!(crate::encode(&[], &metadata.map).ends_with(b"\x92\x07\x08"));
        let plain = metadata.encode();
        metadata.identify(Hlc(5), &cql_txn::Schema::new(3));
        metadata.is_spread = true;
        assert!(metadata.encode().ends_with(b"\x92\x05\xc3\xc3"));
        metadata.core.insert("a".to_owned());
        assert!(metadata.encode().ends_with(b"\xc3\xc3\x91\xa1a"));
        assert_eq!(Cluster::decode(&metadata.encode()).unwrap().metadata, metadata);
        assert_eq!(metadata.encode_for_backups(protocol::ClusterVersion::FLOOR), plain);
    }
}
