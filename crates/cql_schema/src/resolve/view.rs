//! Resolves the statements on materialized views, and CREATE UNIQUE INDEX.

use super::{TABLE_NAME_MAX, check_columns, check_name, clustering_order, keyspace_of, table_options};
use crate::ddl::{Ddl, ViewChange};
use crate::unique::{ALLOWS_EXPIRY, EXPIRY_OPTION};
use crate::view::{ALL_COLUMNS, BASE, UNIQUE, UNIQUE_COLUMNS, VERSION_5, WHERE, index_table_name};
use crate::{Build, Column, ColumnKind, Index, Schema, Setting, Storage, Table, TransactionalMode, feed, options};
use cql_syntax::ast::{
    CreateUniqueIndex, CreateView, Name, PrimaryKey, Relation, RelationTest, TableOption, ViewStatement,
};
use cql_syntax::print::Where;
use cql_value::error::{At, Class, Error};
use cql_value::{Analyzer, Type, quote_name};
use protocol::TableId;
use std::collections::BTreeMap;

/// The longest WHERE clause. Every write to the base carries its values.
const WHERE_MAX: usize = 16 << 10;
/// The most columns of a unique index.
const INDEXED_MAX: usize = 32;

pub(super) fn resolve(statement: &ViewStatement, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let (view, change) = match statement {
        ViewStatement::Create(create) => return materialized(create, schema, current),
        ViewStatement::Alter(view, given) => {
            if let Some(id) = given.iter().find(|option| option.name.text == "id") {
                return Err(Error::config(id.name.at, "the id of a view cannot be changed"));
            }
            (view, ViewChange::Alter { if_exists: view.if_exists, options: view_options(given, view.table.name.at)? })
        }
        ViewStatement::Drop(view) => (view, ViewChange::Drop { if_exists: view.if_exists }),
    };
    check_name(&view.table.name, "view", TABLE_NAME_MAX, Class::Invalid)?;
    let keyspace = keyspace_of(&view.table, current)?;
    let name = view.table.name.text.clone();
    let base = schema.table(&keyspace, &name).and_then(Table::view).map(|view| view.base.to_owned());
    Ok(Ddl::View { keyspace, base, name, change })
}

fn view_options(given: &[TableOption], at: At) -> Result<BTreeMap<String, String>, Error> {
    let (_, options) = table_options(given)?;
    if let Some(seconds) = options.get(options::DEFAULT_TTL)
        && options::parse(options::DEFAULT_TTL, seconds)? != Setting::Int(0)
    {
        return Err(Error::invalid(
            at,
            "the rows of a view expire with those of its base; set default_time_to_live there",
        ));
    }
    if feed::asks_for_feed(&options) {
        return Err(Error::invalid(at, "a view cannot have a feed; set cdc on its base table"));
    }
    if options.contains_key(options::STRICT) {
        return Err(Error::invalid(at, "a view is as strict as its base table; set strict there"));
    }
    if options.contains_key(options::LOCAL_READS) {
        return Err(Error::invalid(at, "a view has the local reads of its base table; set local_reads there"));
    }
    Ok(options)
}

/// The table called `name`, if it can have `what`.
fn base_of<'s>(schema: &'s Schema, keyspace: &str, name: &Name, what: &str) -> Result<&'s Table, Error> {
    let shown = format!("{}.{}", quote_name(keyspace), quote_name(&name.text));
    let base = schema.table(keyspace, &name.text).filter(|base| !base.is_hidden());
    let base = base.ok_or_else(|| Error::missing(name.at, format!("table {shown} does not exist")))?;
    let why = match base.storage() {
        Storage::Hardened => "it is hardened".to_owned(),
        Storage::Quorum if base.mode_change().is_some() => {
            "it is still changing its mode; accord.mode_changes shows the progress".to_owned()
        }
        Storage::Quorum => format!("it is not transactional; run ALTER TABLE {shown} WITH transactional_mode = 'full'"),
        Storage::Accord if base.has_counters() => "it has counters".to_owned(),
        Storage::Accord if base.view().is_some() => "it is a view".to_owned(),
        Storage::Accord => return Ok(base),
    };
    Err(Error::invalid(name.at, format!("{shown} cannot have {what}, because {why}")))
}

