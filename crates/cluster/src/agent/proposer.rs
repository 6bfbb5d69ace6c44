//! Proposes the next epoch: an operator's change, or the next step of the cluster.

use super::comparison::{Comparison, Subject};
use super::interface::{Effect, Job};
use super::{Agent, transition};
use crate::change::Refusal;
use crate::metadata::BYTES_MAX;
use crate::steps::{Planner, electorate, fencing};
use crate::trust::Origin;
use crate::{Change, Cluster, Metadata, MovePhase, Proposal, Register, State, Status};
use protocol::{Blob, Bytes, Epoch, Hlc, Hooks, Loss, Micros, Mutant, NodeClock, NodeId, NodeSet, Now, invariant};
use std::collections::{BTreeMap, VecDeque};

/// The most requests that wait.
const REQUESTS_MAX: usize = 64;

/// In heartbeats: how long a request is retried, and how long a proposal may take.
const REQUEST_BEATS: u64 = 40;
const PROPOSAL_BEATS: u64 = 40;

/// In heartbeats: how long a node waits for each node with a lower id to take a step.
const TURN_BEATS: u64 = 4;

/// In heartbeats: how long a joining node that is ready waits for the other joining nodes.
const JOIN_BEATS: u64 = 20;

/// The rounds after which stuck keys are compared again.
const STUCK_RETRY_ROUNDS: u32 = 16;

/// The pause after a proposal without a result doubles this many times, from an eighth of a heartbeat.
const DOUBLINGS_MAX: u32 = 6;

/// Everything that decides whether a move can begin: the epoch, the schema version, who is up and can receive, and
/// whether the cluster is steady.
type Circumstances = (Epoch, u64, NodeSet, NodeSet, bool);

#[derive(Default)]
pub(super) struct Proposer {
    /// Each with its ticket and deadline.
    requests: VecDeque<(u64, Change, Micros)>,
    /// The proposal in flight, with its value and deadline.
    in_flight: Option<(Job, Bytes, Micros)>,
    /// No proposal is made before this time.
    pause_until: Micros,
    /// The proposals in a row that have had no result, up to [`DOUBLINGS_MAX`].
    failures: u32,
    /// When this node last planned a step, or saw another node take one.
    pub(super) planned_at: Micros,
    /// The last circumstances in which no move could begin.
    futile: Option<Circumstances>,
    /// The joining nodes, and when the first of them was ready.
    joining: (NodeSet, Micros),
    /// The nodes of the last [`Subject::Kept`].
    away: NodeSet,
}

impl Proposer {
    /// Whether the next move should wait for more joining nodes. Nodes that are added together become ready moments
    /// apart, and a move with only the first would need a second one, which also moves rows between the old nodes.
    fn awaits_joiners(&mut self, now: Now, metadata: &Metadata, ready: &NodeSet, timeout: Micros) -> bool {
        let joining = metadata.nodes().filter(|(_, member)| matches!(member.state, State::Joining(_)));
        let joining: NodeSet = joining.map(|(node, _)| node).collect();
        let late = joining.without(ready);
        // Restoring the replicas of a fenced node is urgent.
        if late.is_empty() || late == joining || !metadata.map.fenced.is_empty() {
            return false;
        }
        if self.joining.0 != joining {
            self.joining = (joining, now.mono);
        }
        now.mono < self.joining.1 + timeout
    }
}

impl<H: Hooks> Agent<H> {
    pub(super) fn beats(&self, count: u64) -> Micros {
        Micros(self.config.heartbeat.0 * count)
    }

    pub(super) fn on_change(&mut self, now: Now, ticket: u64, change: Change) {
        let refusal = if !self.local.is_enabled {
            crate::NOT_FOUNDED
        } else if self.proposer.requests.len() >= REQUESTS_MAX {
            "too many changes are waiting; retry later"
        } else {
            let deadline = now.mono + self.beats(REQUEST_BEATS);
            self.proposer.requests.push_back((ticket, change, deadline));
            return;
        };
        self.out.push(Effect::Answer(ticket, Err(refusal.to_owned())));
    }

    pub(super) fn on_proposed(&mut self, now: Now, job: Job, result: Option<&Blob>) {
        let Some((_, value, _)) = self.proposer.in_flight.take_if(|(known, ..)| *known == job) else { return };
        self.proposer.failures = if result.is_some() { 0 } else { (self.proposer.failures + 1).min(DOUBLINGS_MAX) };
        match result.map(Proposal::conflict) {
            Some(None) => self.learn(Register::Metadata, value),
            found => {
                self.proposer.pause_until = now.mono + Micros((self.config.heartbeat.0 / 8) << self.proposer.failures);
                if let Some(Some(stored)) = found {
                    self.learn(Register::Metadata, Bytes::copy_of(stored));
                }
            }
        }
    }

