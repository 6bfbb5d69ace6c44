//! Reads the merged entries of one stage from the nodes, and turns to other replicas when one fails.

use crate::Error;
use crate::nodes::Nodes;
use crate::parts::Screen;
use crate::trust::{SignedRound, nonce};
use backup::wire::{QuorumStep, Reply, Request};
use backup::{BackupId, Coverage, Merge, Stage};
use protocol::message::EntryPosition;
use protocol::{Bytes, Micros, NodeSet};
use quorum::hardened::Policy;
use std::collections::BTreeMap;

/// Interval at which the snapshots of the nodes that are not being read are renewed.
pub(crate) const RENEW_PERIOD: Micros = Micros::from_secs(60);

/// The longest pause between two rounds of pages.
const PAUSE_MAX: Micros = Micros::from_secs(2);

/// What to read.
pub(crate) struct Plan<'a> {
    pub(crate) backup: BackupId,
    pub(crate) stage: Stage,
    pub(crate) coverage: &'a Coverage,
    /// The nodes that may be read.
    pub(crate) sources: NodeSet,
    /// Whether the nodes have snapshots of their quorum tables.
    pub(crate) has_quorum_snapshot: bool,
    /// If present, each page must have the signature of its node's key in this policy.
    pub(crate) signers: Option<&'a Policy>,
    /// The share of the time that is spent reading, in percent.
    pub(crate) pace: u32,
    /// See [`crate::create::Options::accepts_blamed`].
    pub(crate) accepts_blamed: bool,
}

pub(crate) struct Reader<'a> {
    plan: Plan<'a>,
    merge: Merge,
    paused_at: Micros,
    renewed_at: Micros,
}

impl Plan<'_> {
    fn merge(&self, nodes: &Nodes, from: Option<EntryPosition>) -> Result<Merge, Error> {
        let available = self.sources.iter().filter(|node| nodes.available().contains(*node)).collect();
        // A replica of the other tables may have writes that no majority has.
        let is_transactional = self.stage == Stage::Transactional;
        let blames = nodes.cluster.topology.blames();
        let assigned = self.coverage.assign_around(blames, &available, is_transactional);
        let failed = |why| nodes.error(&format!("the backup is incomplete: {why}; run the same command again"));
        let assigned = assigned.map_err(failed)?;
        for (node, ranges) in assigned.iter().filter(|_| is_transactional) {
            if ranges.iter().any(|range| blames.within(*range).contains(*node)) {
                let why = format!("a majority needs node {}, which a check has blamed", node.0);
                if !self.accepts_blamed {
                    return Err(nodes.error(&format!(
                        "the backup is incomplete: {why}; start the other replicas, or pass --accept-loss to risk its \
                         wrong rows"
                    )));
                }
                nodes.env.log(&format!("warning: {why}, so the backup may have its wrong rows"));
            }
        }
        Ok(Merge::new(assigned, from))
    }
}

impl<'a> Reader<'a> {
    pub(crate) fn new(plan: Plan<'a>, nodes: &Nodes, from: Option<EntryPosition>) -> Result<Self, Error> {
        let now = nodes.env.now().mono;
        Ok(Self { merge: plan.merge(nodes, from)?, plan, paused_at: now, renewed_at: now })
    }

    /// Where to continue after the entries that were returned.
    pub(crate) fn position(&self) -> Option<EntryPosition> {
        self.merge.position()
    }

    /// The next entry, or `None` at the end.
    pub(crate) async fn next(
        &mut self,
        nodes: &mut Nodes,
        screen: &mut Screen,
    ) -> Result<Option<(EntryPosition, Bytes)>, Error> {
        loop {
            if let Some(entry) = screen.next(&mut self.merge)? {
                return Ok(Some(entry));
            }
            let wanted = self.merge.wanted();
            let Plan { backup, stage, signers, pace, .. } = &self.plan;
            if wanted.is_empty() {
                return Ok(None);
            }
            let worked = nodes.env.now().mono - self.paused_at;
            nodes.env.sleep(Micros(worked.0 * u64::from(100 - pace) / u64::from(*pace)).min(PAUSE_MAX)).await;
            self.paused_at = nodes.env.now().mono;
            if *stage != Stage::Hardened && self.paused_at - self.renewed_at > RENEW_PERIOD {
                nodes.try_each(nodes.to_all(&Request::Renew(*backup))).await;
                nodes.step_quorum(*backup, QuorumStep::Renew).await;
                self.renewed_at = nodes.env.now().mono;
            }
            let mut missing = wanted.len();
            let nonce = nonce(&nodes.env)?;
            let signed = signers.map(|policy| SignedRound { policy, nonce });
            let request = |fetch| match &signed {
                Some(round) => round.request(*backup, fetch),
                None if self.plan.has_quorum_snapshot && matches!(stage, Stage::Quorum | Stage::Batches) => {
                    Request::QuorumPage(*backup, *stage, fetch)
                }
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
