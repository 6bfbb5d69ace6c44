//! Turns bounds on tuples of clustering columns, and excluded values, into disjoint ranges of clustering keys.
//!
//! A bound on a tuple is not one range if its columns sort in different directions.

use super::expand::{lower_end, successor};
use super::{KeyPart, Value};
use cql_syntax::ast::Comparison;
use cql_value::error::Error;

/// An inclusive start and an exclusive end; `None` is unbounded.
pub(super) type Range = (Vec<u8>, Option<Vec<u8>>);

/// The sorted ranges of the keys that satisfy all `bounds`, for keys that start at the bounded columns.
pub(super) fn ranges(bounds: &[(Comparison, KeyPart)], values: &[Value<'_>]) -> Result<Vec<Range>, Error> {
    let mut excluded = Vec::new();
    for (comparison, part) in bounds {
        for value in part.values(values)? {
            excluded.extend(outside(*comparison, part, &value));
        }
    }
    excluded.sort_unstable();
    let (mut allowed, mut next) = (Vec::new(), Some(Vec::new()));
    for (start, end) in excluded.into_iter().filter(|(start, end)| end.as_ref().is_none_or(|end| start < end)) {
        let Some(from) = next else { break };
        if from < start {
            allowed.push((from.clone(), Some(start)));
        }
        next = end.map(|end| end.max(from));
    }
    allowed.extend(next.map(|start| (start, None)));
    Ok(allowed)
}

/// Puts `prefix` in front of the keys of a range.
pub(super) fn after(prefix: &[u8], (start, end): &Range) -> Range {
    ([prefix, start].concat(), lower_end(end.as_ref().map(|end| [prefix, end].concat()), successor(prefix)))
}

/// The ranges of the keys for which the comparison with `value` is false.
fn outside(comparison: Comparison, part: &KeyPart, value: &[u8]) -> Vec<Range> {
    let (mut ranges, mut equal) = (Vec::new(), Vec::new());
    for (ty, descending, value) in part.columns(value) {
        let shorter = equal.clone();
        ty.put_ordered(&mut equal, value, descending);
        match if descending { comparison.mirrored() } else { comparison } {
            Comparison::Gt | Comparison::Ge => ranges.push((shorter, Some(equal.clone()))),
            Comparison::Lt | Comparison::Le => {
                ranges.extend(successor(&equal).map(|start| (start, successor(&shorter))))
            }
            Comparison::Eq | Comparison::Ne => {}
        }
    }
    if !comparison.holds(std::cmp::Ordering::Equal) {
        ranges.push((equal.clone(), successor(&equal)));
    }
    ranges
}
