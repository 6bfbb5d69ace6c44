//! Chooses the point of a backup, and detects when replicas hold every write before it.
//!
//! The nodes have pinned their row files and record later writes. They are asked in rounds, and each round starts after
//! the previous one has ended. A node that misses a round is left out. Those that remain at the end, the *frozen* nodes,
//! must be a majority of each shard, so that every quorum of Accord contains one of them.
//!
//! # A prefix of real time
//!
//! The first round pauses the nodes: they vote for nothing and accept nothing. The point is then chosen above every
//! execution time that they have seen, and so above their pinned rows. The second round resumes them, and they vote only
//! above the point. Call the instant between these rounds `t`.
//!
//! - A transaction that was acknowledged before `t` had its time recorded by a quorum, and so by a frozen node before
//!   its pause. It executes below the point.
//! - A transaction that begins after `t` gets a vote above the point in every quorum, so its coordinator cannot commit it
//!   below. A recovery that hears too few frozen nodes may still propose its id. A quorum must accept that proposal, and
//!   the frozen node in it would have failed its next probe.
//!
//! The backup therefore has every transaction that was acknowledged before `t`, and none that began after it. No clock
//! enters this argument.
//!
//! # Whole transactions
//!
//! A node is *steady* if it has no unfinished transaction below the point, and has applied none since the previous round.
//! Take a transaction below the point that was committed before the last round began. A majority of each of its shards
//! knew it then, so any steady majority has a replica that knows it, has finished it, and has counted it. And a write
//! that any steady node has counted was committed before the last round. The steady nodes together therefore hold whole
//! transactions, with all their dependencies.
//!
//! # Transactions that cannot finish
//!
//! A transaction may also need a keyspace that the backup omits because it is unavailable. The rounds then name it, and
//! those that wait for it, as *left out*. A node is steady beside them as long as it has no outcome of one. No steady node
//! has then applied one, or any write that follows one on its keys. An outcome that is no longer on record was stored by a
//! majority of each shard, and so shows at a steady node. A transaction with an outcome is awaited like any other.
//!
//! # Choosing the nodes and the point
//!
//! A node that is more than 5 s ahead of a majority is left out. A continuous backup also waits about a second until
//! the feed has passed the point, so that no later write can execute below it.
//!
//! The nodes pause for one round trip while a backup fixes its point in time. A client can order unrelated transactions
//! outside the database, by waiting for one before it sends the next. Without a pause, the backup could respect that
//! order only by trusting the clocks.
//!
//! A backup reads a majority of each shard. One replica may lack a write without knowing it. The price is reading the
//! rows twice.

use crate::Coverage;
use crate::wire::Probe;
use protocol::{Epoch, Hlc, Hooks, Micros, Mutant, NodeId, NodeSet, TxnId, UnfinishedIds, invariant, paranoid};
use std::collections::BTreeMap;

/// How long to wait for all nodes before a majority is enough. Each further node lets the copy survive a failure.
const LAGGARD_WAIT: Micros = Micros::from_secs(5);

/// Without a pause, how far the point is ahead of every node, in microseconds. The clock of a restarted node is ahead of
/// real time and only counts, and should not pass the point before the others.
const LEAD: u64 = 250_000;

/// A node is left out if it is this far ahead of nodes that suffice, in microseconds. The others would take on its time.
const AHEAD_MAX: u64 = 5_000_000;

/// What a round asks of each node. The answer is a [`Probe`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Round {
    /// Pause.
    Pause,
    /// Resume at this point.
    Resume(Hlc),
    /// Only report.
    Probe(Option<Hlc>),
    /// Report without these sorted transactions, and name the unfinished ones.
    ProbeWithout(Hlc, Vec<TxnId>),
}

/// What to do after a round. The nodes that it does not name must be released at once, because they may be paused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BarrierStep {
    /// Start another round with these nodes.
    Ask(Round, NodeSet),
    /// Freeze these nodes at their counts of writes. A majority of each shard among them has the state at this point.
    Freeze(Hlc, BTreeMap<NodeId, Vec<u64>>),
}

