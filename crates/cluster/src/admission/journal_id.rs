//! The ids of rebuilt journals. Each is above those of the node's earlier rebuilds, so that peers refuse an earlier disk.
//!
//! The id derives from the rebuild's bound, which comes from the peers and rises from one rebuild to the next. A rebuild
//! must be admitted before it can ask for the bound, so it first presents a provisional id. A peer ignores that value, as
//! a running rebuild is newer than any journal, and records the lowest id that shuts out the journal that it knew.

use super::LEAD_MAX;
use protocol::handshake::{Candidate, Introduction};
use protocol::{Hlc, Micros};

/// The id that a rebuild presents if it starts at wall-clock time `wall`.
pub fn provisional_journal_id(wall: Micros, max_clock_skew: Micros) -> Hlc {
    Hlc((wall + max_clock_skew + LEAD_MAX).0)
}

/// The id of the journal of a rebuild whose timestamps end at `reserved`. It has the margin that the ids of all
/// stored journals have, so that it is above them.
pub fn rebuilt_journal_id(reserved: Hlc, max_clock_skew: Micros) -> Hlc {
    provisional_journal_id(Micros(reserved.0), max_clock_skew)
}

/// Whether `candidate` is a running rebuild that will replace its id. A node that starts from a rebuilt journal
/// presents that journal's clock reservation.
pub(super) fn is_provisional(candidate: &Candidate) -> bool {
    candidate.introduction.is_rebuilt && candidate.introduction.clock == 0
}

/// The identity that a peer records for a running rebuild in place of `known`.
pub(super) fn superseding(known: Option<Introduction>) -> Introduction {
    let previous = known.filter(|known| known.is_rebuilt).map_or(0, |known| known.journal);
    Introduction { journal: previous.saturating_add(1), is_admitted: true, is_rebuilt: true, clock: 0 }
}
