//! A set of entry names, as disjoint spans.

use protocol::{Bytes, Span};
use std::collections::BTreeMap;

/// A set of names: the end of each span by its start. No two spans overlap or touch.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans(pub(super) BTreeMap<Bytes, Option<Bytes>>);

impl Spans {
    pub(super) fn add(&mut self, Span { mut start, mut end }: Span) {
        while let Some(touching) =
            self.last_from(end.as_deref()).filter(|of| of.end.as_ref().is_none_or(|of| *of >= start))
        {
            self.0.remove(&touching.start);
            start = start.min(touching.start);
            end = end.zip(touching.end).map(|(one, other)| one.max(other));
        }
        self.0.insert(start, end);
    }

    /// The last span that starts at or below `name`; `None` is above all names.
    pub(super) fn last_from(&self, name: Option<&[u8]>) -> Option<Span> {
        let upper = name.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Included);
        let (start, end) = self.0.range::<[u8], _>((std::ops::Bound::Unbounded, upper)).next_back()?;
        Some(Span { start: start.clone(), end: end.clone() })
    }

    /// Splits `span` into the part that a scan meets first if that is covered, and the rest.
    pub(super) fn split(&self, span: &Span, backwards: bool) -> (Option<Span>, Option<Span>) {
        let ends_before = |one: &Span, other: &Span| one.end.is_some() && (other.end.is_none() || one.end < other.end);
        let covered = match backwards {
            false => self.last_from(Some(&span.start)).filter(|of| of.contains(&span.start)),
            true => self.last_from(span.end.as_deref()).filter(|of| !ends_before(of, span)),
        };
        let cut = match covered {
            None => return (None, Some(span.clone())),
            Some(of) if backwards => Some(of.start).filter(|start| *start > span.start),
            Some(of) if ends_before(&of, span) => of.end,
            Some(_) => None,
        };
        let Some(cut) = cut else { return (Some(span.clone()), None) };
        let lower = Span { end: Some(cut.clone()), ..span.clone() };
        let upper = Span { start: cut, ..span.clone() };
        if backwards { (Some(upper), Some(lower)) } else { (Some(lower), Some(upper)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn span((start, end): (u8, u8)) -> Span {
        Span { start: Bytes::copy_of(&[start]), end: (end < 12).then(|| Bytes::copy_of(&[end])) }
    }

    proptest! {
            #[test]
            fn a_scan_gets_exactly_its_covered_start(
                added in prop::collection::vec((1..12u8, 1..13u8), 0..6), asked in (1..12u8, 1..13u8), backwards: bool,
            ) {
                prop_assume!(asked.0 < asked.1);
                let mut spans = Spans::default();
    for of in added.iter().filter(|of| of.0 < of.1) {
    spans.add(span(*of));
    }
                let mut names: Vec<u8> = (asked.0..asked.1).collect();
                if backwards {
                    names.reverse();
                }
                let covered = names.iter().take_while(|name| added.iter().any(|of| span(*of).contains(&[**name]))).count();
                let (first, rest) = spans.split(&span(asked), backwards);
                for (index, name) in names.iter().enumerate() {
                    let is_in = |span: &Option<Span>| span.as_ref().is_some_and(|span| span.contains(&[*name]));
                    prop_assert_eq!((is_in(&first), is_in(&rest)), (index < covered, index >= covered));
                }
            }
        }
}
