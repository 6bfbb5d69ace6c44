//! I6: a PreAccept vote never changes.
//!
//! That holds for each store. A node merges the votes of the stores that own the keys, so its vote is also the same,
//! unless a new topology has changed those stores: it may fence the node in one shard, or retire the id's placement.

use super::At;
use protocol::{NodeId, StoreId, Timestamp, TxnId};
use std::collections::BTreeMap;

/// The execution time, and whether the transaction is rejected.
type Vote = (Timestamp, bool);

#[derive(Default)]
struct OfNode {
    /// A bit for each store that has got the first request, and whether a later one has gone to other stores.
    asked: Option<u64>,
    has_other_voters: bool,
    merged: Option<Vote>,
    by_store: Vec<(StoreId, Vote)>,
}

#[derive(Default)]
pub(crate) struct Votes(BTreeMap<(NodeId, TxnId), OfNode>);

impl Votes {
    /// Records that `node` gives a PreAccept to `stores`.
    pub(crate) fn on_request(&mut self, node: NodeId, id: TxnId, stores: impl Iterator<Item = StoreId>) {
        let asked = stores.fold(0, |bits, store| bits | 1 << store.0);
        let of_node = self.0.entry((node, id)).or_default();
        of_node.has_other_voters |= asked != 0 && *of_node.asked.get_or_insert(asked) != asked;
    }

    pub(super) fn on_store_vote(&mut self, (node, store): At, id: TxnId, vote: Vote) -> Result<(), String> {
        let by_store = &mut self.0.entry((node, id)).or_default().by_store;
        match by_store.iter().find(|(known, _)| *known == store) {
            Some((_, before)) if *before != vote => {
                return Err(format!("{node} {store} voted {before:?} for {id} before, and {vote:?} now"));
            }
            Some(_) => {}
            None => by_store.push((store, vote)),
        }
        Ok(())
    }

    pub(super) fn on_node_vote(&mut self, node: NodeId, id: TxnId, vote: Vote) -> Result<(), String> {
        let of_node = self.0.entry((node, id)).or_default();
        let before = *of_node.merged.get_or_insert(vote);
        if before != vote && !of_node.has_other_voters {
            return Err(format!("{node} voted {before:?} for {id} before, and {vote:?} now"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc};

    #[test]
    fn only_other_stores_may_change_the_vote_of_a_node_and_nothing_that_of_a_store() {
        let node = NodeId(1);
        let id = TxnId::NONE;
        let [first, second] = [1, 2].map(|hlc| (Timestamp::new(Epoch(1), Hlc(hlc), 0, node), true));
        let mut votes = Votes::default();
        for vote in [first, second] {
            votes.on_request(node, id, [StoreId(0)].into_iter());
            assert_eq!(votes.on_node_vote(node, id, vote).is_ok(), vote == first);
        }
        assert_eq!(votes.on_store_vote((node, StoreId(0)), id, first), Ok(()));
        votes.on_request(node, id, [StoreId(0), StoreId(1)].into_iter());
        assert_eq!(votes.on_store_vote((node, StoreId(1)), id, second), Ok(()));
        assert_eq!(votes.on_node_vote(node, id, second), Ok(()));
        assert!(votes.on_store_vote((node, StoreId(0)), id, second).is_err());
    }
}
