//! Resolves parsed DDL statements and checks their structure. Conflicts with the current schema are found at execution.

mod column;
mod comment;
mod copy;
mod index;
mod job;
mod keyspace;
pub mod types;
mod undo;
mod view;

pub use job::{check_job_name, job_rate};

use crate::ddl::{ColumnRules, Ddl, TableChange, TypeChange};
use crate::{COLUMNS_MAX, Column, ColumnKind, KEY_COLUMNS_MAX, Schema, Table, TransactionalMode, options};
use cql_syntax::ast::{
    AlterTable, AlterType, Alteration, ColumnDefinition, Constraint, CreateTable, CreateType, Name, PrimaryKey,
    StatementKind, TableName, TableOption, TypeAlteration, TypeName,
};
use cql_value::error::{At, Class, Error};
use cql_value::{Type, UserType};
use protocol::TableId;
use std::collections::{BTreeMap, BTreeSet};
use types::Resolver;

/// Checks the constraints of a column and returns the text that the schema stores for them.
///
/// The caller supplies it, because only the binder of statements can evaluate their literals.
pub type ConstraintText = fn(&Column, &[Constraint]) -> Result<String, Error>;

/// Resolves a DDL statement; returns `None` for any other statement.
pub fn ddl(
    kind: &StatementKind,
    schema: &Schema,
    keyspace: Option<&str>,
    stored_text: ConstraintText,
) -> Result<Option<Ddl>, Error> {
    let ddl = match kind {
        StatementKind::CreateKeyspace(create) => {
            check_name(&create.name, "keyspace", KEYSPACE_NAME_MAX, Class::Invalid)?;
            keyspace::create(create)?
        }
        StatementKind::AlterKeyspace(alter) => keyspace::alter(alter)?,
        StatementKind::DropKeyspace(drop) => {
            refuse_system(&drop.name.text, drop.name.at)?;
            Ddl::DropKeyspace { name: drop.name.text.clone(), if_exists: drop.if_exists }
        }
        StatementKind::CreateTable(create) => {
            let keyspace = keyspace_of(&create.table, keyspace)?;
            let table = table(create, schema, &keyspace, stored_text)?;
            Ddl::CreateTable { keyspace, if_not_exists: create.if_not_exists, table }
        }
        StatementKind::CopyTable(copy) => copy::table(copy, schema, keyspace)?,
        StatementKind::Comment(comment) => comment::resolve(comment, keyspace)?,
        StatementKind::DropTable(drop) => {
            let keyspace = keyspace_of(&drop.table, keyspace)?;
            Ddl::DropTable { keyspace, name: drop.table.name.text.clone(), if_exists: drop.if_exists }
        }
        StatementKind::AlterTable(alter) => alter_table(alter, schema, keyspace, stored_text)?,
        StatementKind::Truncate(table) => {
            let keyspace = keyspace_of(table, keyspace)?;
            Ddl::Truncate { keyspace, name: table.name.text.clone() }
        }
        StatementKind::CreateType(create) => create_type(create, schema, keyspace)?,
        StatementKind::DropType(drop) => {
            let keyspace = keyspace_of(&drop.table, keyspace)?;
            Ddl::DropType { keyspace, name: drop.table.name.text.clone(), if_exists: drop.if_exists }
        }
        StatementKind::AlterType(alter) => alter_type(alter, schema, keyspace)?,
        StatementKind::CreateIndex(create) => index::create(create, keyspace)?,
        StatementKind::CreateUniqueIndex(create) => view::unique_index(create, schema, keyspace)?,
        StatementKind::View(statement) => view::resolve(statement, schema, keyspace)?,
        StatementKind::DropIndex(drop) => index::drop(drop, schema, keyspace)?,
        StatementKind::Undo(statement) => undo::resolve(statement, keyspace)?,
        StatementKind::Job(statement) => job::existing(statement, schema, keyspace)?,
        _ => return Ok(None),
    };
    Ok(Some(ddl))
}

const SYSTEM: [&str; 5] = ["system", "system_schema", "system_auth", "system_traces", "system_virtual_schema"];

/// The longest keyspace name, in bytes.
const KEYSPACE_NAME_MAX: usize = 48;

/// The longest table name, in bytes.
pub(super) const TABLE_NAME_MAX: usize = 222;

