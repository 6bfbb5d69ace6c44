//! Statements and batches outside a transaction, with or without IF.

use super::rows::{Found, Partition, PartitionId};
use super::select::{Where, compare};
use super::{Answer, Done, Run, Stop, clauses, encoded};
use crate::cql::table::Role;
use crate::cql::value::{Value, value_of};
use cql_txn::ast::{Comparison, Mutation, RowConditionKind, RowTestKind, Term};

/// What Cassandra reads for the conditions of a request, which decides what a failure returns.
#[derive(Default)]
struct ConditionRead {
    rows: Vec<Vec<Value>>,
    tested: Vec<usize>,
    tests_existence: bool,
    all_statics: bool,
    all_regular: bool,
}

impl Run<'_> {
    /// Runs a single mutation or the mutations of a batch.
    pub(super) fn plain(&self, mutations: &[Mutation], time: Option<&Term>) -> Result<Done, Stop> {
        let mut condition = None;
        for mutation in mutations {
            let Some(of) = clauses(mutation).1 else { continue };
            let (table, target) = self.target(mutation)?;
            let id = (table, target.partitions.first().cloned().unwrap_or_default());
            if !self.condition_holds(&id, mutation, &of.kind)? {
                return Ok(Done {
                    answer: self.failure(&id, mutations)?,
                    after: None,
                    dropped: 0,
                    relies_on_null: false,
                    branches: Vec::new(),
                    condition: Some(false),
                });
            }
            condition = Some(true);
        }
        let answer = condition.map_or(Answer::Void, |_| Answer::Rows(vec![vec![Some(vec![1])]]));
        let (after, dropped) = self.mutations(mutations, time)?;
        Ok(Done { answer, after: Some(after), dropped, condition, relies_on_null: false, branches: Vec::new() })
    }

    /// The clustering key of the row that each condition of a statement tests; `None` is the static row.
    pub(super) fn tested_rows(&self, mutation: &Mutation) -> Result<Vec<Option<Vec<Value>>>, Stop> {
        let (number, of) = self.target(mutation)?;
        let table = &self.tables[number];
        let row = of.rows(table).and_then(|mut rows| rows.pop());
        let is_regular = |name: &str| table.column(name).is_some_and(|at| table.columns[at].role == Role::Regular);
        Ok(match clauses(mutation).1.map(|of| &of.kind) {
            None => Vec::new(),
            Some(RowConditionKind::Columns(tests)) => {
                tests.iter().map(|test| row.clone().filter(|_| is_regular(&test.column.text))).collect()
            }
            Some(_) => vec![row],
        })
    }

    fn stored(&self, id: &PartitionId) -> Partition {
        self.before().get(id).cloned().unwrap_or_default()
    }

    fn condition_holds(&self, id: &PartitionId, mutation: &Mutation, kind: &RowConditionKind) -> Result<bool, Stop> {
        let (partition, rows) = (self.stored(id), self.tested_rows(mutation)?);
        let RowConditionKind::Columns(tests) = kind else {
            let exists = rows[0].as_ref().map_or(!partition.statics.is_empty(), |row| partition.rows.contains_key(row));
            return Ok(exists == (*kind == RowConditionKind::Exists));
        };
        let mut holds = true;
        for (test, row) in tests.iter().zip(rows) {
            let (RowTestKind::Compare(comparison, term), None) = (&test.kind, &test.part) else {
                return Err(Stop::Unsupported("this condition"));
            };
            let at = self.column(id.0, &test.column.text)?;
            let column = &self.tables[id.0].columns[at];
            let right = value_of(term, &column.ty, self.binds).filter(|value| !value.is_empty_collection());
            holds &= match (partition.value(column.role, &row.unwrap_or_default(), at), right) {
                (Some(left), Some(right)) => compare(*comparison, left.cmp(&right)),
                (None, None) => *comparison == Comparison::Eq,
                _ => *comparison == Comparison::Ne,
            };
        }
        Ok(holds)
    }

    fn condition_read(&self, mutations: &[Mutation]) -> Result<ConditionRead, Stop> {
        let mut read = ConditionRead::default();
        for (nth, mutation) in mutations.iter().enumerate() {
            let (table, of) = self.target(mutation)?;
            let is_static = |at: &usize| self.tables[table].columns[*at].role == Role::Static;
            read.rows.extend(self.tested_rows(mutation)?.into_iter().flatten());
            read.all_regular |= !of.is_bare() || !self.tables[table].has_clustering();
            read.all_statics |= (nth == 0 || clauses(mutation).1.is_some())
                && self.operations(table, mutation)?.iter().any(|(at, _)| is_static(at));
            read.all_statics |= !self.is_batch && matches!(mutation, Mutation::Insert(_));
            match clauses(mutation).1.map(|of| &of.kind) {
                Some(RowConditionKind::Columns(tests)) => {
                    let mut columns =
                        tests.iter().map(|of| self.column(table, &of.column.text)).collect::<Result<Vec<_>, _>>()?;
                    columns.sort_by_key(is_static);
                    for column in columns {
                        if !read.tested.contains(&column) {
                            read.tested.push(column);
                        }
                    }
                }
                kind => read.tests_existence |= kind.is_some(),
            }
        }
        Ok(read)
    }

    /// The result of a request whose conditions do not hold.
    fn failure(&self, id: &PartitionId, mutations: &[Mutation]) -> Result<Answer, Stop> {
        let (table, partition, read) = (&self.tables[id.0], self.stored(id), self.condition_read(mutations)?);
        let is_read = |at: &usize| match table.columns[*at].role {
            Role::Static => read.all_statics || read.tested.contains(at),
            Role::Regular => read.all_regular,
            Role::Partition | Role::Clustering => true,
        };
        let mut rows = self.found(id.0, &Where::of_partition(id.1.clone()), false, None);
        let is_returned = |key: &Vec<Value>| {
            (read.rows.is_empty() || read.rows.contains(key)) && (read.all_regular || partition.rows[key].is_inserted)
        };
        rows.retain(|row| row.clustering.as_ref().is_some_and(is_returned));
        rows.truncate(read.rows.len().max(1));
        if rows.is_empty() && partition.statics.keys().any(is_read) {
            rows.push(Found::of_statics(id, &partition));
        }
        let keys = table.of_role(Role::Partition).chain(table.of_role(Role::Clustering)).filter(|_| self.is_batch);
        let columns: Vec<usize> = if read.tests_existence {
            (0..table.columns.len()).collect()
        } else {
            keys.chain(read.tested.clone()).collect()
        };
        let mut result = vec![vec![Some(vec![0])]; rows.len().max(1)];
        for (values, row) in result.iter_mut().zip(&rows) {
            values.extend(columns.iter().map(|at| encoded(row.value(table, *at).filter(|_| is_read(at)))));
        }
        Ok(Answer::Rows(result))
    }
}
