//! The quorums of stamped writes, stated apart from the coordinator's rules.

use super::Ghost;
use protocol::message::{Request, Verb};
use protocol::{NodeSet, VotingGroup};

/// Whether a write of the kind `Unanimous` has its fast quorum in `group`, given who has `voted` for its id and who has
/// `accepted` its decision.
pub(super) fn is_unanimous(group: &VotingGroup, voted: &NodeSet, accepted: &NodeSet) -> bool {
    let missing = group.nodes.without(voted);
    missing.count_in(&group.electorate) == 0 && missing.len() <= accepted.count_in(&group.electorate)
}

impl Ghost {
    /// T-RESEND: no coordinator proposes a stamped write that only a minority has admitted. That fails far more often than
    /// a rival is at hand to make use of it.
    pub(super) fn check_admission(&mut self, request: &Request, groups: &[VotingGroup]) {
        let id = request.txn_id;
        let lost_disks = self.lost_disks.clone();
        let txn = self.txn(id);
        match &request.verb {
            Verb::PreAccept(pre_accept) => txn.is_stamped = !pre_accept.stamps.is_empty(),
            Verb::Accept(_) if txn.is_stamped && txn.decided.is_none() => {
                // A recovery cannot ask a fenced replica or a lost disk, and must assume that they have admitted the write.
                let possible = txn.admitted.union(&lost_disks);
                let admitted = |group: &VotingGroup| possible.count_in(&group.nodes) + usize::from(group.fenced);
                if groups.iter().any(|group| admitted(group) * 2 <= group.replica_count()) {
                    let verdict = format!("{id} is proposed, but only {:?} have admitted its stamps", txn.admitted);
                    self.violate("T-RESEND", verdict);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::{Accept, AcceptKind};
    use protocol::{Ballot, Deps, NodeId, Scope, TxnId};

    #[test]
    fn a_lost_disk_may_have_admitted_a_write() {
        for is_lost in [false, true] {
            let mut ghost = Ghost::default();
            let txn = ghost.txn(TxnId::NONE);
            txn.is_stamped = true;
            txn.admitted.insert(NodeId(1));
            ghost.lost_disks = is_lost.then_some(NodeId(2)).into_iter().collect();
            let execute_at = TxnId::NONE.as_timestamp();
            let accept = Accept { kind: AcceptKind::Slow, ballot: Ballot::MAX, execute_at, deps: Deps::NONE };
            let request = Request { txn_id: TxnId::NONE, scope: Scope::nowhere(), verb: Verb::Accept(accept) };
            ghost.check_admission(&request, &[VotingGroup::of([1, 2].map(NodeId).into_iter().collect())]);
            assert_eq!(ghost.violation.is_none(), is_lost);
        }
    }
}
