//! Syntax trees of the statements on materialized views and unique indexes.

use super::{Comparison, CreateTable, DropTable, Name, Relation, RelationTest, TableName, TableOption, TermKind};

/// A statement on a materialized view.
#[derive(Clone, PartialEq, Debug)]
pub enum ViewStatement {
    /// `CREATE MATERIALIZED VIEW`
    Create(Box<CreateView>),
    /// `ALTER MATERIALIZED VIEW`, with the options after WITH.
    Alter(DropTable, Vec<TableOption>),
    /// `DROP MATERIALIZED VIEW`
    Drop(DropTable),
}

/// `CREATE MATERIALIZED VIEW`
#[derive(Clone, PartialEq, Debug)]
pub struct CreateView {
    /// The name, primary key and options of the view. It has no column definitions.
    pub view: CreateTable,
    /// The select list; `None` is `*`.
    pub columns: Option<Vec<Name>>,
    /// The table after FROM.
    pub base: TableName,
    /// The WHERE clause.
    pub relations: Vec<Relation>,
}

/// `CREATE UNIQUE INDEX`
#[derive(Clone, PartialEq, Debug)]
pub struct CreateUniqueIndex {
    /// The index name, if the statement gives one.
    pub name: Option<Name>,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// The table after ON.
    pub table: TableName,
    /// The indexed columns, each with whether it is inside `lower()`.
    pub columns: Vec<(Name, bool)>,
    /// The WHERE clause.
    pub relations: Vec<Relation>,
    /// `WITH OPTIONS`
    pub options: Vec<(String, String)>,
}

impl Relation {
    /// The columns that it tests.
    pub fn columns(&self) -> &[Name] {
        match &self.test {
            RelationTest::Tuple(names, _) => names,
            _ => std::slice::from_ref(&self.column),
        }
    }

    /// For `IS NULL`, `IS NOT NULL` and `!= NULL`, whether a null passes.
    pub fn null_test(&self) -> Option<bool> {
        match &self.test {
            RelationTest::IsNull => Some(true),
            RelationTest::NotNull => Some(false),
            RelationTest::Compare(Comparison::Ne, term) if term.kind == TermKind::Null => Some(false),
            _ => None,
        }
    }
}
