//! Which replicas together resolve a time: they hold every change below it, and no other can commit there.
//!
//! A replica that answers has stored a vote floor, and reports as `resolved` a time at or below that floor under which it
//! has finished every id that it knows. Take a transaction that commits below the `resolved` of some replicas Q.
//!
//! - If one of Q voted for it before raising its floor, that replica knew it, has applied it, and has its change.
//! - Otherwise each of Q votes for a time above the floor. Every quorum has one of them, so the coordinator cannot
//!   commit below the floor on any path.
//! - A recovery proposes the id as the execution time unless it sees too many votes against the fast path. Q is
//!   *sufficient* if every quorum of a recovery has that many electors of Q. The transaction is then invalidated.
//!
//! With all replicas as electors, Q may lack one of three to five, and two of more, besides the fenced
//! ones. A privileged coordinator's fast quorum is smaller by at most one, but a recovery either hears that coordinator,
//! which ends its fast path, or counts it as one more vote against.
//!
//! If a quorum needs every voter, as with two replicas, Q must have them all. The rebuild of a voter recovers among the
//! others alone, and the lost disk no longer shows its vote against.
//!
//! A transaction needs every deciding set of its placement, so one sufficient set in each placement covers those that
//! exist. In the latest placement all must be sufficient, because either may come to decide alone. Any other replica
//! decides only after the GC watermark has passed the floors, and has streamed the changes with the rows by then.
//!
//! Any majority covers a [drained](Sealing::Drained) placement, because it has a replica that has applied all its
//! transactions. That does not hold at its stuck keys, so a reader names its [`Keys`]. Any majority also covers
//! [slow](Replicas::is_slow) replicas, because every recovery finds only votes against the fast path.

use protocol::{
    Hooks, Key, Mutant, NoHooks, NodeId, NodeSet, Placement, Replicas, Sealing, Shard, TableId, Topology, quorum,
};

/// The keys of a shard that a reader depends on.
#[derive(Clone, Copy, Debug)]
pub enum Keys<'a> {
    /// Every key.
    All,
    /// Those of these tables, or every key if there are none.
    Of(&'a [TableId]),
    /// Only these.
    Listed(&'a [Key]),
}

impl Keys<'_> {
    /// For a step whose result holds at no key until a further step has covered that.
    pub const NONE: Self = Self::Listed(&[]);

    /// Whether one of them is stuck in `placement`.
    fn are_stuck_in(self, placement: &Placement) -> bool {
        match self {
            Self::All | Self::Of([]) => !placement.stuck.is_empty(),
            Self::Of(tables) => placement.stuck.iter().any(|key| tables.contains(&key.table)),
            Self::Listed(keys) => keys.iter().any(|key| placement.stuck_at(key).is_some()),
        }
    }
}

