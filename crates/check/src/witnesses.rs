//! Decides which replicas of a differing row are wrong.
//!
//! A plain majority would turn against the right replica once a wrong one has been copied. So two rules come first:
//!
//! - A replica has no vote while it has the version for which an earlier check has blamed it, or its source.
//! - A node with an unverified copy may only repeat its source. It adds no weight to a majority.
//!
//! A blame with too many rows to list may be about other rows. It makes a missing row suspect, but that decides only for a
//! replica that is no copy, and never against a majority.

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
    /// `is_suspect` is the answer for a missing row of a node whose wrong rows are not listed.
    fn is_wrong(&self, row: &EntryPosition, node: NodeId, hash: Option<u64>, is_suspect: bool) -> bool {
        self.blames.get(node, row.key.table).is_some_and(|blame| match &blame.rows {
            Some(rows) => rows.contains(&wrong_row(row, hash)),
            // A cure can erase the last copy of this row only if the node has one.
            None => is_suspect && hash.is_none(),
        })
    }

    /// The version that has a majority, with its holders.
    fn vote(&self, row: &EntryPosition, hashes: &Hashes, is_suspect: bool) -> Option<(Option<u64>, NodeSet)> {
        let voters = Vec::from_iter(hashes.iter().filter(|(node, hash)| !self.is_wrong(row, *node, *hash, is_suspect)));
        voters.iter().find_map(|(_, version)| {
            let holders: NodeSet = voters.iter().filter(|(_, hash)| hash == version).map(|(node, _)| *node).collect();
            let has_majority = holders.without(&self.copies).len().max(1) > voters.len() - holders.len();
            has_majority.then_some((*version, holders))
        })
    }

    /// The right version of `row`, if the replicas show one.
    fn right_version(&self, row: &EntryPosition, hashes: &Hashes) -> Option<Option<u64>> {
        let (version, holders) = self.vote(row, hashes, true)?;
        let is_right = match self.vote(row, hashes, false) {
            Some((plain, _)) => plain == version,
            None => !holders.without(&self.copies).is_empty(),
        };
        is_right.then_some(version)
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

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Blame, Epoch, Key, TableId};

    /// The faults of a row that only node 3 has, while nodes 1 and 2 are blamed for too many rows to list.
    fn faults(copies: &[u32]) -> Vec<(Kind, usize)> {
        let row = EntryPosition::start_of(Key::new(3, TableId(64), b"p"));
        let mut witnesses = Witnesses { copies: copies.iter().copied().map(NodeId).collect(), ..Witnesses::default() };
        for node in [1, 2].map(NodeId) {
            witnesses.blames.add(node, row.key.table, Blame { group: 3, rows: None, since: Epoch(1) });
        }
        let hashes = [(NodeId(1), None), (NodeId(2), None), (NodeId(3), Some(7))].into_iter().collect();
        witnesses.faults(&row, &hashes).into_iter().map(|fault| (fault.kind, fault.nodes.len())).collect()
    }

    #[test]
    fn a_blame_for_other_rows_never_makes_a_deleted_row_missing() {
        for copies in [&[][..], &[3], &[2, 3]] {
            assert_eq!(faults(copies), [(Kind::Disputed, 3)], "{copies:?}");
        }
        assert_eq!(faults(&[2]), [(Kind::Missing, 2)], "node 2 may only repeat the loss of node 1");
    }
}
