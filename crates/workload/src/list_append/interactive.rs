//! Runs a plan as an interactive transaction, with one statement for each read and append.

use std::collections::BTreeMap;

use client::{Error, Session, TransactionOptions, int};

use super::lists::Plan;
use super::statement;
use crate::random::Random;

/// One statement, and its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Read(u32),
    Append(u32),
}

/// The result of one [`Step::Read`].
#[derive(Debug)]
pub(super) struct Read {
    key: u32,
    list: Vec<u32>,
    pub(super) follows_append: bool,
}

/// The statements of `plan` in a random order. Some lists are read twice.
pub(super) fn steps(plan: &Plan, random: &mut Random) -> Vec<Step> {
    let mut steps = Vec::from_iter(plan.appends.iter().copied().map(Step::Append));
    for key in &plan.reads {
        for _ in 0..=random.below(2) {
            steps.insert(random.below(steps.len() as u64 + 1) as usize, Step::Read(*key));
        }
    }
    steps
}

/// Makes one attempt, so that the history has each conflict as a transaction that must leave no trace.
pub(super) async fn run(session: &Session, keyspace: &str, steps: &[Step], id: u32) -> Result<Vec<Read>, Error> {
    let select = &format!("SELECT items FROM {keyspace}.lists WHERE id = ?");
    let append = &format!("UPDATE {keyspace}.lists SET items += [{id}] WHERE id = ?");
    let options = TransactionOptions::default().with_attempts(1);
    let transaction = session.transaction_with(&options, |txn| async move {
        let mut reads = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            match *step {
                Step::Append(key) => drop(txn.query(append, &[int(key.cast_signed())]).await?),
                Step::Read(key) => {
                    let response = txn.query(select, &[int(key.cast_signed())]).await?;
                    let rows = response.rows().ok_or(Error::Unexpected { wanted: "rows", got: "another result" })?;
                    let list = rows.row(0).and_then(|row| row.bytes(0)).map_or(Ok(Vec::new()), statement::list)?;
                    reads.push(Read { key, list, follows_append: steps[..at].contains(&Step::Append(key)) });
                }
            }
        }
        Ok(reads)
    });
    transaction.await
}

/// The lists as they were before the committed transaction `id`, which is what a history has. Fails with the anomaly if its
/// reads contradict each other or its own appends.
pub(super) fn lists_before(reads: Vec<Read>, id: u32) -> Result<Vec<(u32, Vec<u32>)>, String> {
    let mut lists = BTreeMap::new();
    for Read { key, mut list, follows_append } in reads {
        if follows_append && list.pop_if(|last| *last == id).is_none() {
            return Err(format!("list {key} does not end with the transaction's own append: {list:?}"));
        }
        let first = lists.entry(key).or_insert_with(|| list.clone());
        if *first != list {
            return Err(format!("list {key} has changed within the transaction, from {first:?} to {list:?}"));
        }
    }
    Ok(lists.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_must_repeat_and_end_with_the_own_append() {
        let read = |list: &[u32], follows_append| Read { key: 1, list: list.to_vec(), follows_append };
        assert_eq!(lists_before(vec![read(&[5], false), read(&[5, 9], true)], 9), Ok(vec![(1, vec![5])]));
        assert!(lists_before(vec![read(&[5], true)], 9).is_err());
        assert!(lists_before(vec![read(&[9, 5], true)], 9).is_err());
        assert!(lists_before(vec![read(&[5], false), read(&[5, 6, 9], true)], 9).is_err());
    }
}
