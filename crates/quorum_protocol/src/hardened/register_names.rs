//! The names of the three entries through which the writers of a partition of a serial table agree.
//!
//! In this order, a writer can replace an oversized value although it has cut the answer short.

/// The highest ballot.
pub const PROMISED: &[u8] = &[0, 1];

/// The newest committed proposal.
pub const COMMITTED: &[u8] = &[0, 2];

/// The accepted proposal with the highest ballot.
pub const ACCEPTED: &[u8] = &[0, 3];

/// Whether `name` is that of a register.
pub fn is_register(name: &[u8]) -> bool {
    [PROMISED, COMMITTED, ACCEPTED].contains(&name)
}
