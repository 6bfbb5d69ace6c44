//! Syntax trees of DDL statements.

use super::{Comparison, Name, TableName, Term};
use cql_value::error::At;
use cql_value::quote_text;
use serde::{Deserialize, Serialize};

/// `CREATE KEYSPACE`
#[derive(Clone, PartialEq, Debug)]
pub struct CreateKeyspace {
    /// The keyspace name.
    pub name: Name,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// `WITH …`
    pub options: Vec<TableOption>,
}

/// `ALTER KEYSPACE`
#[derive(Clone, PartialEq, Debug)]
pub struct AlterKeyspace {
    /// The keyspace name.
    pub name: Name,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// `WITH …`
    pub options: Vec<TableOption>,
}

/// `DROP KEYSPACE`
#[derive(Clone, PartialEq, Debug)]
pub struct DropKeyspace {
    /// The keyspace name.
    pub name: Name,
    /// `IF EXISTS`
    pub if_exists: bool,
}

/// `CREATE TABLE`
#[derive(Clone, PartialEq, Debug)]
pub struct CreateTable {
    /// The table name.
    pub table: TableName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// The columns in the order written.
    pub columns: Vec<ColumnDefinition>,
    /// The PRIMARY KEY clause, if there is one.
    pub primary_key: Option<PrimaryKey>,
    /// `CLUSTERING ORDER BY`: column and whether it descends.
    pub clustering_order: Vec<(Name, bool)>,
    /// `WITH …`
    pub options: Vec<TableOption>,
}

impl CreateTable {
    /// Adds `transactional_mode = 'off'` unless the statement names a mode.
    pub fn default_to_off(&mut self) {
        let name = Name { text: "transactional_mode".to_owned(), at: self.table.name.at };
        if self.options.iter().all(|option| option.name.text != name.text) {
            self.options.push(TableOption { name, value: OptionValue::Scalar("off".to_owned()) });
        }
    }
}

/// `CREATE TABLE … LIKE`
#[derive(Clone, PartialEq, Debug)]
pub struct CopyTable {
    /// The name of the new table.
    pub table: TableName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// The table after LIKE.
    pub source: TableName,
    /// `WITH INDEXES`
    pub with_indexes: bool,
    /// `WITH COMMENTS`
    pub with_comments: bool,
    /// The options that replace those of `source`.
    pub options: Vec<TableOption>,
}

/// `COMMENT ON … IS …`
#[derive(Clone, PartialEq, Debug)]
pub struct Comment {
    /// What gets the comment.
    pub subject: CommentSubject,
    /// `None` is `NULL`, which removes the comment.
    pub text: Option<String>,
}

/// The object after COMMENT ON.
#[derive(Clone, PartialEq, Debug)]
pub enum CommentSubject {
    /// `KEYSPACE name`
    Keyspace(Name),
    /// `TYPE name`
    Type(TableName),
    /// `FIELD type.name`
    Field(TableName, Name),
    /// `COLUMN table.name`
    Column(TableName, Name),
}

/// A column of CREATE TABLE.
#[derive(Clone, PartialEq, Debug)]
pub struct ColumnDefinition {
    /// The column name.
    pub name: Name,
    /// The column type.
    pub type_name: TypeName,
    /// `STATIC`
    pub is_static: bool,
    /// Whether the definition ends in `PRIMARY KEY`.
    pub is_primary_key: bool,
    /// `NOT NULL` and `CHECK`
    pub constraints: Vec<Constraint>,
    /// `DEFAULT`
    pub default: Option<Term>,
}

/// One constraint of a column.
#[derive(Clone, PartialEq, Debug)]
pub struct Constraint {
    /// What it demands.
    pub kind: ConstraintKind,
    /// The position of its first token.
    pub at: At,
}

/// The forms of a constraint.
#[derive(Clone, PartialEq, Debug)]
pub enum ConstraintKind {
    /// `NOT NULL`
    NotNull,
    /// `JSON`
    Json,
    /// `column > 1`
    Compare(Name, Comparison, Term),
    /// `LENGTH() > 1`
    Function(Name, Comparison, Term),
}

/// A type as it is written: `name` or `name<types>`.
#[derive(Clone, PartialEq, Debug)]
pub struct TypeName {
    /// The keyspace of a qualified user type.
    pub keyspace: Option<Name>,
    /// The type name, in lower case unless it was quoted.
    pub name: Name,
    /// The types between the angle brackets.
    pub arguments: Vec<Self>,
    /// The number after the type of a vector's elements.
    pub dimension: Option<u32>,
}

/// `CREATE TYPE`
#[derive(Clone, PartialEq, Debug)]
pub struct CreateType {
    /// The type name.
    pub name: TableName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// The fields in declaration order.
    pub fields: Vec<(Name, TypeName)>,
}

/// `ALTER TYPE`
#[derive(Clone, PartialEq, Debug)]
pub struct AlterType {
    /// The type name.
    pub name: TableName,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// The change to the type.
    pub change: TypeAlteration,
}

/// What ALTER TYPE changes.
#[derive(Clone, PartialEq, Debug)]
pub enum TypeAlteration {
    /// `ADD`
    Add {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The new field.
        field: (Name, TypeName),
    },
    /// `RENAME … TO …`
    Rename {
        /// `IF EXISTS`
        if_exists: bool,
        /// The old and new name of each field.
        fields: Vec<(Name, Name)>,
    },
}