    pub(super) fn propose(&mut self, now: Now, clock: &NodeClock, statuses: &BTreeMap<NodeId, Status>) {
        let expired = self.proposer.requests.partition_point(|(.., deadline)| *deadline <= now.mono);
        for (ticket, ..) in self.proposer.requests.drain(..expired) {
            let why = "no quorum of the metadata's replicas has answered; the change may still take effect. \
                       If a majority is lost for good, see `accordd backup salvage --help`";
            self.out.push(Effect::Answer(ticket, Err(why.to_owned())));
        }
        self.proposer.in_flight.take_if(|(.., deadline)| *deadline <= now.mono);
        // A proposal that builds on a superseded epoch would lose its compare-and-set.
        let is_current = self.copies[Register::Metadata as usize].newest <= self.cluster.epoch().0;
        if self.proposer.in_flight.is_some()
            || now.mono < self.proposer.pause_until
            || !is_current
            || !self.local.is_able
        {
            return;
        }
        let requested = self.requested(now);
        // Clients' transactions are refused without a quorum too. Each would stay undecided, fill the journals of the
        // replicas that remain, and be one more for which a rebuild waits.
        if self.missing_from_quorum(statuses).is_some() && !self.hooks.mutant(Mutant::ProposesWithoutQuorum) {
            return;
        }
        let Some(mut next) = requested.or_else(|| self.mark_loss()).or_else(|| self.next_step(now, clock, statuses))
        else {
            return;
        };
        invariant!(next.epoch() == self.cluster.epoch(), "a proposal builds on the adopted epoch");
        next.record_cut_over(&self.cluster);
        next.map.epoch = Epoch(next.epoch().0 + 1);
        next.identify(Hlc(now.wall.0), &self.schema);
        next.is_spread = true;
        let value = next.encode();
        // An invalid epoch would stop every node.
        let checked = Cluster::new(next).and_then(|next| {
            if value.len() <= BYTES_MAX {
                Ok(next)
            } else {
                Err(format!("the metadata would exceed {BYTES_MAX} bytes"))
            }
        });
        match checked {
            Ok(next) => {
                transition::check(&self.cluster, &next);
                let proposal = Proposal::new(&next.metadata, &value, self.schema.version);
                let job = self.out.start(|job| Effect::Propose(job, proposal));
                self.proposer.in_flight = Some((job, value.into(), now.mono + self.beats(PROPOSAL_BEATS)));
            }
            Err(why) => {
                self.proposer.pause_until = now.mono + self.beats(PROPOSAL_BEATS);
                match self.proposer.requests.pop_front() {
                    Some((ticket, ..)) => self.out.push(Effect::Answer(ticket, Err(why))),
                    None => self.out.push(Effect::Stuck(why)),
                }
            }
        }
    }

    /// The metadata after the first request that changes it. A request is answered once it changes nothing.
    fn requested(&mut self, now: Now) -> Option<Metadata> {
        while let Some((ticket, change, _)) = self.proposer.requests.front() {
            let is_up = |node| node == self.config.node || change.counts_as_up(self.peers.status(node, now.mono));
            let applied = match change {
                Change::Abandon(nodes, confirmed) => self.abandon(now, nodes, confirmed).map_err(Refusal::from),
                _ => change.apply(&self.cluster.metadata, &self.schema, &is_up),
            };
            match applied {
                Ok(next) if next != self.cluster.metadata => return Some(next),
                result => self.out.push(Effect::Answer(*ticket, result.map(drop).map_err(|refusal| refusal.text))),
            }
            self.proposer.requests.pop_front();
        }
        None
    }

    /// Records in the topology which shards the rebuild of this node has started empty.
    fn mark_loss(&self) -> Option<Metadata> {
        let bound = self.local.stores.unmarked_loss?;
        let lost = Vec::from_iter(self.cluster.topology.unmarked_losses(self.config.node, bound));
        if lost.is_empty() {
            return None;
        }
        let mut next = self.cluster.metadata.clone();
        next.map.losses.retain(|loss| loss.is_abandoned() || !lost.contains(&loss.range));
        next.map.losses.extend(lost.into_iter().map(|range| Loss::rebuilt(range, bound)));
        Some(next)
    }