/// The longest name of a column, type or field, in bytes: the native protocol cannot send a longer one.
const NAME_MAX: usize = u16::MAX as usize;

/// Whether `keyspace` is one of Cassandra's own, which a session may USE and no statement may change.
pub fn is_system(keyspace: &str) -> bool {
    SYSTEM.contains(&keyspace)
}

/// Fails if `keyspace` is one that no statement may change.
pub fn refuse_system(keyspace: &str, at: At) -> Result<(), Error> {
    if is_system(keyspace) {
        return Err(Error::new(Class::Unauthorized, at, format!("system keyspace {keyspace} cannot be modified")));
    }
    Ok(())
}

pub(super) fn keyspace_of(table: &TableName, current: Option<&str>) -> Result<String, Error> {
    let (keyspace, at) = match (&table.keyspace, current) {
        (Some(keyspace), _) => (keyspace.text.clone(), keyspace.at),
        (None, Some(keyspace)) => (keyspace.to_owned(), table.name.at),
        (None, None) => {
            let message = format!("no keyspace is in use; write keyspace.{} or USE one first", table.name.text);
            return Err(Error::invalid(table.name.at, message));
        }
    };
    refuse_system(&keyspace, at).map(|()| keyspace)
}

/// Checks the name of a keyspace or table; Cassandra reports the two with different error classes.
pub(super) fn check_name(name: &Name, what: &str, max: usize, class: Class) -> Result<(), Error> {
    if name.text.len() <= max && name.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(());
    }
    Err(Error::new(
        class,
        name.at,
        format!("a {what} name must consist of at most {max} letters, digits and underscores"),
    ))
}

fn bounded(name: &Name) -> Result<String, Error> {
    if name.text.len() > NAME_MAX {
        return Err(Error::invalid(name.at, format!("the name is longer than {NAME_MAX} bytes")));
    }
    Ok(name.text.clone())
}

fn check_distinct(options: &[TableOption]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    match options.iter().find(|option| !seen.insert(&option.name.text)) {
        Some(TableOption { name, .. }) => Err(Error::syntax(name.at, format!("option {} is given twice", name.text))),
        None => Ok(()),
    }
}

fn create_type(create: &CreateType, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&create.name, current)?;
    let mut types = Resolver::new(schema, &keyspace);
    // The first release allowed the name `duration`.
    if Type::named(&create.name.name.text).is_some_and(|ty| ty != Type::Duration) {
        let message = format!("{} is the name of a built-in type; choose another", create.name.name.text);
        return Err(Error::syntax(create.name.name.at, message));
    }
    let mut fields: Vec<(String, Type)> = Vec::with_capacity(create.fields.len());
    for (name, ty) in &create.fields {
        if fields.iter().any(|(known, _)| *known == name.text) {
            return Err(Error::invalid(name.at, format!("field {} is defined twice", name.text)));
        }
        fields.push(field(name, ty, &mut types)?);
    }
    let ty = UserType { keyspace, name: bounded(&create.name.name)?, fields };
    Ok(Ddl::CreateType { if_not_exists: create.if_not_exists, ty })
}

fn field(name: &Name, ty: &TypeName, types: &mut Resolver<'_>) -> Result<(String, Type), Error> {
    match types.resolve(ty)? {
        Type::Counter => Err(Error::invalid(name.at, format!("field {} cannot be a counter", name.text))),
        ty => Ok((bounded(name)?, ty)),
    }
}

fn alter_type(alter: &AlterType, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&alter.name, current)?;
    let change = match &alter.change {
        TypeAlteration::Add { if_not_exists, field: (name, ty) } => {
            let (name, ty) = field(name, ty, &mut Resolver::new(schema, &keyspace))?;
            TypeChange::Add { if_not_exists: *if_not_exists, name, ty }
        }
        TypeAlteration::Rename { if_exists, fields } => {
            let fields = fields.iter().map(|(from, to)| Ok((from.text.clone(), bounded(to)?)));
            TypeChange::Rename { if_exists: *if_exists, fields: fields.collect::<Result<_, Error>>()? }
        }
    };
    Ok(Ddl::AlterType { keyspace, name: alter.name.name.text.clone(), if_exists: alter.if_exists, change })
}

