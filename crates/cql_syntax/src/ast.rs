//! The syntax tree of a statement, before names are resolved.

mod ddl;
mod job;
mod term;
mod transaction;
mod undo;
mod view;

pub use cql_value::arithmetic::Operator;
pub use ddl::*;
pub use job::*;
pub use term::*;
pub use transaction::*;
pub use undo::*;
pub use view::*;

use cql_value::error::At;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A parsed statement and its bind markers.
#[derive(Clone, PartialEq, Debug)]
pub struct Statement {
    /// The statement.
    pub kind: StatementKind,
    /// Its markers in text order; a [`TermKind::Marker`] is an index into them.
    pub markers: Vec<Marker>,
}

/// Every kind of statement.
#[derive(Clone, PartialEq, Debug)]
pub enum StatementKind {
    /// `USE keyspace`
    Use(Name),
    /// `CREATE KEYSPACE`
    CreateKeyspace(CreateKeyspace),
    /// `ALTER KEYSPACE`
    AlterKeyspace(AlterKeyspace),
    /// `DROP KEYSPACE`
    DropKeyspace(DropKeyspace),
    /// `CREATE TABLE`
    CreateTable(CreateTable),
    /// `CREATE TABLE … LIKE`
    CopyTable(CopyTable),
    /// `COMMENT ON` anything but a table, whose comment is an option.
    Comment(Comment),
    /// `DROP TABLE`
    DropTable(DropTable),
    /// `ALTER TABLE`
    AlterTable(AlterTable),
    /// `TRUNCATE`
    Truncate(TableName),
    /// `CREATE TYPE`
    CreateType(CreateType),
    /// `DROP TYPE`
    DropType(DropTable),
    /// `ALTER TYPE`
    AlterType(AlterType),
    /// `CREATE INDEX`
    CreateIndex(CreateIndex),
    /// `DROP INDEX`
    DropIndex(DropTable),
    /// `CREATE UNIQUE INDEX`
    CreateUniqueIndex(CreateUniqueIndex),
    /// `CREATE`, `ALTER` or `DROP MATERIALIZED VIEW`
    View(ViewStatement),
    /// `CREATE`, `ALTER`, `CANCEL`, `RESUME` or `DROP JOB`
    Job(JobStatement),
    /// `UNDROP` or `PURGE`
    Undo(Undo),
    /// The start or the end of an interactive transaction.
    Control(Control),
    /// `BEGIN BATCH … APPLY BATCH`
    Batch(Batch),
    /// A SELECT outside a transaction.
    Select(Select),
    /// An INSERT, UPDATE or DELETE outside a transaction or batch.
    Mutation(Mutation),
    /// `BEGIN TRANSACTION … COMMIT TRANSACTION`
    Transaction(Transaction),
}

/// An identifier, folded to lower case unless it was quoted.
#[derive(Clone, PartialEq, Debug)]
pub struct Name {
    /// The name.
    pub text: String,
    /// The position in the text.
    pub at: At,
}

/// A table name with an optional keyspace.
#[derive(Clone, PartialEq, Debug)]
pub struct TableName {
    /// The keyspace, if written.
    pub keyspace: Option<Name>,
    /// The table.
    pub name: Name,
}

/// A bind marker.
#[derive(Clone, PartialEq, Debug)]
pub struct Marker {
    /// The name of `:name`; `None` for `?`.
    pub name: Option<String>,
    /// The position in the text.
    pub at: At,
}

/// A comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Comparison {
    /// `=`
    Eq,
    /// `!=`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
}

impl Comparison {
    /// The operator with its sides exchanged.
    pub fn mirrored(self) -> Self {
        match self {
            Self::Lt => Self::Gt,
            Self::Le => Self::Ge,
            Self::Gt => Self::Lt,
            Self::Ge => Self::Le,
            same => same,
        }
    }

