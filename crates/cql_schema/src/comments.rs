//! Comments on keyspaces, user types, fields and columns.
//!
//! ```text
//! keyspace's comments   keyspace | type:NAME | field:POSITION:TYPE
//! table's options       comment:COLUMN_ID                              no statement can name these
//! ```
//!
//! Positions and ids stand for fields and columns, so that a comment follows a RENAME.

use super::{Column, Keyspace, Schema, Table};
use crate::ddl::{Change, ChangeKind, invalid};
use cql_value::error::Error;
use serde::{Deserialize, Serialize};

const COLUMN_PREFIX: &str = "comment:";

/// An object of a keyspace that can have a comment. That of a table is its option `comment`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Commented {
    /// The keyspace itself.
    Keyspace,
    /// The user type with this name.
    Type(String),
    /// The names of a user type and of its field.
    Field(String, String),
    /// The names of a table and of its column.
    Column(String, String),
}

/// Where the schema stores a comment: the name of its table, if it is on a column, and its key.
type Place<'a> = (Option<&'a str>, String);

fn type_key(ty: &str) -> String {
    format!("type:{ty}")
}

fn field_key(ty: &str, position: usize) -> String {
    format!("field:{position}:{ty}")
}

fn column_key(id: u16) -> String {
    format!("{COLUMN_PREFIX}{id}")
}

impl Keyspace {
    /// The comment on `subject`, if that exists and has one.
    pub fn comment(&self, subject: &Commented) -> Option<&str> {
        let text = match self.place_of(subject).ok()? {
            (Some(table), key) => self.tables[table].options.get(&key),
            (None, key) => self.comments.get(&key),
        };
        text.map(String::as_str)
    }

    /// The error texts are part of the DDL format.
    fn place_of<'a>(&self, subject: &'a Commented) -> Result<Place<'a>, Error> {
        let missing = |kind: &str, name: &str| invalid(format!("{kind} {}.{name} does not exist", self.name));
        match subject {
            Commented::Keyspace => Ok((None, "keyspace".to_owned())),
            Commented::Type(ty) if self.types.contains_key(ty) => Ok((None, type_key(ty))),
            Commented::Type(ty) => Err(missing("type", ty)),
            Commented::Field(ty, field) => {
                let fields = &self.types.get(ty).ok_or_else(|| missing("type", ty))?.fields;
                let position = fields.iter().position(|(name, _)| name == field);
                let position = position.ok_or_else(|| invalid(format!("type {ty} has no field {field}")))?;
                Ok((None, field_key(ty, position)))
            }
            Commented::Column(table, column) => {
                let found = self.tables.get(table).ok_or_else(|| missing("table", table))?.column(column);
                let found = found.ok_or_else(|| invalid(format!("column {column} does not exist")))?;
                Ok((Some(table), column_key(found.id)))
            }
        }
    }

    /// Removes the comments on a type that is being dropped, and on its fields.
    pub(crate) fn remove_type_comments(&mut self, ty: &str) {
        self.comments.remove(&type_key(ty));
        for position in 0..self.types.get(ty).map_or(0, |user| user.fields.len()) {
            self.comments.remove(&field_key(ty, position));
        }
    }
}

impl Table {
    /// The comment on `column`.
    pub fn column_comment(&self, column: &Column) -> Option<&str> {
        self.options.get(&column_key(column.id)).map(String::as_str)
    }

    pub(crate) fn set_column_comment(&mut self, column: u16, text: Option<&str>) {
        match text {
            Some(text) => self.options.insert(column_key(column), text.to_owned()),
            None => self.options.remove(&column_key(column)),
        };
    }

    pub(crate) fn has_column_comments(&self) -> bool {
        self.options.keys().any(|name| name.starts_with(COLUMN_PREFIX))
    }
}

impl Schema {
    /// Executes COMMENT ON. A `text` of `None` removes the comment.
    pub(crate) fn set_comment(
        &mut self,
        keyspace: &str,
        subject: &Commented,
        text: Option<&str>,
    ) -> Result<Change, Error> {
        let of = self.keyspace_mut(keyspace)?;
        let (table, key) = of.place_of(subject)?;
        if of.comment(subject) == text {
            return Ok(Change::of(ChangeKind::Nothing, keyspace, ""));
        }
        match (table, text) {
            (Some(table), Some(text)) => of.tables[table].options.insert(key, text.to_owned()),
            (Some(table), None) => of.tables[table].options.remove(&key),
            (None, Some(text)) => of.comments.insert(key, text.to_owned()),
            (None, None) => of.comments.remove(&key),
        };
        Ok(Change::of(ChangeKind::Updated, keyspace, table.unwrap_or_default()))
    }
}
