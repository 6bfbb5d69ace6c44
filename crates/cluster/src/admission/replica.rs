//! The requests that a replica refuses before its stores see them.

use crate::{JournalSpace, METADATA_TABLE};
use protocol::message::{Request, Verb};

/// Whether a node may vote and has space, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaState {
    /// See [`super::NodeAdmission::has_joined`].
    pub is_admitted: bool,
    /// The write buffers have exceeded their limit by as much as they may.
    pub is_buffer_overfull: bool,
    /// The journal's free space.
    pub space: JournalSpace,
}

impl ReplicaState {
    /// Returns the reason if this replica must refuse `request`.
    pub fn refuses(self, request: &Request) -> Option<&'static str> {
        if !self.is_admitted {
            return Some("the replica has not been admitted by its peers yet");
        }
        if self.is_buffer_overfull && !accepts(JournalSpace::Exhausted, &request.verb) {
            return Some("the replica's write buffer is full");
        }
        if accepts(self.space, &request.verb) {
            return None;
        }
        // The next epoch may fence a replica, and so free the journal.
        if self.space == JournalSpace::Scarce && request.scope.keys().iter().any(|key| key.table == METADATA_TABLE) {
            return None;
        }
        Some("the replica has no disk space for its journal")
    }
}

/// Whether a replica accepts `verb` at this level of free disk space. A refused request acts like a lost message: the
/// other replicas decide without this node, which catches up later.
fn accepts(space: JournalSpace, verb: &Verb) -> bool {
    match space {
        JournalSpace::Ample => true,
        JournalSpace::Scarce => !matches!(verb, Verb::PreAccept(_)),
        // These requests write nothing, or only a few bytes that let garbage collection free space.
        JournalSpace::Exhausted => matches!(verb, Verb::CheckStatus(_)) || verb.is_about_shards(),
    }
}

#[cfg(test)]
mod tests {
    use super::accepts;
    use crate::JournalSpace;
    use protocol::message::{CheckStatus, CommitInvalidate, PreAccept, Verb};
    use protocol::{Ballot, Blob, Txn};

    #[test]
    fn low_disk_space_refuses_writes_but_never_status_checks() {
        let begin = Verb::PreAccept(PreAccept { txn: Txn { body: Blob::default() }, ..PreAccept::default() });
        let finish = Verb::CommitInvalidate(CommitInvalidate {});
        let ask = Verb::CheckStatus(CheckStatus { ballot: Ballot::ZERO });
        let taken = |space| [&begin, &finish, &ask].map(|verb| accepts(space, verb));
        assert_eq!(taken(JournalSpace::Ample), [true, true, true]);
        assert_eq!(taken(JournalSpace::Scarce), [false, true, true]);
        assert_eq!(taken(JournalSpace::Exhausted), [false, false, true]);
    }
}
