//! The policy: members, clients, table definitions and access lists, signed by the administrator.
//!
//! ```text
//! signed policy   signature 64 | "AHC1.policy" 1 | MessagePack body | MessagePack placement, unless it is empty
//! ```
//!
//! The signature covers all that follows it.

use super::placement::{Placement, Ring, Sites};
use super::{Options, PolicySchema};
use auth::{AdminPublic, ClusterId, PublicKeys, SIGNATURE_LEN};
use cql_txn::Schema;
use protocol::{Bytes, Epoch, Key, Micros, NodeId, Shard, TableId, Token, Topology};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The domain tag that starts a policy's signed bytes.
pub const DOMAIN: &[u8] = b"AHC1.policy\x01";

/// The most bytes of a signed policy.
pub const POLICY_MAX: usize = 4 << 20;

/// The client id under which the administrator countersigns the writes of revoked clients. Other ids start at 1.
pub const CUSTODIAN: u32 = 0;

/// A frozen grant is signed as a second, empty grant whose client id has this bit. A client that ignores it is safe,
/// because replicas refuse its write-backs of frozen writes.
const FROZEN_BIT: u32 = 1 << 31;

/// The rules of a table with non-frozen collections or user types are signed under its id without this bit, which the id
/// of every hardened table has. A client that would sign an element as the whole column finds no rules, and so refuses to
/// read or write the table.
const HARDENED_BIT: u32 = 1 << 31;

/// The version of a table in a listed group is signed with this bit. A client that ignores the lists would ask the
/// replicas on the ring. It takes the bit for a part of the version, so no correct node serves it.
const LISTED_BIT: u64 = 1 << 63;

/// How long a revocation by time may take to reach the replicas.
const REVOCATION_DELAY: Micros = Micros::from_secs(60);

/// Whether a statement can name this partition. A scan cannot read or page past any other.
pub fn is_nameable(key: &Key) -> bool {
    (1..=usize::from(u16::MAX)).contains(&key.partition.len())
}

/// How many of `replicas` may be Byzantine.
pub const fn faults_tolerated(replicas: usize) -> usize {
    replicas.saturating_sub(1) / 3
}

/// The size of a quorum. Two quorums share a correct replica, and the correct replicas form one.
pub const fn quorum_size(replicas: usize) -> usize {
    (replicas + faults_tolerated(replicas)) / 2 + 1
}

/// A node that stores hardened tables.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its place on the ring.
    pub token: Token,
    /// Its client port.
    pub address: String,
    /// Its encoded [`PublicKeys`].
    pub keys: Bytes,
    /// Its statements do not count from this time on, in seconds since 1970. Zero if it is revoked.
    pub until: u64,
}

/// A holder of a client key. It stays in the policy for ever, because stored writes have its signature.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Client {
    /// The name that the administrator gave it.
    pub name: String,
    /// Its encoded [`PublicKeys`].
    pub keys: Bytes,
}

/// A client's access to one table. Times are in microseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Grant {
    /// The time before which the client may read.
    pub read_until: u64,
    /// The time before which the client may write. The writes that replicas have accepted stay valid afterwards, unless
    /// this is zero.
    pub write_until: u64,
    /// Whether a revocation of its write access is in progress.
    #[serde(skip)]
    pub is_frozen: bool,
}

impl Grant {
    /// Whether the client may begin a write at `wall`.
    pub fn may_write(&self, wall: Micros) -> bool {
        !self.is_frozen && wall.0 < self.write_until
    }
}

/// What the stored writes of a client count for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteValidity {
    /// The writes count.
    Valid,
    /// Each will either be countersigned or become void, so it must not displace a valid write.
    Frozen,
    /// The writes count as absent.
    Void,
}

/// The protocol settings and the access list of one table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rules {
    /// The epoch of the last change that concerns the table. A replica serves only clients with the same version.
    pub version: u64,
    /// The replication factor.
    pub replicas: u8,
    /// The replication group of its keys, which the policy has in the keyspace's definition.
    #[serde(skip)]
    pub group: u8,
    /// The variant of the protocol.
    pub options: Options,
    /// By client id.
    pub grants: BTreeMap<u32, Grant>,
}

impl Rules {
    /// The size of a quorum.
    pub fn quorum(&self) -> usize {
        quorum_size(self.replicas.into())
    }

    /// The access of `client`, which is none if it has no grant.
    pub fn grant(&self, client: u32) -> Grant {
        self.grants.get(&client).copied().unwrap_or_default()
    }

