//! Lets a node whose clock is slow complete a move or a refill of hardened tables.
//!
//! Such a node takes its peers' writes to be in the future. It may not leave them out, because they may have completed, and
//! it may not believe one peer, which could lie. But a correct replica stores no write that is more than the table's skew
//! ahead of the true time. So if f + 1 members have offered timestamps, the true time is at most one skew below the lowest
//! of them. The node judges by that timestamp once it proves its own clock to be slow by more than a skew, which makes
//! the node a faulty replica anyway. A correct replica therefore never judges by anything but its clock.

use protocol::{Micros, NodeId, Now};
use std::collections::BTreeMap;

/// For each member that has offered writes from the future, their highest lead over the monotonic clock. It is kept only
/// until the move or the refill ends.
#[derive(Debug, Default)]
pub(super) struct PeerTimes(BTreeMap<NodeId, u64>);

impl PeerTimes {
    pub(super) fn record(&mut self, peer: NodeId, timestamp: u64, now: Now) {
        let lead = self.0.entry(peer).or_default();
        *lead = timestamp.saturating_sub(now.mono.0).max(*lead);
    }

    /// The time by which to judge the peers' writes, if up to `liars` of them lie.
    pub(super) fn wall(&self, now: Now, liars: usize, skew: Micros) -> Micros {
        let mut leads = Vec::from_iter(self.0.values().copied());
        leads.sort_unstable_by(|one, other| other.cmp(one));
        // No clock reads more, and a skew can be added to it.
        let time = leads.get(liars).map(|lead| lead.saturating_add(now.mono.0).min(i64::MAX.cast_unsigned()));
        time.map(Micros).filter(|time| *time > now.wall + skew + skew).unwrap_or(now.wall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_believes_only_more_peers_than_can_lie_and_only_if_its_clock_is_faulty() {
        let at = |mono| Now { mono: Micros(mono), wall: Micros(1000 + mono) };
        let skew = Micros(5);
        let mut times = PeerTimes::default();
        times.record(NodeId(1), u64::MAX, at(0));
        assert_eq!(times.wall(at(0), 1, skew), Micros(1000));
        times.record(NodeId(2), 1010, at(0));
        assert_eq!(times.wall(at(0), 1, skew), Micros(1000));
        times.record(NodeId(2), 2000, at(0));
        assert_eq!(times.wall(at(7), 1, skew), Micros(2007));
        assert_eq!(times.wall(at(7), 2, skew), Micros(1007));
    }
}
