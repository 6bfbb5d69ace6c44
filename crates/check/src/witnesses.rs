//! Decides which replicas of a differing row are wrong.
//!
//! A plain majority would turn against the right replica once a wrong one has been copied. So two rules come first:
//!
//! - A replica has no vote while it has the version for which an earlier check has blamed it, or its source.
//! - A node with an unverified copy may only repeat its source. It adds no weight to a majority.

use crate::Kind;
use crate::findings::Fault;
use crate::sample::Hashes;
use protocol::message::EntryPosition;
use protocol::{Blames, NodeId, NodeSet, WrongRow, murmur3};
use std::collections::BTreeMap;

/// What the cluster knows about its replicas.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    pub(crate) blames: Blames,
    /// See [`protocol::Trust::copies`].
    pub(crate) copies: NodeSet,
}

/// Identifies the version of `row` with this `hash` in a blame.
pub(crate) fn wrong_row(row: &EntryPosition, hash: Option<u64>) -> WrongRow {
    let hash = hash.unwrap_or_default().to_be_bytes();
    (row.key.routing.token, murmur3(&[&row.key.partition[..], &row.name[..], &hash[..]].concat()))
}

impl Witnesses {
    fn is_known_wrong(&self, row: &EntryPosition, node: NodeId, hash: Option<u64>) -> bool {
        self.blames.get(node, row.key.table).is_some_and(|blame| match &blame.rows {
            Some(rows) => rows.contains(&wrong_row(row, hash)),
            // The blame may be for other rows. A cure can erase the last copy of this one only if the node has one.
            None => hash.is_none(),
        })
    }

    /// The right version of `row`, if the replicas show one.
    fn right_version(&self, row: &EntryPosition, hashes: &Hashes) -> Option<Option<u64>> {
        let voters = Vec::from_iter(hashes.iter().filter(|(node, hash)| !self.is_known_wrong(row, *node, *hash)));
        voters.iter().map(|(_, hash)| *hash).find(|version| {
            let holders: NodeSet = voters.iter().filter(|(_, hash)| hash == version).map(|(node, _)| *node).collect();
            holders.without(&self.copies).len().max(1) > voters.len() - holders.len()
        })
    }

    /// How the replicas of a differing row depart from the right version.
    pub(crate) fn faults(&self, row: &EntryPosition, hashes: &Hashes) -> Vec<Fault> {
        let right = self.right_version(row, hashes);
        let mut kinds: BTreeMap<Kind, NodeSet> = BTreeMap::new();
        for (node, hash) in hashes {
            let kind = match right {
                None => Kind::Disputed,
                Some(right) if right == *hash => continue,
                Some(None) => Kind::Extra,
                Some(Some(_)) if hash.is_none() => Kind::Missing,
                Some(Some(_)) => Kind::Changed,
            };
            kinds.entry(kind).or_default().insert(*node);
        }
        kinds.into_iter().map(|(kind, nodes)| Fault { kind, nodes, index: None }).collect()
    }
}
