//! Resolves CREATE TABLE … LIKE into a CREATE TABLE with the definition that the coordinator knows of the source.

use super::{TABLE_NAME_MAX, check_name, keyspace_of, table_options};
use crate::ddl::Ddl;
use crate::{Column, Index, Schema, Setting, Storage, Table, TransactionalMode, options};
use cql_syntax::ast::CopyTable;
use cql_value::Type;
use cql_value::error::{At, Class, Error};
use protocol::TableId;
use std::collections::BTreeMap;

pub(super) fn table(copy: &CopyTable, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&copy.table, current)?;
    let name = &copy.table.name;
    check_name(name, "table", TABLE_NAME_MAX, Class::Config)?;
    let source = source_of(copy, schema, current)?;
    let (mode, given) = table_options(&copy.options)?;
    let mut options = copied_options(source);
    // It is about the rows, which the copy does not get.
    options.remove(options::IMPORT_FINISHED);
    options.extend(given);
    let mut table = Table {
        id: TableId::default(),
        name: name.text.clone(),
        columns: Vec::new(),
        next_column: 0,
        // A table with counters is transactional in either mode, and is stored as in the first release.
        transactional_mode: if source.has_counters() { TransactionalMode::Off } else { mode.unwrap_or(source.mode()) },
        options,
        indexes: Vec::new(),
    };
    // The copy has had no dropped columns, so its ids have no gaps.
    for column in &source.columns {
        let id = table.next_column;
        table.next_column += 1;
        let ty = in_keyspace(&column.ty, &keyspace);
        // A table that exists stays as it is, so the types need not fit it.
        if schema.table(&keyspace, &name.text).is_none() {
            check_types(&ty, schema, name.at)?;
        }
        table.columns.push(Column { id, ty, ..column.clone() });
        table.set_checks(id, &source.check_text(column).unwrap_or_default());
        table.set_default(id, source.default_text(column).unwrap_or_default());
        table.set_column_comment(id, source.column_comment(column).filter(|_| copy.with_comments));
        for index in source.indexes.iter().filter(|index| copy.with_indexes && index.column == column.id) {
            let is_generated = index.name.starts_with(&Index::default_name(&source.name, &column.name));
            let name = if is_generated { Index::default_name(&table.name, &column.name) } else { index.name.clone() };
            table.indexes.push(Index { id: TableId::default(), name, column: id, ..index.clone() });
        }
    }
    Ok(Ddl::CreateTable { keyspace, if_not_exists: copy.if_not_exists, table })
}

fn source_of<'s>(copy: &CopyTable, schema: &'s Schema, current: Option<&str>) -> Result<&'s Table, Error> {
    let name = &copy.source.name;
    let keyspace = match &copy.source.keyspace {
        Some(keyspace) if cql_value::keyword::is_system_keyspace(&keyspace.text) => {
            return Err(Error::invalid(keyspace.at, "LIKE cannot copy a system table"));
        }
        _ => keyspace_of(&copy.source, current)?,
    };
    let missing = || Error::missing(name.at, format!("table {keyspace}.{} does not exist", name.text));
    let source = schema.table(&keyspace, &name.text).ok_or_else(missing)?;
    if source.view().is_some() {
        return Err(Error::invalid(name.at, "LIKE cannot copy a materialized view"));
    }
    if copy.with_indexes && schema.keyspaces[&keyspace].views_of(source).any(|(_, view)| view.is_unique()) {
        let message = "LIKE cannot copy a unique index; remove WITH INDEXES, and create the indexes afterwards";
        return Err(Error::invalid(name.at, message));
    }
    if source.storage() == Storage::Hardened {
        let message = format!(
            "LIKE cannot copy the hardened table {}; run the statement that DESCRIBE prints with `accordd hardened ddl`",
            name.text
        );
        return Err(Error::invalid(name.at, message));
    }
    Ok(source)
}

/// The options that statements have given to `source`. Each has the value that DESCRIBE shows, because an earlier
/// release may have stored a text that a statement cannot have now.
fn copied_options(source: &Table) -> BTreeMap<String, String> {
    let mut copied = BTreeMap::new();
    for (name, text) in &source.options {
        let text = match options::parse(name, text) {
            _ if name == "id" => continue,
            Ok(map @ Setting::Map(_)) => map.to_string(),
            Ok(_) => text.clone(),
            Err(_) => continue,
        };
        if options::parse(name, &text).is_ok() {
            copied.insert(name.clone(), text);
        }
    }
    copied
}

/// `ty` with each user type replaced by an equal one of `keyspace`.
fn in_keyspace(ty: &Type, keyspace: &str) -> Type {
    let inner = |ty: &Type| in_keyspace(ty, keyspace);
    match ty {
        Type::User(user) => {
            let mut user = (**user).clone();
            keyspace.clone_into(&mut user.keyspace);
            for (_, field) in &mut user.fields {
                *field = inner(field);
            }
            Type::User(user.into())
        }
        Type::List(of) => Type::List(Box::new(inner(of))),
        Type::Set(of) => Type::Set(Box::new(inner(of))),
        Type::Map(of) => Type::Map(Box::new((inner(&of.0), inner(&of.1)))),
        Type::Tuple(of) => Type::Tuple(of.iter().map(inner).collect()),
        Type::Frozen(of) => Type::Frozen(Box::new(inner(of))),
        Type::Vector(of, dimension) => Type::Vector(Box::new(inner(of)), *dimension),
        scalar => scalar.clone(),
    }
}

/// Fails unless `schema` defines the user types in `ty` as they are there.
fn check_types(ty: &Type, schema: &Schema, at: At) -> Result<(), Error> {
    for user in ty.named_user_types() {
        let problem = match schema.user_type(&user.keyspace, &user.name) {
            Some(known) if known == user => continue,
            Some(_) => "has other fields than the type of the source",
            None => "does not exist; create it like the type of the source",
        };
        return Err(Error::missing(at, format!("type {}.{} {problem}", user.keyspace, user.name)));
    }
    Ok(())
}