fn unknown_column(base: &Table, name: &Name) -> Error {
    Error::missing(name.at, format!("unknown column {} in table {}", name.text, base.name))
}

fn column_of<'t>(base: &'t Table, name: &Name) -> Result<&'t Column, Error> {
    match base.column(&name.text) {
        None => Err(unknown_column(base, name)),
        Some(column) if column.kind == ColumnKind::Static => {
            Err(Error::invalid(name.at, format!("static column {} cannot be in a view or unique index", name.text)))
        }
        Some(column) => Ok(column),
    }
}

fn table_of(name: String, base: &Table, columns: Vec<Column>, mut options: BTreeMap<String, String>) -> Table {
    options.insert(BASE.to_owned(), base.name.clone());
    let next_column = columns.iter().map(|column| column.id + 1).max().unwrap_or_default();
    let transactional_mode = TransactionalMode::Full;
    Table { id: TableId::default(), name, columns, next_column, transactional_mode, options, indexes: Vec::new() }
}

fn creation(keyspace: String, base: &Table, view: Table, if_not_exists: bool, may_rename: bool) -> Ddl {
    let name = view.name.clone();
    let change = ViewChange::Create { if_not_exists, view, may_rename, base_columns: base.columns.clone() };
    Ddl::View { keyspace, base: Some(base.name.clone()), name, change }
}

fn materialized(create: &CreateView, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let name = &create.view.table.name;
    let keyspace = keyspace_of(&create.view.table, current)?;
    if create.base.keyspace.as_ref().is_some_and(|other| other.text != keyspace) {
        return Err(Error::invalid(name.at, "a view must be in the keyspace of its base table"));
    }
    check_name(name, "view", TABLE_NAME_MAX, Class::Config)?;
    let base = base_of(schema, &keyspace, &create.base.name, "a materialized view")?;
    // An application that replays its schema must still start after a change of the base, such as a renamed column.
    let existing = schema.table(&keyspace, &name.text).filter(|table| {
        table.view().is_some_and(|view| view.base == base.name) && !matches!(table.build(), Build::Failed(_))
    });
    let view = match (definition(create, base), existing) {
        (Err(_), Some(existing)) => existing.clone(),
        (view, _) => view?,
    };
    Ok(creation(keyspace, base, view, create.view.if_not_exists, false))
}

fn definition(create: &CreateView, base: &Table) -> Result<Table, Error> {
    let name = &create.view.table.name;
    let key = create.view.primary_key.as_ref().ok_or_else(|| Error::invalid(name.at, "a view needs a PRIMARY KEY"))?;
    let mut columns = key_columns(base, key, name.at)?;
    let mut needs_v5 = columns.len() > base.partition_key().len() + base.clustering().len() + 1;
    for relation in &create.relations {
        needs_v5 |= check_relation(base, relation, relation.test == RelationTest::NotNull)?;
    }
    check_key_restricted(&columns, &create.relations, name.at)?;
    clustering_order(&create.view.clustering_order, key, &mut columns)?;
    let all = Vec::from_iter(base.columns.iter().map(|column| Name { text: column.name.clone(), at: name.at }));
    let selected = create.columns.as_ref().unwrap_or(&all).iter().map(|name| column_of(base, name));
    let selected = selected.collect::<Result<Vec<_>, _>>()?;
    for column in base.columns.iter().filter(|column| selected.contains(column)) {
        if columns.iter().all(|key| key.id != column.id) {
            columns.push(column.clone());
        }
    }
    check_columns(&columns, name)?;
    let mut options = view_options(&create.view.options, name.at)?;
    options.insert(
        WHERE.to_owned(),
        where_text(&create.relations, &columns[..key.partition.len() + key.clustering.len()], name.at)?,
    );
    if needs_v5 {
        options.insert(VERSION_5.to_owned(), String::new());
    }
    if create.columns.is_none() {
        options.insert(ALL_COLUMNS.to_owned(), "true".to_owned());
    }
    Ok(table_of(name.text.clone(), base, columns, options))
}