    /// The operator in CQL syntax.
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Eq => "=",
            Self::Ne => "!=",
            Self::Lt => "<",
            Self::Le => "<=",
            Self::Gt => ">",
            Self::Ge => ">=",
        }
    }

    /// Whether the comparison is true, given the `order` of its left side relative to its right.
    pub fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Eq => order.is_eq(),
            Self::Ne => order.is_ne(),
            Self::Lt => order.is_lt(),
            Self::Le => order.is_le(),
            Self::Gt => order.is_gt(),
            Self::Ge => order.is_ge(),
        }
    }
}

/// One restriction of a WHERE clause.
#[derive(Clone, PartialEq, Debug)]
pub struct Relation {
    /// The restricted column.
    pub column: Name,
    /// The operator and its operands.
    pub test: RelationTest,
}

/// Kinds of restriction.
#[derive(Clone, PartialEq, Debug)]
pub enum RelationTest {
    /// `column op term`
    Compare(Comparison, Term),
    /// `column IN (terms)`
    In(Vec<Term>),
    /// `column IN ?`, a list as one value
    InList(Term),
    /// `token(columns) op bound`; the column of the relation is the first of them.
    Token(TokenTest),
    /// `column NOT IN (terms)`
    NotIn(Vec<Term>),
    /// `column NOT IN ?`
    NotInList(Term),
    /// `column [NOT] CONTAINS [KEY] term`
    Contains {
        /// `KEY`
        is_key: bool,
        /// `NOT`
        is_negated: bool,
        /// The element, key or value.
        term: Term,
    },
    /// `column[key] op term`
    Entry(Term, Comparison, Term),
    /// `column LIKE term`
    Like(Term),
    /// `column IS NOT NULL`
    NotNull,
    /// `column IS NULL`
    IsNull,
    /// A comparison, IN or NOT IN of `(columns)` with tuples; the column of the relation is the first of them.
    Tuple(Vec<Name>, Box<Self>),
}

/// A comparison of the token of the partition key.
#[derive(Clone, PartialEq, Debug)]
pub struct TokenTest {
    /// The columns of the partition key.
    pub columns: Vec<Name>,
    /// The operator.
    pub comparison: Comparison,
    /// The right-hand side.
    pub bound: TokenBound,
}

/// What a token is compared with.
#[derive(Clone, PartialEq, Debug)]
pub enum TokenBound {
    /// A `bigint`.
    Value(Term),
    /// `token(values)`
    Of(Vec<Term>),
}

/// An ordinary SELECT.
#[derive(Clone, PartialEq, Debug)]
pub struct Select {
    /// The select list.
    pub selection: Selection,
    /// The table after FROM.
    pub table: TableName,
    /// The WHERE clause.
    pub relations: Vec<Relation>,
    /// `GROUP BY`, `ORDER BY` and the others.
    pub clauses: Clauses,
    /// `LIMIT`
    pub limit: Option<Term>,
    /// The position of the first token.
    pub at: At,
}

/// The optional clauses of a SELECT other than WHERE and LIMIT.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Clauses {
    /// `SELECT JSON`
    pub json: bool,
    /// `SELECT DISTINCT`
    pub distinct: bool,
    /// `GROUP BY`
    pub group_by: Vec<Term>,
    /// `ORDER BY`: column and whether it descends.
    pub order_by: Vec<(Name, bool)>,
    /// `ORDER BY column ANN OF vector`
    pub nearest: Option<Box<(Name, Term)>>,
    /// `PER PARTITION LIMIT`
    pub per_partition: Option<Term>,
    /// `ALLOW FILTERING`
    pub allow_filtering: bool,
    /// `USING SNAPSHOT`
    pub snapshot: bool,
    /// Its `WITHIN`, in milliseconds.
    pub within: Option<u32>,
}

/// The columns of a SELECT.
#[derive(Clone, PartialEq, Debug)]
pub enum Selection {
    /// `*`
    All,
    /// A list of columns.
    Columns(Vec<Selector>),
}

/// One entry of a select list.
#[derive(Clone, PartialEq, Debug)]
pub struct Selector {
    /// The selected value.
    pub term: Term,
    /// The name after AS.
    pub alias: Option<Name>,
}

