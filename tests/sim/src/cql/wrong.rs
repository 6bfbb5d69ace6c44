//! Generates invalid statements, each with the stage that must refuse it.

use super::draw::{Draw, whole};
use super::table::{Role, Table};
use super::value::Given;
use super::{Cql, Stage, Text};
use crate::checker::Rng;

/// Text fragments from which the invalid statements are built.
struct Parts<'p> {
    table: &'p Table,
    /// `SELECT * FROM … WHERE …` for one partition.
    select: String,
    /// The WHERE clause of one row. `other` is a second one, possibly of the same row.
    row: String,
    other: String,
    /// Key columns and their values, for an INSERT.
    names: String,
    values: String,
    /// A column that is not part of the key.
    column: String,
}

/// A statement and the stage that must refuse it.
pub(super) fn draw(rng: &mut Rng, cql: &Cql) -> (Stage, Text) {
    let place = &cql.places[rng.index(cql.places.len())];
    let table = &cql.tables[place.0];
    let select = whole(cql, place).text;
    let mut row = || Draw::new(rng, cql, vec![place.clone()]).row_text(place);
    let (row, other) = (row(), row());
    let key = |role| table.of_role(role).map(|at| table.columns[at].name.as_str());
    let names: Vec<&str> = key(Role::Partition).chain(key(Role::Clustering)).collect();
    let values: Vec<&str> =
        row.split(" AND ").filter_map(|test| test.split_once(" = ")).map(|(_, value)| value).collect();
    let parts = Parts {
        table,
        select,
        names: names.join(", "),
        values: values.join(", "),
        column: key(Role::Regular).next().unwrap_or_default().to_owned(),
        row,
        other,
    };
    if table.has_counters {
        return on_counters(&parts, rng);
    }
    let forms = [syntax, meaning, value];
    forms[rng.index(forms.len())](&parts, rng)
}

fn transaction(inside: &str) -> String {
    format!("BEGIN TRANSACTION {inside} COMMIT TRANSACTION")
}

/// A statement that the parser must refuse.
fn syntax(of: &Parts<'_>, rng: &mut Rng) -> (Stage, Text) {
    let Parts { table, select, row, column, .. } = of;
    let name = &table.name;
    let update = format!("UPDATE {name} SET {column} = 1 WHERE {row};");
    let text = match rng.index(8) {
        0 => format!("BEGIN TRANSACTION; {update} COMMIT TRANSACTION"),
        1 => {
            transaction(&format!("LET a = ({select} LIMIT 1); UPDATE {name} SET {column} = a.{column} + WHERE {row};"))
        }
        2 => transaction(&format!("{select}; LET a = ({select} LIMIT 1);")),
        3 => transaction(&format!("LET a = ({select} LIMIT 1); IF a IS NULL THEN {update}")),
        4 => transaction(update.trim_end_matches(';')),
        5 => transaction(&format!("{update} {select};")),
        6 => transaction(&format!(
            "LET a = ({select} LIMIT 1); IF a.{column} = 1 THEN {update} ELSE {update} ELSE {update} END IF"
        )),
        _ => format!("BEGIN TRANSACTION {update} APPLY BATCH"),
    };
    (Stage::Parse, Text { text, binds: Vec::new() })
}