    /// Whether a revocation is in progress.
    pub fn has_frozen(&self) -> bool {
        self.has_custodian() && self.grants.values().any(|grant| grant.is_frozen)
    }

    /// Whether a client of the table has ever been frozen. If not, all stored writes are valid.
    pub fn has_custodian(&self) -> bool {
        self.grants.contains_key(&CUSTODIAN)
    }

    pub(crate) fn write_validity(&self, client: u32) -> WriteValidity {
        match self.grants.get(&client) {
            Some(grant) if grant.is_frozen => WriteValidity::Frozen,
            Some(grant) if grant.write_until == 0 && self.has_custodian() => WriteValidity::Void,
            _ => WriteValidity::Valid,
        }
    }

    /// Whether a correct replica may have accepted a write of `client` with this timestamp.
    ///
    /// That includes writes shortly after a revocation by time, of which the replica had not heard. Such a write has replaced
    /// older ones there, so a reader that ignored it would lose those too.
    pub(crate) fn may_have_written(&self, client: u32, timestamp: u64) -> bool {
        let until = self.grant(client).write_until;
        let skew = Micros::from_millis(self.options.skew_ms.into());
        until > 0 && timestamp < until.saturating_add((skew + REVOCATION_DELAY).0)
    }

    /// Whether `timestamp` is too far ahead of the wall clock.
    pub fn is_future(&self, timestamp: u64, wall: Micros) -> bool {
        timestamp > (wall + Micros::from_millis(self.options.skew_ms.into())).0
    }
}

/// The part of a policy that the administrator signs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Body {
    /// The id of the cluster.
    pub cluster: Bytes,
    /// Each change raises it.
    pub epoch: u64,
    /// The nodes.
    pub members: BTreeMap<NodeId, Member>,
    /// The clients, by id.
    pub clients: BTreeMap<u32, Client>,
    /// The hardened tables.
    pub tables: BTreeMap<TableId, Rules>,
    /// The encoded [`Schema`] of the hardened tables.
    pub schema: Bytes,
    /// The change of members that is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Moving>,
    /// The sites and the listed groups. They are signed after the other fields.
    #[serde(skip)]
    pub placement: Placement,
}

/// A change of the members or of a listed group that gives each partition at most one new replica. Both nodes are members until it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Moving {
    /// The epoch of the policy that began it.
    pub since: u64,
    /// The node that was not on the ring before.
    pub joining: Option<NodeId>,
    /// The node that is no longer on the ring. It only hands over its rows.
    pub leaving: Option<NodeId>,
}

impl Body {
    /// The bytes that the administrator signs. `schema` has the tables.
    pub fn into_message(mut self, schema: &Schema) -> Vec<u8> {
        self.schema = schema.encode().into();
        for rules in self.tables.values_mut().filter(|rules| self.placement.groups.contains_key(&rules.group)) {
            rules.version |= LISTED_BIT;
        }
        self.put_frozen_marks();
        self.hide_rules(schema);
        let mut message = DOMAIN.to_vec();
        crate::encode(&self, &mut message);
        if !self.placement.is_empty() {
            crate::encode(&self.placement, &mut message);
        }
        message
    }

    fn decode(message: &[u8]) -> Option<Self> {
        let encoded = message.strip_prefix(DOMAIN)?;
        let mut body: Self = crate::decode(encoded)?;
        let rest = crate::codec::after_value(encoded)?;
        if !rest.is_empty() {
            body.placement = crate::decode(rest)?;
        }
        Some(body)
    }

    /// Gives each table its group. Fails if a table was listed and has lost its list, as when an earlier release signs.
    fn take_groups(&mut self, schema: &Schema) -> Option<()> {
        for (keyspace, table) in schema.tables() {
            let Some(rules) = self.tables.get_mut(&table.id) else { continue };
            rules.group = keyspace.replication.group();
            if (rules.version & LISTED_BIT != 0) != self.placement.groups.contains_key(&rules.group) {
                return None;
            }
            rules.version &= !LISTED_BIT;
        }
        Some(())
    }

