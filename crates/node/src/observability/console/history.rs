//! The last five minutes of the node's requests and transactions, one point per second.

use crate::counters::latency::Histogram;
use crate::counters::{ENDS, Ends};
use cql_server::Answers;
use protocol::{Micros, Now};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

const POINTS_MAX: usize = 300;

#[derive(Debug, Serialize)]
pub(super) struct Point {
    /// The end of the interval, in milliseconds since 1970.
    at_ms: u64,
    /// Transactions per second by path, and under `failed` those that were not applied or have an unknown outcome.
    rates: BTreeMap<&'static str, f32>,
    /// The clients' requests per second, on every kind of table.
    succeeded: f32,
    failed: f32,
    p50_us: Option<u64>,
    p99_us: Option<u64>,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) points: VecDeque<Point>,
    /// The counters at the last sample.
    sampled_at: Option<Micros>,
    counts: [u64; ENDS.len()],
    latencies: Histogram,
    answers: Answers,
}

impl History {
    pub(super) fn sample(&mut self, now: Now, ends: &Ends, answers: Answers) {
        let earlier = std::mem::replace(&mut self.answers, answers);
        let (before, latencies) =
            (std::mem::replace(&mut self.counts, ends.counts()), ends.latencies().0.since(&self.latencies));
        let Some(since) = self.sampled_at.replace(now.mono).filter(|since| *since < now.mono) else { return };
        let (seconds, mut rates) = ((now.mono - since).0 as f32 / 1e6, BTreeMap::new());
        for (((outcome, path), count), before) in ENDS.into_iter().zip(self.counts).zip(before) {
            *rates.entry(if outcome == "applied" { path } else { "failed" }).or_default() +=
                (count - before) as f32 / seconds;
        }
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        let [p50_us, p99_us] = [0.5, 0.99].map(|share| latencies.quantile(share));
        let succeeded = (answers.succeeded - earlier.succeeded) as f32 / seconds;
        let failed = (answers.failed - earlier.failed) as f32 / seconds;
        self.points.push_back(Point { at_ms: now.wall.0 / 1000, rates, succeeded, failed, p50_us, p99_us });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::End;
    use protocol::{Blob, ClientOutcome, Path, Timestamp};

    #[test]
    fn a_point_covers_only_its_own_interval_and_old_points_are_dropped() {
        let (mut history, ends) = (History::default(), Ends::default());
        let at = |seconds| Now { mono: Micros::from_secs(seconds), wall: Micros::from_secs(seconds) };
        let fast = End::of(&ClientOutcome::Applied {
            result: Blob::default(),
            path: Path::Fast,
            at: Timestamp::NONE,
            waits: protocol::Waits::default(),
        });
        ends.count(fast, Micros(0), Micros(9000));
        history.sample(at(0), &ends, Answers { succeeded: 1, failed: 0 });
        [fast, fast, fast, fast, End::REFUSED].into_iter().for_each(|end| ends.count(end, Micros(0), Micros(5)));
        let answers = Answers { succeeded: 7, failed: 2 };
        history.sample(at(2), &ends, answers);
        let point = &history.points[0];
        assert_eq!((point.rates["fast"], point.rates["failed"], point.p99_us), (2.0, 0.5, Some(5)));
        assert_eq!((point.succeeded, point.failed), (3.0, 1.0));
        (3..400).for_each(|seconds| history.sample(at(seconds), &ends, answers));
        assert_eq!((history.points.len(), history.points[0].p99_us), (POINTS_MAX, None));
    }
}