    /// Continues the comparison that the next step of a fencing needs. A bypass begins and ends with a reshaping, which
    /// resets the comparison, so the answers about one subject never count for the other.
    fn compare_for_fencing(&mut self, now: Now, clock: &NodeClock) {
        let mut subject = Subject::Bypass;
        if self.cluster.bypassed().is_empty() {
            let away = fencing::away(&self.cluster, &self.obstacles(now), self.urgency(now));
            if self.proposer.away != away {
                self.proposer.away = away;
                self.comparison = Comparison::default();
            }
            subject = Subject::Kept(&self.proposer.away);
        }
        self.comparison.ask((now, clock), (&self.cluster, subject), self.config.heartbeat, &mut self.out);
    }

    /// Continues the comparison that ends a change of electorates. Its answers hold only for the nodes that it has asked.
    fn compare_for_election(&mut self, now: Now, clock: &NodeClock) {
        let away = electorate::away(&self.obstacles(now), self.urgency(now));
        let (comparison, asked_without) = &self.election;
        let has_stuck_keys = comparison.stuck.values().any(|keys| !keys.is_empty());
        if *asked_without != away || (has_stuck_keys && comparison.rounds() >= STUCK_RETRY_ROUNDS) {
            self.election = (Comparison::default(), away);
        }
        let (comparison, away) = &mut self.election;
        let subject = Subject::Electing { away, spares_stuck: self.local.shares_links };
        comparison.ask((now, clock), (&self.cluster, subject), self.config.heartbeat, &mut self.out);
    }

    fn next_step(&mut self, now: Now, clock: &NodeClock, statuses: &BTreeMap<NodeId, Status>) -> Option<Metadata> {
        // Any node may take the step. They take turns by id, so that their proposals rarely conflict.
        let is_before = |(node, status): &(&NodeId, &Status)| **node < self.config.node && status.is_able;
        let rank = statuses.iter().filter(is_before).count() as u64;
        if !statuses.contains_key(&self.config.node)
            || now.mono < self.proposer.planned_at + self.beats(rank * TURN_BEATS)
        {
            return None;
        }
        self.proposer.planned_at = now.mono;
        if self.cluster.metadata.moving.is_some() || !self.cluster.topology.blocked_groups().is_empty() {
            self.compare_for_fencing(now, clock);
        }
        let is_electing = self.cluster.topology.is_electing();
        if is_electing {
            self.compare_for_election(now, clock);
        }
        let overdue = self.find_overdue(now, clock, statuses);
        let metadata = &self.cluster.metadata;
        let (lag, period) = self.config.sync_point;
        let reported = statuses.values().filter_map(|status| status.stores.gc_before).max().unwrap_or_default();
        // A low floor would pass for stalled garbage collection until the shard's first sync point. Any value is safe: the
        // shard has no transaction yet, and its replicas reject those below a node's purge horizon (see `purging.rs`).
        let floor = Hlc(now.wall.0.saturating_sub(lag.0 / 2) / period.0.max(1) * period.0).max(reported);
        let planner = Planner {
            node: self.config.node,
            cluster: &self.cluster,
            schema: &self.schema,
            statuses,
            distances: &self.distances,
            obstacles: self.obstacles(now),
            urgency: self.urgency(now),
            dispute: self.dispute(now),
            matching: self.comparison.matching(),
            compared_rounds: self.comparison.rounds(),
            is_steady: self.is_steady(now),
            copysets: self.config.copysets,
            is_move_reverted: self.watch.is_move_reverted,
            floor,
            now: clock.read(now),
            hooks: &self.hooks,
        };
        if let Some(next) = overdue.and_then(|overdue| planner.update_stalled(&overdue)) {
            return Some(next);
        }
        let (election, away) = &self.election;
        if is_electing && let Some(next) = planner.seal(election.matching(), &election.stuck, away) {
            return Some(next);
        }
        let origin = Origin { node: self.config.node, rebuilt: self.local.rebuilt, has_received: self.has_received };
        if let Some(next) = self.cluster.with_current_trust(&self.schema, origin) {
            return Some(next);
        }
        let current = planner.statuses.iter().filter(|(_, status)| status.stores.epoch == metadata.epoch());
        let up: NodeSet = current.map(|(node, _)| *node).collect();
        let ready: NodeSet = up.iter().filter(|node| planner.can_receive(*node)).collect();
        let timeout = self.beats(JOIN_BEATS);
        if self.proposer.awaits_joiners(now, metadata, &ready, timeout) {
            return planner.next(false);
        }
        // Balancing a ring is slow, so a search that found no move is repeated only when its inputs have changed.
        let circumstances = Some((metadata.epoch(), self.schema.version, up, ready, planner.is_steady));
        let next = planner.next(self.proposer.futile != circumstances);
        if next.is_none() && self.cluster.phase() == MovePhase::Stable {
            self.proposer.futile = circumstances;
        }
        next
    }
}
