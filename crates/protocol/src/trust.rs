//! What the cluster's metadata knows about the rows of each replica: which are wrong, and which are copies of others.
//! `crates/cluster/src/trust.rs` has the changes, and `docs/operate/checking.md` the rules.

use crate::id::NodeId;
use crate::key::{Key, Range, RoutingKey, TableId, Token};
use crate::node_set::NodeSet;
use crate::timestamp::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The most rows that one blame lists, and that all list together. Beyond that, a blame covers its whole table.
const ROWS_MAX: usize = 1000;
const ALL_ROWS_MAX: usize = 10_000;

/// A wrong version of a row: the token, and a hash of the row's key and of that version.
pub type WrongRow = (Token, i64);

/// The rows of one table that a check has found wrong on one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Blame {
    /// The table's replication group.
    pub group: u8,
    /// `None` if they are too many to list.
    pub rows: Option<BTreeSet<WrongRow>>,
    /// The epoch in which the blame has last grown. Only a check that began in it or later ends the blame.
    pub since: Epoch,
}

impl Blame {
    fn covers(&self, routing: RoutingKey) -> bool {
        let of_token = (routing.token, i64::MIN)..=(routing.token, i64::MAX);
        self.group == routing.group && self.rows.as_ref().is_none_or(|rows| rows.range(of_token).next().is_some())
    }

    fn listed_in(rows: &BTreeSet<WrongRow>, range: Range) -> impl Iterator<Item = &WrongRow> {
        let start = range.start.map_or(Unbounded, |token| Excluded((token, i64::MAX)));
        rows.range((start, Included((range.end, i64::MAX))))
    }

    fn meets(&self, range: Range) -> bool {
        self.group == range.group && self.rows.as_ref().is_none_or(|rows| Self::listed_in(rows, range).next().is_some())
    }

    /// The part of the blame in `range`, if it has one.
    pub fn within(&self, range: Range) -> Option<Self> {
        self.meets(range).then(|| Self {
            rows: self.rows.as_ref().map(|rows| Self::listed_in(rows, range).copied().collect()),
            ..*self
        })
    }
}

/// The blames of all nodes and tables. A blamed replica still votes and applies writes, but is the last choice as a source.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Blames(BTreeMap<(NodeId, TableId), Blame>);

impl Blames {
    /// Whether no node is blamed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each blame with its node and table, in that order.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, TableId, &Blame)> {
        self.0.iter().map(|((node, table), blame)| (*node, *table, blame))
    }

    /// The blame of `node` for `table`.
    pub fn get(&self, node: NodeId, table: TableId) -> Option<&Blame> {
        self.0.get(&(node, table))
    }

    /// Adds the rows of `new`. Adding them again changes nothing.
    pub fn add(&mut self, node: NodeId, table: TableId, new: Blame) {
        let since = new.since;
        match self.0.entry((node, table)) {
            Entry::Vacant(entry) => drop(entry.insert(new)),
            Entry::Occupied(entry) => match (&mut entry.into_mut().rows, new.rows) {
                (None, _) => return,
                (Some(known), Some(rows)) if rows.is_subset(known) => return,
                (Some(known), Some(rows)) => known.extend(rows),
                (known, None) => *known = None,
            },
        }
        let listed: usize = self.0.values().filter_map(|blame| blame.rows.as_ref()).map(BTreeSet::len).sum();
        let blame = self.0.get_mut(&(node, table)).expect("it was just added");
        blame.rows.take_if(|rows| rows.len() > ROWS_MAX || listed > ALL_ROWS_MAX);
        blame.since = since;
    }

    /// Ends the blames for which `is_kept` is false.
    pub fn retain(&mut self, is_kept: impl Fn(NodeId, TableId, &Blame) -> bool) {
        self.0.retain(|(node, table), blame| is_kept(*node, *table, blame));
    }

    /// Whether `node` is blamed for a row of the partition `key`.
    pub fn covers(&self, node: NodeId, key: &Key) -> bool {
        self.get(node, key.table).is_some_and(|blame| blame.covers(key.routing))
    }

    /// The nodes that are blamed for a row of one of these partitions.
    #[inline]
    pub fn at(&self, keys: &[Key]) -> NodeSet {
        if self.is_empty() {
            return NodeSet::new();
        }
        let has_key = |table, blame: &Blame| keys.iter().any(|key| key.table == table && blame.covers(key.routing));
        self.iter().filter(|(_, table, blame)| has_key(*table, blame)).map(|(node, ..)| node).collect()
    }

    /// The nodes that are blamed for a row in `range`.
    pub fn within(&self, range: Range) -> NodeSet {
        self.iter().filter(|(.., blame)| blame.meets(range)).map(|(node, ..)| node).collect()
    }

    /// The `replicas` from which to copy `range`: those that are not blamed there, or all if each is.
    pub fn sources(&self, range: Range, replicas: NodeSet) -> NodeSet {
        let unblamed = replicas.without(&self.within(range));
        if unblamed.is_empty() { replicas } else { unblamed }
    }
}

