//! Orders the statements of a COMMIT so that a conflict tells nothing about rows that the role may not read.
//!
//! A COMMIT fails at its first statement that fails or whose result has changed. If a write to an unreadable table came
//! before a stale read, the client would get a conflict exactly if that write had succeeded, and nothing would be written.

use super::{Part, Partitions};
use crate::roles::Unreadable;

/// Moves the statements that read `unreadable` rows to the end, and with them each later one that does not commute with
/// them. The effect is the same. Also returns whether a moved statement has a result, and so can still cause a conflict.
pub(super) fn unreadable_last(parts: Vec<Part>, unreadable: &Unreadable) -> (Vec<Part>, bool) {
    let mut first = Vec::with_capacity(parts.len());
    let mut last = Vec::new();
    let mut used = Partitions::default();
    let mut written = Partitions::default();
    for part in parts {
        if unreadable.read_by_program(&part.program).is_some() || written.meet(&part.used) || used.meet(&part.written) {
            used.0.extend(part.used.0.iter().cloned());
            written.0.extend(part.written.0.iter().cloned());
            last.push(part);
        } else {
            first.push(part);
        }
    }
    let has_result = last.iter().flat_map(|part| part.program.work.statements()).any(|of| of.digest.is_some());
    first.append(&mut last);
    (first, has_result)
}