fn alter_table(
    alter: &AlterTable,
    schema: &Schema,
    current: Option<&str>,
    stored_text: ConstraintText,
) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&alter.table, current)?;
    let name = alter.table.name.text.clone();
    let change = match &alter.change {
        Alteration::RenameTo(to) => {
            check_name(to, "table", TABLE_NAME_MAX, Class::Config)?;
            return Ok(Ddl::RenameTable { keyspace, name, if_exists: alter.if_exists, to: to.text.clone() });
        }
        Alteration::Column(column, alteration) => match schema.table(&keyspace, &name) {
            Some(table) => column::change((schema, &keyspace, table), column, alteration, stored_text)?,
            // This changes nothing, even if the table is created meanwhile.
            None if alter.if_exists => TableChange::With { mode: None, options: BTreeMap::new() },
            None => return Err(Error::missing(alter.table.name.at, format!("table {keyspace}.{name} does not exist"))),
        },
        Alteration::Add { if_not_exists, columns, .. } => {
            let no_key = PrimaryKey { partition: Vec::new(), clustering: Vec::new() };
            if let Some(column) = columns.iter().find(|column| column.is_primary_key) {
                let message =
                    format!("cannot add column {}: the primary key of a table cannot change", column.name.text);
                return Err(Error::syntax(column.name.at, message));
            }
            let mut types = Resolver::new(schema, &keyspace);
            let added = columns.iter().map(|definition| column(definition, 0, &no_key, &mut types));
            let added: Vec<Column> = added.collect::<Result<_, _>>()?;
            if let Some(table) = schema.table(&keyspace, &alter.table.name.text) {
                for (column, given) in added.iter().zip(columns) {
                    table.check_added_again(column).map_err(|why| Error::invalid(given.name.at, why))?;
                }
            }
            let checks = added.iter().zip(columns).map(|(column, given)| stored_text(column, &given.constraints));
            let checks: Vec<String> = checks.collect::<Result<_, _>>()?;
            let defaults =
                added.iter().zip(columns).map(|(of, given)| column::default_text(of, given.default.as_ref()));
            let mut rules = ColumnRules { defaults: defaults.collect::<Result<_, _>>()?, fills_at: None };
            if rules.defaults.iter().all(String::is_empty) {
                rules.defaults.clear();
            }
            if checks.iter().all(String::is_empty) && rules.defaults.is_empty() {
                TableChange::Add { if_not_exists: *if_not_exists, columns: added }
            } else {
                TableChange::AddChecked { if_not_exists: *if_not_exists, columns: added, checks, rules }
            }
        }
        Alteration::Check { if_exists, column, constraints, .. } => {
            let known = schema.table(&keyspace, &alter.table.name.text).and_then(|table| table.column(&column.text));
            TableChange::Check {
                if_exists: *if_exists,
                column: column.text.clone(),
                ty: known.map(|known| known.ty.clone()),
                text: known.map_or(Ok(String::new()), |known| stored_text(known, constraints))?,
                checks_rows: false,
            }
        }
        Alteration::Drop { if_exists, columns, .. } => {
            let mut seen = BTreeSet::new();
            let names = columns.iter().map(|name| &name.text).filter(|name| seen.insert(*name)).cloned().collect();
            if *if_exists { TableChange::DropIfExists(names) } else { TableChange::Drop(names) }
        }
        Alteration::Rename { if_exists, columns } => {
            let kind_of = |column: &Name| Some(schema.table(&keyspace, &name)?.column(&column.text)?.kind);
            if let Some((from, _)) = columns.iter().find(|(from, _)| kind_of(from) >= Some(ColumnKind::Static)) {
                let message = format!("column {} is not part of the primary key; write RENAME COLUMN", from.text);
                return Err(Error::invalid(from.at, message));
            }
            let names = columns.iter().map(|(from, to)| Ok((from.text.clone(), bounded(to)?)));
            let names = names.collect::<Result<_, Error>>()?;
            if *if_exists { TableChange::RenameIfExists(names) } else { TableChange::Rename(names) }
        }
        Alteration::With(options) => {
            let (mode, options) = table_options(options)?;
            if options.contains_key("id") {
                return Err(Error::config(alter.table.name.at, "the id of a table cannot be changed"));
            }
            TableChange::With { mode, options }
        }
    };
    Ok(Ddl::AlterTable { keyspace, name, if_exists: alter.if_exists, change })
}