/// A selected value that replicas read directly. See [`Term::as_column_selector`].
#[derive(Clone, PartialEq, Debug)]
pub struct ColumnSelector {
    /// The function applied to the column, if any.
    pub function: Option<Function>,
    /// The column; `*` for `count(*)`.
    pub column: Name,
    /// The columns after the first in `token(column, …)`.
    pub others: Vec<Name>,
    /// The selected element or field, if any.
    pub part: Option<Part>,
}

/// Functions of a selected column.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Function {
    /// `count(column)` or `count(*)`
    Count,
    /// `min(column)`
    Min,
    /// `max(column)`
    Max,
    /// `sum(column)`
    Sum,
    /// `writetime(column)`
    WriteTime,
    /// `token(column, …)` of the partition key
    Token,
    /// `ttl(column)`
    Ttl,
    /// `avg(column)`
    Avg,
    /// `maxwritetime(column)`
    MaxWriteTime,
}

impl Function {
    /// All functions. Add new ones at the end, because plans encode a function by its position here.
    pub const ALL: [Self; 9] = [
        Self::Count,
        Self::Min,
        Self::Max,
        Self::Sum,
        Self::WriteTime,
        Self::Token,
        Self::Ttl,
        Self::Avg,
        Self::MaxWriteTime,
    ];

    /// The function called `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|function| function.name() == name)
    }

    /// Whether the function combines all rows into one.
    pub fn is_aggregate(self) -> bool {
        matches!(self, Self::Count | Self::Min | Self::Max | Self::Sum | Self::Avg)
    }

    /// Whether the function returns a write time or TTL. Its argument may be an element or field.
    pub fn is_time(self) -> bool {
        matches!(self, Self::WriteTime | Self::MaxWriteTime | Self::Ttl)
    }

    /// The function's name in CQL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::Min => "min",
            Self::Max => "max",
            Self::Sum => "sum",
            Self::WriteTime => "writetime",
            Self::Token => "token",
            Self::Ttl => "ttl",
            Self::Avg => "avg",
            Self::MaxWriteTime => "maxwritetime",
        }
    }
}

/// A part of a collection or user type.
#[derive(Clone, PartialEq, Debug)]
pub enum Part {
    /// `[term]`
    Element(Term),
    /// `.field`
    Field(Name),
}

/// `reference`, `reference.column` or a part of the latter.
#[derive(Clone, PartialEq, Debug)]
pub struct Reference {
    /// The name given by a LET.
    pub name: Name,
    /// The column; `None` is the row.
    pub column: Option<Name>,
    /// A part of the column.
    pub part: Option<Part>,
}

/// What a column may be assigned: a term, or inside a transaction a reference.
#[derive(Clone, PartialEq, Debug)]
pub enum Operand {
    /// A constant or marker.
    Term(Term),
    /// A value that a LET has read.
    Reference(Reference),
    /// An expression that contains references.
    Computed(Term),
}

/// INSERT, UPDATE or DELETE.
#[derive(Clone, PartialEq, Debug)]
pub enum Mutation {
    /// INSERT
    Insert(Insert),
    /// UPDATE
    Update(Update),
    /// DELETE
    Delete(Delete),
}

/// `INSERT INTO table (columns) VALUES (values)`
#[derive(Clone, PartialEq, Debug)]
pub struct Insert {
    /// The table.
    pub table: TableName,
    /// Each column with its value.
    pub values: Vec<(Name, Operand)>,
    /// `JSON …` instead of columns and values.
    pub json: Option<Json>,
    /// `IF NOT EXISTS`
    pub condition: Option<RowCondition>,
    /// `USING …`
    pub using: Using,
    /// The position of the first token.
    pub at: At,
}

/// `JSON 'text' DEFAULT …`
#[derive(Clone, PartialEq, Debug)]
pub struct Json {
    /// An object with a field for each column: a string or a marker.
    pub text: Term,
    /// `DEFAULT UNSET`: omitted columns stay unchanged instead of becoming null.
    pub keeps_others: bool,
    /// The position in the text.
    pub at: At,
}

