//! Binds batches, and INSERT, UPDATE and DELETE outside a transaction, including their IF clauses.

use super::names::Restricted;
use super::part::Usage;
use super::{Binder, ColumnSpec};
use crate::plan::{Columns, ReadMode};
use crate::template::{
    AppliedUse, ConditionUse, Expectation, PartUse, PartitionUse, ReadUse, ReferenceUse, ReturningUse, Source, TestUse,
    compared_with_null,
};
use cql_syntax::ast::{
    Batch, BatchKind, Comparison, Mutation, RowCondition, RowConditionKind, RowTest, RowTestKind, Term, Using,
};
use cql_value::Type;
use cql_value::error::{At, Error};
use std::rc::Rc;

/// What the IF clauses of a statement or batch test.
#[derive(Default)]
pub(super) struct Tested {
    reads: Vec<(usize, Expectation, At)>,
    /// Without duplicates, in result order: for each statement the regular columns, then the static ones.
    columns: Vec<usize>,
}

impl Binder<'_> {
    /// Binds a batch. Returns the result columns if it has conditions.
    pub(super) fn batch(&mut self, of: &Batch) -> Result<Option<Vec<ColumnSpec>>, Error> {
        self.template.is_batch = true;
        self.template.is_logged = of.kind == BatchKind::Logged;
        let Using { timestamp, ttl, .. } = &of.using;
        if let Some(ttl) = ttl {
            return Err(Error::invalid(ttl.at, "USING TTL is not allowed on a batch; set it on each statement"));
        }
        if let Some(timestamp) = timestamp {
            self.batch_time = Some(Rc::new(timestamp.clone()));
        }
        if let Some(timestamp) = timestamp.as_ref().filter(|_| of.mutations.is_empty()) {
            let spec = ColumnSpec { name: "[timestamp]".to_owned(), ty: Type::BigInt, ..ColumnSpec::default() };
            self.using_value(spec, timestamp)?;
        }
        self.prefers_v2 |= of.mutations.len() > 1;
        let result = self.single(&of.mutations)?;
        self.check_counter_batch(of).map(|()| result)
    }

    /// Binds one mutation or those of a batch. Returns the result columns if there are conditions.
    pub(super) fn single(&mut self, mutations: &[Mutation]) -> Result<Option<Vec<ColumnSpec>>, Error> {
        self.is_conditional = mutations.iter().any(|mutation| condition_of(mutation).is_some());
        mutations.iter().try_for_each(|mutation| self.check_overwrites(mutation))?;
        let syntax_error = self.refusal.clone();
        mutations
            .iter()
            .try_for_each(|mutation| self.mutation(mutation))
            .map_err(|error| syntax_error.unwrap_or(error))?;
        if !self.is_conditional {
            return Ok(None);
        }
        // Keys with markers are compared at bind time.
        let constants = |of: &PartitionUse| {
            of.parts.iter().map(|part| part.constant().map(<[u8]>::to_vec)).collect::<Option<Vec<_>>>()
        };
        let mut keys = self.template.partitions.iter().filter_map(constants);
        let is_one = keys.next().is_none_or(|first| keys.all(|other| other == first));
        if self.template.is_batch && (self.tables.len() != 1 || !is_one) {
            let at = mutations.iter().find_map(condition_of).map_or_else(Default::default, |condition| condition.at);
            return Err(Error::invalid(at, "a batch with IF must stay within one partition of one table"));
        }
        Ok(Some(self.returning_applied(mutations)))
    }

    /// Sets the result of a statement or batch with IF, and returns the columns that it has when not applied.
    ///
    /// Cassandra returns the rows that it read for the conditions. That read includes regular columns only if a row is
    /// written, and untested static columns only if the first statement or one with IF writes a static column. The
    /// others are returned as null.
    fn returning_applied(&mut self, mutations: &[Mutation]) -> Vec<ColumnSpec> {
        self.prefers_v2 = true;
        let Tested { reads, columns: tested } = std::mem::take(&mut self.tested);
        let (used, writes, is_batch) = (&mut self.tables[0], &self.template.writes, self.template.is_batch);
        let expects = |wanted| reads.iter().any(|(_, expectation, _)| *expectation == wanted);
        let shown: Vec<usize> = if expects(Expectation::Exists) || expects(Expectation::NotExists) {
            used.all_columns()
        } else {
            (0..used.columns.len())
                .filter(|column| is_batch && used.is_key(*column))
                .chain(tested.iter().copied())
                .collect()
        };
        let writes_rows = used.table.clustering().is_empty()
            || writes.iter().any(|of| !of.rows.prefix.is_empty() || !of.rows.bounds.is_empty());
        let statements = writes.iter().zip(mutations);
        let conditional = statements.clone().filter(|(_, mutation)| condition_of(mutation).is_some());
        let writes_statics = statements.take(1).chain(conditional).any(|(write, mutation)| {
            // INSERT JSON names every column, even with DEFAULT UNSET.
            matches!(mutation, Mutation::Insert(insert) if insert.json.is_some())
                || write.assignments.iter().any(|of| of.is_static)
        });
        // A single IF EXISTS fails only when its row is absent, so it never returns regular values.
        let needs_regular = writes_rows && (is_batch || !expects(Expectation::Exists));
        let mut fetched = tested;
        fetched
            .extend(shown.iter().filter(|column| used.is_key(**column) || needs_regular && !used.is_static(**column)));
        // Unlike Cassandra, a single INSERT returns the stored static values: the first release did, and they are true.
        if writes_statics || !is_batch && expects(Expectation::NotExists) {
            fetched.extend(used.static_columns());
            if !writes_statics {
                // The result starts with `[applied]`.
                let statics = (1..).zip(&shown).filter(|(_, column)| used.is_static(**column));
                self.template.caveats.returned_statics = statics.map(|(position, _)| position).collect();
            }
        }
        let fetches_statics = fetched.iter().any(|column| used.is_static(*column));
        self.template.returning = ReturningUse::Applied(AppliedUse {
            fetches_statics,
            tested: reads,
            mode: if writes_rows { ReadMode::Tested } else { ReadMode::TestedStatics },
            fetched: self.fetched(0, &fetched),
            columns: Columns::of(&shown.iter().map(|column| *column as u16).collect::<Vec<_>>()),
        });
        let specs = shown.iter().map(|column| self.tables[0].spec(self.column_at(0, *column)));
        std::iter::once(self.applied_spec()).chain(specs).collect()
    }

    fn applied_spec(&self) -> ColumnSpec {
        let key = self.tables[0].spec(self.column_at(0, 0));
        ColumnSpec { name: "[applied]".to_owned(), ty: Type::Boolean, ..key }
    }

    /// Adds the reads and conditions for the IF clause of a statement.
    pub(super) fn row_condition(
        &mut self,
        table: usize,
        restricted: &Restricted,
        condition: &RowCondition,
    ) -> Result<(), Error> {
        self.tables[table].is_read = true;
        let at = condition.at;
        match &condition.kind {
            RowConditionKind::Exists => self.existence(table, restricted, Expectation::Exists, at),
            RowConditionKind::NotExists => self.existence(table, restricted, Expectation::NotExists, at),
            RowConditionKind::Columns(tests) => self.column_conditions(table, restricted, tests, at),
        }
    }

    /// IF EXISTS or IF NOT EXISTS. Without a clustering key it tests whether any static column has a value.
    fn existence(&mut self, table: usize, restricted: &Restricted, expected: Expectation, at: At) -> Result<(), Error> {
        let is_static = !restricted.is_every_row;
        let statics = if is_static { self.tables[table].static_columns() } else { Vec::new() };
        let read = self.tested_read(table, restricted, &statics, is_static, at)?;
        self.tested.reads.push((read, expected, at));
        let tests = match (expected, is_static) {
            (Expectation::Exists, false) => vec![(None, TestUse::NotNull)],
            (Expectation::Exists, true) => {
                self.prefers_v2 = true;
                vec![(None, TestUse::AnyValue)]
            }
            (_, false) => vec![(None, TestUse::Null)],
            (_, true) => statics.into_iter().map(|column| (Some(column), TestUse::Null)).collect(),
        };
        for (column, test) in tests {
            let column = ReferenceUse { read, column, part: PartUse::Whole, at };
            self.template.conditions.push(ConditionUse { column, test, at });
        }
        Ok(())
    }

    /// Static columns get a read of their own, because they have values even when the statement's row is absent.
    fn column_conditions(
        &mut self,
        table: usize,
        restricted: &Restricted,
        tests: &[RowTest],
        at: At,
    ) -> Result<(), Error> {
        let (mut regular, mut statics) = (Vec::new(), Vec::new());
        for test @ RowTest { column: name, .. } in tests {
            let column = self.column(table, name)?;
            if self.tables[table].is_key(column) {
                let message = format!("column {} is part of the primary key and cannot be tested by IF", name.text);
                return Err(Error::invalid(name.at, message));
            }
            let group = if self.tables[table].is_static(column) { &mut statics } else { &mut regular };
            group.push((column, test));
        }
        for (column, _) in regular.iter().chain(&statics) {
            if !self.tested.columns.contains(column) {
                self.tested.columns.push(*column);
            }
        }
        for (group, is_static) in [(statics, true), (regular, false)] {
            if group.is_empty() {
                continue;
            }
            let columns: Vec<usize> = group.iter().map(|(column, _)| *column).collect();
            let read = self.tested_read(table, restricted, &columns, is_static, at)?;
            self.tested.reads.push((read, Expectation::Values, at));
            for (_, test) in group {
                let condition = self.row_test(table, read, test)?;
                self.template.conditions.push(condition);
            }
        }
        Ok(())
    }

    /// Adds a read of `columns` from the statement's row or from the static row.
    fn tested_read(
        &mut self,
        table: usize,
        restricted: &Restricted,
        columns: &[usize],
        is_static: bool,
        at: At,
    ) -> Result<usize, Error> {
        if !(restricted.is_one_row || is_static && restricted.is_one_partition && restricted.is_bare()) {
            return Err(Error::invalid(at, "a statement with IF must restrict every primary key column with '='"));
        }
        let columns = self.fetched(table, columns);
        Ok(self.add_read(match is_static {
            true => ReadUse::of_statics(restricted.partition, columns),
            false => ReadUse::of_rows(restricted.partition, restricted.rows.clone(), columns),
        }))
    }

    fn row_test(&mut self, table: usize, read: usize, test: &RowTest) -> Result<ConditionUse, Error> {
        let (name, at) = (&test.column, test.column.at);
        let column = self.column(table, name)?;
        let whole = self.tables[table].spec(self.column_at(table, column));
        let (part, spec) = self.part_of(&whole, test.part.as_ref(), Usage::Condition)?;
        if matches!(part, PartUse::Element(_)) && matches!(whole.ty.unfrozen(), Type::Set(_)) {
            return Err(Error::invalid(at, "an element of a set cannot be compared; use CONTAINS"));
        }
        if matches!(test.kind, RowTestKind::Compare(comparison, _) if !matches!(comparison, Comparison::Eq | Comparison::Ne))
            && spec.ty.has_duration()
        {
            return Err(Error::invalid(at, "durations have no order; compare them with '=' or '!='"));
        }
        let is_collection = part == PartUse::Whole && whole.ty.is_multi_cell_collection();
        let test = match &test.kind {
            RowTestKind::Compare(comparison, term) => match (self.source_of(spec, term)?, *comparison) {
                (Source::Null, Comparison::Eq) => TestUse::Null,
                (Source::Null, Comparison::Ne) => TestUse::NotNull,
                (Source::Null, _) => return Err(compared_with_null(term.at)),
                (source, comparison) if is_collection => TestUse::CompareCollection(comparison, source),
                (source, comparison) => TestUse::CompareOrNull(comparison, source),
            },
            RowTestKind::In(terms) => {
                let sources = terms.iter().map(|term| self.source_of(spec.clone(), term));
                TestUse::In(sources.collect::<Result<_, _>>()?)
            }
            RowTestKind::InList(term) => {
                let (name, ty) = (format!("in({})", spec.name), Type::List(Box::new(spec.ty.clone())));
                TestUse::InList(self.source_of(ColumnSpec { name, ty, ..spec }, term)?)
            }
            RowTestKind::Contains(term) => TestUse::Contains(self.contained(spec, term, false)?),
            RowTestKind::ContainsKey(term) => TestUse::ContainsKey(self.contained(spec, term, true)?),
        };
        Ok(ConditionUse { column: ReferenceUse { read, column: Some(column), part, at }, test, at })
    }

    pub(super) fn contained(&mut self, spec: ColumnSpec, term: &Term, is_key: bool) -> Result<Source, Error> {
        match self.source_of(contained_spec(spec, is_key, term.at)?, term)? {
            Source::Null => Err(Error::invalid(term.at, "CONTAINS requires a value, got null")),
            source => Ok(source),
        }
    }
}

/// The name and type of the operand of CONTAINS, or of CONTAINS KEY if `is_key`.
pub(super) fn contained_spec(spec: ColumnSpec, is_key: bool, at: At) -> Result<ColumnSpec, Error> {
    let (word, role) = if is_key { ("CONTAINS KEY", "key") } else { ("CONTAINS", "value") };
    match spec.ty.contained(is_key) {
        Some(ty) => Ok(spec.with(format!("{role}({})", spec.name), ty)),
        None => Err(Error::invalid(
            at,
            format!("column {} of type {} does not support {word}", spec.name, spec.ty.cql_name()),
        )),
    }
}

fn condition_of(mutation: &Mutation) -> Option<&RowCondition> {
    match mutation {
        Mutation::Insert(insert) => insert.condition.as_ref(),
        Mutation::Update(update) => update.condition.as_ref(),
        Mutation::Delete(delete) => delete.condition.as_ref(),
    }
}