fn table(create: &CreateTable, schema: &Schema, keyspace: &str, stored_text: ConstraintText) -> Result<Table, Error> {
    let name = &create.table.name;
    check_name(name, "table", TABLE_NAME_MAX, Class::Config)?;
    if create.columns.len() > COLUMNS_MAX {
        return Err(Error::invalid(name.at, format!("a table cannot have more than {COLUMNS_MAX} columns")));
    }
    let key = primary_key(create)?;
    let mut types = Resolver::new(schema, keyspace);
    let mut columns = Vec::with_capacity(create.columns.len());
    for definition in &create.columns {
        columns.push((position(definition, &key), column(definition, columns.len() as u16, &key, &mut types)?));
    }
    columns.sort_by(|(left, one), (right, other)| (one.kind, left, &one.name).cmp(&(other.kind, right, &other.name)));
    let mut columns: Vec<Column> = columns.into_iter().map(|(_, column)| column).collect();
    clustering_order(&create.clustering_order, &key, &mut columns)?;
    let (mode, options) = table_options(&create.options)?;
    // A table with counters is transactional in either mode, and is stored as in the first release.
    let has_counters = columns.iter().any(|column| column.ty == Type::Counter);
    let mode = if has_counters { TransactionalMode::Off } else { mode.unwrap_or(TransactionalMode::Full) };
    check_columns(&columns, &create.table.name)?;
    let next_column = columns.len() as u16;
    let id = TableId::default();
    let name = name.text.clone();
    let mut table = Table { id, name, columns, next_column, transactional_mode: mode, options, indexes: Vec::new() };
    for position in 0..table.columns.len() {
        let column = &table.columns[position];
        let (id, given) = (column.id, &create.columns[usize::from(column.id)]);
        let checks = stored_text(column, &given.constraints)?;
        let default = column::default_text(column, given.default.as_ref())?;
        table.set_checks(id, &checks);
        table.set_default(id, &default);
    }
    Ok(table)
}

/// Returns the primary key, declared inline or in a clause, after checking that its columns exist and are distinct.
fn primary_key(create: &CreateTable) -> Result<PrimaryKey, Error> {
    let mut names: Vec<&str> = Vec::with_capacity(create.columns.len());
    for column in &create.columns {
        if names.contains(&&*column.name.text) {
            return Err(Error::invalid(column.name.at, format!("column {} is defined twice", column.name.text)));
        }
        names.push(&column.name.text);
    }
    let mut inline = create.columns.iter().filter(|column| column.is_primary_key);
    let key = match (&create.primary_key, inline.next(), inline.next()) {
        (Some(key), None, _) => key.clone(),
        (None, Some(column), None) => PrimaryKey { partition: vec![column.name.clone()], clustering: vec![] },
        (None, None, _) => {
            let table = &create.table.name;
            return Err(Error::invalid(table.at, format!("table {} has no PRIMARY KEY", table.text)));
        }
        (_, Some(column), _) => return Err(Error::invalid(column.name.at, "PRIMARY KEY is given twice")),
    };
    let mut seen: Vec<&str> = Vec::new();
    for column in key.partition.iter().chain(&key.clustering) {
        if !names.contains(&&*column.text) {
            return Err(Error::invalid(column.at, format!("the primary key names the unknown column {}", column.text)));
        }
        if seen.contains(&&*column.text) {
            return Err(Error::invalid(column.at, format!("the primary key names column {} twice", column.text)));
        }
        seen.push(&column.text);
    }
    if key.partition.len() > KEY_COLUMNS_MAX || key.clustering.len() > KEY_COLUMNS_MAX {
        return Err(Error::invalid(
            create.table.name.at,
            format!("a partition or clustering key cannot have more than {KEY_COLUMNS_MAX} columns"),
        ));
    }
    Ok(key)
}

fn index_in(names: &[Name], name: &Name) -> Option<usize> {
    names.iter().position(|known| known.text == name.text)
}

/// The index of a column in the partition key or clustering key; zero for other columns.
fn position(definition: &ColumnDefinition, key: &PrimaryKey) -> usize {
    index_in(&key.partition, &definition.name).or(index_in(&key.clustering, &definition.name)).unwrap_or_default()
}

