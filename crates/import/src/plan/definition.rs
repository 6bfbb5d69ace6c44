//! Turns a catalog's entries into statements, and tries them on a schema in memory with the code that a node runs.
//!
//! Text from a catalog reaches the target only as the printed form of one parsed statement.

use crate::catalog::{Table, map_literal, quoted, split_unquoted};
use cql_txn::ast::{CreateTable, Statement, StatementKind};
use cql_txn::{Action, Schema, quote_text};
use std::collections::BTreeMap;

/// The text of a statement.
pub(super) fn printed(kind: &StatementKind) -> String {
    Statement { kind: kind.clone(), markers: Vec::new() }.to_string()
}

pub(super) fn parse(text: &str) -> Result<StatementKind, String> {
    cql_txn::parse(text).map(|statement| statement.kind).map_err(|error| error.message)
}

/// `schema` after the statement, or the reason why a node would refuse it.
pub(super) fn applied(schema: &Schema, kind: &StatementKind) -> Result<Schema, String> {
    let statement = Statement { kind: kind.clone(), markers: Vec::new() };
    let prepared = cql_txn::prepare(&statement, schema, None).map_err(|error| error.message)?;
    // Binding validates the options.
    prepared.bind(&[], schema).map_err(|error| error.message)?;
    let Action::Ddl(ddl) = prepared.action() else { return Err("it is not a schema statement".to_owned()) };
    cql_txn::apply_ddl(schema, ddl).map(|(schema, _)| schema).map_err(|error| error.message)
}

/// Replication depends on the target's nodes, and is decided elsewhere.
pub(super) fn with_keyspace(schema: &Schema, name: &str) -> Result<Schema, String> {
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}";
    applied(schema, &parse(&format!("CREATE KEYSPACE {} WITH replication = {replication}", quoted(name)))?)
}

/// Adds user types to `schema`, each after those that it contains. One that `existing` defines otherwise is left out.
/// Returns the statement or the obstacle for each, in the order of creation.
pub(super) fn add_types<'t>(
    schema: &mut Schema,
    existing: &Schema,
    keyspace: &str,
    types: &'t BTreeMap<String, Vec<(String, String)>>,
) -> Vec<(&'t str, Result<StatementKind, String>)> {
    let mut outcomes = Vec::new();
    let mut waiting: Vec<&str> = types.keys().map(String::as_str).collect();
    loop {
        let mut failed = Vec::new();
        for name in &waiting {
            let fields: Vec<String> =
                types[*name].iter().map(|(field, ty)| format!("{} {ty}", quoted(field))).collect();
            let text =
                format!("CREATE TYPE IF NOT EXISTS {}.{} ({})", quoted(keyspace), quoted(name), fields.join(", "));
            let attempt = parse(&text).and_then(|kind| Ok((applied(schema, &kind)?, kind)));
            match attempt {
                Ok((next, _))
                    if existing
                        .user_type(keyspace, name)
                        .is_some_and(|known| Some(known) != next.user_type(keyspace, name)) =>
                {
                    failed.push((*name, Err("the target has a type of this name with other fields".to_owned())));
                }
                Ok((next, kind)) => {
                    *schema = next;
                    outcomes.push((*name, Ok(kind)));
                }
                Err(why) => failed.push((*name, Err(why))),
            }
        }
        if failed.len() == waiting.len() {
            outcomes.extend(failed);
            return outcomes;
        }
        waiting = failed.into_iter().map(|(name, _)| name).collect();
    }
}

pub(super) fn parse_table(text: &str) -> Result<CreateTable, String> {
    match parse(text)? {
        StatementKind::CreateTable(create) => Ok(CreateTable { if_not_exists: true, ..create }),
        _ => Err("its definition is not a CREATE TABLE".to_owned()),
    }
}

/// The definition of a table with the columns of `system_schema`, which have neither masks nor constraints.
pub(super) fn plain_table(keyspace: &str, name: &str, table: &Table) -> Result<CreateTable, String> {
    let mut columns = Vec::from_iter(&table.columns);
    columns.sort_by_key(|column| column.position);
    let mut definitions = String::new();
    let mut partition = Vec::new();
    let mut clustering = String::new();
    let mut order = Vec::new();
    for column in columns {
        let name = quoted(&column.name);
        definitions += &format!("{name} {}{}, ", column.ty, if column.kind == "static" { " STATIC" } else { "" });
        if column.kind == "partition_key" {
            partition.push(name);
        } else if column.kind == "clustering" {
            clustering += &format!(", {name}");
            order.push(format!("{name} {}", if column.descending { "DESC" } else { "ASC" }));
        }
    }
    let mut clauses =
        Vec::from_iter((!order.is_empty()).then(|| format!("CLUSTERING ORDER BY ({})", order.join(", "))));
    clauses.extend(table.options.iter().map(|(option, value)| format!("{} = {value}", quoted(option))));
    let with = if clauses.is_empty() { String::new() } else { format!(" WITH {}", clauses.join(" AND ")) };
    // `system_schema` lacks some options, among them the mode.
    let described = table.described.as_deref().and_then(|text| split_unquoted(text, ") WITH "));
    let with = described.map_or(with, |(_, options)| format!(" WITH {options}"));
    let key = format!("PRIMARY KEY (({}){clustering})", partition.join(", "));
    parse_table(&format!("CREATE TABLE {}.{} ({definitions}{key}){with}", quoted(keyspace), quoted(name)))
}

pub(super) fn index(
    keyspace: &str,
    table: &str,
    name: &str,
    options: &BTreeMap<String, String>,
) -> Result<StatementKind, String> {
    let mut options = options.clone();
    let target = options.remove("target").ok_or("it has no column")?;
    let mut text =
        format!("CREATE INDEX IF NOT EXISTS {} ON {}.{} ({target})", quoted(name), quoted(keyspace), quoted(table));
    if let Some(class) = options.remove("class_name") {
        text += &format!(" USING {}", quote_text(&class));
        if !options.is_empty() {
            text += &format!(" WITH OPTIONS = {}", map_literal(&options));
        }
    }
    parse(&text)
}
