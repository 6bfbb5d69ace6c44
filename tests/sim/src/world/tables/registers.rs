//! Checks that the statements with IF and the serial reads of one partition are linearizable (Q-SERIAL).
//!
//! Each write appends its id to a list, so the final list is the only possible order of the writes. That gives each
//! statement its place, and it remains to compare those places with the conditions and with real time.

use std::collections::BTreeMap;

/// What a client has learned from a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Seen {
    /// The write of this id has taken effect.
    Applied(i32),
    /// It may take effect, at any later time.
    Unknown(i32),
    /// It has failed without an effect.
    NotApplied(i32),
    /// Its condition was false, because the last write was this one.
    Refused(i32, Option<i32>),
    /// These writes, in order.
    Read(Vec<i32>),
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) start: u64,
    pub(super) end: u64,
    /// For a write that must follow a certain one, or be the first.
    pub(super) expected: Option<Option<i32>>,
    pub(super) seen: Seen,
}

/// The operations on each partition.
#[derive(Default)]
pub(super) struct Registers {
    histories: BTreeMap<i32, Vec<Operation>>,
    /// The last write to each partition that a client has heard of.
    pub(super) last: BTreeMap<i32, i32>,
}

impl Registers {
    pub(super) fn record(&mut self, partition: i32, operation: Operation) {
        let last = match &operation.seen {
            Seen::Applied(id) => Some(*id),
            Seen::Unknown(_) | Seen::NotApplied(_) => None,
            Seen::Refused(_, last) => *last,
            Seen::Read(writes) => writes.last().copied(),
        };
        self.last.extend(last.map(|last| (partition, last)));
        self.histories.entry(partition).or_default().push(operation);
    }

    /// Call it after a last read of each partition.
    pub(super) fn check(&self) -> Result<(), String> {
        for (partition, history) in &self.histories {
            let Some(Operation { seen: Seen::Read(order), .. }) = history.last() else {
                unreachable!("the last operation is a read");
            };
            check(history, order).map_err(|why| format!("in partition {partition}, {why}"))?;
        }
        Ok(())
    }
}

/// The place of an operation: 2n + 1 for the write with index n, and 2n for one that saw n writes.
fn place_of(operation: &Operation, order: &[i32]) -> Result<Option<usize>, &'static str> {
    let index_of = |id: &i32| order.iter().position(|other| other == id);
    match &operation.seen {
        Seen::Applied(id) if index_of(id).is_none() => Err("an acknowledged write is lost"),
        Seen::Applied(id) | Seen::Unknown(id) => {
            let Some(index) = index_of(id) else { return Ok(None) };
            if operation.expected.is_some_and(|expected| expected != order[..index].last().copied()) {
                return Err("a write has applied although its condition was false");
            }
            Ok(Some(2 * index + 1))
        }
        Seen::NotApplied(id) | Seen::Refused(id, _) if index_of(id).is_some() => Err("a failed write has applied"),
        Seen::NotApplied(_) => Ok(None),
        Seen::Refused(_, last) if operation.expected.is_none_or(|expected| expected == *last) => {
            Err("a write was refused although its condition was true")
        }
        Seen::Refused(_, None) => Ok(Some(0)),
        Seen::Refused(_, Some(last)) => Ok(Some(2 * index_of(last).ok_or("a condition has seen a lost write")? + 2)),
        Seen::Read(writes) if order.starts_with(writes) => Ok(Some(2 * writes.len())),
        Seen::Read(_) => Err("a read is no prefix of the final order"),
    }
}

/// `order` is the final list.
fn check(history: &[Operation], order: &[i32]) -> Result<(), String> {
    let mut placed = Vec::new();
    for operation in history {
        let place = place_of(operation, order).map_err(|why| format!("{why}: {operation:?} in {order:?}"))?;
        placed.extend(place.map(|place| (place, operation)));
    }
    if placed.iter().filter(|(place, _)| place % 2 == 1).count() != order.len() {
        return Err(format!("a write has applied twice, or was never sent: {order:?}"));
    }
    for (place, earlier) in placed.iter().filter(|(_, of)| !matches!(of.seen, Seen::Unknown(_))) {
        if let Some((_, later)) = placed.iter().find(|(other, later)| earlier.end < later.start && other < place) {
            return Err(format!("{later:?} began after {earlier:?} had ended, but precedes it in {order:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(steps: &[(Option<Option<i32>>, Seen)], order: &[i32]) -> String {
        let operation = |(index, (expected, seen)): (u64, &(_, Seen))| Operation {
            start: 2 * index,
            end: 2 * index + 1,
            expected: *expected,
            seen: seen.clone(),
        };
        check(&Vec::from_iter((0..).zip(steps).map(operation)), order).err().unwrap_or_default()
    }

    #[test]
    fn each_anomaly_is_found() {
        let first = (Some(None), Seen::Applied(1));
        let late = [(None, Seen::Unknown(1)), (None, Seen::Read(vec![])), (Some(None), Seen::Refused(2, Some(1)))];
        assert_eq!(verdict(&late, &[1]), "");
        for (second, order, anomaly) in [
            ((None, Seen::Read(vec![])), &[1][..], "began after"),
            ((None, Seen::Read(vec![2])), &[1], "no prefix"),
            ((Some(None), Seen::Applied(2)), &[1, 2], "condition was false"),
            ((None, Seen::Applied(2)), &[1], "is lost"),
            ((None, Seen::NotApplied(2)), &[1, 2], "failed write"),
            ((Some(Some(1)), Seen::Refused(2, Some(1))), &[1], "condition was true"),
            ((None, Seen::Read(vec![1])), &[1, 1], "twice"),
        ] {
            assert!(verdict(&[first.clone(), second], order).contains(anomaly), "{anomaly}");
        }
    }
}
