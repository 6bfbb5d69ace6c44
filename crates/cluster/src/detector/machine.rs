//! Combines the node's own observations with the opinions of its peers.

use super::history::{Episodes, Peak, median, times};
use super::local::{Gauge, Local, Running};
use super::message::{Delays, Opinion, Probe, Trouble};
use super::peer::{GAP_MAX, Peer, QUIET_INTERVAL};
use super::{LASTING, TICK};
use crate::neighbours::NEIGHBOURS_MIN;
use protocol::{Distances, Micros, NodeId, NodeSet, Suspicions, invariant};
use std::collections::BTreeMap;

/// The interval between probes, for each [`PEERS_PER_INTERVAL`] peers. That limits a node to 320 regular probes a second.
const INTERVAL: Micros = Micros::from_millis(50);
const PEERS_PER_INTERVAL: usize = 16;

/// A connection begins with this many probes at the usual interval, from which both ends learn their distance.
const FIRST_PROBES: u64 = 40;

/// A peer is suspected when a probe is overdue by [`TIMEOUT_FACTOR`] times the usual gap, and at least by this time.
const TIMEOUT_MIN: Micros = Micros::from_millis(100);
const TIMEOUT_FACTOR: u64 = 2;

/// A peer is lost when it has been suspected for this many timeouts.
const LOST_TIMEOUTS: u64 = 8;

/// An operation is slow if it takes this many times as long as at most peers, and at least the minimum for its kind.
const SLOW_FACTOR: u64 = 4;
const SLOW_DISK_MIN: Micros = Micros::from_millis(40);
const SLOW_WORKER_MIN: Micros = Micros::from_millis(250);

/// A slow sync is hung after this time. The clock's reservation may then run out, so that the node issues no more ids.
pub(super) const DISK_HUNG: Micros = Micros::from_secs(1);
const WORKER_HUNG: Micros = LASTING;

/// An operation of this age is reported even if the peers are no better.
const HUNG_ANYWAY: Micros = Micros::from_secs(5);

/// Lasting trouble, for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The node that has the trouble.
    pub node: NodeId,
    /// What is wrong.
    pub trouble: Trouble,
    /// The nodes that observe it. The two ends of a bad link name each other.
    pub seen_by: NodeSet,
}

/// What this node knows about a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerReport {
    /// The peer.
    pub node: NodeId,
    /// Its present trouble, however short.
    pub trouble: Option<Trouble>,
    /// Whether it says that it cannot serve.
    pub cannot_serve: bool,
    /// The last round trip of the probes.
    pub round_trip: Option<Micros>,
    /// The delays in its last probe.
    pub delays: Delays,
}

/// The failure detector of one node. Its verdicts change only in [`Self::tick`]. All times are monotonic.
#[derive(Debug)]
pub struct Detector {
    node: NodeId,
    peers: BTreeMap<NodeId, Peer>,
    non_neighbours: NodeSet,
    ticked_at: Option<Micros>,
    probed_at: Micros,
    /// The end of the last pause of this process.
    resumed_at: Micros,
    /// The end of the last one that was too long for the timeout to cover.
    outage_ended_at: Micros,
    /// How late the ticks and the workers have been.
    lateness: Peak,
    /// The latest that a tick has been since the last probes.
    unreported_pause: Micros,
    pauses: Episodes,
    syncs: Gauge,
    reads: Gauge,
    workers: Gauge,
    opinion: Opinion,
    lost: NodeSet,
    /// For a node and an observer that could lately not reach it, the last time of that.
    accusations: BTreeMap<(NodeId, NodeId), Micros>,
    suspicions: Suspicions,
}

