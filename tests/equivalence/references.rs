//! Rewrites a transaction so that it takes its key from two rows of another table, of which the first names the second.

use super::path::{KEYSPACE, Table};
use super::render::Place;
use super::shape::Shape;
use super::statement::{Body, Kind, Partitions, Statement};

/// A key column, a comparison and a literal.
type Relation<'a> = [&'a str; 3];

pub(super) fn definition(name: &str, shape: &Shape) -> String {
    let mut columns = String::from_iter(shape.key.map(|key| format!("k {}, ", key.name)));
    columns.extend(shape.clustering.iter().map(|column| format!("{} {}, ", column.name, column.domain.name)));
    format!(
        "CREATE TABLE {name} (p bigint, n int, next bigint, id bigint, {columns}PRIMARY KEY (p, n)) WITH transactional_mode = 'full'"
    )
}

/// The clustering values or relations of the statement, and whether it is an INSERT.
fn rows_of(statement: &Statement) -> (&[String], bool) {
    match &statement.body {
        Body::Read(select) => (&select.slice, false),
        _ => (&statement.mutations()[0].rows, statement.mutations()[0].verb == Kind::Insert),
    }
}

/// What the statement says about the clustering columns; `None` if references cannot express its key.
pub(super) fn relations<'a>(statement: &'a Statement, shape: &'a Shape) -> Option<Vec<Relation<'a>>> {
    if statement.partitions() == Partitions::Both {
        return None;
    }
    let (rows, is_insert) = rows_of(statement);
    if is_insert {
        return Some(shape.clustering.iter().zip(rows).map(|(column, value)| [&*column.name, "=", value]).collect());
    }
    let parse = |text: &'a String| {
        let relation: Relation<'a> = Vec::from_iter(text.splitn(3, ' ')).try_into().ok()?;
        (!text.starts_with('(') && ["=", "<", "<=", ">", ">="].contains(&relation[1])).then_some(relation)
    };
    rows.iter().map(parse).collect()
}

/// Returns the batch that stores the key of the statement with this `index`, and its `transaction` with references.
pub(super) fn rewrite(place: &Place<'_>, index: usize, transaction: &str) -> (String, String) {
    let statement = &place.case.statements[index];
    let id = place.id_of(statement.partitions()).to_string();
    let mut all = vec![["id", "=", &id]];
    all.extend(place.case.key.map(|key| ["k", "=", key]));
    all.extend(relations(statement, place.case.shape).expect("the wrap holds the statement"));
    let (_, is_insert) = rows_of(statement);
    // A clustering key in a known partition needs no guess, and so runs differently.
    let kept = if index.is_multiple_of(3) && all.len() > 2 { 1 + usize::from(place.case.key.is_some()) } else { 0 };
    let mut stored = [(); 2].map(|()| format!("next = {}", place.id + 1));
    let mut literal = Vec::new();
    let mut referred = Vec::new();
    for (position, [name, comparison, value]) in all.into_iter().enumerate() {
        // The two bounds of a column are neighbours, so they go to different rows.
        let row = (position + index) % 2;
        stored[row] += &format!(", {name} = {value}");
        let left = if is_insert { String::new() } else { format!("{name} {comparison} ") };
        literal.push(format!("{left}{value}"));
        referred.push(if position < kept { format!("{left}{value}") } else { format!("{left}r{row}.{name}") });
    }
    let (start, separator) = if is_insert { ("VALUES (", ", ") } else { ("WHERE ", " AND ") };
    let body = transaction.strip_prefix("BEGIN TRANSACTION").expect("a transaction");
    let (before, after) = body.rsplit_once(&format!("{start}{}", literal.join(separator))).expect("it has the key");
    let table = Table::Keys.name(KEYSPACE, place.case.shape);
    let update = |(p, values)| format!("UPDATE {table} SET {values} WHERE p = {p} AND n = {index}; ");
    let batch = format!("BEGIN BATCH {}APPLY BATCH", String::from_iter((place.id..).zip(stored).map(update)));
    let rewritten = format!(
        "BEGIN TRANSACTION LET r0 = (SELECT * FROM {table} WHERE p = {} AND n = {index}); \
         LET r1 = (SELECT * FROM {table} WHERE p = r0.next AND n = {index});{before}{start}{}{after}",
        place.id,
        referred.join(separator)
    );
    (batch, rewritten)
}
