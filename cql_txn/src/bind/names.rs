//! Resolves table and column names, and binds the primary key restrictions of a WHERE clause.

use super::{Binder, ColumnSpec, UsedTable};
use crate::template::{Choices, KeyPart, PartitionUse, RowsUse, Source};
use cql_schema::{Column, ColumnKind, Keyspace, Table};
use cql_syntax::ast::{Comparison, Name, Relation, RelationTest, TableName, Term};
use cql_value::Type;
use cql_value::error::{At, Error};
use std::sync::Arc;

/// What a WHERE clause selects.
#[derive(Clone)]
pub(super) struct Restricted {
    /// Index into the template's partitions.
    pub(super) partition: usize,
    /// The rows within each partition.
    pub(super) rows: Arc<RowsUse>,
    /// Whether every clustering column is given by `=` or IN.
    pub(super) is_every_row: bool,
    /// Whether the clause selects at most one row.
    pub(super) is_one_row: bool,
    /// Whether the partition key is given by `=`.
    pub(super) is_one_partition: bool,
}

impl Restricted {
    /// Whether no clustering column is restricted.
    pub(super) fn is_bare(&self) -> bool {
        self.rows.prefix.is_empty() && self.rows.bounds.is_empty()
    }
}

/// A key column, or the first of a tuple of them, and the values given for it.
pub(super) struct Given<'t> {
    pub(super) column: usize,
    /// The number of columns, if the values are tuples.
    pub(super) tuple: Option<usize>,
    pub(super) values: GivenValues<'t>,
}

impl<'t> Given<'t> {
    /// What a relation compares its columns with, if it is a comparison, IN or NOT IN.
    pub(super) fn of(column: usize, test: &'t RelationTest) -> Option<(Comparison, Self)> {
        let (comparison, values) = match test {
            RelationTest::Tuple(columns, test) => {
                return Self::of(column, test)
                    .map(|(comparison, of)| (comparison, Self { tuple: Some(columns.len()), ..of }));
            }
            RelationTest::Compare(comparison, term) => (*comparison, GivenValues::One(term)),
            RelationTest::In(terms) => (Comparison::Eq, GivenValues::Each(terms)),
            RelationTest::InList(term) => (Comparison::Eq, GivenValues::List(term)),
            RelationTest::NotIn(terms) => (Comparison::Ne, GivenValues::Each(terms)),
            RelationTest::NotInList(term) => (Comparison::Ne, GivenValues::List(term)),
            _ => return None,
        };
        Some((comparison, Self { column, tuple: None, values }))
    }

    pub(super) fn columns(&self) -> std::ops::Range<usize> {
        self.column..self.column + self.tuple.unwrap_or(1)
    }
}