/// The state of one attempt.
#[derive(Debug)]
pub struct Barrier {
    coverage: Coverage,
    epoch: Epoch,
    pauses: bool,
    /// The point, and when it was chosen.
    point: Option<(Hlc, Micros)>,
    /// The counts of the previous round.
    writes: BTreeMap<NodeId, Vec<u64>>,
    /// What the nodes have reported, if the backup may leave transactions out.
    unfinished: Option<UnfinishedIds>,
}

impl Barrier {
    /// `coverage` must be that of the metadata with this epoch.
    pub fn new(coverage: Coverage, epoch: Epoch, hooks: &impl Hooks) -> Self {
        let pauses = !hooks.mutant(Mutant::BackupTrustsClocks);
        Self { coverage, epoch, pauses, point: None, writes: BTreeMap::new(), unfinished: None }
    }

    /// Leaves out the transactions that do not finish in time. It needs cluster version 7.
    #[must_use]
    pub fn leaving_out_stuck(self) -> Self {
        Self { unfinished: Some(UnfinishedIds::default()), ..self }
    }

    /// After [`BarrierStep::Freeze`], the transactions below the point that the frozen nodes lack.
    pub fn left_out(&self) -> Vec<TxnId> {
        self.unfinished.iter().flat_map(|ids| ids.without_outcome.difference(&ids.with_outcome)).copied().collect()
    }

    /// The first round, which goes to all nodes that have pinned their files.
    pub fn first_round(&self) -> Round {
        if self.pauses { Round::Pause } else { Round::Probe(None) }
    }

    /// Takes the answers of a round. Fails if too few nodes have answered in the epoch; start again with new pins then.
    pub fn step(&mut self, now: Micros, mut probes: BTreeMap<NodeId, Probe>) -> Result<BarrierStep, String> {
        // In another epoch a transaction may commit on replicas that the coverage does not list.
        if probes.values().any(|probe| probe.epoch > self.epoch) {
            return Err("the cluster's metadata has changed".to_owned());
        }
        // A node that missed the first round may have pinned writes above the point.
        probes.retain(|node, probe| {
            probe.epoch == self.epoch && (self.point.is_none() || self.writes.contains_key(node))
        });
        let answered: NodeSet = probes.keys().copied().collect();
        self.coverage.check(&answered)?;
        let Some((point, chosen_at)) = self.point else { return Ok(self.choose(now, probes)) };
        // Nodes answer at different times. Only a count that is equal in two rounds shows that the node applied nothing
        // below the point at the moment between them, which all steady nodes share.
        let is_steady = |(node, probe): &(&NodeId, &Probe)| probe.unfinished == 0 && probe.writes == self.writes[node];
        let steady: NodeSet = probes.iter().filter(is_steady).map(|(node, _)| *node).collect();
        let has_waited = now >= chosen_at + LAGGARD_WAIT;
        let is_done = steady.len() == probes.len() || has_waited && self.coverage.check(&steady).is_ok();
        if let Some(unfinished) = &mut self.unfinished {
            unfinished.without_outcome.clear();
            for (_, probe) in probes.iter_mut().filter(|(node, _)| !is_done || steady.contains(**node)) {
                unfinished.extend(probe.by_id.take().unwrap_or_default());
            }
        }
        self.writes = probes.into_iter().map(|(node, probe)| (node, probe.writes)).collect();
        if !is_done && has_waited && self.unfinished.is_some() {
            return Ok(BarrierStep::Ask(Round::ProbeWithout(point, self.left_out()), answered));
        }
        if !is_done {
            return Ok(BarrierStep::Ask(Round::Probe(Some(point)), answered));
        }
        self.writes.retain(|node, _| steady.contains(*node));
        invariant!(self.writes.len() == steady.len(), "each steady node is frozen at a count of the last round");
        paranoid!(self.coverage.check(&steady).is_ok(), "the frozen nodes are a majority of each shard");
        Ok(BarrierStep::Freeze(point, self.writes.clone()))
    }