/// For each node that was rebuilt, the id of its present journal. The id rises with each rebuild.
pub type Rebuilds = BTreeMap<NodeId, u64>;

/// The blames, and the copies of rows between nodes.
///
/// A node that has copied rows may have copied wrong ones, so it is no second witness for its source. That holds until a
/// check *verifies* the copy, by finding all replicas of all tables equal.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Trust {
    /// The replicas with wrong rows.
    pub blames: Blames,
    /// The last rebuilds that `blames` reflects.
    pub rebuilds: Rebuilds,
    /// The last rebuilds that a check has verified.
    pub verified: Rebuilds,
    /// For each node that has received rows in a move or rejoin, an epoch after the last; `None` once that is verified.
    pub received: BTreeMap<NodeId, Option<Epoch>>,
}

impl Trust {
    /// Whether nothing is recorded.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The nodes with a copy that no check has verified. `known` has the rebuilds of which the handshakes have told.
    pub fn copies(&self, known: &Rebuilds) -> NodeSet {
        let is_unverified = |(node, journal): &(&NodeId, &u64)| self.verified.get(*node) < Some(*journal);
        let rebuilt = known.iter().chain(&self.rebuilds).filter(is_unverified).map(|(node, _)| *node);
        let moved = self.received.iter().filter(|(_, epoch)| epoch.is_some()).map(|(node, _)| *node);
        rebuilt.chain(moved).collect()
    }
}

/// What a check has found out about the replicas.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Judgement {
    /// The epoch in which the check began.
    pub began: Epoch,
    /// The wrong rows.
    pub blames: Blames,
    /// The blamed tables that it has compared in full, without a disputed row.
    pub decided: BTreeSet<TableId>,
    /// The rebuilds that its node knows.
    pub rebuilds: Rebuilds,
    /// Whether it has found all replicas of all tables equal, and no node was rebuilt meanwhile.
    pub is_all_equal: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(64);

    fn blame(tokens: impl IntoIterator<Item = i64>, since: u64) -> Blame {
        Blame { group: 3, rows: Some(tokens.into_iter().map(|token| (Token(token), 7)).collect()), since: Epoch(since) }
    }

    fn nodes(ids: &[u32]) -> NodeSet {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_blamed_replica_is_a_source_only_outside_its_blame_or_if_no_other_exists() {
        let mut blames = Blames::default();
        blames.add(NodeId(1), TABLE, blame([5], 1));
        let range = |start, end| Range { group: 3, start: Some(Token(start)), end: Token(end) };
        for (range, replicas, sources) in [
            (range(4, 5), &[1, 2][..], &[2][..]),
            (range(4, 5), &[1], &[1]),
            (range(5, 9), &[1, 2], &[1, 2]),
            (range(0, 4), &[1, 2], &[1, 2]),
            (Range::whole(2), &[1, 2], &[1, 2]),
        ] {
            assert_eq!(blames.sources(range, nodes(replicas)), nodes(sources), "{range:?}");
        }
        let at = |token, table| blames.at(&[Key::with_token(3, Token(token), table, &[])]).len();
        assert_eq!([at(5, TABLE), at(6, TABLE), at(5, TableId(65))], [1, 0, 0]);
    }

    #[test]
    fn a_blame_with_too_many_rows_covers_its_table() {
        let mut blames = Blames::default();
        for node in 1..=10 {
            blames.add(NodeId(node), TABLE, blame(0..ROWS_MAX as i64, 1));
        }
        let full = blames.clone();
        blames.add(NodeId(1), TABLE, blame([0], 2));
        assert_eq!(blames, full);
        let other = [Key::with_token(3, Token(-9), TABLE, &[])];
        assert_eq!(blames.at(&other), nodes(&[]));
        blames.add(NodeId(11), TABLE, blame([0], 2));
        blames.add(NodeId(1), TABLE, blame([-1], 2));
        assert_eq!(blames.at(&other), nodes(&[1, 11]));
    }
}
