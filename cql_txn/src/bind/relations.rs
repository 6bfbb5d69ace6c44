//! Checks that the relations of a WHERE clause can be combined.

use super::Binder;
use super::names::Given;
use cql_syntax::ast::{Comparison, Relation, RelationTest};
use cql_value::error::Error;
use std::collections::BTreeMap;

const LOWER: u8 = 1;
const UPPER: u8 = 2;
const EXCLUDED: u8 = 4;
const EQUAL: u8 = 8;

impl Binder<'_> {
    /// A column or token may have either one `=` or IN, or at most one lower and one upper bound and any `!=`.
    pub(super) fn check_relations(&mut self, relations: &[Relation]) {
        let mut seen: BTreeMap<Option<&str>, u8> = BTreeMap::new();
        for Relation { column, test } in relations {
            let (subject, comparison) = match test {
                RelationTest::Token(test) => (None, test.comparison),
                test => match Given::of(0, test) {
                    Some((comparison, _)) => (Some(&*column.text), comparison),
                    None => continue,
                },
            };
            let (kind, conflicts) = match comparison {
                Comparison::Eq => (EQUAL, u8::MAX),
                Comparison::Ne => (EXCLUDED, EQUAL),
                Comparison::Gt | Comparison::Ge => (LOWER, LOWER | EQUAL),
                Comparison::Lt | Comparison::Le => (UPPER, UPPER | EQUAL),
            };
            let kinds = seen.entry(subject).or_default();
            if *kinds & conflicts != 0 {
                let subject = subject.map_or_else(|| "the token".to_owned(), |name| format!("column {name}"));
                let message = format!(
                    "{subject} is restricted twice; use one '=' or IN alone, or one bound on each side and any '!='"
                );
                return self.refuse_alone(Error::invalid(column.at, message));
            }
            *kinds |= kind;
        }
    }
}
