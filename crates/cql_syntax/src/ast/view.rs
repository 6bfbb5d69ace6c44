//! Syntax trees of the statements on materialized views.

use super::{CreateTable, DropTable, Name, Relation, TableName, TableOption};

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
