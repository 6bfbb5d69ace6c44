//! Resolves table and column names, and binds the primary key restrictions of a WHERE clause.

use super::{Binder, ColumnSpec, UsedTable};
use crate::ast::{Comparison, Name, Relation, RelationTest, TableName, Term};
use crate::error::{At, Error};
use crate::schema::Column;
use crate::template::{Choices, KeyPart, PartitionUse, RowsUse, Source};
use crate::value::Type;

/// What a WHERE clause selects.
pub(super) struct Restricted {
    /// Index into the template's partitions.
    pub(super) partition: usize,
    /// The rows within each partition.
    pub(super) rows: RowsUse,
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

/// A key column and the values given for it.
pub(super) type Given<'t> = (usize, GivenValues<'t>);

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
        let table = keyspace.tables.get(&name.name.text).ok_or_else(|| {
            Error::missing(name.name.at, format!("unknown table {} in keyspace {keyspace_name}", name.name.text))
        })?;
        table.refuse_counters(keyspace_name, name.name.at)?;
        let known = self.tables.iter().position(|used| used.table.id == table.id);
        Ok(known.unwrap_or_else(|| {
            self.tables.push(UsedTable::new(keyspace, table, name.name.at));
            self.tables.len() - 1
        }))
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

    pub(super) fn key_part(&mut self, table: usize, column: usize, given: &GivenValues<'_>) -> Result<KeyPart, Error> {
        let choices = match given {
            GivenValues::One(term) => Choices::One(self.key_value(table, column, term)?),
            GivenValues::Each(terms) => {
                Choices::Each(terms.iter().map(|term| self.key_value(table, column, term)).collect::<Result<_, _>>()?)
            }
            GivenValues::List(term) => self.list(table, column, term)?,
        };
        let column = self.column_at(table, column);
        let (ty, descending, name) = (column.ty.clone(), column.descending, column.name.clone());
        Ok(KeyPart { choices, ty, descending, name, at: given.at(At::NOWHERE) })
    }

    /// Binds the marker of `IN ?`.
    pub(super) fn list(&mut self, table: usize, column: usize, term: &Term) -> Result<Choices, Error> {
        let spec = self.tables[table].spec(self.column_at(table, column));
        let (name, ty) = (format!("in({})", spec.name), Type::List(Box::new(spec.ty.clone())));
        self.source_of(ColumnSpec { name, ty, ..spec }, term).map(Choices::List)
    }

    fn key_value(&mut self, table: usize, column: usize, term: &Term) -> Result<Source, Error> {
        let source = self.source(table, column, term)?;
        if source == Source::Null {
            let name = &self.column_at(table, column).name;
            return Err(Error::invalid(term.at, format!("key column {name} may not be null")));
        }
        Ok(source)
    }

    /// Binds a WHERE clause. It must give the whole partition key, and may give leading clustering columns and bounds
    /// on the next one.
    pub(super) fn restrict(&mut self, table: usize, relations: &[Relation], at: At) -> Result<Restricted, Error> {
        let (mut given, mut bounds): (Vec<Given<'_>>, Vec<(usize, Comparison, &Term)>) = (Vec::new(), Vec::new());
        for relation in relations {
            let column = self.column(table, &relation.column)?;
            let name = &relation.column;
            if matches!(relation.test, RelationTest::Token(_)) {
                return Err(Error::invalid(
                    name.at,
                    "token() is not allowed in this statement; restrict the partition key with '='",
                ));
            }
            if !self.tables[table].is_key(column) {
                let message =
                    format!("column {} is not part of the primary key and cannot be restricted here", name.text);
                return Err(Error::invalid(name.at, message));
            }
            let twice = || Error::invalid(name.at, format!("column {} is restricted twice", name.text));
            let values = match &relation.test {
                RelationTest::Compare(Comparison::Eq, term) => GivenValues::One(term),
                RelationTest::In(terms) => GivenValues::Each(terms),
                RelationTest::InList(term) => GivenValues::List(term),
                RelationTest::Compare(Comparison::Ne, _) => {
                    return Err(Error::invalid(
                        name.at,
                        "'!=' in WHERE is supported only in a SELECT with ALLOW FILTERING",
                    ));
                }
                RelationTest::Compare(..) if given.iter().any(|(known, _)| *known == column) => return Err(twice()),
                RelationTest::Compare(comparison, term) => {
                    bounds.push((column, *comparison, term));
                    continue;
                }
                RelationTest::Token(_) => GivenValues::Each(&[]),
            };
            if given.iter().any(|(known, _)| *known == column) || bounds.iter().any(|(known, ..)| *known == column) {
                return Err(twice());
            }
            given.push((column, values));
        }
        self.restricted(table, &given, &bounds, at)
    }

    /// Like [`Self::restrict`], for key columns that are already resolved.
    pub(super) fn restricted(
        &mut self,
        table: usize,
        given: &[Given<'_>],
        bounds: &[(usize, Comparison, &Term)],
        at: At,
    ) -> Result<Restricted, Error> {
        let partition_count = self.tables[table].table.partition_key().len();
        let clustering_count = self.tables[table].table.clustering().len();
        let values_of = |column: usize| given.iter().find(|(known, _)| *known == column).map(|(_, values)| values);
        let mut parts = Vec::with_capacity(partition_count);
        for column in 0..partition_count {
            let Some(values) = values_of(column) else {
                let name = &self.column_at(table, column).name;
                let message = format!("partition key column {name} is missing; restrict it with '=' or IN");
                return Err(Error::invalid(at, message));
            };
            parts.push(self.key_part(table, column, values)?);
        }
        let mut rows = RowsUse::default();
        for column in partition_count..partition_count + clustering_count {
            let bound_terms: Vec<_> = bounds.iter().filter(|(known, ..)| *known == column).collect();
            let is_next = partition_count + rows.prefix.len() == column;
            let given_at = values_of(column).map(|values| values.at(at));
            if let Some(at) = given_at.or(bound_terms.first().map(|(_, _, term)| term.at))
                && !is_next
            {
                let name = &self.column_at(table, column).name;
                let message =
                    format!("clustering column {name} requires '=' or IN on all preceding clustering columns");
                return Err(Error::invalid(at, message));
            }
            if let Some(values) = values_of(column) {
                let part = self.key_part(table, column, values)?;
                rows.prefix.push(part);
            }
            for (_, comparison, term) in bound_terms {
                let part = self.key_part(table, column, &GivenValues::One(term))?;
                rows.bounds.push((*comparison, part));
            }
        }
        let is_every_row = rows.prefix.len() == clustering_count;
        let is_one_row = is_every_row && rows.prefix.iter().all(KeyPart::is_one) && parts.iter().all(KeyPart::is_one);
        let is_one_partition = parts.iter().all(KeyPart::is_one);
        self.template.partitions.push(PartitionUse { table, parts });
        let partition = self.template.partitions.len() - 1;
        Ok(Restricted { partition, rows, is_every_row, is_one_row, is_one_partition })
    }
}