/// `UPDATE table SET … WHERE …`
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    /// The table.
    pub table: TableName,
    /// `USING …`
    pub using: Using,
    /// The assignments.
    pub assignments: Vec<Assignment>,
    /// The WHERE clause.
    pub relations: Vec<Relation>,
    /// `IF …`
    pub condition: Option<RowCondition>,
    /// The position of the first token.
    pub at: At,
}

/// `DELETE columns FROM table WHERE …`
#[derive(Clone, PartialEq, Debug)]
pub struct Delete {
    /// The columns, elements or fields to delete. Empty if whole rows are deleted.
    pub columns: Vec<(Name, Option<Part>)>,
    /// The table.
    pub table: TableName,
    /// `USING …`
    pub using: Using,
    /// The WHERE clause.
    pub relations: Vec<Relation>,
    /// `IF …`
    pub condition: Option<RowCondition>,
    /// The position of the first token.
    pub at: At,
}

/// One assignment of an UPDATE.
#[derive(Clone, PartialEq, Debug)]
pub struct Assignment {
    /// The column.
    pub column: Name,
    /// The part that is assigned.
    pub part: Option<Part>,
    /// The assignment operator.
    pub op: AssignmentOp,
    /// The right-hand side.
    pub operand: Operand,
}

/// Kinds of assignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AssignmentOp {
    /// `x = v`
    Set,
    /// `x += v`, `x = x + v`
    Add,
    /// `x -= v`, `x = x - v`
    Subtract,
    /// `x = v + x`
    Prepend,
}

/// The USING clause of a mutation or batch.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Using {
    /// `USING TIMESTAMP`
    pub timestamp: Option<Term>,
    /// `USING TTL` or `USING EXPIRY`
    pub ttl: Option<Term>,
    /// Whether `ttl` is that of `USING EXPIRY`: a second since 1970, not a duration.
    pub is_expiry: bool,
}

/// The IF clause of a single statement.
#[derive(Clone, PartialEq, Debug)]
pub struct RowCondition {
    /// The condition.
    pub kind: RowConditionKind,
    /// The position of the first token.
    pub at: At,
}

/// Kinds of IF clause of a single statement.
#[derive(Clone, PartialEq, Debug)]
pub enum RowConditionKind {
    /// `IF NOT EXISTS`
    NotExists,
    /// `IF EXISTS`
    Exists,
    /// `IF column op term AND …`
    Columns(Vec<RowTest>),
}

/// One condition of a single statement.
#[derive(Clone, PartialEq, Debug)]
pub struct RowTest {
    /// The column.
    pub column: Name,
    /// The tested element or field, if any.
    pub part: Option<Part>,
    /// The operator and its operands.
    pub kind: RowTestKind,
}

/// Kinds of condition of a single statement.
#[derive(Clone, PartialEq, Debug)]
pub enum RowTestKind {
    /// `op term`
    Compare(Comparison, Term),
    /// `IN (terms)`
    In(Vec<Term>),
    /// `IN ?`
    InList(Term),
    /// `CONTAINS term`: an element of a list or set, a value of a map.
    Contains(Term),
    /// `CONTAINS KEY term`: a key of a map.
    ContainsKey(Term),
}

/// `BEGIN BATCH … APPLY BATCH`
#[derive(Clone, PartialEq, Debug)]
pub struct Batch {
    /// The word between BEGIN and BATCH.
    pub kind: BatchKind,
    /// `USING TIMESTAMP`
    pub using: Using,
    /// The statements in order.
    pub mutations: Vec<Mutation>,
    /// The position of the first token.
    pub at: At,
}

/// Kinds of batch. On transactional tables all are atomic and isolated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchKind {
    /// `BEGIN BATCH`
    Logged,
    /// `BEGIN UNLOGGED BATCH`
    Unlogged,
    /// `BEGIN COUNTER BATCH`
    Counter,
}
