//! Decides which times a continuous backup can restore, what it can do without, and when it needs a full backup.
//!
//! A full backup has the transactions below its point. Segments that cover all times from that point on, without a gap,
//! take it to any later moment.

use crate::Span;
use protocol::{Hlc, Micros, paranoid};

/// What a location holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Chain {
    /// The points of the full backups, ascending.
    pub points: Vec<Hlc>,
    /// The segments, sorted.
    pub segments: Vec<Span>,
}

/// How to restore one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    /// The index of the full backup.
    pub full: usize,
    /// The segments to apply to it.
    pub segments: Vec<Span>,
}

impl Chain {
    /// The segments without a gap from `point` on, until one reaches `until`.
    fn following(&self, point: Hlc, until: Hlc) -> Vec<Span> {
        paranoid!(self.segments.is_sorted() && self.points.is_sorted(), "a chain is in order");
        let mut reached = point;
        let mut found = Vec::new();
        for segment in &self.segments {
            if reached >= until || segment.from > reached {
                break;
            }
            if segment.until > reached {
                reached = segment.until;
                found.push(*segment);
            }
        }
        found
    }

    fn reach(&self, point: Hlc) -> Hlc {
        self.following(point, Hlc(u64::MAX)).last().map_or(point, |last| last.until)
    }

    /// The intervals, inclusive at both ends, of the times `until` for which there is a [`Self::route`].
    pub fn windows(&self) -> Vec<(Hlc, Hlc)> {
        let mut windows = Vec::<(Hlc, Hlc)>::new();
        for point in &self.points {
            if windows.last().is_none_or(|(_, end)| end < point) {
                windows.push((*point, self.reach(*point)));
            }
        }
        windows
    }

    /// The shortest way to the state after the transactions that executed before `until`.
    pub fn route(&self, until: Hlc) -> Option<Route> {
        let full = self.points.partition_point(|point| *point <= until).checked_sub(1)?;
        let segments = self.following(self.points[full], until);
        (segments.last().map_or(self.points[full], |last| last.until) >= until).then_some(Route { full, segments })
    }

    /// The numbers of the first full backups and of the first segments that no moment from `keep_from` on needs. The latest
    /// full backup always stays, and so does the latest segment, from which the backup continues.
    pub fn obsolete(&self, keep_from: Hlc) -> (usize, usize) {
        let Some(full) = self.points.partition_point(|point| *point <= keep_from).checked_sub(1) else { return (0, 0) };
        let segments = self.segments.iter().take_while(|segment| segment.until <= self.points[full]).count();
        (full, segments.min(self.segments.len().saturating_sub(1)))
    }
}

/// Decides when a running continuous backup takes a full one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Schedule {
    period: Micros,
    /// The point of the latest full backup.
    point: Option<Hlc>,
    /// The segments cannot continue a full backup with an earlier point.
    unbroken_from: Hlc,
    /// How far the changes have been read; `None` while they lack some rows.
    reached: Option<Hlc>,
}

impl Schedule {
    /// Continues `chain`, with a full backup in each `period`.
    pub fn new(chain: &Chain, period: Micros) -> Self {
        let mut unbroken_from = Hlc(u64::MAX);
        for segment in chain.segments.iter().rev() {
            if segment.until < unbroken_from && unbroken_from != Hlc(u64::MAX) {
                break;
            }
            unbroken_from = segment.from;
        }
        Self { period, point: chain.points.last().copied(), unbroken_from, reached: None }
    }

    /// The changes start again at `from`.
    pub fn on_restart(&mut self, from: Hlc) {
        self.unbroken_from = from;
        self.reached = Some(from);
    }

    /// The changes below `until` have been read. `is_bypassed` if rows were written meanwhile that they lack.
    pub fn on_changes(&mut self, until: Hlc, is_bypassed: bool) {
        self.reached = (!is_bypassed).then_some(until);
        if is_bypassed {
            self.unbroken_from = until;
        }
    }

    /// The segments of an earlier run cannot take the latest full backup to `until`.
    pub fn on_unrestorable(&mut self, until: Hlc) {
        self.unbroken_from = self.unbroken_from.max(until);
    }

    /// A full backup with this point is complete.
    pub fn on_full(&mut self, point: Hlc) {
        self.point = Some(point);
    }

    /// Whether to take a full backup now.
    pub fn is_due(&self) -> bool {
        let is_outdated =
            |reached: Hlc, point: Hlc| point < self.unbroken_from || reached.0.saturating_sub(point.0) >= self.period.0;
        self.reached.is_some_and(|reached| self.point.is_none_or(|point| is_outdated(reached, point)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn chain(points: &[u64], segments: &[(u64, u64)]) -> Chain {
        let segments = segments.iter().map(|(from, until)| Span { from: Hlc(*from), until: Hlc(*until) }).collect();
        Chain { points: points.iter().copied().map(Hlc).collect(), segments }
    }

    #[test]
    fn a_full_backup_is_due_after_a_gap_a_bypass_and_a_period() {
        let mut schedule = Schedule::new(&chain(&[12], &[(1, 5), (10, 15), (15, 20)]), Micros(100));
        schedule.on_changes(Hlc(111), false);
        assert!(!schedule.is_due());
        schedule.on_changes(Hlc(112), false);
        assert!(schedule.is_due());
        schedule.on_full(Hlc(113));
        schedule.on_changes(Hlc(120), true);
        assert!(!schedule.is_due(), "it waits for the end of the bypass");
        schedule.on_changes(Hlc(121), false);
        assert!(schedule.is_due());
        schedule.on_full(Hlc(122));
        assert!(!schedule.is_due());
        schedule.on_restart(Hlc(130));
        assert!(schedule.is_due());
        let mut after_gap = Schedule::new(&chain(&[3], &[(1, 5), (10, 15)]), Micros(100));
        after_gap.on_changes(Hlc(16), false);
        assert!(after_gap.is_due());

        let mut resumed = Schedule::new(&chain(&[3], &[(1, 5)]), Micros(100));
        resumed.on_changes(Hlc(6), false);
        assert!(!resumed.is_due());
        resumed.on_unrestorable(Hlc(5));
        assert!(resumed.is_due());
    }

    proptest! {
        #[test]
        fn exactly_the_covered_moments_have_a_route_and_pruning_keeps_the_recent_ones(
            points in prop::collection::btree_set(0..30u64, 0..4),
            segments in prop::collection::btree_set((0..30u64, 1..6u64), 0..14),
            keep_from in 0..40u64,
        ) {
            let spans = Vec::from_iter(segments.iter().map(|(from, length)| (*from, from + length)));
            let whole = chain(&Vec::from_iter(points.iter().copied()), &spans);
            let (fulls, parts) = whole.obsolete(Hlc(keep_from));
            let pruned = Chain { points: whole.points[fulls..].to_vec(), segments: whole.segments[parts..].to_vec() };
            let covers = |spans: &[Span], time| spans.iter().any(|span| (span.from..span.until).contains(&Hlc(time)));
            for until in 0..40 {
                let is_covered = |point: &u64| *point <= until && (*point..until).all(|at| covers(&whole.segments, at));
                let route = whole.route(Hlc(until));
                prop_assert_eq!(route.is_some(), points.iter().any(is_covered));
                prop_assert_eq!(route.is_some(), whole.windows().iter().any(|(from, to)| (from.0..=to.0).contains(&until)));
                prop_assert!(until < keep_from || pruned.route(Hlc(until)).is_some() == route.is_some());
                if let Some(route) = route {
                    prop_assert!((whole.points[route.full].0..until).all(|at| covers(&route.segments, at)));
                }
            }
        }
    }
}
