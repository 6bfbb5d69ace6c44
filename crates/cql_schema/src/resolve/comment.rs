//! Resolves COMMENT ON.

use super::{keyspace_of, refuse_system};
use crate::Commented;
use crate::ddl::Ddl;
use cql_syntax::ast::{Comment, CommentSubject};
use cql_value::error::{At, Error};

/// The longest comment, in bytes.
const COMMENT_MAX: usize = 4096;

pub(super) fn resolve(comment: &Comment, current: Option<&str>) -> Result<Ddl, Error> {
    let (keyspace, subject) = match &comment.subject {
        CommentSubject::Keyspace(name) => {
            refuse_system(&name.text, name.at)?;
            (name.text.clone(), Commented::Keyspace)
        }
        CommentSubject::Type(ty) => (keyspace_of(ty, current)?, Commented::Type(ty.name.text.clone())),
        CommentSubject::Field(ty, field) => {
            (keyspace_of(ty, current)?, Commented::Field(ty.name.text.clone(), field.text.clone()))
        }
        CommentSubject::Column(table, column) => {
            (keyspace_of(table, current)?, Commented::Column(table.name.text.clone(), column.text.clone()))
        }
    };
    if comment.text.as_ref().is_some_and(|text| !(1..=COMMENT_MAX).contains(&text.len())) {
        let message = format!("a comment must have 1 to {COMMENT_MAX} bytes; write IS NULL to remove one");
        return Err(Error::invalid(At::NOWHERE, message));
    }
    Ok(Ddl::Comment { keyspace, subject, text: comment.text.clone() })
}