/// `CREATE [CUSTOM] INDEX`
#[derive(Clone, PartialEq, Debug)]
pub struct CreateIndex {
    /// The index name, if the statement gives one.
    pub name: Option<Name>,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// The table after ON.
    pub table: TableName,
    /// The indexed column.
    pub column: Name,
    /// The function around the column, if any.
    pub target: Option<IndexTarget>,
    /// The class after USING.
    pub class: Option<String>,
    /// `WITH OPTIONS`
    pub options: Vec<(String, String)>,
}

/// `ALTER TABLE`
#[derive(Clone, PartialEq, Debug)]
pub struct AlterTable {
    /// The table name.
    pub table: TableName,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// The change to the table.
    pub change: Alteration,
}

impl AlterTable {
    /// Whether it has NOT VALID.
    pub fn skips_rows(&self) -> bool {
        matches!(
            self.change,
            Alteration::Add { skips_rows: true, .. }
                | Alteration::Check { skips_rows: true, .. }
                | Alteration::Column(_, ColumnAlteration::SetNotNull { skips_rows: true })
        )
    }
}

/// What ALTER TABLE changes.
#[derive(Clone, PartialEq, Debug)]
pub enum Alteration {
    /// `ADD`
    Add {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The columns.
        columns: Vec<ColumnDefinition>,
        /// `NOT VALID`: the stored rows are not checked.
        skips_rows: bool,
    },
    /// `DROP`
    Drop {
        /// `IF EXISTS`
        if_exists: bool,
        /// The columns to drop.
        columns: Vec<Name>,
        /// `USING TIMESTAMP`
        timestamp: Option<i64>,
    },
    /// `RENAME … TO …`
    Rename {
        /// `IF EXISTS`
        if_exists: bool,
        /// The old and new name of each column.
        columns: Vec<(Name, Name)>,
    },
    /// `WITH`
    With(Vec<TableOption>),
    /// `ALTER column CHECK …` or `ALTER column DROP CHECK`
    Check {
        /// `IF EXISTS`
        if_exists: bool,
        /// The column.
        column: Name,
        /// The constraints that replace all those of the column.
        constraints: Vec<Constraint>,
        /// `NOT VALID`
        skips_rows: bool,
    },
    /// Another change of one column.
    Column(Name, ColumnAlteration),
    /// `RENAME TO name`
    RenameTo(Name),
}

/// The changes of a column that have the syntax of PostgreSQL.
#[derive(Clone, PartialEq, Debug)]
pub enum ColumnAlteration {
    /// `RENAME COLUMN column TO name`
    Rename(Name),
    /// `ALTER column TYPE type`
    Type(TypeName),
    /// `ALTER column SET DEFAULT value`, or `DROP DEFAULT`
    Default(Option<Term>),
    /// `ALTER column SET NOT NULL`
    SetNotNull {
        /// `NOT VALID`
        skips_rows: bool,
    },
    /// `ALTER column DROP NOT NULL`
    DropNotNull,
}

/// The PRIMARY KEY clause.
#[derive(Clone, PartialEq, Debug)]
pub struct PrimaryKey {
    /// Columns of the partition key.
    pub partition: Vec<Name>,
    /// Clustering columns.
    pub clustering: Vec<Name>,
}

/// `DROP TABLE`, `DROP TYPE` or `DROP INDEX`
#[derive(Clone, PartialEq, Debug)]
pub struct DropTable {
    /// The name of the table, type or index.
    pub table: TableName,
    /// `IF EXISTS`
    pub if_exists: bool,
}

/// `name = value` of a WITH clause.
#[derive(Clone, PartialEq, Debug)]
pub struct TableOption {
    /// The option name.
    pub name: Name,
    /// The option value.
    pub value: OptionValue,
}

/// A value of an option.
#[derive(Clone, PartialEq, Debug)]
pub enum OptionValue {
    /// A constant, as text.
    Scalar(String),
    /// A map of constants, as text.
    Map(Vec<(String, String)>),
}

/// Writes the text that the schema stores: a constant without quotes, or a map literal.
impl std::fmt::Display for OptionValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Scalar(text) => f.write_str(text),
            Self::Map(entries) => {
                f.write_str("{")?;
                for (position, (key, value)) in entries.iter().enumerate() {
                    let comma = if position == 0 { "" } else { ", " };
                    write!(f, "{comma}{}: {}", quote_text(key), quote_text(value))?;
                }
                f.write_str("}")
            }
        }
    }
}

/// What an index holds of its column.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IndexTarget {
    /// The whole value.
    Full,
    /// The elements of a list or set, or the values of a map.
    Values,
    /// The keys of a map.
    Keys,
    /// The entries of a map.
    Entries,
}

impl IndexTarget {
    /// All targets, in the order of their codes in a plan.
    pub const ALL: [Self; 4] = [Self::Full, Self::Values, Self::Keys, Self::Entries];

    /// The function that selects the target in CREATE INDEX.
    pub fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Values => "values",
            Self::Keys => "keys",
            Self::Entries => "entries",
        }
    }
}
