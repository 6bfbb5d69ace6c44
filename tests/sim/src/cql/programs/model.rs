//! What the reference interpreter expects of one attempt, with unique indexes and interactive transactions.

use super::{Attempt, BASES, Catalog, DROPPED, KEYSPACE, Purpose, Told, index_of, lacks_column};
use crate::cql::reference::{Answer, Reference};
use crate::cql::table::Table;
use cql_txn::{Build, Schema};
use protocol::TableId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Every base and materialized view that a run has had. TRUNCATE makes new ones, and stale coordinators use the old.
#[derive(Default)]
pub(super) struct Tables {
    pub(super) all: Vec<Table>,
    /// The same without [`DROPPED`].
    narrowed: Vec<Table>,
    ids: Vec<TableId>,
}

/// The verdict of the reference on the result of an attempt.
pub(super) enum Expected {
    Told(Told),
    /// An earlier write of the interactive transaction fails now. A trial runs it only if the last statement may see it.
    Anything,
}

impl Tables {
    pub(super) fn of<'s>(catalog: &Catalog, schemas: impl Iterator<Item = &'s Arc<Schema>>) -> Self {
        let mut tables = Self::default();
        for schema in schemas {
            for table in &catalog.tables {
                let Some(new) = schema.table(KEYSPACE, &table.name).filter(|of| !tables.ids.contains(&of.id)) else {
                    continue;
                };
                let mut table = table.clone();
                if let Some(view) = &mut table.view {
                    view.base = tables.base(schema, BASES[view.base]);
                }
                tables.all.push(table.clone());
                table.columns.retain(|column| column.name != DROPPED);
                tables.narrowed.push(table);
                tables.ids.push(new.id);
            }
        }
        tables
    }

    /// All tables, with the columns that `schema` has.
    pub(super) fn as_of(&self, schema: &Schema) -> &[Table] {
        if lacks_column(schema) { &self.narrowed } else { &self.all }
    }

    /// The index of the base that has this name in `schema`.
    pub(super) fn base(&self, schema: &Schema, name: &str) -> usize {
        let id = schema.table(KEYSPACE, name).map(|table| table.id);
        self.ids.iter().position(|known| Some(*known) == id).expect("every schema is committed, and has the bases")
    }

    /// The indices of the tables that `schema` lacks.
    pub(super) fn absent_from(&self, schema: &Schema) -> BTreeSet<usize> {
        let id_of = |index: usize| schema.table(KEYSPACE, &self.all[index].name).map(|table| table.id);
        (0..self.ids.len()).filter(|index| id_of(*index) != Some(self.ids[*index])).collect()
    }

    /// Runs the steps of `attempt`. The caller undoes them unless they commit. An index that is being built may or may
    /// not have the entry of a duplicate, so there the reference follows what the client was `told`.
    pub(super) fn run<'t>(
        &'t self,
        reference: &mut Reference<'t>,
        attempt: &Attempt,
        told: &Told,
        time: i64,
        abandoned: &BTreeSet<TableId>,
    ) -> Expected {
        reference.redefine(self.as_of(&attempt.bound));
        reference.hide(self.absent_from(&attempt.bound));
        let void = Told::Answer(Answer::Void, Vec::new());
        let mut last = void.clone();
        for (index, step) in attempt.steps.iter().enumerate() {
            let statement = &step.statement;
            let is_optional = attempt.purpose == Purpose::Trial && index + 1 < attempt.steps.len();
            if is_optional && !statement.may_write() {
                continue;
            }
            let replayed = reference.run(&statement.parsed, &[], time).expect(&statement.text);
            last = Told::Answer(replayed.answer, replayed.branches);
            let refuses = |base: &&str| {
                // Other rows may have duplicates once writers leave a dropped index out. Replicas then still take a stale
                // coordinator's write if it needs no entry of that index.
                let is_relevant =
                    |index: &&cql_txn::Table| !abandoned.contains(&index.id) || attempt.has_key_in(index.id);
                let unique = attempt.followed.table(KEYSPACE, &index_of(base)).filter(is_relevant);
                let is_checked = match unique.map(cql_txn::Table::build) {
                    Some(Build::Done) => true,
                    Some(Build::Copying { .. }) => *told == Told::Duplicate,
                    _ => false,
                };
                let table = self.base(&attempt.bound, base);
                // A deletion can make a row pass a filter.
                let has_filter = self.all[table].unique.as_ref().is_some_and(|index| index.filter.is_some());
                is_checked
                    && (statement.writes(base) || has_filter && statement.deletes(base))
                    && reference.at(self.as_of(&attempt.followed), time).duplicate(table).is_some()
            };
            // A result without rows differs too if it has other columns.
            let is_reshaped = statement.returns_all_columns() && step.lacked_column != lacks_column(&attempt.bound);
            if last.is_success() && step.seen.as_ref().is_some_and(|seen| *seen != last || is_reshaped) {
                last = Told::Conflict;
            } else if last.is_success() && BASES.iter().any(refuses) {
                last = Told::Duplicate;
            }
            if !last.is_success() {
                return if is_optional { Expected::Anything } else { Expected::Told(last) };
            }
        }
        Expected::Told(if attempt.purpose == Purpose::Commit { void } else { last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Rng;
    use crate::cql::programs::Request;
    use crate::cql::table::{Column, Role};
    use crate::cql::value::Type;
    use crate::reshape::{Founding, altered};

    const VOID: Told = Told::Answer(Answer::Void, Vec::new());

    #[test]
    fn a_dropped_column_changes_a_result_without_rows() {
        let mut catalog = Catalog::draw(&mut Rng::from_seed(1), None);
        let column = Column { name: DROPPED.to_owned(), ty: Type::BigInt, role: Role::Regular, descending: false };
        catalog.tables[0].columns.push(column);
        let wide = Arc::new(catalog.found(&Founding::new(3, 3).schema, || false));
        let narrow = Arc::new(altered(&wide, &format!("ALTER TABLE lists.items DROP {DROPPED}")));
        let tables = Tables::of(&catalog, [&wide].into_iter());
        for (columns, schema, expected) in [("*", &wide, VOID), ("*", &narrow, Told::Conflict), ("n", &narrow, VOID)] {
            let mut steps = Request::of([format!("SELECT {columns} FROM items WHERE p = 0")], true).steps;
            steps[0].seen = Some(Told::Answer(Answer::Rows(Vec::new()), Vec::new()));
            let commit = Attempt::new(Purpose::Commit, &steps, schema);
            let found = tables.run(&mut Reference::new(&tables.all), &commit, &VOID, 1, &BTreeSet::new());
            assert!(matches!(found, Expected::Told(told) if told == expected), "{}", commit.text());
        }
    }

    #[test]
    fn duplicates_under_a_dropped_index_refuse_no_write_that_needs_no_entry() {
        let catalog = Catalog::draw(&mut Rng::from_seed(1), None);
        let schema = Arc::new(catalog.found(&Founding::new(3, 3).schema, || true));
        let index = schema.table(KEYSPACE, &index_of("owners")).unwrap().id;
        let tables = Tables::of(&catalog, [&schema].into_iter());
        let mut reference = Reference::new(&tables.all);
        reference.run(&cql_txn::parse("UPDATE owners SET u = 5 WHERE p = 0").unwrap(), &[], 1).unwrap();
        reference.run(&cql_txn::parse("UPDATE owners SET u = 5 WHERE p = 1").unwrap(), &[], 2).unwrap();
        let steps = Request::of(["UPDATE owners SET n = 1 WHERE p = 2".to_owned()], false).steps;
        let stale = Attempt::new(Purpose::Statement, &steps, &schema);
        for (abandoned, expected) in [(BTreeSet::from([index]), VOID), (BTreeSet::new(), Told::Duplicate)] {
            let found = tables.run(&mut reference.clone(), &stale, &VOID, 3, &abandoned);
            assert!(matches!(found, Expected::Told(told) if told == expected), "{abandoned:?}");
        }
    }
}
