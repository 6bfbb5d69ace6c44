//! What a node persists about its own journal and those of its peers.

use super::placement;
use protocol::handshake::{Introduction, RunPosition};
use protocol::{ClusterVersion, NodeId, Token};
use std::collections::BTreeMap;

/// All node metadata. It is rewritten in full before a journal segment is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeMetadata {
    /// The number of command stores. The journal cannot be replayed with a different number.
    pub stores: Option<u16>,
    /// One token of each node with which the cluster was founded. Empty if this node joined later.
    pub ring: Vec<(NodeId, Token)>,
    /// The identity of this node's journal.
    pub own: Option<Introduction>,
    /// The identity of each peer's journal.
    pub peers: BTreeMap<NodeId, Introduction>,
    /// Compaction deleted the journal below this position. A journal that begins later has lost a segment.
    pub begins_at: u64,
    /// The cluster version that a build must support to open this journal.
    pub required: ClusterVersion,
    /// The cluster version in use. Never above `required`.
    pub active: ClusterVersion,
    /// Where this node's latest runs started; see `history.rs`.
    pub runs: Vec<RunPosition>,
    /// The latest fsynced position that each peer reported.
    pub watermarks: BTreeMap<NodeId, RunPosition>,
    /// The epoch under which the journal was last written, or 1. The stored metadata must not be older.
    pub epoch: u64,
    /// Whether the journal takes its timestamps from the cluster time; see [`crate::time::Timekeeper::steers`].
    pub is_steered: bool,
}

impl Default for NodeMetadata {
    fn default() -> Self {
        Self {
            stores: None,
            ring: Vec::new(),
            own: None,
            peers: BTreeMap::new(),
            begins_at: 0,
            required: ClusterVersion::FLOOR,
            active: ClusterVersion::FLOOR,
            runs: Vec::new(),
            watermarks: BTreeMap::new(),
            epoch: 1,
            is_steered: false,
        }
    }
}

impl NodeMetadata {
    /// Fails if the node may hold data that was placed by a ring other than `configured`. A node that was never admitted
    /// holds no data, so a mistake in its first configuration can still be corrected.
    pub fn check_ring(&self, configured: &[(NodeId, Token)]) -> Result<(), String> {
        if self.ring.is_empty() || self.ring == configured || self.own.is_some_and(|own| !own.is_admitted) {
            return Ok(());
        }
        match placement::difference([(&self.ring, "in the data directory"), (configured, "in the configuration")]) {
            Some(difference) => Err(format!(
                "[cluster] nodes: {difference}; the founding nodes, their order and their tokens are fixed, so \
                 restore the previous list; `accordd node` changes the nodes of a running cluster"
            )),
            None => Ok(()),
        }
    }

    /// The smallest subset that can be written to update the watermarks without resetting another item.
    pub fn watermarks_only(&self) -> Self {
        let Self { begins_at, required, active, .. } = *self;
        Self { begins_at, required, active, watermarks: self.watermarks.clone(), ..Self::default() }
    }
}

/// Compares a peer's journal identity with the recorded one. Returns the identity to record, or `None` if the peer may
/// have lost votes.
///
/// A node votes only after a majority of its peers has recorded its journal. So of two journals with one node id at
/// most one is admitted, and that one replaces a recorded journal that was not. A rebuilt journal replaces all earlier
/// ones, and has a higher id. A journal whose clock reservation has gone backwards is an old copy.
pub(super) fn reconcile(known: Option<Introduction>, presented: Introduction) -> Option<Introduction> {
    match known {
        Some(known) if known.journal == presented.journal && (1..known.clock).contains(&presented.clock) => None,
        Some(known) if known.journal == presented.journal => {
            let is_admitted = known.is_admitted || presented.is_admitted;
            Some(Introduction { is_admitted, clock: known.clock.max(presented.clock), ..presented })
        }
        Some(known) if presented.is_rebuilt && (!known.is_rebuilt || known.journal < presented.journal) => {
            Some(presented)
        }
        Some(known) if known.is_admitted || !presented.is_admitted => None,
        Some(_) | None => Some(presented),
    }
}

/// The number of peers that must admit a new node before it votes. Any two majorities intersect, so one of these peers
/// would know an earlier journal of the node.
pub(super) fn witnesses(peers: usize) -> usize {
    if peers == 0 { 0 } else { peers / 2 + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn identity(journal: u64, is_admitted: bool) -> Introduction {
        Introduction { journal, is_admitted, is_rebuilt: false, clock: 0 }
    }

    #[test]
    fn only_an_admitted_journal_replaces_an_unadmitted_one() {
        assert_eq!(reconcile(None, identity(7, false)), Some(identity(7, false)));
        assert_eq!(reconcile(Some(identity(7, false)), identity(7, true)), Some(identity(7, true)));
        assert_eq!(
            reconcile(Some(identity(7, true)), identity(7, false)),
            Some(identity(7, true)),
            "only the admission record was lost"
        );
        assert_eq!(reconcile(Some(identity(7, true)), identity(8, false)), None, "a wiped disk");
        assert_eq!(
            reconcile(Some(identity(7, false)), identity(8, false)),
            None,
            "indistinguishable from a wiped disk"
        );
        assert_eq!(reconcile(Some(identity(7, true)), identity(8, true)), None);
        assert_eq!(
            reconcile(Some(identity(8, false)), identity(7, true)),
            Some(identity(7, true)),
            "the right disk is back"
        );
        let started = |clock| Introduction { clock, ..identity(7, true) };
        assert_eq!(reconcile(Some(started(5)), started(6)), Some(started(6)));
        assert_eq!(reconcile(Some(started(6)), started(5)), None, "an older copy of the disk");
        assert_eq!(reconcile(Some(started(6)), started(0)), Some(started(6)), "an older build sends no clock");
    }

    #[test]
    fn a_rebuilt_journal_supersedes_earlier_ones() {
        let rebuilt = |journal| Introduction { is_rebuilt: true, ..identity(journal, true) };
        assert_eq!(reconcile(Some(identity(7, true)), rebuilt(5)), Some(rebuilt(5)));
        assert_eq!(reconcile(Some(rebuilt(5)), identity(7, true)), None, "the lost disk is back");
        assert_eq!(reconcile(Some(rebuilt(5)), rebuilt(6)), Some(rebuilt(6)), "lost again");
        assert_eq!(reconcile(Some(rebuilt(6)), rebuilt(5)), None, "the first rebuilt disk is back");
        assert_eq!(reconcile(Some(rebuilt(6)), rebuilt(6)), Some(rebuilt(6)));
    }

    #[test]
    fn any_two_sets_of_witnesses_intersect() {
        assert_eq!(witnesses(0), 0);
        assert!((1..64).all(|peers| 2 * witnesses(peers) > peers && witnesses(peers) <= peers));
    }
}
