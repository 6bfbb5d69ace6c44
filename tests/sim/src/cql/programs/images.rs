//! T-IMAGE: the feed's objects have an image of each changed row, and each image has the rows of the reference.

use super::KEYSPACE;
use crate::cql::reference::NamedRows;
use crate::cql::value::Value;
use cql_txn::{ChangeJson, Table, members_of};
use protocol::{Bytes, Key, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A row, if it exists.
type Image = Option<BTreeMap<String, String>>;

/// JSON and CQL write collections differently, so each is reduced to its numbers.
fn numbers(text: &str) -> Vec<i64> {
    text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

fn is_collection(name: &str) -> bool {
    ["l", "m", "t"].contains(&name)
}

fn found_text(name: &str, value: &serde_json::Value) -> String {
    if is_collection(name) { format!("{:?}", numbers(&value.to_string())) } else { value.to_string() }
}

fn expected_text(table: &Table, name: &str, value: &Value) -> String {
    if is_collection(name) {
        return format!("{:?}", numbers(&value.literal()));
    }
    let mut json = String::new();
    table.column(name).expect(name).ty.put_exact_json(&mut json, Some(&value.encoded()));
    found_text(name, &serde_json::from_str(&json).expect(&json))
}

fn expected_rows(table: &Table, rows: &NamedRows) -> BTreeMap<Vec<String>, BTreeMap<String, String>> {
    let mut texts = BTreeMap::new();
    for (key, row) in rows {
        let key =
            key.iter().zip(&table.columns).map(|(value, column)| expected_text(table, &column.name, value)).collect();
        texts.insert(key, row.iter().map(|(name, value)| (name.clone(), expected_text(table, name, value))).collect());
    }
    texts
}

/// The objects that the feed makes of the writes of one member of a bundle to `table`. `None` if they are malformed.
pub(super) fn objects(
    table: &Table,
    at: Timestamp,
    writes: &[(Key, Bytes)],
    member: usize,
) -> Option<Vec<serde_json::Value>> {
    let mut text = "[".to_owned();
    for (key, write) in writes.iter().filter(|(key, _)| key.table == table.id) {
        for (_, part) in members_of(write)?.filter(|(index, _)| usize::from(*index) == member) {
            ChangeJson::new(KEYSPACE, table).put_write(&mut text, &key.partition, at, part)?;
        }
    }
    serde_json::from_str(&(text + "]")).ok()
}

/// Returns the number of images among `objects`, or what is wrong with them.
pub(super) fn check(
    table: &Table,
    objects: &[serde_json::Value],
    before: &NamedRows,
    after: &NamedRows,
) -> Result<u64, String> {
    let [before, after] = &[before, after].map(|rows| expected_rows(table, rows));
    let mut shown = BTreeSet::new();
    for object in objects.iter().filter(|object| object["op"] == "row") {
        let key = Vec::from_iter(
            ["p", "q", "c"].into_iter().filter_map(|column| Some(object["key"].get(column)?.to_string())),
        );
        for (member, rows) in [("before", before), ("after", after)] {
            let found: Image = object[member]
                .as_object()
                .map(|row| row.iter().map(|(name, value)| (name.clone(), found_text(name, value))).collect());
            let expected: Image = rows.get(&key).cloned();
            if found != expected {
                return Err(format!("the feed has {object}, but the row {member} is {expected:?}"));
            }
        }
        if !shown.insert(key) {
            return Err(format!("the feed has {object} twice"));
        }
    }
    match before.keys().chain(after.keys()).find(|key| before.get(*key) != after.get(*key) && !shown.contains(*key)) {
        Some(key) => Err(format!("the feed has no image of the changed row {key:?}")),
        None => Ok(shown.len() as u64),
    }
}
