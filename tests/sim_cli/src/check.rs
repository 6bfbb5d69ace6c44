//! `accordd-sim check`: checks a history recorded by real clients for strict serializability.

use super::say;
use crate::Error;
use crate::OK;
use sim::checker::{self, Anomaly, Observed, Read};
use std::path::PathBuf;
use workload::list_append::{History, Op, Outcome};

/// Exit code for a history that is not strictly serializable.
const ANOMALY: u8 = 2;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    /// A history of list-append transactions, as JSON.
    #[arg(value_name = "FILE")]
    history: PathBuf,
}

/// Returns 0 if the history is strictly serializable, otherwise 2.
///
/// # Errors
/// The file cannot be read (exit code 1).
pub(super) fn run(args: &Args) -> Result<u8, Error> {
    let history = History::load(&args.history).map_err(|error| Error::Failed(error.to_string()))?;
    let verdict = check_history(&history);
    say(&describe(&history, &verdict));
    Ok(if verdict.is_ok() { OK } else { ANOMALY })
}

fn check_history(history: &History) -> Result<(), Anomaly> {
    let events = number_events(&history.ops);
    let ops = history.ops.iter().zip(events).map(|(op, (invoke, complete))| checker::Op {
        id: op.id,
        client: op.client,
        invoke,
        complete: (op.outcome != Outcome::Unknown).then_some(complete),
        outcome: match op.outcome {
            Outcome::Applied => checker::Outcome::Ok,
            Outcome::NotApplied => checker::Outcome::NotApplied,
            Outcome::Unknown => checker::Outcome::Unknown,
        },
        reads: op.reads.iter().map(|(key, list)| Read { key: *key, list: Observed::List(list.clone()) }).collect(),
        appends: op.appends.clone(),
    });
    checker::check_serializable(&checker::History { ops: ops.collect(), finals: history.finals.clone() })
}

/// Replaces timestamps with their ranks. On a tie, invocations precede completions, so the operations count as
/// concurrent.
fn number_events(ops: &[Op]) -> Vec<(u64, u64)> {
    let begins = ops.iter().enumerate().map(|(at, op)| (op.invoke, false, at));
    let ends = ops.iter().enumerate().map(|(at, op)| (op.complete, true, at));
    let mut events: Vec<_> = begins.chain(ends).collect();
    events.sort_unstable();
    let mut numbers = vec![(0, 0); ops.len()];
    for (number, (_, is_end, at)) in (0..).zip(events) {
        if is_end { numbers[at].1 = number } else { numbers[at].0 = number }
    }
    numbers
}

fn describe(history: &History, verdict: &Result<(), Anomaly>) -> String {
    let count = |outcome| history.ops.iter().filter(|op| op.outcome == outcome).count();
    let elements: usize = history.finals.values().map(Vec::len).sum();
    let text = format!(
        "{} transactions: {} applied, {} not applied, {} unknown; {} lists with {elements} elements\n",
        history.ops.len(),
        count(Outcome::Applied),
        count(Outcome::NotApplied),
        count(Outcome::Unknown),
        history.finals.len()
    );
    match verdict {
        Ok(()) => text + "strictly serializable\n",
        Err(anomaly) => text + &format!("FAILED {anomaly}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn op(id: u32, (invoke, complete): (u64, u64), reads: &[u32], appends: &[u32]) -> Op {
        let reads = vec![(1, reads.to_vec())];
        let (outcome, appends) = (Outcome::Applied, appends.to_vec());
        Op { id, client: id, node: 0, invoke, complete, outcome, reads, appends, error: None }
    }

    #[test]
    fn a_stale_read_is_an_anomaly_only_if_it_began_after_the_write() {
        let history = |begin| History {
            ops: vec![op(7, (10, 20), &[], &[1]), op(8, (begin, 40), &[], &[])],
            finals: BTreeMap::from([(1, vec![7])]),
        };
        assert_eq!(check_history(&history(20)), Ok(()));
        let anomaly = check_history(&history(21)).expect_err("a stale read");
        assert_eq!(anomaly.class.to_string(), "G-single-realtime");
        let text = describe(&history(21), &Err(anomaly));
        assert!(
            text.starts_with("2 transactions: 2 applied, 0 not applied, 0 unknown; 1 lists with 1 elements\nFAILED G")
        );
    }

    #[test]
    fn unknown_write_may_be_visible_but_a_refused_write_must_not() {
        let mut history = History { ops: vec![op(7, (10, 20), &[], &[1])], finals: BTreeMap::new() };
        assert_eq!(check_history(&history).map_err(|anomaly| anomaly.class), Err(checker::Class::LostWrite));
        for (outcome, is_fine) in [(Outcome::Unknown, true), (Outcome::NotApplied, false)] {
            history.ops[0].outcome = outcome;
            history.finals.clear();
            assert_eq!(check_history(&history), Ok(()));
            history.finals.insert(1, vec![7]);
            assert_eq!(check_history(&history).is_ok(), is_fine, "{outcome:?}");
        }
    }
}
