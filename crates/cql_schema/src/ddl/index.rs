//! Execution of CREATE INDEX and DROP INDEX. The error texts are part of the DDL format.

use super::alter::unknown;
use super::{Change, ChangeKind, Ddl, invalid};
use crate::{Column, ColumnKind, Index, Keyspace, Schema, Table};
use cql_syntax::ast::IndexTarget;
use cql_value::error::Error;
use cql_value::{Analyzer, Type};
use protocol::TableId;
use std::collections::BTreeMap;

/// The most indexes of one table, and of all tables.
const TABLE_INDEXES_MAX: usize = 32;
const INDEXES_MAX: usize = 4096;

impl Schema {
    /// A body before version 3 has no `vectors`.
    pub(super) fn create_index(&mut self, ddl: &Ddl, vectors: bool) -> Result<Change, Error> {
        let Ddl::CreateIndex { keyspace, table: table_name, name, if_not_exists, column, target, class, options } = ddl
        else {
            return Err(Error::server("internal error: the statement does not create an index"));
        };
        let (id, count) =
            (TableId(self.next_table), self.tables().map(|(_, table)| table.indexes.len()).sum::<usize>());
        let of = self.keyspace_mut(keyspace)?;
        let table = of.tables.get(table_name).ok_or_else(|| unknown(keyspace, table_name))?;
        let exists = |message: String| {
            if *if_not_exists {
                Ok(Change::of(ChangeKind::Nothing, keyspace, table_name))
            } else {
                Err(invalid(message))
            }
        };
        if let Some(name) = name.as_ref().filter(|name| free_name(of, name) != **name) {
            return exists(format!("index {keyspace}.{name} exists already"));
        }
        let column = table.column(column).ok_or_else(|| invalid(format!("column {column} does not exist")))?;
        let target = target_of(table, column, *target, class.is_some(), vectors)?;
        check_options(column, target, options)?;
        let is_same = |index: &&Index| {
            (index.column, index.target, index.class.is_some()) == (column.id, target, class.is_some())
        };
        if let Some(index) = table.indexes.iter().find(is_same) {
            return exists(format!("index {keyspace}.{} covers the same values already", index.name));
        }
        if table.indexes.len() >= TABLE_INDEXES_MAX || count >= INDEXES_MAX {
            return Err(invalid(format!(
                "there can be {TABLE_INDEXES_MAX} indexes on a table and {INDEXES_MAX} in all; drop one first"
            )));
        }
        let name = name.clone().unwrap_or_else(|| free_name(of, &Index::default_name(table_name, &column.name)));
        let index = Index { id, name, column: column.id, target, class: class.clone(), options: options.clone() };
        if let Some(table) = of.tables.get_mut(table_name) {
            table.indexes.insert(table.indexes.partition_point(|other| other.name < index.name), index);
        }
        self.next_table += 1;
        Ok(Change::of(ChangeKind::Updated, keyspace, table_name))
    }

    /// Creates one of the indexes in the definition of a table that has just been created.
    pub(super) fn copy_index(&mut self, keyspace: &str, definition: &Table, index: &Index) -> Result<(), Error> {
        let column = index.column_in(definition);
        let column = column.ok_or_else(|| invalid(format!("index {} has no column", index.name)))?;
        let create = Ddl::CreateIndex {
            keyspace: keyspace.to_owned(),
            table: definition.name.clone(),
            name: Some(free_name(&self.keyspaces[keyspace], &index.name)),
            if_not_exists: false,
            column: column.name.clone(),
            // Only the index of a collection can name its target.
            target: column.ty.contained(false).is_some().then_some(index.target),
            class: index.class.clone(),
            options: index.options.clone(),
        };
        self.create_index(&create, true).map(drop)
    }

    pub(super) fn drop_index(
        &mut self,
        keyspace: &str,
        expected: Option<&str>,
        name: &str,
        if_exists: bool,
    ) -> Result<Change, Error> {
        if let Some(index) = self.keyspaces.get(keyspace).and_then(|of| of.unique_index(name)) {
            let name = index.name.clone();
            return self.change_view(keyspace, expected, &name, &super::ViewChange::Drop { if_exists });
        }
        let table = self.keyspaces.get_mut(keyspace).and_then(|of| {
            let table = of.index(name)?.0.name.clone();
            of.tables.get_mut(&table)
        });
        match table {
            Some(table) if expected.is_some_and(|expected| expected != table.name) => {
                Err(invalid(format!("index {keyspace}.{name} was created again by a concurrent statement")))
            }
            Some(table) => {
                table.indexes.retain(|index| index.name != name);
                Ok(Change::of(ChangeKind::Updated, keyspace, &table.name))
            }
            None if if_exists => Ok(Change::of(ChangeKind::Nothing, keyspace, "")),
            None => Err(invalid(format!("index {keyspace}.{name} does not exist"))),
        }
    }
}

