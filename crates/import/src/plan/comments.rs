//! Plans the comments on a keyspace, its types, their fields, and columns. That on a table is one of its options.

use super::Plan;
use super::definition::{applied, parse, printed};
use crate::catalog::{Catalog, Keyspace};
use cql_txn::Schema;
use cql_txn::ast::{Comment, CommentSubject, StatementKind, TableName};

/// `schema` has the types and tables of `keyspace` that the target will have.
pub(super) fn plan(plan: &mut Plan, name: &str, keyspace: &Keyspace, target: &Catalog, schema: &Schema) {
    let subject = format!("keyspace {name}");
    if keyspace.annotations.iter().any(|text| text.starts_with("SECURITY LABEL")) {
        plan.note(&subject, "security labels are left out");
    }
    let known = target.keyspaces.get(name).into_iter().flat_map(|known| &known.annotations);
    let commented = Vec::from_iter(known.filter_map(|text| comment_in(text).ok()).map(|comment| place(&comment)));
    let is_comment = |text: &&String| text.starts_with("COMMENT ON") && !text.starts_with("COMMENT ON TABLE");
    for text in keyspace.annotations.iter().filter(is_comment) {
        let comment = match comment_in(text) {
            Ok(comment) => comment,
            Err(why) => {
                plan.note(&subject, &format!("a comment is left out: {why}"));
                continue;
            }
        };
        let is_on_absent_table = matches!(&comment.subject, CommentSubject::Column(table, _) if schema.table(name, &table.name.text).is_none());
        if is_on_absent_table || commented.contains(&place(&comment)) {
            continue;
        }
        let what = format!("the comment on {}", place(&comment));
        let statement = StatementKind::Comment(comment);
        match applied(schema, &statement) {
            Ok(_) => plan.step(what, printed(&statement)),
            Err(why) => plan.note(&what, &format!("it is left out: {why}")),
        }
    }
}

fn comment_in(text: &str) -> Result<Comment, String> {
    match parse(text)? {
        StatementKind::Comment(comment) => Ok(comment),
        _ => Err("DESCRIBE prints another statement".to_owned()),
    }
}

/// The kind and name of what has the comment.
fn place(comment: &Comment) -> String {
    let full = |parent: &TableName| match &parent.keyspace {
        Some(keyspace) => format!("{}.{}", keyspace.text, parent.name.text),
        None => parent.name.text.clone(),
    };
    match &comment.subject {
        CommentSubject::Keyspace(name) => format!("keyspace {}", name.text),
        CommentSubject::Type(ty) => format!("type {}", full(ty)),
        CommentSubject::Field(ty, field) => format!("field {}.{}", full(ty), field.text),
        CommentSubject::Column(table, column) => format!("column {}.{}", full(table), column.text),
    }
}
