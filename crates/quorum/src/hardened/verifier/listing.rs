//! Lists the partitions of one shard, so that no liar can leave one out.
//!
//! The client asks each replica itself. As far as the pages of a quorum all reach, they have every partition with a
//! completed write. A liar can add keys, whose partitions then prove to be empty.

use super::{Refusal, Verifier};
use crate::codec::encoded;
use crate::hardened::{Crypto, Mutant, Policy};
use crate::message::{Auth, Digest, Reply, Request, Status};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Bytes, NodeId, NodeSet, Now};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct Listing {
    policy: Arc<Policy>,
    list: ListKeys,
    digest: Digest,
    needed: usize,
    /// The encoded request for each of the `replicas`.
    pub request: Vec<u8>,
    /// The nodes to ask.
    pub replicas: NodeSet,
    pages: BTreeMap<NodeId, KeysListed>,
}

impl Listing {
    /// The keys, once a quorum has answered. Waiting for more replicas keeps a liar from shortening the page.
    pub fn page(&self) -> Option<KeysListed> {
        let mut pages = Vec::from_iter(self.pages.values());
        pages.sort_by_key(|page| std::cmp::Reverse((page.is_all, page.keys.last())));
        pages.get(..self.needed)?.iter().copied().cloned().reduce(KeysListed::join)
    }

    fn is_well_formed(&self, page: &KeysListed) -> bool {
        (page.is_all || !page.keys.is_empty())
            && page.keys.len() <= self.list.keys_max()
            && page.keys.is_sorted_by(|one, next| one < next)
            && page.keys.iter().all(|key| self.list.takes(key) && self.policy.rules_of(key).is_some())
    }
}

impl Verifier {
    /// Starts to list a range that is one shard of the table. `nonce` must be unpredictable.
    pub fn list(&mut self, now: Now, list: ListKeys, nonce: [u8; 16]) -> Result<Listing, Refusal> {
        let policy = Arc::clone(&self.policy);
        let rules = policy.rules(list.table).ok_or(Refusal::UnknownTable)?;
        let shard = policy.shards_of(list.table).find(|shard| shard.range == list.range);
        let shard = shard.ok_or(Refusal::Invalid("the range is no shard of the table"))?;
        let replicas: NodeSet = shard.nodes().iter().filter(|node| policy.is_member(*node, now.wall)).collect();
        let mut auth = Auth { client: self.id, version: rules.version, seals: Vec::new() };
        let digest = self.crypto.list_digest(&list, &nonce, &auth);
        auth.seals = replicas.iter().map(|node| (node, self.crypto.seal(&policy, self.id, node, &digest))).collect();
        let request = encoded(&Request::List { list: list.clone(), nonce: Bytes::copy_of(&nonce), auth });
        let needed = if self.crypto.has(Mutant::ListingTrustsOne) { 1 } else { rules.quorum() };
        Ok(Listing { policy, list, digest, needed, request, replicas, pages: BTreeMap::new() })
    }

    /// Keeps the page in `reply` if a replica has authenticated it.
    pub fn on_page(&mut self, listing: &mut Listing, reply: &[u8]) {
        let Some(Reply::Responses(responses)) = crate::decode(reply) else { return };
        let Some((response, rules)) = responses.first().zip(listing.policy.rules(listing.list.table)) else { return };
        let statement = &response.statement;
        if let Some(data) = &response.data
            && statement.status == Status::Ok
            && statement.digest == Some(Crypto::answer_digest(data))
            && listing.replicas.contains(statement.node)
            && self.crypto.is_proven((&listing.policy, rules), self.id, &listing.digest, statement)
            && let Some(page) = crate::decode(data).filter(|page| listing.is_well_formed(page))
        {
            listing.pages.insert(statement.node, page);
        }
    }
}
