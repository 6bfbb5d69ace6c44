//! Evaluates WHERE clauses.

use super::rows::{Found, PartitionId, Partitions};
use super::strict::Rule;
use super::{Run, Stop};
use crate::cql::table::{Role, Table};
use crate::cql::value::{Type, Value, value_of};
use cql_txn::ast::{Comparison, Relation, RelationTest, Term};
use std::cmp::Ordering;

/// The values of a WHERE clause.
#[derive(Clone, Debug)]
pub(super) struct Where {
    /// The partition keys, sorted by value and unique.
    pub(super) partitions: Vec<Vec<Value>>,
    /// Restrictions, each with the position of its column in the clustering key.
    tests: Vec<(usize, Test)>,
}

#[derive(Clone, Debug)]
enum Test {
    In(Vec<Value>),
    Compare(Comparison, Value),
}

/// The Cartesian product of `lists`, sorted and unique.
fn choices(lists: &[Vec<Value>]) -> Vec<Vec<Value>> {
    let mut all: Vec<Vec<Value>> = vec![Vec::new()];
    for list in lists {
        let with = |start: &Vec<Value>| {
            let start = start.clone();
            list.iter().map(move |value| [&start[..], std::slice::from_ref(value)].concat()).collect::<Vec<_>>()
        };
        all = all.iter().flat_map(with).collect();
    }
    all.sort();
    all.dedup();
    all
}

pub(super) fn compare(comparison: Comparison, order: Ordering) -> bool {
    match comparison {
        Comparison::Eq => order == Ordering::Equal,
        Comparison::Ne => order != Ordering::Equal,
        Comparison::Lt => order == Ordering::Less,
        Comparison::Le => order != Ordering::Greater,
        Comparison::Gt => order == Ordering::Greater,
        Comparison::Ge => order != Ordering::Less,
    }
}

impl Where {
    /// All rows of one partition.
    pub(super) fn of_partition(key: Vec<Value>) -> Self {
        Self { partitions: vec![key], tests: Vec::new() }
    }

    /// The row that a unique index has found, or no partition.
    pub(super) fn of_found(row: Option<Found>) -> Self {
        let Some(row) = row else { return Self { partitions: Vec::new(), tests: Vec::new() } };
        let tests = row.clustering.into_iter().flatten().map(|value| Test::In(vec![value])).enumerate().collect();
        Self { partitions: vec![row.partition], tests }
    }

    /// Whether a clustering column has two lower or two upper bounds.
    pub(super) fn repeats_bound(&self) -> bool {
        let mut seen = std::collections::BTreeSet::new();
        self.tests.iter().any(|(nth, test)| match test {
            Test::Compare(comparison, _) => !seen.insert((*nth, matches!(comparison, Comparison::Gt | Comparison::Ge))),
            Test::In(_) => false,
        })
    }

    pub(super) fn is_bare(&self) -> bool {
        self.tests.is_empty()
    }

    pub(super) fn accepts(&self, clustering: &[Value]) -> bool {
        self.tests.iter().all(|(nth, test)| match test {
            Test::In(values) => values.contains(&clustering[*nth]),
            Test::Compare(comparison, value) => compare(*comparison, clustering[*nth].cmp(value)),
        })
    }

    /// The clustering keys selected by `=` and IN; `None` unless every clustering column is restricted that way.
    pub(super) fn rows(&self, table: &Table) -> Option<Vec<Vec<Value>>> {
        let count = table.of_role(Role::Clustering).count();
        let named = |nth: usize| {
            self.tests.iter().find_map(|(of, test)| match test {
                Test::In(values) if *of == nth => Some(values.clone()),
                _ => None,
            })
        };
        Some(choices(&(0..count).map(named).collect::<Option<Vec<_>>>()?))
    }
}

impl Run<'_> {
    pub(super) fn restrict(&self, table: &Table, relations: &[Relation]) -> Result<Where, Stop> {
        let values = |ty: &Type, terms: &[&Term]| {
            let value = |term: &&Term| {
                if term.reads_rows() {
                    return self
                        .evaluated(term, ty, self.rule_of_term(term).max(Rule::of(table)))?
                        .ok_or(Stop::NullKey);
                }
                value_of(term, ty, self.binds).ok_or(Stop::Unsupported("a key that is null"))
            };
            terms.iter().map(value).collect::<Result<Vec<_>, _>>()
        };
        let partition_count = table.of_role(Role::Partition).count();
        let (mut keys, mut tests) = (vec![Vec::new(); partition_count], Vec::new());
        for relation in relations {
            let column = table.column(&relation.column.text).ok_or(Stop::Unsupported("an unknown column"))?;
            let ty = &table.columns[column].ty;
            let test = match &relation.test {
                RelationTest::Compare(Comparison::Eq, term) => Test::In(values(ty, &[term])?),
                RelationTest::In(terms) => Test::In(values(ty, &terms.iter().collect::<Vec<_>>())?),
                RelationTest::Compare(comparison, term) => Test::Compare(*comparison, values(ty, &[term])?.remove(0)),
                _ => return Err(Stop::Unsupported("this restriction")),
            };
            match (column.checked_sub(partition_count), test) {
                (Some(nth), test) => tests.push((nth, test)),
                (None, Test::In(values)) => keys[column] = values,
                (None, Test::Compare(..)) => return Err(Stop::Unsupported("a range of partitions")),
            }
        }
        Ok(Where { partitions: choices(&keys), tests })
    }

    /// The rows that `of` selects, partition by partition in clustering order.
    pub(super) fn found(&self, table: usize, of: &Where, backwards: bool, limit: Option<usize>) -> Vec<Found> {
        let limit = limit.unwrap_or(usize::MAX);
        let places = of.partitions.iter().map(|key| (table, key.clone()));
        let rows = places.flat_map(|place| self.found_in(&place, of, backwards, limit));
        rows.take(limit).collect()
    }

    pub(super) fn found_in(&self, place: &PartitionId, of: &Where, backwards: bool, limit: usize) -> Vec<Found> {
        let table = &self.tables[place.0];
        let derived = table.view.as_ref().map(|view| self.view_partition(place, view));
        let Some(partition) = derived.as_ref().or(self.before.get(place)) else { return Vec::new() };
        let accepted = partition.rows.iter().filter(|(clustering, _)| of.accepts(clustering));
        let mut rows: Vec<Found> =
            accepted.map(|(clustering, row)| Found::of_row(place, partition, clustering, row)).collect();
        rows.sort_by(|one, other| table_order(table, one, other));
        if backwards {
            rows.reverse();
        }
        rows.truncate(limit);
        if rows.is_empty() && of.is_bare() && table.has_clustering() && !partition.statics.is_empty() {
            rows.push(Found::of_statics(place, partition));
        }
        rows
    }

    pub(super) fn before(&self) -> &Partitions {
        self.before
    }
}

fn table_order(table: &Table, one: &Found, other: &Found) -> Ordering {
    let (Some(one), Some(other)) = (&one.clustering, &other.clustering) else { return Ordering::Equal };
    let columns = table.of_role(Role::Clustering).map(|at| table.columns[at].descending);
    let orders = columns.zip(one.iter().zip(other)).map(
        |(descending, (one, other))| {
            if descending { other.cmp(one) } else { one.cmp(other) }
        },
    );
    orders.fold(Ordering::Equal, Ordering::then)
}