impl Detector {
    /// A detector that suspects no node.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            peers: BTreeMap::new(),
            non_neighbours: NodeSet::new(),
            ticked_at: None,
            probed_at: Micros(0),
            resumed_at: Micros(0),
            outage_ended_at: Micros(0),
            lateness: Peak::default(),
            unreported_pause: Micros(0),
            pauses: Episodes::default(),
            syncs: Gauge::default(),
            reads: Gauge::with_cache(),
            workers: Gauge::default(),
            opinion: Opinion::default(),
            lost: NodeSet::new(),
            accusations: BTreeMap::new(),
            suspicions: Suspicions::default(),
        }
    }

    /// Takes the peers of [`crate::non_neighbours`].
    pub fn set_non_neighbours(&mut self, peers: NodeSet) {
        self.non_neighbours = peers;
    }

    /// Takes a peer's probe.
    pub fn on_probe(&mut self, now: Micros, from: NodeId, probe: Probe) {
        let interval = self.interval();
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.on_probe(now, interval, probe);
        }
    }

    /// Judges this node and the other `members`, and returns the probes to send. `connected` are the peers with an open
    /// link.
    pub fn tick(&mut self, now: Micros, members: &NodeSet, connected: &NodeSet, local: Local) -> Vec<(NodeId, Probe)> {
        self.peers.retain(|node, _| members.contains(*node));
        for node in members.iter().filter(|node| *node != self.node) {
            self.peers.entry(node).or_default().set_connected(now, connected.contains(node));
        }
        self.observe_self(now, local);
        self.judge_peers(now);
        let opinion = self.form_opinion(now);
        // Half a tick early is nearer to the interval than the next tick would be.
        let is_due = opinion != self.opinion || now + Micros(TICK.0 / 2) >= self.probed_at + self.interval();
        self.opinion = opinion;
        self.record_accusations(now);
        self.suspicions = self.form_suspicions();
        invariant!(!self.suspicions.failed.contains(self.node), "a node does not give up its own transactions");
        if is_due { self.probe(now, connected) } else { Vec::new() }
    }

    /// The advice for this node's coordinators and stores.
    pub fn suspicions(&self) -> &Suspicions {
        &self.suspicions
    }

    /// The peers that have been unreachable for so long that a request which needs them should be refused.
    pub fn lost(&self) -> &NodeSet {
        &self.lost
    }

    /// The peers that count as down, although their links are open.
    ///
    /// One peer may only have paused, and a request would fare no better through another node, so it waits for longer.
    /// Several are probably behind the same failure of the network.
    pub fn silent(&self) -> NodeSet {
        let now = self.ticked_at.unwrap_or_default();
        let lost = || self.peers.iter().filter(|(node, peer)| peer.is_connected && self.lost.contains(**node));
        let are_several = lost().count() > 1;
        let has_lasted = |peer: &Peer| peer.suspected.is_some_and(|(_, since)| now >= since + LASTING);
        lost().filter(|(_, peer)| are_several || has_lasted(peer)).map(|(node, _)| *node).collect()
    }

    /// The peers that have said that they cannot serve, and have not recovered. A late probe does not change that.
    pub fn hung(&self) -> NodeSet {
        self.peers.iter().filter(|(_, peer)| peer.is_connected && peer.is_hung).map(|(node, _)| *node).collect()
    }

    /// Why clients should use another node: this one has lost all its peers, or it hangs while others are well.
    pub fn cannot_serve(&self) -> Option<Trouble> {
        self.opinion.trouble.filter(|_| self.opinion.cannot_serve)
    }

    /// Whether the host should read its disk in the background. A slow reader gets no reads from clients, who would
    /// otherwise have to find out whether it has recovered.
    pub fn wants_trial_reads(&self) -> bool {
        self.reads.is_slow
    }

    /// This node's own delays.
    pub fn delays(&self) -> Delays {
        let work = self.workers.delay.max(self.unreported_pause);
        Delays { sync: self.syncs.delay.0, read: self.reads.delay.0, work: work.0 }
    }

    /// The state of each peer.
    pub fn peers(&self) -> impl Iterator<Item = PeerReport> + '_ {
        self.peers.iter().map(|(node, peer)| PeerReport {
            node: *node,
            trouble: peer.suspected.map(|(trouble, _)| trouble).or_else(|| peer.opinion()?.trouble),
            cannot_serve: peer.opinion().is_some_and(|opinion| opinion.cannot_serve),
            round_trip: peer.round_trip,
            delays: peer.last.as_ref().map(|(_, probe)| probe.delays).unwrap_or_default(),
        })
    }

    /// The lasting trouble that this node or a peer observes: for each node, the one that is nearest to the cause.
    pub fn findings(&self) -> Vec<Finding> {
        let now = self.ticked_at.unwrap_or_default();
        // A peer that pauses is often suspected, and its last probe still has the best explanation.
        let recent = self.peers.iter().filter(|(_, peer)| peer.suspected.is_none_or(|(_, at)| now < at + LASTING));
        let opinions = recent.filter_map(|(node, peer)| Some((*node, &peer.last.as_ref()?.1.opinion)));
        let mut seen: BTreeMap<(NodeId, Trouble), NodeSet> = BTreeMap::new();
        for (observer, opinion) in opinions.chain([(self.node, &self.opinion)]) {
            for entry in opinion.lasting.iter().filter(|(node, _)| *node == self.node || self.peers.contains_key(node))
            {
                seen.entry(*entry).or_default().insert(observer);
            }
        }
        let mut findings: Vec<Finding> =
            seen.into_iter().map(|((node, trouble), seen_by)| Finding { node, trouble, seen_by }).collect();
        findings.dedup_by_key(|finding| finding.node);
        // A node whose links are all bad blames its peers. They outnumber it.
        let blamed: NodeSet = findings.iter().filter(|one| one.seen_by.len() > 1).map(|one| one.node).collect();
        findings.retain(|one| blamed.contains(one.node) || !one.seen_by.without(&blamed).is_empty());
        findings
    }

    fn interval(&self) -> Micros {
        times(INTERVAL, self.peers.len().div_ceil(PEERS_PER_INTERVAL).max(1) as u64)
    }

    /// The reachable peers and their verdicts.
    fn witnesses(&self) -> impl Iterator<Item = (NodeId, &Opinion)> {
        self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.opinion()?)))
    }

    /// The delay above which this node is slow. `None` without a peer to compare with.
    fn limit(&self, now: Micros, least: Micros, peak: fn(&Peer) -> &Peak) -> Option<Micros> {
        let reachable = self.peers.values().filter(|peer| peer.opinion().is_some());
        median(reachable.map(|peer| peak(peer).get(now))).map(|usual| times(usual, SLOW_FACTOR).max(least))
    }

    fn observe_self(&mut self, now: Micros, local: Local) {
        let pause = self.ticked_at.replace(now).map_or(Micros(0), |before| now - before - TICK);
        for peer in self.peers.values_mut() {
            peer.excuse(now, pause);
        }
        self.unreported_pause = self.unreported_pause.max(pause);
        self.pauses.expire(now);
        if pause > GAP_MAX {
            self.outage_ended_at = now;
        }
        if pause > TIMEOUT_MIN {
            self.resumed_at = now;
            if self.limit(now, TIMEOUT_MIN, |peer| &peer.work).is_some_and(|limit| pause > limit) {
                self.pauses.record(now, pause);
            }
        }
        let since_tick = if pause > TIMEOUT_MIN { TICK } else { TICK + pause };
        let running = Running { since_pause: now - self.resumed_at, since_tick };
        self.syncs.sample(now, local.syncs, running, self.limit(now, SLOW_DISK_MIN, |peer| &peer.syncs));
        self.reads.sample(now, local.reads, running, self.limit(now, SLOW_DISK_MIN, |peer| &peer.reads));
        self.workers.sample(now, local.workers, running, self.limit(now, SLOW_WORKER_MIN, |peer| &peer.work));
        // A late worker also delays the probes that it receives.
        self.lateness.record(now, pause.max(self.workers.delay).min(GAP_MAX));
    }

    fn judge_peers(&mut self, now: Micros) {
        let mut gaps: Vec<Micros> = self.peers.values().map(|peer| peer.gaps.get(now)).collect();
        gaps.sort_unstable();
        let lost_before = std::mem::take(&mut self.lost);
        let accusers = self.accusers_of_quiet_peers();
        for (node, peer) in &mut self.peers {
            // The median of the other peers. With its own gaps, a peer that keeps pausing would come to look normal.
            let middle = (gaps.len() - 1) / 2;
            let others = gaps.get(middle + usize::from(peer.gaps.get(now) <= gaps[middle]));
            let usual = others.copied().unwrap_or_default().max(self.lateness.get(now));
            let timeout = times(usual, TIMEOUT_FACTOR).max(TIMEOUT_MIN);
            match accusers.get(node) {
                // Its neighbours have waited for the timeout already.
                Some(NEIGHBOURS_MIN..) => peer.expect_by(now - timeout - Micros(1)),
                // A peer that runs has noticed the trouble too, and probes at once.
                Some(_) => peer.expect_by(now + peer.distance.get().unwrap_or_default()),
                None => {}
            }
            peer.judge(now, now - self.outage_ended_at, timeout);
            let Some((_, since)) = peer.suspected else { continue };
            // A timeout that has grown meanwhile does not bring a peer back.
            if lost_before.contains(*node) || now >= since + times(timeout, LOST_TIMEOUTS).min(LASTING) {
                self.lost.insert(*node);
            }
        }
    }

    /// For each peer that probes rarely, how many others have reported it as unreachable since its last probe.
    fn accusers_of_quiet_peers(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        let reachable = self.peers.values().filter(|peer| peer.suspected.is_none());
        for (reported_at, probe) in reachable.filter_map(|peer| peer.last.as_ref()) {
            for node in probe.opinion.unreachable.iter() {
                if self.peers.get(&node).and_then(Peer::quiet_since).is_some_and(|since| since < *reported_at) {
                    *counts.entry(node).or_default() += 1;
                }
            }
        }
        counts
    }

    /// Whether neither this node nor a peer knows of any trouble.
    fn is_calm(&self, now: Micros) -> bool {
        let calm = Opinion::default();
        // After a pause, the peers may have suspected this node, and need to hear from it.
        now >= self.resumed_at + QUIET_INTERVAL
            && self.opinion == calm
            && self.witnesses().all(|(_, opinion)| *opinion == calm)
    }

    /// This node's worst trouble, where `is_slow` tells which delays count.
    fn own_trouble(&self, is_slow: fn(&Gauge) -> bool) -> Option<Trouble> {
        let hangs = |gauge: &Gauge, least| gauge.oldest >= if is_slow(gauge) { least } else { HUNG_ANYWAY };
        let troubles = [
            (hangs(&self.syncs, DISK_HUNG), Trouble::DiskHung),
            (hangs(&self.workers, WORKER_HUNG), Trouble::WorkerHung),
            (self.is_isolated(), Trouble::Isolated),
            (self.pauses.is_recurrent(), Trouble::Pauses),
            (is_slow(&self.syncs), Trouble::SlowSyncs),
            (is_slow(&self.reads), Trouble::SlowReads),
            (is_slow(&self.workers), Trouble::SlowWorkers),
        ];
        troubles.into_iter().find_map(|(applies, trouble)| applies.then_some(trouble))
    }

    /// One of two nodes cannot tell which of them is cut off.
    fn is_isolated(&self) -> bool {
        self.peers.len() > 1 && self.lost.len() == self.peers.len()
    }

    fn form_opinion(&self, now: Micros) -> Opinion {
        let trouble = self.own_trouble(|gauge| gauge.is_slow);
        let hangs = match trouble {
            Some(Trouble::DiskHung) => self.syncs.is_slow,
            Some(Trouble::WorkerHung) => self.workers.is_slow,
            _ => false,
        };
        let is_hung = |opinion: &Opinion| matches!(opinion.trouble, Some(Trouble::DiskHung | Trouble::WorkerHung));
        let serving = self.witnesses().filter(|(_, opinion)| !opinion.cannot_serve && !is_hung(opinion)).count();
        let is_majority_well = serving * 2 > self.peers.len() + 1;
        // A hung worker also stops the links that it runs, so the node may hear only a few of its healthy peers.
        let is_alone_hung = trouble == Some(Trouble::WorkerHung) && serving > 0 && serving == self.witnesses().count();
        let cannot_serve = self.is_isolated() || (hangs && (is_majority_well || is_alone_hung));
        let own = if cannot_serve { trouble } else { self.own_trouble(Gauge::is_lastingly_slow) };
        let mut lasting: Vec<(NodeId, Trouble)> = own.map(|trouble| (self.node, trouble)).into_iter().collect();
        if !self.is_isolated() && trouble != Some(Trouble::WorkerHung) {
            lasting.extend(self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.lasting(now)?))));
        }
        let suspected = self.peers.iter().filter(|(_, peer)| peer.suspected.is_some());
        Opinion { trouble, cannot_serve, unreachable: suspected.map(|(node, _)| *node).collect(), lasting }
    }

    /// The links of a node that loses packets stall in turns, so its peers rarely miss it at the same moment.
    fn record_accusations(&mut self, now: Micros) {
        self.accusations.retain(|_, at| now < *at + LASTING);
        let opinions = self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.opinion()?)));
        for (observer, opinion) in opinions.chain([(self.node, &self.opinion)]) {
            for node in opinion.unreachable.iter().filter(|node| self.peers.contains_key(node)) {
                self.accusations.insert((node, observer), now);
            }
        }
    }

    fn form_suspicions(&self) -> Suspicions {
        let unreachable = self.opinion.unreachable.clone();
        let opinions = || self.witnesses().chain([(self.node, &self.opinion)]);
        // A coordinator behind one cut link still finishes its transactions, and a recovery would only preempt it.
        let has_failed = |node: &NodeId| {
            let agreeing =
                opinions().filter(|(observer, _)| self.accusations.contains_key(&(*node, *observer))).count();
            agreeing > 1 && agreeing * 2 > opinions().count()
        };
        let unable = self.witnesses().filter(|(_, opinion)| opinion.cannot_serve).map(|(node, _)| node);
        let failed: NodeSet = unreachable.iter().filter(has_failed).chain(unable).collect();
        let mut slow_voters = unreachable.union(&failed);
        let mut slow_readers = NodeSet::new();
        for (node, opinion) in opinions() {
            if opinion.trouble.is_some_and(|trouble| trouble != Trouble::SlowReads) {
                slow_voters.insert(node);
            }
            if opinion.trouble.is_some() || !opinion.unreachable.without(&failed).is_empty() {
                slow_readers.insert(node);
            }
        }
        for (node, _) in self.opinion.lasting.iter().filter(|(_, trouble)| *trouble == Trouble::Unsteady) {
            slow_voters.insert(*node);
        }
        let slow_readers = slow_readers.union(&slow_voters);
        Suspicions { unreachable, failed, slow_readers, slow_voters, distances: self.form_distances() }
    }

    fn form_distances(&self) -> Distances {
        let known = &self.suspicions.distances;
        let measured = || self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.distance.get()?)));
        let has_former_member = known.beyond(Micros(0)).iter().any(|node| !self.peers.contains_key(&node));
        if !has_former_member && measured().all(|(node, time)| known.fits(node, time)) {
            return known.clone();
        }
        Distances::new(measured())
    }

    /// The distances, once this node has measured those to all its connected peers.
    pub fn complete_distances(&self) -> Option<&Distances> {
        let is_complete = self.peers.values().all(|peer| !peer.is_connected || peer.distance.get().is_some());
        is_complete.then_some(&self.suspicions.distances)
    }

    fn probe(&mut self, now: Micros, connected: &NodeSet) -> Vec<(NodeId, Probe)> {
        let delays = self.delays();
        let interval = self.interval();
        let may_be_quiet = self.is_calm(now);
        self.probed_at = now;
        self.unreported_pause = Micros(0);
        let mut probes = Vec::new();
        for (node, peer) in self.peers.iter_mut().filter(|(node, _)| connected.contains(**node)) {
            let is_quiet = may_be_quiet && self.non_neighbours.contains(*node) && peer.probes_sent >= FIRST_PROBES;
            if is_quiet && peer.promised_at.is_some_and(|promised_at| now + interval <= promised_at) {
                continue;
            }
            peer.probes_sent += 1;
            peer.promised_at = is_quiet.then_some(now + QUIET_INTERVAL);
            let probe = Probe {
                sent_at: now.0,
                echo: peer.last.as_ref().map(|(arrived_at, probe)| (Micros(probe.sent_at) + (now - *arrived_at)).0),
                overdue: peer.overdue(now).0,
                delays,
                opinion: self.opinion.clone(),
                next_in: is_quiet.then_some(QUIET_INTERVAL.0),
            };
            probes.push((*node, probe));
        }
        probes
    }
}
