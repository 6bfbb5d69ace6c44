//! Decides whether the order of two writes of one client to one partition matters.
//!
//! A replica cannot tell a client that sends writes without waiting from one with several threads. It therefore keeps
//! the order of all writes that overwrite a cell. Other writes build on what is stored, so those that were sent close
//! together count as concurrent.

use protocol::stamp::{Change, Stamp, Touch, Touches};

/// A write that depends on stored values may run after newer ones that were sent up to this many microseconds later.
/// After a longer time, its client may have given up on it.
const DEPENDENT_WITHIN: u64 = 1_000_000;

/// The same for two overwrites that give the same result in either order, or whose driver gives them no order.
const UNORDERED_WITHIN: u64 = 100_000;

/// What the rules need of a [`Stamp`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) timestamp: i64,
    pub(super) digest: u32,
    pub(super) flags: u8,
}

impl Written {
    fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// How a write relates to a rival, in ascending order of strictness.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rivalry {
    /// The writes may run in either order, unless the older is a speculative attempt.
    Concurrent,
    /// The older must run first.
    Overwrites,
    /// The newer leaves no trace of the older, which need not run at all.
    Replaces,
    /// At most one of them may run.
    Repeats,
}

/// `None` if the two writes may both run, in either order.
pub(super) fn between<'a>(
    (one, touches): (Written, &Touches<'a>),
    (other, others): (Written, &'a [u8]),
) -> Option<Rivalry> {
    if one.timestamp == other.timestamp {
        let is_repeat = one.digest == other.digest && !one.has(Stamp::HAS_REQUEST_ID | Stamp::SYNCHRONOUS);
        return is_repeat.then_some(Rivalry::Repeats);
    }
    let mut strictest = None;
    for other_touch in Touch::all(others) {
        for touch in touches.overlapping(&other_touch) {
            let pair = [(one, touch), (other, &other_touch)];
            let is_older = one.timestamp < other.timestamp;
            strictest = strictest.max(of_overlap(pair[usize::from(!is_older)], pair[usize::from(is_older)]));
        }
    }
    strictest
}

fn of_overlap((older, old): (Written, &Touch<'_>), (newer, new): (Written, &Touch<'_>)) -> Option<Rivalry> {
    let gap = newer.timestamp.abs_diff(older.timestamp);
    if old.change == Change::Adjusts && new.change == Change::Adjusts {
        return None;
    }
    let is_vague = old.change == Change::Unknown || new.change == Change::Unknown;
    let is_dependent = old.change == Change::Adjusts && !newer.has(Stamp::UNCONDITIONAL);
    if !older.has(Stamp::UNCONDITIONAL) || is_dependent || is_vague {
        return (gap > DEPENDENT_WITHIN).then_some(Rivalry::Overwrites);
    }
    let is_certain = newer.has(Stamp::UNCONDITIONAL) && !newer.has(Stamp::HAS_REQUEST_ID);
    let have_same_effect =
        older.digest == newer.digest || (old.change, new.change) == (Change::Deletes, Change::Deletes);
    if older.has(Stamp::REPLACEABLE) && is_certain && gap <= DEPENDENT_WITHIN && new.replaces(old) {
        Some(Rivalry::Replaces)
    } else if have_same_effect && gap <= UNORDERED_WITHIN {
        None
    } else if older.has(Stamp::SYNCHRONOUS) && gap <= UNORDERED_WITHIN {
        Some(Rivalry::Concurrent)
    } else {
        Some(Rivalry::Overwrites)
    }
}