/// How values of a key column are given.
pub(super) enum GivenValues<'t> {
    /// `= term`
    One(&'t Term),
    /// `IN (terms)`
    Each(&'t [Term]),
    /// `IN ?`
    List(&'t Term),
}

impl GivenValues<'_> {
    /// The position of the first value in the text, or `at` if there is none.
    fn at(&self, at: At) -> At {
        match self {
            Self::One(term) | Self::List(term) => term.at,
            Self::Each(terms) => terms.first().map_or(at, |term| term.at),
        }
    }
}

impl<'a> Binder<'a> {
    /// Resolves a table name to its index among the used tables.
    pub(super) fn table(&mut self, name: &TableName) -> Result<usize, Error> {
        let keyspace_name = match (&name.keyspace, self.keyspace) {
            (Some(keyspace), _) => &*keyspace.text,
            (None, Some(keyspace)) => keyspace,
            (None, None) => {
                let message = format!("no keyspace is in use; write keyspace.{} or USE one first", name.name.text);
                return Err(Error::invalid(name.name.at, message));
            }
        };
        let keyspace_at = name.keyspace.as_ref().map_or(name.name.at, |keyspace| keyspace.at);
        let keyspace = self.schema.keyspaces.get(keyspace_name);
        let keyspace =
            keyspace.ok_or_else(|| Error::missing(keyspace_at, format!("unknown keyspace {keyspace_name}")))?;
        let table = keyspace.tables.get(&name.name.text).filter(|table| !table.is_hidden()).ok_or_else(|| {
            Error::missing(name.name.at, format!("unknown table {} in keyspace {keyspace_name}", name.name.text))
        })?;
        super::view::check_built(keyspace, table, name.name.at)?;
        self.prefers_v2 |= table.has_counters()
            || table.columns.iter().any(|column| column.ty.has(&|ty| matches!(ty, Type::Duration | Type::Vector(..))));
        Ok(self.use_table(keyspace, table, name.name.at))
    }

    pub(super) fn use_table(&mut self, keyspace: &'a Keyspace, table: &'a Table, at: At) -> usize {
        let known = self.tables.iter().position(|used| used.table.id == table.id);
        known.unwrap_or_else(|| {
            self.tables.push(UsedTable::new(keyspace, table, at));
            self.tables.len() - 1
        })
    }

    /// Resolves a column name to its index among the used columns of `table`.
    pub(super) fn column(&mut self, table: usize, name: &Name) -> Result<usize, Error> {
        let used = &mut self.tables[table];
        match used.table.column(&name.text) {
            Some(column) => Ok(used.index_of(column)),
            None => {
                let place = format!("{}.{}", used.keyspace.name, used.table.name);
                Err(Error::missing(name.at, format!("unknown column {} in table {place}", name.text)))
            }
        }
    }

    pub(super) fn column_at(&self, table: usize, index: usize) -> &'a Column {
        self.tables[table].columns[index]
    }

    /// Resolves the column of a relation. The columns of a tuple must be consecutive clustering columns.
    pub(super) fn restricted_column(&mut self, table: usize, relation: &Relation) -> Result<usize, Error> {
        if matches!(relation.test, RelationTest::IsNull | RelationTest::NotNull) {
            let message = "here WHERE takes IS NULL and IS NOT NULL only to repeat the filter of a built unique index, \
                           beside '=' on all its columns; a SELECT with ALLOW FILTERING and a job take any";
            return Err(Error::invalid(relation.column.at, message));
        }
        self.filtered_column(table, relation)
    }

    /// Like [`Self::restricted_column`], where the relation may be tested row by row.
    pub(super) fn filtered_column(&mut self, table: usize, relation: &Relation) -> Result<usize, Error> {
        let first = self.column(table, &relation.column)?;
        let RelationTest::Tuple(names, _) = &relation.test else { return Ok(first) };
        for (expected, name) in (first..).zip(names) {
            let column = self.column(table, name)?;
            if column != expected || self.column_at(table, column).kind != ColumnKind::Clustering {
                return Err(Error::invalid(
                    name.at,
                    "a tuple in WHERE must name consecutive clustering columns, in their order",
                ));
            }
        }
        Ok(first)
    }

    pub(super) fn key_part(&mut self, table: usize, given: &Given<'_>) -> Result<KeyPart, Error> {
        let (spec, columns) =
            (self.given_spec(table, given), given.columns().map(|column| self.column_at(table, column)));
        let tuple =
            columns.filter(|_| given.tuple.is_some()).map(|column| (column.ty.clone(), column.descending)).collect();
        let choices = self.choices(&spec, given, |name| format!("key column {name} may not be null"))?;
        let descending = self.column_at(table, given.column).descending;
        Ok(KeyPart { choices, ty: spec.ty, descending, tuple, name: spec.name, at: given.values.at(At::NOWHERE) })
    }

    /// The name and type of the restricted column or tuple.
    pub(super) fn given_spec(&self, table: usize, given: &Given<'_>) -> ColumnSpec {
        let spec = self.tables[table].spec(self.column_at(table, given.column));
        let columns = given.columns().map(|column| self.column_at(table, column));
        let (names, types): (Vec<&str>, _) = columns.map(|column| (&*column.name, column.ty.clone())).unzip();
        if given.tuple.is_some() { spec.with(format!("({})", names.join(", ")), &Type::Tuple(types)) } else { spec }
    }

    /// Binds the given values. `refusal` makes the error for a null from the name of the column.
    pub(super) fn choices(
        &mut self,
        spec: &ColumnSpec,
        given: &Given<'_>,
        refusal: fn(&str) -> String,
    ) -> Result<Choices, Error> {
        let mut value = |term: &Term| match self.key_source(spec, term)? {
            Source::Null => Err(Error::invalid(term.at, refusal(&spec.name))),
            source => Ok(source),
        };
        match given.values {
            GivenValues::One(term) => value(term).map(Choices::One),
            GivenValues::Each(terms) => terms.iter().map(value).collect::<Result<_, _>>().map(Choices::Each),
            GivenValues::List(term) => {
                let list = spec.with(format!("in({})", spec.name), &Type::List(Box::new(spec.ty.clone())));
                self.source_of(list, term).map(Choices::List)
            }
        }
    }

    /// Binds a WHERE clause. It must give the whole partition key, and may give leading clustering columns and bounds
    /// on the next one.
    pub(super) fn restrict(&mut self, table: usize, relations: &[Relation], at: At) -> Result<Restricted, Error> {
        let (mut given, mut bounds): (Vec<Given<'_>>, Vec<(Comparison, Given<'_>)>) = (Vec::new(), Vec::new());
        for relation in relations {
            let column = self.restricted_column(table, relation)?;
            let name = &relation.column;
            if matches!(relation.test, RelationTest::Token(_)) {
                return Err(Error::invalid(
                    name.at,
                    "token() is not allowed in this statement; restrict the partition key with '='",
                ));
            }
            if !self.tables[table].is_key(column) {
                let message = format!(
                    "column {} is not part of the primary key and cannot be restricted here; to change rows by any \
                     condition, write CREATE JOB name AS and the statement",
                    name.text
                );
                return Err(Error::invalid(name.at, message));
            }
            let Some((comparison, new)) = Given::of(column, &relation.test) else {
                return Err(Error::invalid(
                    name.at,
                    format!("this restriction on {} is supported only in a SELECT with ALLOW FILTERING", name.text),
                ));
            };
            let overlaps = |known: &Given<'_>| known.column < new.columns().end && new.column < known.columns().end;
            if given.iter().any(overlaps)
                || comparison == Comparison::Eq && bounds.iter().any(|(_, known)| overlaps(known))
            {
                return Err(Error::invalid(name.at, format!("column {} is restricted twice", name.text)));
            }
            if comparison == Comparison::Eq { given.push(new) } else { bounds.push((comparison, new)) }
        }
        self.restricted(table, &given, &bounds, at)
    }

    /// Like [`Self::restrict`], for key columns that are already resolved.
    pub(super) fn restricted(
        &mut self,
        table: usize,
        given: &[Given<'_>],
        bounds: &[(Comparison, Given<'_>)],
        at: At,
    ) -> Result<Restricted, Error> {
        let partition_count = self.tables[table].table.partition_key().len();
        let clustering_count = self.tables[table].table.clustering().len();
        let values_of = |column: usize| given.iter().find(|known| known.column == column);
        // The expressions of a key have inputs of their own.
        let other_inputs = std::mem::take(&mut self.template.logic.inputs);
        let mut parts = Vec::with_capacity(partition_count);
        for column in 0..partition_count {
            let Some(values) = values_of(column) else {
                let name = &self.column_at(table, column).name;
                let message = format!("partition key column {name} is missing; restrict it with '=' or IN");
                return Err(Error::invalid(at, message));
            };
            parts.push(self.key_part(table, values)?);
        }
        let mut rows = RowsUse::default();
        for column in partition_count..partition_count + clustering_count {
            let bound_terms: Vec<_> = bounds.iter().filter(|(_, known)| known.column == column).collect();
            let is_next = partition_count + rows.width() == column;
            let first = values_of(column).or(bound_terms.first().map(|(_, bound)| bound));
            if let Some(at) = first.map(|first| first.values.at(at))
                && !is_next
            {
                let name = &self.column_at(table, column).name;
                let message =
                    format!("clustering column {name} requires '=' or IN on all preceding clustering columns");
                return Err(Error::invalid(at, message));
            }
            if let Some(values) = values_of(column) {
                let part = self.key_part(table, values)?;
                rows.prefix.push(part);
            }
            for (comparison, bound) in bound_terms {
                let part = self.key_part(table, bound)?;
                rows.bounds.push((*comparison, part));
            }
        }
        let is_every_row = rows.width() == clustering_count;
        let is_one_row = is_every_row && rows.prefix.iter().all(KeyPart::is_one) && parts.iter().all(KeyPart::is_one);
        let is_one_partition = parts.iter().all(KeyPart::is_one);
        let inputs = std::mem::replace(&mut self.template.logic.inputs, other_inputs);
        if !inputs.is_empty() {
            return self.derived_from(table, parts, rows, inputs, at);
        }
        self.template.partitions.push(PartitionUse { table, parts });
        let partition = self.template.partitions.len() - 1;
        Ok(Restricted { partition, rows: Arc::new(rows), is_every_row, is_one_row, is_one_partition })
    }
}
