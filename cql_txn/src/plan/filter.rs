//! The restrictions of a WHERE clause that are tested row by row.

use super::{COMPARISONS, CONTAINS, CONTAINS_KEY, FIRST_COMPARISON};
use crate::expr::Datum;
use cql_syntax::ast::{Comparison, IndexTarget};
use cql_value::encoding::{Reader, put_count};
use cql_value::{Analyzer, Type, components, element, entries};
use std::borrow::Cow;
use std::cmp::Ordering;

/// A restriction on one column, or on consecutive clustering columns. A null column passes only
/// [`FilterKind::IsNull`].
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Filter<'a> {
    pub(crate) column: usize,
    pub(crate) kind: FilterKind,
    /// Whether a row passes if the test holds for none of the values, instead of for any (version 2).
    pub(crate) is_negated: bool,
    pub(crate) values: Vec<Cow<'a, [u8]>>,
}

/// Version 1 has only [`Self::Compare`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FilterKind {
    Compare(Comparison),
    /// Compares this many columns with a tuple.
    Tuple(Comparison, usize),
    Contains,
    ContainsKey,
    /// The values are a key or index, and the value that it must have. A missing element never passes.
    Entry,
    /// The value is a text, of which a `%` at either end matches anything.
    Like,
    /// `=`, IN, CONTAINS or CONTAINS KEY on analyzed text.
    Analyzed(IndexTarget, Analyzer),
    /// There is no value. From cluster version 7.
    IsNull,
}

const ENTRY: u8 = 12;
const LIKE: u8 = 13;
/// The number of the target and the flags of the analyzer follow.
const ANALYZED: u8 = 14;
const IS_NULL: u8 = 15;
/// Flag in the code of a comparison: the number of columns follows.
const TUPLE: u8 = 0x40;
const NEGATED: u8 = 0x80;

impl Filter<'_> {
    /// The number of columns that it tests.
    pub(crate) fn width(&self) -> usize {
        if let FilterKind::Tuple(_, width) = self.kind { width } else { 1 }
    }

    /// Whether a row passes. `column` returns the type and value of one of its columns.
    pub(crate) fn passes<'r>(&self, column: impl Fn(usize) -> (&'r Type, Datum<'r>)) -> bool {
        let (ty, Some(value)) = column(self.column) else { return self.kind == FilterKind::IsNull && !self.is_negated };
        let any = |holds: &dyn Fn(&[u8]) -> bool| self.values.iter().any(|wanted| holds(wanted));
        let holds = match (self.kind, &self.values[..]) {
            (FilterKind::Compare(comparison), _) => any(&|wanted| comparison.holds(ty.compare(&value, wanted))),
            (FilterKind::Tuple(comparison, width), _) => {
                let row: Vec<_> = (self.column..self.column + width).map(column).collect();
                any(&|tuple| comparison.holds(compare_tuple(&row, tuple)))
            }
            (FilterKind::Contains | FilterKind::ContainsKey, _) => {
                any(&|wanted| ty.contains(&value, wanted, self.kind == FilterKind::ContainsKey))
            }
            (FilterKind::Entry, [key, wanted]) => match ty.contained(false).zip(element(ty, &value, key)) {
                Some((of, found)) => of.compare(found, wanted).is_eq(),
                None => return false,
            },
            (FilterKind::Entry, _) => return false,
            (FilterKind::IsNull, _) => false,
            (FilterKind::Analyzed(target, analyzer), _) => any(&|wanted| {
                let wanted = analyzer.apply(wanted);
                texts_of(ty, target, &value).into_iter().any(|text| analyzer.apply(text) == wanted)
            }),
            (FilterKind::Like, _) => {
                any(&|pattern| is_like(&String::from_utf8_lossy(&value), &String::from_utf8_lossy(pattern)))
            }
        };
        holds != self.is_negated
    }

    pub(super) fn put_kind(&self, out: &mut Vec<u8>) {
        let code = match self.kind {
            FilterKind::Compare(comparison) => super::encode::number_of(comparison),
            FilterKind::Tuple(comparison, _) => super::encode::number_of(comparison) | TUPLE,
            FilterKind::Contains => CONTAINS,
            FilterKind::ContainsKey => CONTAINS_KEY,
            FilterKind::Entry => ENTRY,
            FilterKind::Like => LIKE,
            FilterKind::IsNull => IS_NULL,
            FilterKind::Analyzed(..) => ANALYZED,
        };
        out.push(if self.is_negated { code | NEGATED } else { code });
        match self.kind {
            FilterKind::Tuple(_, width) => put_count(out, width),
            FilterKind::Analyzed(target, analyzer) => out.extend([target as u8, analyzer.0]),
            _ => {}
        }
    }
}

impl FilterKind {
    /// Decodes a kind and whether it is negated. A tuple has at most `width_max` columns.
    pub(super) fn take(from: &mut Reader<'_>, width_max: usize, is_v2: bool) -> Option<(Self, bool)> {
        let code = from.u8()?;
        let comparison = |code: u8| COMPARISONS.get(usize::from(code.checked_sub(FIRST_COMPARISON)?)).copied();
        let kind = match code & !NEGATED {
            _ if !is_v2 => Self::Compare(comparison(code)?),
            CONTAINS => Self::Contains,
            CONTAINS_KEY => Self::ContainsKey,
            ENTRY => Self::Entry,
            LIKE => Self::Like,
            IS_NULL => Self::IsNull,
            ANALYZED => Self::Analyzed(*IndexTarget::ALL.get(usize::from(from.u8()?))?, Analyzer(from.u8()?)),
            code if code & TUPLE != 0 => {
                Self::Tuple(comparison(code & !TUPLE)?, from.count().filter(|width| *width <= width_max)?)
            }
            code => Self::Compare(comparison(code)?),
        };
        Some((kind, code & NEGATED != 0))
    }
}

/// The parts of `value` that an index with this target holds.
fn texts_of<'v>(ty: &Type, target: IndexTarget, value: &'v [u8]) -> Vec<&'v [u8]> {
    if target == IndexTarget::Full {
        return vec![value];
    }
    let width = if ty.contained(true).is_some() { 2 } else { 1 };
    let first = if target == IndexTarget::Keys { 0 } else { width - 1 };
    entries(value, width).unwrap_or_default().into_iter().skip(first).step_by(width).collect()
}

fn compare_tuple(row: &[(&Type, Datum<'_>)], tuple: &[u8]) -> Ordering {
    let pairs = row.iter().zip(components(tuple, row.len()).unwrap_or_default());
    let mut orders = pairs.filter_map(|((ty, value), wanted)| Some(ty.compare(value.as_deref()?, wanted?)));
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

fn is_like(text: &str, pattern: &str) -> bool {
    match (pattern.strip_prefix('%'), pattern.strip_suffix('%')) {
        (Some(rest), Some(_)) => text.contains(rest.strip_suffix('%').unwrap_or(rest)),
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => text == pattern,
    }
}
