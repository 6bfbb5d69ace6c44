//! Lists the partitions of one shard, so that no liar can leave one out.
//!
//! The client asks each replica itself. As far as the pages of a quorum all reach, they have every partition with a
//! completed write. A liar can add keys, whose partitions then prove to be empty, and it can end its page early. If the
//! first quorum shows signs of either, the client waits for the other replicas, among which is a quorum of correct ones.

use super::Verifier;
use protocol::message::{KeysListed, ListKeys};
use protocol::{Bytes, Key, Micros, NodeId, NodeSet, Now};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::policy::is_nameable;
use quorum_protocol::hardened::{Crypto, Mode, Mutant, Policy, Refusal, Rules, faults_tolerated};
use quorum_protocol::message::{Auth, Digest, Reply, Request, Response, Status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A page is short unless it covers one part in this many of a correct replica's page.
const SHORT_RATIO: usize = 4;

/// A page may have this many more keys that only liars need have listed than other keys. Writes in flight cause some.
const DOUBTFUL_SPARE: usize = 8;

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct Listing {
    policy: Arc<Policy>,
    digest: Digest,
    needed: usize,
    /// The encoded request for each of the `replicas`.
    pub request: Vec<u8>,
    /// The nodes to ask.
    pub replicas: NodeSet,
    pages: BTreeMap<NodeId, KeysListed>,
    /// The replicas that have stated that the client may not read the table.
    denying: NodeSet,
    /// The request, and the responses that have the `pages`.
    proven: ProvenListing,
    mutant: Option<Mutant>,
}

/// A request for a page, and the statements of at least a quorum. Only tables in public-key mode give one that others can
/// verify.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProvenListing {
    /// What was asked for.
    pub list: ListKeys,
    nonce: Bytes,
    /// Without its seals.
    auth: Auth,
    responses: Vec<Response>,
}

/// The last key that a page covers. The pair is highest for a page that covers all.
fn reach(page: &KeysListed) -> (bool, Option<&Key>) {
    (page.is_all, page.keys.last().filter(|_| !page.is_all))
}

impl Listing {
    fn new(policy: Arc<Policy>, crypto: &Crypto, wall: Micros, proven: ProvenListing) -> Result<Self, Refusal> {
        let ProvenListing { list, nonce, auth, .. } = &proven;
        let rules = policy.rules(list.table).ok_or(Refusal::UnknownTable)?;
        let shard = policy.shards_of(list.table).find(|shard| shard.range == list.range);
        let shard = shard.ok_or(Refusal::Invalid("the range is no shard of the table"))?;
        let replicas: NodeSet = shard.nodes().iter().filter(|node| policy.is_member(*node, wall)).collect();
        if replicas.len() < rules.quorum() {
            return Err(Refusal::Invalid("too many members of the policy have expired or are revoked"));
        }
        let mutants = [Mutant::ListingIgnoresCut, Mutant::ListingTakesFirstQuorum];
        Ok(Self {
            digest: crypto.list_digest(list, nonce, auth),
            needed: if crypto.has(Mutant::ListingTrustsOne) { 1 } else { rules.quorum() },
            request: Vec::new(),
            replicas,
            pages: BTreeMap::new(),
            denying: NodeSet::new(),
            mutant: mutants.into_iter().find(|mutant| crypto.has(*mutant)),
            proven,
            policy,
        })
    }

    fn rules(&self) -> &Rules {
        self.policy.rules(self.proven.list.table).expect("a listing starts only on a known table")
    }

    fn faults(&self) -> usize {
        faults_tolerated(self.rules().replicas.into())
    }

    /// The keys that may have a completed write, each with the number of replicas that list it, and whether they are all.
    fn counted(&self) -> Option<(BTreeMap<&Key, usize>, bool)> {
        let mut pages = Vec::from_iter(self.pages.values());
        pages.sort_by_key(|page| std::cmp::Reverse(reach(page)));
        let shortest = pages.get(self.needed - 1)?;
        let (is_all, last) = reach(if self.mutant == Some(Mutant::ListingIgnoresCut) { pages[0] } else { shortest });
        let mut counts = BTreeMap::new();
        for key in pages.iter().flat_map(|page| &page.keys).filter(|key| is_all || Some(*key) <= last) {
            *counts.entry(key).or_default() += 1;
        }
        // A key that a whole quorum lacks has no completed write. The last one stays, because the next page follows it.
        counts.retain(|key, count| {
            let covering = pages.iter().filter(|page| reach(page) >= (false, Some(key))).count();
            covering - *count < self.needed || Some(*key) == last
        });
        Some((counts, is_all))
    }

    /// The keys, once a quorum has answered. Unless they are all, there is at least one.
    pub fn page(&self) -> Option<KeysListed> {
        let (counts, is_all) = self.counted()?;
        Some(KeysListed { keys: counts.into_keys().cloned().collect(), is_all })
    }

