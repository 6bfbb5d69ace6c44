//! `system_views.schema_comments`: the comments on the users' keyspaces and on all that they contain.

use super::rows::View;
use super::tables::{SystemColumn, clustering, partition, regular};
use crate::wire_type::{Cell, WireType, text};
use cql_txn::Commented;

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("object_type", WireType::TEXT),
    partition("keyspace_name", WireType::TEXT),
    clustering("table_name", WireType::TEXT),
    clustering("column_name", WireType::TEXT),
    clustering("udt_name", WireType::TEXT),
    clustering("field_name", WireType::TEXT),
    regular("comment", WireType::TEXT),
];

pub(super) fn rows(view: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for keyspace in view.schema().keyspaces.values() {
        // The names are those of the table, column, type and field. Those that do not apply are empty.
        let mut add = |kind: &str, names: [&str; 4], comment: Option<&str>| {
            let Some(comment) = comment.filter(|comment| !comment.is_empty()) else { return };
            let texts = [kind, keyspace.name.as_str()].into_iter().chain(names).chain([comment]);
            rows.push(Vec::from_iter(texts.map(text)));
        };
        add("KEYSPACE", [""; 4], keyspace.comment(&Commented::Keyspace));
        for table in keyspace.tables.values() {
            add("TABLE", [&table.name, "", "", ""], table.options.get("comment").map(String::as_str));
            for column in &table.columns {
                add("COLUMN", [&table.name, &column.name, "", ""], table.column_comment(column));
            }
        }
        for ty in keyspace.types.values() {
            add("UDT", ["", "", &ty.name, ""], keyspace.comment(&Commented::Type(ty.name.clone())));
            for (field, _) in &ty.fields {
                let subject = Commented::Field(ty.name.clone(), field.clone());
                add("FIELD", ["", "", &ty.name, field], keyspace.comment(&subject));
            }
        }
    }
    rows.sort();
    rows
}
