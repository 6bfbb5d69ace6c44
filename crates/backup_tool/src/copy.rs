//! Reads the merged entries of one stage from the nodes, and turns to other replicas when one fails.

use super::nodes::Nodes;
use super::parts::Screen;
use super::trust::{SignedRound, nonce};
use backup::wire::{Reply, Request};
use backup::{BackupId, Coverage, Merge, Stage};
use node::Error;
use protocol::message::EntryPosition;
use protocol::{Bytes, NodeSet};
use quorum::hardened::Policy;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Interval at which the snapshots of the nodes that are not being read are renewed.
const RENEW_PERIOD: Duration = Duration::from_secs(60);

/// The longest pause between two rounds of pages.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// What to read.
pub(super) struct Plan<'a> {
    pub(super) backup: BackupId,
    pub(super) stage: Stage,
    pub(super) coverage: &'a Coverage,
    /// The nodes that may be read.
    pub(super) sources: NodeSet,
    /// If present, each page must have the signature of its node's key in this policy.
    pub(super) signers: Option<&'a Policy>,
    /// The share of the time that is spent reading, in percent.
    pub(super) pace: u32,
}

pub(super) struct Reader<'a> {
    plan: Plan<'a>,
    merge: Merge,
    paused_at: Instant,
    renewed_at: Instant,
}

impl Plan<'_> {
    fn merge(&self, nodes: &Nodes, from: Option<EntryPosition>) -> Result<Merge, Error> {
        let available = self.sources.iter().filter(|node| nodes.available().contains(*node)).collect();
        // A replica of the other tables may have writes that no majority has.
        let assigned = self.coverage.assign(&available, self.stage == Stage::Transactional);
        let failed = |why| nodes.error(&format!("the backup is incomplete: {why}; run the same command again"));
        Ok(Merge::new(assigned.map_err(failed)?, from))
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(plan: Plan<'a>, nodes: &Nodes, from: Option<EntryPosition>) -> Result<Self, Error> {
        Ok(Self { merge: plan.merge(nodes, from)?, plan, paused_at: Instant::now(), renewed_at: Instant::now() })
    }

    /// Where to continue after the entries that were returned.
    pub(super) fn position(&self) -> Option<EntryPosition> {
        self.merge.position()
    }

    /// The next entry, or `None` at the end.
    pub(super) async fn next(
        &mut self,
        nodes: &mut Nodes,
        screen: &mut Screen,
    ) -> Result<Option<(EntryPosition, Bytes)>, Error> {
        loop {
            if let Some(entry) = screen.next(&mut self.merge)? {
                return Ok(Some(entry));
            }
            let (wanted, Plan { backup, stage, signers, pace, .. }) = (self.merge.wanted(), &self.plan);
            if wanted.is_empty() {
                return Ok(None);
            }
            sleep((self.paused_at.elapsed() * (100 - pace) / *pace).min(PAUSE_MAX)).await;
            self.paused_at = Instant::now();
            if *stage == Stage::Transactional && self.renewed_at.elapsed() > RENEW_PERIOD {
                nodes.try_each(nodes.to_all(&Request::Renew(*backup))).await;
                self.renewed_at = Instant::now();
            }
            let mut missing = wanted.len();
            let nonce = nonce()?;
            let signed = signers.map(|policy| SignedRound { policy, nonce });
            let request = |fetch| match &signed {
                Some(round) => round.request(*backup, fetch),
                None => Request::Page(*backup, *stage, fetch),
            };
            let wanted = BTreeMap::from_iter(wanted);
            let requests = wanted.iter().map(|(node, fetch)| (*node, request(fetch.clone())));
            for (node, reply) in nodes.ask_each(requests).await {
                let page = match (&signed, reply) {
                    (Some(round), reply) => round.open(node, &wanted[&node], reply),
                    (None, Reply::Page(page)) => Ok(page),
                    (None, _) => Err("its reply is malformed"),
                };
                let taken = page.and_then(|page| self.merge.take(node, page));
                taken.map_or_else(|why| nodes.fail(node, why.to_owned()), |()| missing -= 1);
            }
            if missing > 0 {
                self.merge = self.plan.merge(nodes, self.position())?;
            }
        }
    }
}