    fn choose(&mut self, now: Micros, probes: BTreeMap<NodeId, Probe>) -> BarrierStep {
        let up_to = |bound: u64| probes.iter().filter(move |(_, probe)| probe.highest.0 <= bound);
        let nodes_up_to = |bound: u64| up_to(bound).map(|(node, _)| *node).collect::<NodeSet>();
        let times = probes.values().map(|probe| probe.highest.0);
        let sufficient = times.filter(|time| self.coverage.check(&nodes_up_to(*time)).is_ok()).min();
        let bound = sufficient.unwrap_or(0).saturating_add(AHEAD_MAX);
        let highest = up_to(bound).map(|(_, probe)| probe.highest.0).max().unwrap_or(0);
        let point = Hlc(highest.saturating_add(if self.pauses { 1 } else { LEAD }));
        let nodes = nodes_up_to(bound);
        self.point = Some((point, now));
        // No node has zero stores, so none is steady in the next round.
        self.writes = nodes.iter().map(|node| (node, Vec::new())).collect();
        BarrierStep::Ask(if self.pauses { Round::Resume(point) } else { Round::Probe(Some(point)) }, nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::{NoHooks, Range};

    const SHARDS: [[u32; 3]; 2] = [[1, 2, 3], [3, 4, 5]];

    fn nodes(ids: &[u32]) -> NodeSet {
        ids.iter().copied().map(NodeId).collect()
    }

    fn barrier() -> Barrier {
        let parts =
            (1..).zip(SHARDS).map(|(group, ids)| (Range::whole(group), ids.map(NodeId).into_iter().collect(), 2));
        Barrier::new(Coverage(parts.collect()), Epoch(4), &NoHooks)
    }

    fn round(of: impl Fn(u32) -> Option<(u64, u64)>) -> BTreeMap<NodeId, Probe> {
        let probe = |id: u32, (unfinished, writes)| Probe {
            epoch: Epoch(4),
            highest: Hlc(id.into()),
            unfinished,
            writes: vec![writes],
            by_id: None,
        };
        (1..=5).filter_map(|id| Some((NodeId(id), probe(id, of(id)?)))).collect()
    }

    fn frozen(step: Result<BarrierStep, String>) -> Option<Vec<u32>> {
        let BarrierStep::Freeze(_, nodes) = step.unwrap() else { return None };
        Some(nodes.keys().map(|node| node.0).collect())
    }

    #[test]
    fn the_point_is_above_every_node_and_needs_two_equal_rounds() {
        let mut barrier = barrier();
        let now = Micros(0);
        assert_eq!(barrier.first_round(), Round::Pause);
        let resume = BarrierStep::Ask(Round::Resume(Hlc(6)), nodes(&[1, 2, 3, 4, 5]));
        assert_eq!(barrier.step(now, round(|_| Some((0, 0)))), Ok(resume));
        assert_eq!(frozen(barrier.step(now, round(|_| Some((0, 0))))), None);
        assert_eq!(frozen(barrier.step(now, round(|id| Some((0, u64::from(id == 2)))))), None);
        assert_eq!(frozen(barrier.step(now, round(|id| Some((0, u64::from(id == 2)))))), Some(vec![1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_node_that_is_far_ahead_is_left_out_unless_it_is_needed() {
        const DAY: u64 = 86_400_000_000;
        let first_step = |missing: u32| {
            let mut probes = round(|id| (id != missing).then_some((0, 0)));
            probes.entry(NodeId(1)).and_modify(|probe| probe.highest = Hlc(DAY));
            barrier().step(Micros(0), probes).unwrap()
        };
        assert_eq!(first_step(0), BarrierStep::Ask(Round::Resume(Hlc(6)), nodes(&[2, 3, 4, 5])));
        assert_eq!(first_step(2), BarrierStep::Ask(Round::Resume(Hlc(DAY + 1)), nodes(&[1, 3, 4, 5])));
    }

    #[test]
    fn a_laggard_and_a_node_that_missed_the_first_round_are_left_out() {
        let mut barrier = barrier();
        barrier.step(Micros(0), round(|id| (id != 5).then_some((0, 0)))).unwrap();
        let lagging = || round(|id| Some((u64::from(id == 1), 0)));
        assert_eq!([1, 2].map(|now| frozen(barrier.step(Micros(now), lagging()))), [None, None]);
        assert_eq!(frozen(barrier.step(LAGGARD_WAIT, lagging())), Some(vec![2, 3, 4]));
    }

    #[test]
    fn a_stuck_transaction_is_left_out_unless_a_node_has_its_outcome() {
        let id = TxnId::new(Epoch(4), Hlc(1), NodeId(1), protocol::TxnShape::default());
        for has_outcome in [false, true] {
            let mut barrier = barrier().leaving_out_stuck();
            let mut step = barrier.step(Micros(0), round(|_| Some((1, 0))));
            for _ in 0..5 {
                let Ok(BarrierStep::Ask(asked, _)) = &step else { break };
                let mut probes = round(|_| Some((1, 0)));
                if let Round::ProbeWithout(_, left_out) = asked {
                    for (node, probe) in &mut probes {
                        let by_id = probe.by_id.insert(UnfinishedIds::default());
                        if !has_outcome || node.0 > 2 {
                            by_id.without_outcome.insert(id);
                            probe.unfinished = u64::from(left_out.is_empty());
                        } else {
                            by_id.with_outcome.extend(left_out);
                        }
                    }
                }
                step = barrier.step(LAGGARD_WAIT, probes);
            }
            assert_eq!(frozen(step).is_some(), !has_outcome);
            assert_eq!(barrier.left_out(), if has_outcome { vec![] } else { vec![id] });
        }
    }

    #[test]
    fn a_lost_majority_or_a_new_epoch_ends_the_attempt() {
        assert!(barrier().step(Micros(0), round(|id| (id < 4).then_some((0, 0)))).is_err());
        let mut probes = round(|_| Some((0, 0)));
        probes.entry(NodeId(1)).and_modify(|probe| probe.epoch = Epoch(5));
        assert!(barrier().step(Micros(0), probes).is_err());
    }

    /// A transaction below the point that writes to both shards, as bit sets of nodes.
    #[derive(Clone, Copy, Default)]
    struct Txn {
        known: u8,
        applied: u8,
    }

    fn count_in(set: u8, shard: [u32; 3]) -> usize {
        shard.iter().filter(|id| set >> **id & 1 == 1).count()
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(4000))]

            /// Messages arrive between the probes of single nodes, and some never arrive.
            #[test]
            fn any_majorities_of_the_frozen_nodes_hold_whole_transactions(
                bursts in prop::collection::vec(prop::collection::vec((0..2usize, 0..64u8, any::<bool>()), 0..3), 40),
            ) {
    let mut barrier = barrier();
    let mut txns = [Txn::default(); 2];
    let mut probes = BTreeMap::new();
                let mut counted = txns;
                barrier.step(Micros(0), round(|_| Some((0, 0)))).unwrap();
                for (burst, id) in bursts.into_iter().zip((1..=5u32).cycle()) {
                    for (index, nodes, applies) in burst {
                        let txn = &mut txns[index];
                        txn.known |= nodes;
                        if applies && SHARDS.iter().all(|shard| count_in(txn.known, *shard) >= 2) {
                            txn.applied = txn.known;
                        }
                    }
                    let count = |of: fn(&Txn) -> u8| txns.iter().filter(|txn| of(txn) >> id & 1 == 1).count() as u64;
    let unfinished = count(|txn| txn.known & !txn.applied);
    let writes = vec![count(|txn| txn.applied)];
                    probes.insert(NodeId(id), Probe { epoch: Epoch(4), highest: Hlc(0), unfinished, writes, by_id: None });
    for (seen, txn) in counted.iter_mut().zip(txns) {
    seen.applied |= txn.applied & 1 << id;
    }
                    if id == 5 && let Some(nodes) = frozen(barrier.step(LAGGARD_WAIT, std::mem::take(&mut probes))) {
                        let steady = nodes.iter().fold(0u8, |set, id| set | 1 << id);
                        for txn in counted.iter().filter(|txn| txn.applied & steady != 0) {
                            // No two nodes of a shard may both lack it.
                            prop_assert!(SHARDS.iter().all(|shard| count_in(steady & !txn.applied, *shard) < 2));
                        }
                        break;
                    }
                }
            }
        }
}
