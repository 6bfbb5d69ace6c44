//! What a backup of hardened tables relies on: the current policy, and pages that their replicas have signed.

use super::Target;
use super::nodes::Nodes;
use super::parts::{admin_public, newest_policy};
use backup::BackupId;
use backup::wire::{Reply, Request, page_message};
use node::Error;
use protocol::message::{EntriesFetched, FetchEntries};
use protocol::{Bytes, NodeId};
use quorum::hardened::{Policy, Survey, Trust};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The policy that all but f members have attested to be current.
pub(super) struct Attested {
    pub(super) policy: Arc<Policy>,
    /// Whether all members can sign their pages. Nodes of release 0.2.0 cannot.
    pub(super) signs_pages: bool,
}

pub(super) fn nonce() -> Result<[u8; 16], Error> {
    let mut bytes = [0; 16];
    node::entropy::fill(&mut bytes).map_err(|error| Error::Failed(error.to_string()))?;
    Ok(bytes)
}

impl Attested {
    /// `None` if the cluster has no hardened tables, or they are left out.
    pub(super) async fn fetch(nodes: &Nodes, target: &Target) -> Result<Option<Self>, Error> {
        let signed: BTreeSet<Bytes> = nodes.policies().await.into_values().flatten().collect();
        if signed.is_empty() || target.skip_hardened {
            return Ok(None);
        }
        let config = nodes.config.as_ref().ok_or_else(|| {
            Error::Config(
                "the cluster has hardened tables; pass --config to verify them, or --skip-hardened".to_owned(),
            )
        })?;
        let known = newest_policy(config, signed.iter().map(|signed| &signed[..]))?;
        let trust =
            Trust { cluster: config.cluster_id(), admin: admin_public(config)?, accepts_unsigned: true, mutant: None };
        let mut survey = Survey::after(trust, nonce()?, known);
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
        Ok(Some(Self { policy, signs_pages: survey.has_version_3() }))
    }
}

/// The requests of one round for signed pages.
pub(super) struct SignedRound<'p> {
    pub(super) policy: &'p Policy,
    /// Unpredictable, so that no earlier page can be replayed.
    pub(super) nonce: [u8; 16],
}

impl SignedRound<'_> {
    pub(super) fn request(&self, backup: BackupId, fetch: FetchEntries) -> Request {
        Request::SignedPage(backup, fetch, Bytes::copy_of(&self.nonce))
    }

    /// The page in `reply`, if `node` has signed it as its answer to `fetch`.
    pub(super) fn open(
        &self,
        node: NodeId,
        fetch: &FetchEntries,
        reply: Reply,
    ) -> Result<EntriesFetched, &'static str> {
        let Reply::SignedPage(page, signature) = reply else { return Err("its page is not signed") };
        let message = page_message(&self.policy.cluster().0, node, (fetch, &self.nonce), &page);
        match self.policy.member_keys(node).is_some_and(|keys| keys.has_signed(&message, &signature)) {
            true => Ok(page),
            false => Err("its page lacks the signature of its key in the policy"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::{EntryPosition, Piece};
    use protocol::{Key, Range, TableId};
    use sim::hardened::Setup;

    #[test]
    fn a_page_counts_only_whole_and_for_its_node_request_and_nonce() {
        let policy = Setup::new(4, 4, Default::default()).policy;
        let round = SignedRound { policy: &policy, nonce: [1; 16] };
        let at = EntryPosition::start_of(Key::new(4, TableId(1 << 31), b"key"));
        let fetch = FetchEntries { ranges: vec![Range::whole(4)], from: None };
        let piece = Piece { at: at.clone(), bytes: Bytes::copy_of(b"row"), whole: None };
        let page = EntriesFetched { pieces: vec![piece], next: Some(at.clone()), ..EntriesFetched::default() };
        let node = NodeId(1);
        let message = page_message(&policy.cluster().0, node, (&fetch, &round.nonce), &page);
        let reply = |page| Reply::SignedPage(page, Bytes::copy_of(&Setup::node_secrets(node).sign(&message)));
        assert_eq!(round.open(node, &fetch, reply(page.clone())), Ok(page.clone()));

        assert!(round.open(node, &fetch, reply(EntriesFetched { pieces: Vec::new(), ..page.clone() })).is_err());
        assert!(round.open(node, &fetch, reply(EntriesFetched { next: None, ..page.clone() })).is_err());
        assert!(round.open(NodeId(2), &fetch, reply(page.clone())).is_err());
        assert!(round.open(node, &FetchEntries { from: Some(at), ..fetch.clone() }, reply(page.clone())).is_err());
        assert!(SignedRound { nonce: [2; 16], ..round }.open(node, &fetch, reply(page.clone())).is_err());
        assert!(round.open(node, &fetch, Reply::Page(page)).is_err());
    }
}
