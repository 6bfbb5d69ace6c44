//! Lists the partitions of a scan. The verifier decides what to ask and when the replies suffice.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hardened_client::{Listing, ProvenListing, RangeListing};
use protocol::message::{KeysListed, ListKeys};
use quorum_protocol::hardened::{Policy, Refusal};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::proof::wrong;
use super::{Hardened, refused};
use crate::error::{Error, ErrorCode};

/// How long a replica may take to list a page.
const REPLY_TIMEOUT: Duration = Duration::from_millis(2500);

/// The first and the longest pause after too few replicas have answered.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Where a scan gets its partitions.
pub(super) enum Partitions<'a> {
    Live {
        client: &'a Hardened,
        deadline: Instant,
        /// Collects the proof of each page, if present.
        proofs: Option<&'a Mutex<Vec<ProvenListing>>>,
    },
    /// The verified pages of a proof, by their encoded requests.
    Saved(&'a Policy, BTreeMap<Vec<u8>, KeysListed>),
}

pub(super) fn encoded(list: &ListKeys) -> Vec<u8> {
    let mut bytes = Vec::new();
    quorum_protocol::encode(list, &mut bytes);
    bytes
}

fn definite(refusal: Refusal) -> Error {
    let code = if matches!(refusal, Refusal::Denied(_)) { ErrorCode::Unauthorized } else { ErrorCode::Invalid };
    refused(code, refusal.to_string())
}

impl<'a> Partitions<'a> {
    pub(super) fn live(
        client: &'a Hardened,
        timeout: Option<Duration>,
        proofs: Option<&'a Mutex<Vec<ProvenListing>>>,
    ) -> Self {
        let deadline = Instant::now() + timeout.unwrap_or(client.inner.options.connect.request_timeout);
        Self::Live { client, deadline, proofs }
    }

    pub(super) async fn list(&self, list: ListKeys) -> Result<KeysListed, Error> {
        let mut range = RangeListing::new(list);
        match self {
            Self::Live { client, deadline, proofs } => client.list_shards(&mut range, *deadline, *proofs).await?,
            Self::Saved(policy, pages) => {
                while let Some(list) = range.next(policy).map_err(definite)? {
                    let page = pages.get(&encoded(&list)).ok_or_else(|| wrong("it does not list all partitions"))?;
                    range.add(list.range, page.clone());
                }
            }
        }
        Ok(range.finish())
    }
}

impl Hardened {
    async fn list_shards(
        &self,
        range: &mut RangeListing,
        deadline: Instant,
        proofs: Option<&Mutex<Vec<ProvenListing>>>,
    ) -> Result<(), Error> {
        let mut pause = PAUSE_MIN;
        loop {
            let nonce = self.inner.random.next()?;
            let now = self.now();
            // One lock, so that both see the same policy.
            let (shard, listing, epoch) = {
                let mut verifier = self.verifier();
                let Some(list) = range.next(verifier.policy()).map_err(definite)? else { return Ok(()) };
                (list.range, verifier.list(now, list, nonce), verifier.policy().epoch())
            };
            let mut listing = match listing {
                Ok(listing) => listing,
                Err(_) if self.has_policy_above(epoch).await => continue,
                Err(refusal) => return Err(definite(refusal)),
            };
            let left = deadline.saturating_duration_since(Instant::now());
            self.ask_replicas(&mut listing, left.min(REPLY_TIMEOUT)).await;
            if let Some(page) = listing.page() {
                range.add(shard, page);
                if let Some(proofs) = proofs {
                    proofs.lock().unwrap_or_else(PoisonError::into_inner).push(listing.into_proof());
                }
            } else if listing.is_denied() {
                return Err(definite(Refusal::Denied("read")));
            } else if Instant::now() + pause >= deadline {
                return Err(Error::Unverified { reason: listing.describe() });
            } else {
                Box::pin(self.refresh_if_older(pause - PAUSE_MIN, pause > PAUSE_MIN)).await;
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }

    async fn ask_replicas(&self, listing: &mut Listing, limit: Duration) {
        let policy = self.policy();
        let mut asked = JoinSet::new();
        for member in listing.replicas.iter().filter_map(|node| policy.members().get(&node)) {
            let members = Arc::clone(&self.inner.members);
            let address = member.address.clone();
            let request = listing.request.clone();
            asked.spawn(async move { members.ask(&address, &request, limit).await });
        }
        self.inner.listings.fetch_add(1, Relaxed);
        while !listing.is_decided()
            && let Some(ended) = asked.join_next().await
        {
            if let Ok(Ok(reply)) = ended {
                self.verifier().on_page(listing, &reply);
            }
        }
        // A connection that is being opened serves the next page.
        asked.detach_all();
    }
}
