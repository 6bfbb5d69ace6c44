//! The requests that a replica refuses before its stores see them.

use crate::{JournalSpace, METADATA_TABLE};
use protocol::Blob;
use protocol::message::{Request, Verb};

/// Deletions leave this share of a journal segment to changes of the schema, so that a table can still be dropped.
const SCHEMA_RESERVE: f64 = 0.125;

/// A kind of transaction that can free disk space, and so may use the journal's reserve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relief {
    /// A change of the schema or the roles, such as DROP or TRUNCATE.
    Schema,
    /// A transaction that only deletes.
    Deletion,
}

/// Whether a node may vote and has space, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaState {
    /// See [`super::NodeAdmission::has_joined`].
    pub is_admitted: bool,
    /// The write buffers have exceeded their limit by as much as they may.
    pub is_buffer_overfull: bool,
    /// The journal's free space.
    pub space: JournalSpace,
    /// The share of a journal segment that is left for [`Relief`] on a full disk.
    pub reserve: f64,
}

impl ReplicaState {
    /// Whether a full disk has space for a transaction of this kind.
    pub fn has_reserve_for(self, relief: Option<Relief>) -> bool {
        match relief {
            Some(Relief::Schema) => self.reserve > 0.0,
            Some(Relief::Deletion) => self.reserve > SCHEMA_RESERVE,
            None => false,
        }
    }

    /// Returns the reason if this replica must refuse `request`. `relief_of` classifies the body of a transaction.
    pub fn refuses(self, request: &Request, relief_of: fn(&Blob) -> Option<Relief>) -> Option<&'static str> {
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
        if let Verb::PreAccept(pre_accept) = &request.verb
            && self.has_reserve_for(relief_of(&pre_accept.txn.body))
        {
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
    use super::{Relief, ReplicaState, accepts};
    use crate::JournalSpace;
    use protocol::message::{CheckStatus, CommitInvalidate, PreAccept, Verb};
    use protocol::{Ballot, Blob, Txn};

    #[test]
    fn deletions_leave_some_of_the_reserve_to_the_schema() {
        let taken = |reserve| {
            let state =
                ReplicaState { is_admitted: true, is_buffer_overfull: false, space: JournalSpace::Scarce, reserve };
            [None, Some(Relief::Deletion), Some(Relief::Schema)].map(|relief| state.has_reserve_for(relief))
        };
        assert_eq!([0.5, 0.1, 0.0].map(taken), [[false, true, true], [false, false, true], [false; 3]]);
    }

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