/// Why `nodes` do not suffice, if they would but for an unfinished transaction on `keys`.
pub fn why_stuck(shard: &Shard, keys: Keys<'_>, nodes: &NodeSet, hooks: &impl Hooks) -> Option<&'static str> {
    let is_stuck = !suffices(shard, keys, nodes, hooks) && suffices(shard, Keys::NONE, nodes, hooks);
    is_stuck.then_some(STUCK)
}

/// The message for a reader whose keys are stuck.
pub const STUCK: &str = "a transaction on this data cannot finish, because it also needs replicas that are down; \
                         `accordd status` names it, and says what ends it";

/// The nodes that may be asked about `shard`.
pub fn deciders(shard: &Shard) -> NodeSet {
    shard.latest().deciding_sets().fold(NodeSet::new(), |all, set| all.union(&set.voters()))
}

/// Whether `nodes` resolve a time at the `keys` of `shard`.
pub fn suffices(shard: &Shard, keys: Keys<'_>, nodes: &NodeSet, hooks: &impl Hooks) -> bool {
    let deciders = deciders(shard);
    let nodes: NodeSet = nodes.iter().filter(|node| deciders.contains(*node)).collect();
    let is_enough = |placement: &Placement, set: &Replicas| {
        let is_drained = placement.sealing == Sealing::Drained && !keys.are_stuck_in(placement);
        if is_drained || hooks.mutant(Mutant::FeedTrustsMajority) {
            return set.nodes.count_in(&nodes) >= quorum::slow_quorum(set.nodes.len());
        }
        is_sufficient(set, &nodes)
    };
    let latest = shard.latest();
    latest.deciding_sets().all(|set| is_enough(latest, set))
        && shard.placements.iter().all(|placement| placement.deciding_sets().any(|set| is_enough(placement, set)))
}

/// Whether `nodes` suffice in every shard of a replication group. If they refuse some writes, no further one can commit.
pub fn suffices_in(topology: &Topology, group: u8, keys: Keys<'_>, nodes: &NodeSet, hooks: &impl Hooks) -> bool {
    let mut shards = topology.shards().iter().filter(|shard| shard.range.group == group).peekable();
    shards.peek().is_some() && shards.all(|shard| suffices(shard, keys, nodes, hooks))
}

/// For the first shard of a replication group in which `nodes` do not suffice: how many replicas would, and how many of
/// `nodes` are its replicas.
pub fn shortfall_in(topology: &Topology, group: u8, nodes: &NodeSet) -> Option<(usize, usize)> {
    let is_short = |shard: &Shard, nodes: &NodeSet| !suffices(shard, Keys::NONE, nodes, &NoHooks);
    let shard = topology.shards().iter().find(|shard| shard.range.group == group && is_short(shard, nodes))?;
    let replicas = deciders(shard);
    let mut enough = nodes.clone();
    for missing in replicas.without(nodes).iter() {
        if is_short(shard, &enough) {
            enough.insert(missing);
        }
    }
    Some((replicas.count_in(&enough), replicas.count_in(nodes)))
}

fn is_sufficient(set: &Replicas, nodes: &NodeSet) -> bool {
    let outlives_rebuild = |voter: NodeId| nodes.contains(voter) || set.can_fence(voter);
    set.voters().iter().all(outlives_rebuild) && set.outvotes_recovery(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::FastPathKind;

    fn nodes(bits: u32) -> NodeSet {
        (0..9).filter(|bit| bits >> bit & 1 == 1).map(|bit| NodeId(bit + 1)).collect()
    }

    #[test]
    fn the_manual_states_how_many_replicas_may_be_missing() {
        let may_lack = |count: u32| {
            let set = Replicas::of(nodes((1 << count) - 1));
            (1..count).take_while(|missing| is_sufficient(&set, &nodes((1 << (count - missing)) - 1))).count()
        };
        assert_eq!(Vec::from_iter((1..=9).map(may_lack)), [0, 0, 1, 1, 1, 2, 2, 2, 2]);
    }

    #[test]
    fn every_voter_is_needed_once_no_more_can_be_fenced() {
        let set = Replicas { fenced: nodes(0b100), ..Replicas::of(nodes(0b111)) };
        assert_eq!([0b001, 0b010, 0b011].map(|of| is_sufficient(&set, &nodes(of))), [false, false, true]);
    }

    /// All replicas outside Q vote for the fast path, and the recovery hears any quorum.
    #[test]
    fn every_recovery_invalidates_what_sufficient_replicas_have_not_voted_for() {
        let kinds = [FastPathKind::PrivilegedWithoutDeps, FastPathKind::PrivilegedWithDeps];
        for count in 1..=7usize {
            let all = (1u32 << count) - 1;
            let quorums = Vec::from_iter((0..=all).filter(|of| of.count_ones() as usize == quorum::slow_quorum(count)));
            for electors in quorum::slow_quorum(count)..=count {
                let electorate = (1u32 << electors) - 1;
                let set = Replicas { electorate: nodes(electorate), ..Replicas::of(nodes(all)) };
                let limit = |kind| quorum::fast_rejects_max(count, electors, kind) as u32;
                for closed in 0..=all {
                    let against = |heard: u32| (heard & closed & electorate).count_ones();
                    let is_safe = quorums.iter().all(|heard| against(*heard) > limit(FastPathKind::Unoptimised));
                    assert_eq!(set.outvotes_recovery(&nodes(closed)), is_safe, "{count} {electors} {closed:b}");
                    for coordinator in (0..electors).map(|bit| 1u32 << bit).filter(|_| is_safe) {
                        let is_silent = u32::from(closed & coordinator != 0);
                        for heard in quorums.iter().filter(|heard| *heard & coordinator == 0) {
                            assert!(kinds.iter().all(|kind| against(*heard) + is_silent > limit(*kind)));
                        }
                    }
                }
            }
        }
    }
}
