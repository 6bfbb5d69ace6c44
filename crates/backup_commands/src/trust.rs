//! What a backup of hardened tables relies on: the current policy, and pages that their replicas have signed.

use crate::Env;
use crate::Error;
use crate::nodes::Nodes;
use auth::{AdminPublic, ClusterId};
use backup::BackupId;
use backup::wire::{Reply, Request, page_message};
use protocol::message::{EntriesFetched, FetchEntries};
use protocol::{Bytes, NodeId};
use quorum::hardened::{Policy, Survey, Trust};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The policy that all but f members have attested to be current.
pub(crate) struct Attested {
    pub(crate) policy: Arc<Policy>,
}

/// The cluster and the administrator whose signature a policy must have.
#[derive(Clone, Copy, Debug)]
pub struct Signer {
    /// The cluster.
    pub cluster: ClusterId,
    /// The administrator.
    pub admin: AdminPublic,
}

impl Signer {
    /// The newest of `signed` that has this signature.
    pub fn newest_policy<'p>(&self, signed: impl Iterator<Item = &'p [u8]>) -> Result<Arc<Policy>, Error> {
        let valid = signed.filter_map(|signed| Policy::open(signed, &self.admin, Some(self.cluster)).ok());
        let unsigned = "no node's policy is signed by this administrator; check admin.public, or pass --skip-hardened";
        valid.max_by_key(Policy::epoch).map(Arc::new).ok_or_else(|| Error::Config(unsigned.to_owned()))
    }
}

pub(crate) fn nonce(env: &Env) -> Result<[u8; 16], Error> {
    let mut bytes = [0; 16];
    env.random(&mut bytes)?;
    Ok(bytes)
}

impl Attested {
    /// `None` if the cluster has no hardened tables, or they are left out.
    pub(crate) async fn fetch(nodes: &Nodes) -> Result<Option<Self>, Error> {
        if nodes.target.skip_hardened {
            return Ok(None);
        }
        let signed: BTreeSet<Bytes> = nodes.policies().await?.into_values().flatten().collect();
        if signed.is_empty() {
            return Ok(None);
        }
        let unknown = "the cluster has hardened tables; pass --config to verify them, or --skip-hardened";
        let signer = nodes.target.signer.clone().ok_or_else(|| Error::Config(unknown.to_owned()))??;
        let known = signer.newest_policy(signed.iter().map(|signed| &signed[..]))?;
        let trust = Trust { cluster: signer.cluster, admin: signer.admin, mutant: None };
        let mut survey = Survey::after(trust, nonce(&nodes.env)?, known);
        nodes.survey(&mut survey).await;
        survey.check_current().map_err(|why| {
            let what = "the backup is incomplete: too few nodes confirm the policy of the hardened tables";
            nodes.error(&format!("{what}; run the same command again, or pass --skip-hardened: {why}"))
        })?;
        let policy = Arc::clone(survey.newest().expect("the known policy or a newer one"));
        if policy.moving().is_some() {
            return Err(Error::Failed(
                "hardened tables are moving; finish that with `accordd hardened move`".to_owned(),
            ));
        }
        Ok(Some(Self { policy }))
    }
}

/// The requests of one round for signed pages.
pub struct SignedRound<'p> {
    /// The policy that has the keys of the nodes.
    pub policy: &'p Policy,
    /// Unpredictable, so that no earlier page can be replayed.
    pub nonce: [u8; 16],
}

impl SignedRound<'_> {
    pub(crate) fn request(&self, backup: BackupId, fetch: FetchEntries) -> Request {
        Request::SignedPage(backup, fetch, Bytes::copy_of(&self.nonce))
    }

    /// The page in `reply`, if `node` has signed it as its answer to `fetch`.
    pub fn open(&self, node: NodeId, fetch: &FetchEntries, reply: Reply) -> Result<EntriesFetched, &'static str> {
        let Reply::SignedPage(page, signature) = reply else { return Err("its page is not signed") };
        let message = page_message(&self.policy.cluster().0, node, (fetch, &self.nonce), &page);
        match self.policy.member_keys(node).is_some_and(|keys| keys.has_signed(&message, &signature)) {
            true => Ok(page),
            false => Err("its page lacks the signature of its key in the policy"),
        }
    }
}
