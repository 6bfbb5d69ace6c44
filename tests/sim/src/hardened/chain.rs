//! The history of a partition whose writes are all conditional, and the checks that it is linearizable.
//!
//! A write replaces one value of row 0 with a unique one, so the applied writes form a chain. It also sets one further row
//! and may delete another, so a snapshot shows which writes it includes. Some writes first delete a range or the partition.

use super::Check;
use std::collections::BTreeMap;

/// The rows besides row 0 that writes take turns at.
const ROWS: usize = 3;

/// The value before the first write.
pub(super) const NONE: i64 = 0;

pub(super) type Violation = (Check, String);

#[derive(Clone, Copy, Debug)]
struct Link {
    expected: i64,
    /// Its place in the chain, from 1, if it is applied.
    depth: usize,
    /// Whether its client was told that it was not applied.
    is_refused: bool,
}

#[derive(Default)]
pub(super) struct Chain {
    begun: BTreeMap<i64, Link>,
    /// The values that some client has seen applied, and their predecessors.
    applied: Vec<i64>,
}

/// What a write deletes besides its one row. The rows that it sets survive that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Clearing {
    Nothing,
    /// The rows below [`Self::RANGE_END`].
    Range,
    Partition,
}

impl Clearing {
    pub(super) const RANGE_END: i32 = 3;

    pub(super) fn of(value: i64) -> Self {
        match value % 11 {
            8 => Self::Range,
            9 => Self::Partition,
            _ => Self::Nothing,
        }
    }
}

/// The row that a write sets besides row 0, and the one that it deletes.
fn rows_of(value: i64, depth: usize) -> [i32; 2] {
    let deleted = if value % 2 == 0 { (depth + 1) % ROWS } else { ROWS };
    [1 + (depth % ROWS) as i32, 1 + deleted as i32]
}

impl Chain {
    /// No statement that begins now may see a shorter chain.
    pub(super) fn floor(&self) -> usize {
        self.applied.len()
    }

    pub(super) fn has_begun(&self, value: i64) -> bool {
        self.begun.contains_key(&value)
    }

    /// Records a write of `value` in place of `expected`. Returns the row to set and the one to delete.
    pub(super) fn begin(&mut self, value: i64, expected: i64) -> [i32; 2] {
        let depth = self.begun.get(&expected).map_or(1, |link| link.depth + 1);
        self.begun.insert(value, Link { expected, depth, is_refused: false });
        rows_of(value, depth)
    }

    /// Checks that a statement which began at `floor` may have seen `value`. Returns its depth.
    pub(super) fn observe(&mut self, value: i64, floor: usize) -> Result<usize, Violation> {
        let mut unseen = Vec::new();
        let mut next = value;
        while next != NONE {
            let link = self.begun.get(&next).ok_or((Check::Authenticity, format!("no client wrote {next}")))?;
            match self.applied.get(link.depth - 1) {
                Some(known) if *known == next => break,
                Some(known) => {
                    return Err((Check::Seriality, format!("{known} and {next} both replaced {}", link.expected)));
                }
                None if link.is_refused => return Err((Check::Seriality, format!("{next} was refused and applied"))),
                None => unseen.push(next),
            }
            next = link.expected;
        }
        if let Some(first) = unseen.last().map(|first| self.begun[first])
            && first.depth != self.applied.len() + 1
        {
            return Err((Check::Seriality, format!("{value} does not follow {:?}", self.applied.last())));
        }
        self.applied.extend(unseen.into_iter().rev());
        let depth = self.begun.get(&value).map_or(0, |link| link.depth);
        if depth < floor {
            return Err((Check::Freshness, format!("{value} is write {depth}, but {floor} had been applied")));
        }
        Ok(depth)
    }

    /// Checks that the write of `value` may have failed because the partition had `found`.
    pub(super) fn refuse(&mut self, value: i64, found: i64, floor: usize) -> Result<(), Violation> {
        self.observe(found, floor)?;
        let link = self.begun.get_mut(&value).expect("the write has begun");
        link.is_refused = true;
        if link.expected == found || self.applied.get(link.depth - 1) == Some(&value) {
            return Err((Check::Seriality, format!("{value} was wrongly refused, because of {found}")));
        }
        Ok(())
    }

    /// Checks that `rows`, the value of each by its number, are the state after some write. Returns that write's value.
    pub(super) fn check_snapshot(&mut self, rows: &BTreeMap<i32, i64>, floor: usize) -> Result<i64, Violation> {
        let head = rows.get(&0).copied().unwrap_or(NONE);
        let depth = self.observe(head, floor)?;
        let mut expected = BTreeMap::new();
        for (value, depth) in self.applied[..depth].iter().zip(1..) {
            let [set, deleted] = rows_of(*value, depth);
            match Clearing::of(*value) {
                Clearing::Nothing => {}
                Clearing::Range => expected.retain(|row, _| *row >= Clearing::RANGE_END),
                Clearing::Partition => expected.clear(),
            }
            expected.extend([(0, *value), (set, *value)]);
            expected.remove(&deleted);
        }
        if *rows == expected {
            Ok(head)
        } else {
            Err((Check::Seriality, format!("a read gave {rows:?}, not {expected:?}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_of<T>(result: Result<T, Violation>) -> Option<Check> {
        result.err().map(|(check, _)| check)
    }

    #[test]
    fn each_anomaly_is_detected() {
        let mut chain = Chain::default();
        chain.begin(1, NONE);
        chain.begin(3, NONE);
        chain.begin(5, 1);
        chain.begin(7, 5);
        assert_eq!(chain.check_snapshot(&[(0, 5), (2, 1), (3, 5)].into(), 0), Ok(5));
        assert_eq!(check_of(chain.check_snapshot(&[(0, 5), (3, 5)].into(), 0)), Some(Check::Seriality));
        assert_eq!(check_of(chain.observe(3, 0)), Some(Check::Seriality));
        assert_eq!(check_of(chain.observe(1, 2)), Some(Check::Freshness));
        assert_eq!(check_of(chain.observe(9, 0)), Some(Check::Authenticity));
        assert_eq!(check_of(chain.refuse(7, 5, 0)), Some(Check::Seriality));
        assert_eq!(check_of(chain.observe(7, 0)), Some(Check::Seriality));
        assert_eq!(check_of(chain.refuse(1, 5, 0)), Some(Check::Seriality));
    }
}