/// The primary key of a view has that of its base, so no two rows of the base share a row of the view.
fn key_columns(base: &Table, key: &PrimaryKey, at: At) -> Result<Vec<Column>, Error> {
    let mut columns = Vec::<Column>::new();
    for name in key.partition.iter().chain(&key.clustering) {
        let column = column_of(base, name)?;
        if columns.iter().any(|known| known.id == column.id) {
            return Err(Error::invalid(name.at, format!("the primary key names column {} twice", name.text)));
        }
        let is_clustering = columns.len() >= key.partition.len();
        let kind = if is_clustering { ColumnKind::Clustering } else { ColumnKind::PartitionKey };
        columns.push(Column { kind, descending: is_clustering && column.descending, ..column.clone() });
    }
    let base_key = &base.columns[..base.partition_key().len() + base.clustering().len()];
    if let Some(missing) = base_key.iter().find(|column| columns.iter().all(|own| own.id != column.id)) {
        let message = format!("the primary key of a view needs that of its base table; add column {}", missing.name);
        return Err(Error::invalid(at, message));
    }
    Ok(columns)
}

/// Checks the columns of a restriction, and returns whether it needs a filter of version 5 DDL.
fn check_relation(base: &Table, relation: &Relation, is_ignored: bool) -> Result<bool, Error> {
    let mut needs_v5 = false;
    for name in relation.columns() {
        let column = base.column(&name.text).ok_or_else(|| unknown_column(base, name))?;
        let refuse = |why: &str| Err(Error::invalid(name.at, format!("column {} {why}", name.text)));
        // The other tests could become true when an element expires.
        let suits_elements = matches!(relation.test, RelationTest::Contains { is_negated: false, .. })
            || relation.null_test().is_some() && !is_ignored;
        if column.ty.is_open() && !suits_elements {
            return refuse("is not frozen, so WHERE can test it only with CONTAINS, IS NULL or != NULL");
        }
        match column.kind {
            _ if is_ignored => {}
            ColumnKind::Static => return refuse("is static, so it cannot filter a view or unique index"),
            ColumnKind::Regular => needs_v5 = true,
            _ if relation.test == RelationTest::IsNull => return refuse("is in the primary key, and is never null"),
            _ => needs_v5 |= relation.null_test().is_some() || matches!(relation.test, RelationTest::Contains { .. }),
        }
    }
    Ok(needs_v5)
}

/// The stored WHERE clause of a view or unique index with this `key`.
fn where_text(relations: &[Relation], key: &[Column], at: At) -> Result<String, Error> {
    for Relation { column, test } in relations {
        if *test == RelationTest::IsNull && key.iter().any(|own| own.name == column.text) {
            let message =
                format!("no row can pass {} IS NULL, because a key needs a value in that column", column.text);
            return Err(Error::invalid(column.at, message));
        }
    }
    let text = Where(relations).to_string();
    if text.len() > WHERE_MAX {
        return Err(Error::invalid(at, format!("the WHERE clause of a view or index can have {WHERE_MAX} bytes")));
    }
    Ok(text)
}

fn check_key_restricted(key: &[Column], relations: &[Relation], at: At) -> Result<(), Error> {
    let restricted = Vec::from_iter(relations.iter().flat_map(Relation::columns).map(|name| &name.text));
    match key.iter().find(|column| !restricted.contains(&&column.name)) {
        Some(Column { name, .. }) => {
            Err(Error::invalid(at, format!("key column {name} needs a restriction; add {name} IS NOT NULL to WHERE")))
        }
        None => Ok(()),
    }
}