    /// The members that are not leaving, at `sites`.
    pub fn ring<'s>(&self, sites: &'s Sites) -> Ring<'s> {
        let leaving = self.moving.and_then(|moving| moving.leaving);
        let staying = self.members.iter().filter(|(node, _)| Some(**node) != leaving);
        Ring::new(staying.map(|(node, member)| (*node, member.token)), sites)
    }

    /// Adds the marks of the frozen grants, before the body is encoded.
    pub fn put_frozen_marks(&mut self) {
        for Rules { grants, .. } in self.tables.values_mut() {
            let frozen = Vec::from_iter(grants.iter().filter(|(_, grant)| grant.is_frozen).map(|(client, _)| *client));
            grants.extend(frozen.into_iter().map(|client| (client | FROZEN_BIT, Grant::default())));
        }
    }

    /// Hides the rules of the tables with non-frozen collections or user types, before the body is encoded.
    pub fn hide_rules(&mut self, schema: &Schema) {
        for table in columns_with_elements(schema).into_keys() {
            let rules = self.tables.remove(&table).expect("every table has rules");
            self.tables.insert(TableId(table.0 & !HARDENED_BIT), rules);
        }
    }

    fn reveal_rules(&mut self) {
        let tables = std::mem::take(&mut self.tables).into_iter();
        self.tables = tables.map(|(table, rules)| (TableId(table.0 | HARDENED_BIT), rules)).collect();
    }

    fn take_frozen_marks(&mut self) -> Option<()> {
        for Rules { grants, .. } in self.tables.values_mut() {
            for mark in grants.split_off(&FROZEN_BIT).into_keys() {
                grants.get_mut(&(mark ^ FROZEN_BIT))?.is_frozen = true;
            }
        }
        Some(())
    }

    /// During a move, each shard has its old replicas as its first placement.
    pub fn topology(&self) -> Option<Topology> {
        self.placement.apply_to(self.ring_topology()?, self.moving.is_some())
    }

    fn ring_topology(&self) -> Option<Topology> {
        let ring = |without: Option<NodeId>| {
            let members = self.members.iter().filter(|(id, _)| Some(**id) != without);
            Topology::ring(Epoch(1), &Vec::from_iter(members.map(|(id, member)| (*id, member.token)))).ok()
        };
        let Some(Moving { joining, leaving, .. }) = self.moving else { return ring(None) };
        let old = ring(joining)?;
        let new = ring(leaving)?;
        let mut shards = Vec::new();
        let mut bounds = [old.nodes(), new.nodes()].concat();
        bounds.sort_unstable_by_key(|(_, token)| *token);
        bounds.dedup_by_key(|(_, token)| *token);
        for (range, _) in (1..=protocol::GROUP_MAX as u8).flat_map(|group| protocol::Range::arcs(group, &bounds)) {
            let Some(shard) = new.shard_of(range.last()) else { continue };
            let before = old.shard_of(range.last()).unwrap_or(shard).latest().clone();
            let placements = vec![before, protocol::Placement { since: Epoch(1), ..shard.latest().clone() }];
            shards.push(Shard { range, placements, ..shard.clone() });
        }
        Topology::new(protocol::ShardMap { shards, ..new.map().clone() }).ok()
    }
}

/// The sorted ids of the non-frozen collections and user types, for each table that has any.
fn columns_with_elements(schema: &Schema) -> BTreeMap<TableId, Vec<u16>> {
    let mut found = BTreeMap::new();
    for (_, table) in schema.tables() {
        let mut ids = Vec::from_iter(table.columns.iter().filter(|column| column.ty.is_open()).map(|column| column.id));
        ids.sort_unstable();
        if !ids.is_empty() {
            found.insert(table.id, ids);
        }
    }
    found
}

/// A policy whose signature was verified.
#[derive(Debug)]
pub struct Policy {
    signed: Bytes,
    body: Body,
    cluster: ClusterId,
    schema: Arc<Schema>,
    columns_with_elements: BTreeMap<TableId, Vec<u16>>,
    public_schema: OnceLock<Arc<PolicySchema>>,
    described: OnceLock<Arc<Schema>>,
    topology: Topology,
    member_keys: BTreeMap<NodeId, PublicKeys>,
    client_keys: BTreeMap<u32, PublicKeys>,
}

impl Policy {
    /// What the administrator has signed.
    pub fn body(&self) -> &Body {
        &self.body
    }