impl Table {
    /// Gives new ids to the indexes that `is_stale` selects, so that replicas build them again.
    pub(super) fn renew_indexes(&mut self, next_id: &mut u32, is_stale: impl Fn(&Index) -> bool) {
        for index in self.indexes.iter_mut().filter(|index| is_stale(index)) {
            index.id = TableId(*next_id);
            *next_id += 1;
        }
    }

    /// Fails if the column at `position` has an index.
    pub(super) fn refuse_indexed(&self, position: usize, action: &str) -> Result<(), Error> {
        let column = &self.columns[position];
        match self.indexes.iter().find(|index| index.column == column.id) {
            Some(index) => {
                Err(invalid(format!("column {} cannot be {action}; drop its index {} first", column.name, index.name)))
            }
            None => Ok(()),
        }
    }
}

/// `base`, or else the first name with a number after it that no index of `keyspace` has.
pub(super) fn free_name(keyspace: &Keyspace, base: &str) -> String {
    let mut names = (0..).map(|number| if number == 0 { base.to_owned() } else { format!("{base}_{number}") });
    names.find(|name| keyspace.index(name).is_none() && keyspace.unique_index(name).is_none()).unwrap_or_default()
}

/// Checks that the options suit the column. A body before version 3 has only options that suit any.
fn check_options(column: &Column, target: IndexTarget, options: &BTreeMap<String, String>) -> Result<(), Error> {
    let indexed = match target {
        IndexTarget::Full => Some(&column.ty),
        IndexTarget::Entries => None,
        _ => column.ty.contained(target == IndexTarget::Keys),
    };
    if !Analyzer::of(options).is_exact() && !matches!(indexed, Some(Type::Text | Type::Ascii)) {
        return Err(invalid(format!(
            "case_sensitive, normalize and ascii need text, which column {} is not",
            column.name
        )));
    }
    match options.keys().find(|name| !Analyzer::is_option(name)) {
        Some(name) if !column.ty.is_float_vector() => {
            Err(invalid(format!("index option {name} needs a vector of floats, which column {} is not", column.name)))
        }
        _ => Ok(()),
    }
}

/// Checks that `column` can be indexed, and chooses the target if the statement names none.
fn target_of(
    table: &Table,
    column: &Column,
    target: Option<IndexTarget>,
    is_attached: bool,
    vectors: bool,
) -> Result<IndexTarget, Error> {
    let refuse = |why: &str| Err(invalid(format!("column {} cannot be indexed: {why}", column.name)));
    let (ty, is_collection) = (&column.ty, column.ty.contained(false).is_some());
    let is_vector = is_attached && matches!(ty.unfrozen(), Type::Vector(..));
    match target {
        _ if table.has_counters() => refuse("the table has counters"),
        _ if column.kind == ColumnKind::PartitionKey && table.partition_key().len() == 1 => {
            refuse("it is the whole partition key")
        }
        _ if ty.has_duration() => refuse("durations have no order"),
        _ if is_vector && !vectors => refuse("vector search is not supported"),
        _ if is_vector && !ty.is_float_vector() => refuse("vector search needs elements of type float"),
        _ if matches!(ty, Type::User(_)) => refuse("its user type is not frozen"),
        None if !is_collection => Ok(IndexTarget::Full),
        Some(target) if !is_collection => refuse(&format!("{}() needs a collection", target.name())),
        None if ty.is_open() => Ok(IndexTarget::Values),
        None => refuse("name the part of a frozen collection, as in FULL(column)"),
        Some(IndexTarget::Full) if ty.is_open() => refuse("full() needs a frozen collection"),
        Some(IndexTarget::Keys | IndexTarget::Entries) if ty.contained(true).is_none() => {
            refuse("keys() and entries() need a map")
        }
        Some(target) => Ok(target),
    }
}