    /// Whether the other replicas need not be waited for, because the page is neither short nor mostly invented.
    pub fn is_decided(&self) -> bool {
        let Some((counts, is_all)) = self.counted() else { return self.is_denied() };
        let last = counts.keys().next_back().copied();
        let is_advanced = |page: &&KeysListed| {
            let covered = page.keys.partition_point(|key| Some(key) <= last);
            covered > 0 && covered * SHORT_RATIO >= page.keys.len()
        };
        let is_long = is_all || self.pages.values().filter(is_advanced).count() > self.faults();
        let doubtful = counts.values().filter(|count| **count <= self.faults()).count();
        let is_padded = doubtful > counts.len() - doubtful + DOUBTFUL_SPARE;
        (is_long && !is_padded) || self.mutant == Some(Mutant::ListingTakesFirstQuorum)
    }

    /// Whether a correct replica refuses the client.
    pub fn is_denied(&self) -> bool {
        self.denying.len() > self.faults()
    }

    /// How far the listing has come, for the error after a timeout.
    pub fn describe(&self) -> String {
        format!("{} valid lists of partitions of the {} that are needed", self.pages.len(), self.needed)
    }

    /// The request and the responses from which [`Self::page`] follows.
    pub fn into_proof(self) -> ProvenListing {
        self.proven
    }

    fn is_well_formed(&self, page: &KeysListed) -> bool {
        let list = &self.proven.list;
        (page.is_all || !page.keys.is_empty())
            && page.keys.len() <= list.keys_max()
            && page.keys.is_sorted_by(|one, next| one < next)
            && page.keys.iter().all(|key| list.takes(key) && self.policy.rules_of(key).is_some())
    }

    /// Keeps the page in `response` if a further replica has authenticated it.
    fn take(&mut self, crypto: &mut Crypto, response: Response) {
        let statement = &response.statement;
        let client = self.proven.auth.client;
        if !self.replicas.contains(statement.node)
            || self.pages.contains_key(&statement.node)
            || !crypto.is_proven((&self.policy, self.rules()), client, &self.digest, statement)
        {
            return;
        }
        if statement.status == Status::Denied {
            self.denying.insert(statement.node);
        }
        if let Some(data) = &response.data
            && statement.status == Status::Ok
            && statement.digest == Some(Crypto::answer_digest(data))
            && let Some(mut page) = quorum_protocol::decode::<KeysListed>(data)
        {
            // A correct replica may hold such keys from a lying client, in files from before replicas checked them.
            page.keys.retain(is_nameable);
            if self.is_well_formed(&page) {
                self.pages.insert(statement.node, page);
                self.proven.responses.push(response);
            }
        }
    }
}

impl ProvenListing {
    /// Verifies the signatures, and returns the page.
    pub fn verify(&self, policy: &Arc<Policy>) -> Result<KeysListed, &'static str> {
        let rules = policy.rules(self.list.table).filter(|rules| rules.options.mode == Mode::PublicKey);
        if rules.ok_or("the policy has no such table in public-key mode")?.version != self.auth.version {
            return Err("the listing was made under another policy");
        }
        let mut crypto = Crypto::new(policy.cluster(), None);
        let unanswered = Self { responses: Vec::new(), ..self.clone() };
        let listing = Listing::new(Arc::clone(policy), &crypto, Micros(0), unanswered);
        let mut listing = listing.map_err(|_| "the listing is of no shard that has a quorum")?;
        for response in &self.responses {
            listing.take(&mut crypto, response.clone());
        }
        if listing.pages.len() < self.responses.len() {
            return Err("a list of partitions is not signed by a further replica");
        }
        listing.page().ok_or("too few replicas list the partitions")
    }
}

impl Verifier {
    /// Starts to list a range that is one shard of the table. `nonce` must be unpredictable.
    pub fn list(&mut self, now: Now, list: ListKeys, nonce: [u8; 16]) -> Result<Listing, Refusal> {
        let policy = Arc::clone(&self.policy);
        let version = policy.rules(list.table).ok_or(Refusal::UnknownTable)?.version;
        let mut auth = Auth { client: self.id, version, seals: Vec::new() };
        let nonce = Bytes::copy_of(&nonce);
        let proven =
            ProvenListing { list: list.clone(), nonce: nonce.clone(), auth: auth.clone(), responses: Vec::new() };
        let mut listing = Listing::new(Arc::clone(&policy), &self.crypto, now.wall, proven)?;
        for node in listing.replicas.iter() {
            auth.seals.push((node, self.crypto.seal(&policy, self.id, node, &listing.digest)));
        }
        listing.request = encoded(&Request::List { list, nonce, auth });
        Ok(listing)
    }

    /// Takes the reply of a replica.
    pub fn on_page(&mut self, listing: &mut Listing, reply: &[u8]) {
        if let Some(Reply::Responses(responses)) = quorum_protocol::decode(reply)
            && let Some(response) = responses.into_iter().next()
        {
            listing.take(&mut self.crypto, response);
        }
    }
}