    /// Verifies and decodes a signed policy. `cluster` is the cluster that it must be for, if the caller knows that.
    pub fn open(signed: &[u8], admin: &AdminPublic, cluster: Option<ClusterId>) -> Result<Self, &'static str> {
        let parts = if signed.len() <= POLICY_MAX { signed.split_at_checked(SIGNATURE_LEN) } else { None };
        let (_, message) = parts
            .filter(|(signature, message)| admin.has_signed(message, signature))
            .ok_or("the policy is not signed by this administrator")?;
        let policy = Self::decode(signed, message).ok_or("the policy has a format that this build cannot read")?;
        if cluster.is_some_and(|cluster| cluster != policy.cluster) {
            return Err("the policy belongs to another cluster");
        }
        Ok(policy)
    }

    /// The tables that `signed` claims, without verifying it. Use them only for messages.
    pub fn claimed_tables(signed: &[u8]) -> Option<Schema> {
        let body: Body = crate::decode(signed.get(SIGNATURE_LEN..)?.strip_prefix(DOMAIN)?)?;
        Schema::decode(&body.schema).ok()
    }

    /// The epoch that `signed` claims, without verifying it.
    pub fn claimed_epoch(signed: &[u8]) -> Option<u64> {
        // The body begins with an array marker and the cluster id, which takes 18 bytes.
        let body = signed.get(SIGNATURE_LEN..)?.strip_prefix(DOMAIN)?;
        crate::decode(body.get(19..)?)
    }

    fn decode(signed: &[u8], message: &[u8]) -> Option<Self> {
        let mut body = Body::decode(message)?;
        body.take_frozen_marks()?;
        body.reveal_rules();
        let schema = Schema::decode(&body.schema).ok()?;
        body.take_groups(&schema)?;
        for (_, table) in schema.tables().filter(|(_, table)| table.is_serial()) {
            body.tables.get_mut(&table.id)?.options.is_serial = true;
        }
        let members = body.members.iter().map(|(id, member)| Some((*id, PublicKeys::decode(&member.keys).ok()?)));
        let clients = body.clients.iter().map(|(id, client)| Some((*id, PublicKeys::decode(&client.keys).ok()?)));
        Some(Self {
            signed: Bytes::copy_of(signed),
            cluster: ClusterId((*body.cluster).try_into().ok()?),
            columns_with_elements: columns_with_elements(&schema),
            schema: Arc::new(schema),
            public_schema: OnceLock::new(),
            described: OnceLock::new(),
            topology: body.topology()?,
            member_keys: members.collect::<Option<_>>()?,
            client_keys: clients.collect::<Option<_>>()?,
            body,
        })
    }

    /// The bytes that were verified.
    pub fn signed(&self) -> &Bytes {
        &self.signed
    }

    /// Rises with every change.
    pub fn epoch(&self) -> u64 {
        self.body.epoch
    }

    /// The cluster that the policy is for.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The hardened tables, with their keyspaces and types.
    pub fn definitions(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// The [`Self::definitions`] in the standard library's maps. The first call copies them.
    pub fn schema(&self) -> &Arc<PolicySchema> {
        self.public_schema.get_or_init(|| Arc::new(PolicySchema::of(&self.schema)))
    }

    /// The [`Self::definitions`] with each table's `hardened_options`, for a CQL port.
    pub fn described(&self) -> &Arc<Schema> {
        self.described.get_or_init(|| {
            let mut schema = Schema::clone(&self.schema);
            for (keyspace, table) in self.schema.tables() {
                let described = schema.keyspaces.get_mut(&keyspace.name).and_then(|of| of.tables.get_mut(&table.name));
                if let Some((described, rules)) = described.zip(self.rules(table.id)) {
                    described.options.insert(cql_txn::HARDENED_OPTIONS.to_owned(), rules.options.to_string());
                }
            }
            Arc::new(schema)
        })
    }

    /// Whether a revocation is in progress on some table.
    pub fn has_frozen(&self) -> bool {
        self.body.tables.values().any(Rules::has_frozen)
    }

    /// The names of the clients whose revocation is in progress on some table.
    pub fn frozen_clients(&self) -> impl Iterator<Item = &str> {
        let grants = self.body.tables.values().filter(|rules| rules.has_custodian()).flat_map(|rules| &rules.grants);
        let frozen = BTreeSet::from_iter(grants.filter(|(_, grant)| grant.is_frozen).map(|(id, _)| id));
        frozen.into_iter().filter_map(|id| Some(&*self.body.clients.get(id)?.name))
    }

    /// Whether it has a part that may be signed only once the members have attested that they know it.
    pub fn needs_version_3(&self) -> bool {
        self.body.clients.contains_key(&CUSTODIAN)
            || !self.body.placement.is_empty()
            || !self.columns_with_elements.is_empty()
            || self.body.tables.values().any(|rules| rules.options.is_serial)
    }

    /// The sorted ids of the table's non-frozen collections and user types.
    pub fn columns_with_elements(&self, table: TableId) -> &[u16] {
        self.columns_with_elements.get(&table).map_or(&[], Vec::as_slice)
    }

    /// The shards of `table`.
    pub fn shards_of(&self, table: TableId) -> impl Iterator<Item = &Shard> {
        let group = self.rules(table).map(|rules| rules.group);
        self.topology.shards().iter().filter(move |shard| Some(shard.range.group) == group)
    }

    /// The nodes.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.body.members
    }

    /// The change of the members in progress.
    pub fn moving(&self) -> Option<Moving> {
        self.body.moving
    }

    /// The clients, by id.
    pub fn clients(&self) -> &BTreeMap<u32, Client> {
        &self.body.clients
    }

    /// The rules of a table that exists.
    pub fn rules(&self, table: TableId) -> Option<&Rules> {
        self.body.tables.get(&table)
    }

    /// Whether each table that is in a listed group of `earlier` still is. An earlier release drops the lists when it
    /// signs, and replicas would then erase their rows.
    pub fn keeps_lists_of(&self, earlier: &Self) -> bool {
        let is_listed = |policy: &Self, rules: &Rules| policy.body.placement.groups.contains_key(&rules.group);
        let mut listed = earlier.body.tables.iter().filter(|(_, rules)| is_listed(earlier, rules));
        listed.all(|(table, _)| self.rules(*table).is_none_or(|rules| is_listed(self, rules)))
    }

    /// The data centre of a member, if the members have several sites.
    pub fn data_centre(&self, node: NodeId) -> Option<&str> {
        self.body.placement.sites.get(&node).map(|site| &*site.data_centre)
    }

    /// The placement of the hardened tables.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The keys of a node.
    pub fn member_keys(&self, node: NodeId) -> Option<&PublicKeys> {
        self.member_keys.get(&node)
    }

    /// The keys of a client.
    pub fn client_keys(&self, client: u32) -> Option<&PublicKeys> {
        self.client_keys.get(&client)
    }

    /// Whether `node` is a member that has neither expired nor been revoked.
    pub fn is_member(&self, node: NodeId, wall: Micros) -> bool {
        self.body.members.get(&node).is_some_and(|member| wall.0 / 1_000_000 < member.until)
    }

    /// Whether the administrator has revoked `node`. Unlike an expiry, that depends on no clock.
    pub fn is_revoked(&self, node: NodeId) -> bool {
        self.body.members.get(&node).is_some_and(|member| member.until == 0)
    }

    /// The rules of the key's table. `None` if there is none, or if the key's length, token or group is wrong.
    pub fn rules_of(&self, key: &Key) -> Option<&Rules> {
        let rules = self.rules(key.table)?;
        let is_placed = rules.group == key.routing.group && key.routing.token.0 == protocol::murmur3(&key.partition);
        (is_placed && is_nameable(key)).then_some(rules)
    }

    /// The valid members that replicate `key`. The first is its preferred proxy: replicas that get a partition's reads
    /// and writes from one proxy see them in one order, and so agree.
    pub fn replicas(&self, key: &Key, wall: Micros) -> SmallVec<NodeId, 8> {
        let all = self.topology.shard_of(key.routing).into_iter().flat_map(|shard| shard.nodes().iter());
        let mut replicas: SmallVec<NodeId, 8> = all.filter(|node| self.is_member(*node, wall)).collect();
        let first = (key.routing.token.0.cast_unsigned() >> 8).checked_rem(replicas.len() as u64).unwrap_or(0);
        replicas.rotate_left(first as usize);
        replicas
    }
}

/// Whether `scope`, which is `keyspace` or `keyspace.table`, includes a table.
pub fn is_in_scope(scope: &str, keyspace: &str, table: &str) -> bool {
    scope.split_once('.').map_or(scope == keyspace, |named| named == (keyspace, table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_share_a_correct_replica_and_survive_the_faults() {
        assert_eq!([4, 5, 6, 7].map(quorum_size), [3, 4, 4, 5]);
        for replicas in 1..=9 {
            let quorum = quorum_size(replicas);
            let faults = faults_tolerated(replicas);
            assert!(2 * quorum - replicas > faults && quorum <= replicas - faults, "{replicas}");
        }
    }
}