/// The analyzer that the OPTIONS of a unique index ask for.
fn analyzer_of(create: &CreateUniqueIndex) -> Result<Analyzer, Error> {
    let at = create.table.name.at;
    for (name, value) in &create.options {
        let is_known = Analyzer::is_option(name) || name == EXPIRY_OPTION;
        if !is_known || !matches!(&*value.to_ascii_lowercase(), "true" | "false") {
            let message = "a unique index takes only the options case_sensitive, normalize, ascii and allow_expiry, \
                           each 'true' or 'false'";
            return Err(Error::invalid(at, message));
        }
    }
    if create.columns.len() > 1 && create.options.iter().any(|(name, _)| name != EXPIRY_OPTION) {
        let message = "a unique index on several columns takes no OPTIONS for text; write lower(column) to ignore case";
        return Err(Error::invalid(at, message));
    }
    Ok(Analyzer::of(&create.options.iter().cloned().collect()))
}

/// The options that store a [`crate::UniqueIndex`].
fn index_definition(create: &CreateUniqueIndex, base: &Table) -> Result<BTreeMap<String, String>, Error> {
    let at = create.table.name.at;
    if !(1..=INDEXED_MAX).contains(&create.columns.len()) {
        return Err(Error::invalid(at, format!("a unique index can have {INDEXED_MAX} columns")));
    }
    let of_options = analyzer_of(create)?;
    let mut indexed = Vec::new();
    let mut texts = Vec::new();
    for (name, is_lower) in &create.columns {
        let column = column_of(base, name)?;
        let refuse = |why: &str| Err(Error::invalid(name.at, format!("a unique index on {} {why}", column.name)));
        if column.ty.is_open() || column.ty.has_duration() {
            return refuse(&format!("is not possible, because type {} cannot be part of a key", column.ty.cql_name()));
        }
        if indexed.contains(column) {
            return refuse("cannot name that column twice");
        }
        let flags = of_options.0 | if *is_lower { crate::unique::lower_case().0 } else { 0 };
        if flags != 0 && !matches!(column.ty, Type::Text | Type::Ascii) {
            return refuse("takes neither lower() nor OPTIONS, because that column has no text");
        }
        texts.push(if flags == 0 { column.id.to_string() } else { format!("{}:{flags}", column.id) });
        indexed.push(column.clone());
    }
    let mut options = BTreeMap::from([(UNIQUE.to_owned(), indexed[0].id.to_string())]);
    if texts.join(" ") != options[UNIQUE] {
        options.insert(UNIQUE_COLUMNS.to_owned(), texts.join(" "));
    }
    for relation in &create.relations {
        check_relation(base, relation, false)?;
    }
    if !create.relations.is_empty() {
        options.insert(WHERE.to_owned(), where_text(&create.relations, &indexed, at)?);
    }
    if options.len() > 1 {
        options.insert(VERSION_5.to_owned(), String::new());
    }
    if create.options.iter().any(|(name, value)| name == EXPIRY_OPTION && value.eq_ignore_ascii_case("true")) {
        options.insert(ALLOWS_EXPIRY.to_owned(), String::new());
    }
    Ok(options)
}

pub(super) fn unique_index(create: &CreateUniqueIndex, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&create.table, current)?;
    if let Some(name) = &create.name {
        check_name(name, "unique index", TABLE_NAME_MAX, Class::Config)?;
    }
    let base = base_of(schema, &keyspace, &create.table.name, "a unique index")?;
    let options = index_definition(create, base)?;
    let of = |id: u16, ty, kind| Column { id, name: format!("k{id:03}"), ty, kind, descending: false };
    let mut columns = vec![of(0, Type::Blob, ColumnKind::PartitionKey)];
    for (id, key) in (1..).zip(base.partition_key().iter().chain(base.clustering())) {
        columns.push(of(id, key.ty.clone(), ColumnKind::Regular));
    }
    let indexed = Vec::from_iter(create.columns.iter().map(|(name, _)| &*name.text)).join("_");
    let name = create.name.as_ref().map_or_else(|| Index::default_name(&base.name, &indexed), |name| name.text.clone());
    let view = table_of(index_table_name(&name), base, columns, options);
    Ok(creation(keyspace, base, view, create.if_not_exists, create.name.is_none()))
}