/// Checks key types, static columns and counters against the table as a whole.
fn check_columns(columns: &[Column], table: &Name) -> Result<(), Error> {
    let is_key = |column: &&Column| matches!(column.kind, ColumnKind::PartitionKey | ColumnKind::Clustering);
    let unfit = |column: &&Column| column.ty.is_open() || column.ty == Type::Counter || column.ty.has_duration();
    if let Some(column) = columns.iter().filter(is_key).find(unfit) {
        let message = format!("column {} of type {} cannot be part of a key", column.name, column.ty.cql_name());
        return Err(Error::invalid(table.at, message));
    }
    let has_clustering = columns.iter().any(|column| column.kind == ColumnKind::Clustering);
    if let Some(column) = columns.iter().find(|column| column.kind == ColumnKind::Static && !has_clustering) {
        let message = format!("column {} cannot be static: there are no clustering columns", column.name);
        return Err(Error::invalid(table.at, message));
    }
    let (counters, others) = columns
        .iter()
        .filter(|column| !is_key(column))
        .partition::<Vec<&Column>, _>(|column| column.ty == Type::Counter);
    if !counters.is_empty() && !others.is_empty() {
        return Err(Error::invalid(
            table.at,
            "a table cannot mix counter and non-counter columns outside its primary key",
        ));
    }
    Ok(())
}

fn column(definition: &ColumnDefinition, id: u16, key: &PrimaryKey, types: &mut Resolver<'_>) -> Result<Column, Error> {
    let ty = types.resolve(&definition.type_name)?;
    let is_key = index_in(&key.partition, &definition.name).or(index_in(&key.clustering, &definition.name)).is_some();
    if definition.is_static && is_key {
        let message = format!("column {} is in the primary key and cannot be static", definition.name.text);
        return Err(Error::invalid(definition.name.at, message));
    }
    let kind = if definition.is_static {
        ColumnKind::Static
    } else if index_in(&key.partition, &definition.name).is_some() {
        ColumnKind::PartitionKey
    } else if index_in(&key.clustering, &definition.name).is_some() {
        ColumnKind::Clustering
    } else {
        ColumnKind::Regular
    };
    Ok(Column { id, name: bounded(&definition.name)?, ty, kind, descending: false })
}

fn clustering_order(order: &[(Name, bool)], key: &PrimaryKey, columns: &mut [Column]) -> Result<(), Error> {
    let is_prefix = order.len() <= key.clustering.len()
        && order.iter().zip(&key.clustering).all(|((ordered, _), column)| ordered.text == column.text);
    if !is_prefix {
        let message = "CLUSTERING ORDER BY must list clustering columns in primary key order, starting with the first";
        return Err(Error::invalid(order[0].0.at, message));
    }
    for ((_, descending), column) in order.iter().zip(columns.iter_mut().skip(key.partition.len())) {
        column.descending = *descending;
    }
    Ok(())
}

/// Splits a WITH clause into the mode and the text of the other options, which is validated at bind time.
fn table_options(given: &[TableOption]) -> Result<(Option<TransactionalMode>, BTreeMap<String, String>), Error> {
    check_distinct(given)?;
    let (mut mode, mut stored) = (None, BTreeMap::new());
    for option in given {
        let (value, at) = (option.value.to_string(), option.name.at);
        match &*option.name.text {
            "transactional_mode" => mode = Some(transactional_mode(&value, at)?),
            "transactional_migration_from" if value.eq_ignore_ascii_case("none") => {}
            "transactional_migration_from" => {
                return Err(Error::config(at, "transactional_migration_from can only be 'none'"));
            }
            "hardened" if value.eq_ignore_ascii_case("false") => {}
            "hardened" | "hardened_options" => {
                let message = "the administrator signs the definition of a hardened table; \
                               run this statement with `accordd hardened ddl`";
                return Err(Error::invalid(at, message));
            }
            name if options::is_known(name) => {
                stored.insert(name.to_owned(), value);
            }
            name => return Err(Error::syntax(at, format!("unknown table option {name}"))),
        }
    }
    Ok((mode, stored))
}

fn transactional_mode(value: &str, at: At) -> Result<TransactionalMode, Error> {
    match &*value.to_ascii_lowercase() {
        "off" => Ok(TransactionalMode::Off),
        // Cassandra's 'mixed_reads' promises less than 'full'.
        "full" | "mixed_reads" => Ok(TransactionalMode::Full),
        _ => {
            Err(Error::config(at, format!("transactional_mode must be 'full', 'mixed_reads' or 'off', not '{value}'")))
        }
    }
}