/// A well-formed statement that the binder must refuse.
fn meaning(of: &Parts<'_>, rng: &mut Rng) -> (Stage, Text) {
    let Parts { table, select, row, column, names, values, .. } = of;
    let name = &table.name;
    let key = &table.columns[0].name;
    let update = format!("UPDATE {name} SET {column} = 1 WHERE {row}");
    let text = match rng.index(16) {
        0 => transaction(&format!("LET a = ({select} LIMIT 1);")),
        1 => transaction(&format!("LET a = ({select} LIMIT 1); LET a = ({select} LIMIT 1); SELECT a.{column};")),
        2 if table.has_clustering() => transaction(&format!("LET a = ({select} LIMIT 2); SELECT a.{column};")),
        3 => transaction("SELECT b.v0;"),
        4 => transaction(&format!("LET a = ({select} LIMIT 1); SELECT a.nothing;")),
        5 => transaction(&format!("{update} IF EXISTS;")),
        6 => transaction(&format!("UPDATE {name} USING TIMESTAMP 5 SET {column} = 1 WHERE {row};")),
        7 => transaction(&format!("UPDATE {name} SET {key} = null WHERE {row};")),
        8 => transaction(&format!("LET a = ({select} LIMIT 1); IF a.{column} = null THEN {update}; END IF")),
        9 => transaction(&format!("LET a = ({select} LIMIT 1); IF a = 1 THEN {update}; END IF")),
        10 => transaction(&format!("LET a = ({select} LIMIT 1); SELECT a;")),
        11 => transaction(&format!("INSERT INTO {name} ({names}, {column}) VALUES ({values}, true);")),
        12 => transaction(&format!("SELECT count(*) FROM {name} WHERE {row};")),
        13 => transaction(&format!("{select} AND {column} = 1;")),
        14 => transaction(&format!("LET a = ({select} LIMIT 1); IF a IS NULL THEN END IF")),
        _ => transaction(&format!("SELECT * FROM {name} LIMIT 1;")),
    };
    (Stage::Prepare, Text { text, binds: Vec::new() })
}

/// A statement that the binder must refuse because its table has counters.
fn on_counters(of: &Parts<'_>, rng: &mut Rng) -> (Stage, Text) {
    let Parts { table, row, column, names, values, .. } = of;
    let name = &table.name;
    let increment = format!("SET {column} = {column} + 1 WHERE {row}");
    let text = match rng.index(6) {
        0 => format!("INSERT INTO {name} ({names}, {column}) VALUES ({values}, 1)"),
        1 => transaction(&format!("UPDATE {name} SET {column} = 1 WHERE {row};")),
        2 => format!("UPDATE {name} USING TIMESTAMP 5 {increment}"),
        3 => format!("UPDATE {name} USING TTL 5 {increment}"),
        4 => format!("UPDATE {name} {increment} IF EXISTS"),
        _ => format!("BEGIN BATCH UPDATE {name} {increment}; APPLY BATCH"),
    };
    (Stage::Prepare, Text { text, binds: Vec::new() })
}

/// A statement that must be refused when its values are bound.
fn value(of: &Parts<'_>, rng: &mut Rng) -> (Stage, Text) {
    let Parts { table, select, row, other, column, names, values } = of;
    let name = &table.name;
    let of_statics = table.of_role(Role::Static).next().map(|at| &table.columns[at].name);
    let (text, binds) = match rng.index(5) {
        0 => {
            let insert = format!("INSERT INTO {name} ({names}, {column}) VALUES ({values}, 1);");
            (transaction(&format!("{insert} UPDATE {name} SET {column} += 1 WHERE {row};")), Vec::new())
        }
        // A static column is one cell, whichever rows the statements name.
        4 if of_statics.is_some() => {
            let column = of_statics.unwrap_or(column);
            let update = format!("UPDATE {name} SET {column} = null WHERE {other};");
            let insert = format!("INSERT INTO {name} ({names}, {column}) VALUES ({values}, null);");
            (transaction(&format!("{update} {insert}")), Vec::new())
        }
        1 => {
            let update = format!("UPDATE {name} SET {column} = 1 WHERE {row};");
            let test = format!("LET a = ({select} LIMIT 1); IF a.{column} = ? THEN {update} END IF");
            (transaction(&test), vec![Given::Null])
        }
        2 => (transaction(&format!("UPDATE {name} SET {column} += ? WHERE {row};")), vec![Given::Null]),
        _ => (format!("UPDATE {name} SET {column} = ? WHERE {row}"), Vec::new()),
    };
    (Stage::Bind, Text { text, binds })
}
