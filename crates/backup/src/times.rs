//! Intervals of time, and sets of them.

use protocol::Hlc;
use serde::{Deserialize, Serialize};

/// The times from `from` to before `until`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Span {
    /// Inclusive.
    pub from: Hlc,
    /// Exclusive.
    pub until: Hlc,
}

impl Span {
    /// All times from `from` on.
    pub const fn since(from: Hlc) -> Self {
        Self { from, until: Hlc(u64::MAX) }
    }

    /// Whether it has this time.
    pub fn contains(self, time: Hlc) -> bool {
        self.from <= time && time < self.until
    }

    /// Whether the two have a time in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.from.max(other.from) < self.until.min(other.until)
    }

    /// Its last time.
    pub fn last(self) -> Hlc {
        Hlc(self.until.0.saturating_sub(1))
    }
}

/// Sorted spans that are not empty and do not touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Times(Vec<Span>);

impl FromIterator<Span> for Times {
    fn from_iter<I: IntoIterator<Item = Span>>(spans: I) -> Self {
        let mut spans = Vec::from_iter(spans.into_iter().filter(|span| span.from < span.until));
        spans.sort_unstable();
        let mut merged = Vec::<Span>::new();
        for span in spans {
            match merged.last_mut() {
                Some(last) if span.from <= last.until => last.until = last.until.max(span.until),
                _ => merged.push(span),
            }
        }
        Self(merged)
    }
}

impl From<Span> for Times {
    fn from(span: Span) -> Self {
        Self::from_iter([span])
    }
}

impl Times {
    /// The spans in order.
    pub fn spans(&self) -> &[Span] {
        &self.0
    }

    /// Whether it has no time.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has this time.
    pub fn contains(&self, time: Hlc) -> bool {
        self.first_missing(time) > time
    }

    /// Its last time.
    pub fn last(&self) -> Option<Hlc> {
        self.0.last().map(|span| span.last())
    }

    /// The first time from `from` on that it lacks.
    pub fn first_missing(&self, from: Hlc) -> Hlc {
        match self.0.get(self.0.partition_point(|span| span.until <= from)) {
            Some(span) if span.contains(from) => span.until,
            _ => from,
        }
    }

    /// Its times within `bounds`.
    #[must_use]
    pub fn within(&self, bounds: Span) -> Self {
        let clipped = |span: &Span| Span { from: span.from.max(bounds.from), until: span.until.min(bounds.until) };
        self.0.iter().map(clipped).collect()
    }

    /// Its times that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut left = Vec::new();
        for span in &self.0 {
            let mut from = span.from;
            let later = &other.0[other.0.partition_point(|cut| cut.until <= span.from)..];
            for cut in later.iter().take_while(|cut| cut.from < span.until) {
                left.push(Span { from, until: cut.from });
                from = cut.until;
            }
            left.push(Span { from, until: span.until });
        }
        Self::from_iter(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn spans() -> impl Strategy<Value = Vec<Span>> {
        let span = (0..30u64, 0..6u64).prop_map(|(from, length)| Span { from: Hlc(from), until: Hlc(from + length) });
        prop::collection::vec(span, 0..10)
    }

    proptest! {
        #[test]
        fn it_behaves_as_a_set(one in spans(), other in spans()) {
            let has = |spans: &[Span], time| spans.iter().any(|span| span.contains(Hlc(time)));
            let times = Times::from_iter(one.clone());
            let difference = times.without(&Times::from_iter(other.clone()));
            for time in 0..40 {
                prop_assert_eq!(difference.contains(Hlc(time)), has(&one, time) && !has(&other, time));
                prop_assert_eq!(Some(times.first_missing(Hlc(time)).0), (time..50).find(|at| !has(&one, *at)));
            }
        }
    }
}
