//! Reads schema metadata for DESCRIBE and tab completion.

use client::{Error, RequestOptions, Response, Row, Rows};
use cql_value::quote_name;

use crate::command::Describe;
use crate::grid::Grid;
use crate::link::Link;
use crate::names::{NAMES_MAX, Names};
use crate::table;

/// The keyspaces that list stored tables and virtual tables.
const SCHEMAS: [&str; 2] = ["system_schema", "system_virtual_schema"];

/// Returns the output of a DESCRIBE command.
pub(crate) async fn describe(link: &mut Link, what: &Describe) -> Result<String, Error> {
    Ok(match what {
        Describe::Keyspaces => lines(keyspaces(link).await?.iter().map(|keyspace| quote_name(keyspace))),
        Describe::Tables => {
            let mut tables = tables(link).await?;
            tables.retain(|(keyspace, _)| link.keyspace().is_none_or(|current| current == keyspace));
            lines(tables.iter().map(|(keyspace, table)| format!("{}.{}", quote_name(keyspace), quote_name(table))))
        }
        Describe::Server(statement) => select(link, statement).await?.rows().map(description).unwrap_or_default(),
    })
}

/// Formats CREATE statements as a runnable script, and other descriptions as a table.
fn description(rows: &Rows) -> String {
    match rows.columns().iter().position(|column| column.name == "create_statement") {
        Some(at) => rows.iter().map(|row| text(&row, at) + "\n").collect::<Vec<_>>().join("\n"),
        None => table::write(&Grid::new(rows)),
    }
}

/// Loads keyspace, table, view, column and role names for completion.
pub(crate) async fn names(link: &mut Link) -> Result<Names, Error> {
    let quote = |found: String| quote_name(&found);
    let keyspaces = keyspaces(link).await?.into_iter().map(quote).collect();
    let mut tables = tables(link).await?;
    let views = select(link, "SELECT keyspace_name, view_name FROM system_schema.views").await?;
    tables.extend(each(&views, |row| (text(row, 0), text(row, 1))));
    let tables = tables.into_iter().map(|(keyspace, table)| (quote(keyspace), quote(table))).collect();
    let rows = select(link, "SELECT column_name FROM system_schema.columns").await?;
    let columns = each(&rows, |row| text(row, 0)).into_iter().map(quote).collect();
    let roles = roles(link).await.unwrap_or_default();
    Ok(Names { keyspaces, tables, columns, roles, used: link.keyspace().map(quote_name) })
}

/// Returns the roles that the user may see, or `None` without a login.
async fn roles(link: &mut Link) -> Option<Vec<String>> {
    link.user()?;
    Some(each(&select(link, "LIST ROLES").await.ok()?, |row| quote_name(&text(row, 0))))
}

async fn keyspaces(link: &mut Link) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    for schema in SCHEMAS {
        let rows = select(link, &format!("SELECT keyspace_name FROM {schema}.keyspaces")).await?;
        found.extend(each(&rows, |row| text(row, 0)));
    }
    found.sort_unstable();
    Ok(found)
}

async fn tables(link: &mut Link) -> Result<Vec<(String, String)>, Error> {
    let mut found = Vec::new();
    for schema in SCHEMAS {
        let rows = select(link, &format!("SELECT keyspace_name, table_name FROM {schema}.tables")).await?;
        found.extend(each(&rows, |row| (text(row, 0), text(row, 1))));
    }
    found.sort_unstable();
    Ok(found)
}

async fn select(link: &mut Link, text: &str) -> Result<Response, Error> {
    link.query(text, &RequestOptions::default()).await
}

fn each<T>(response: &Response, make: impl Fn(&Row<'_>) -> T) -> Vec<T> {
    response.rows().into_iter().flat_map(|rows| rows.iter()).take(NAMES_MAX).map(|row| make(&row)).collect()
}

/// Returns a text cell, or an empty string if it is null or malformed.
fn text(row: &Row<'_>, at: usize) -> String {
    row.text(at).ok().flatten().unwrap_or_default().to_owned()
}

fn lines(names: impl Iterator<Item = String>) -> String {
    names.map(|name| name + "\n").collect()
}
