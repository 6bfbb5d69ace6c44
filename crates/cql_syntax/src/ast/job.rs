//! Syntax trees of the statements on jobs.

use super::{Delete, Name, Select, TableName, TableOption, Update, Using};

/// A statement on a job.
#[derive(Clone, PartialEq, Debug)]
pub struct JobStatement {
    /// The name of the job. Its keyspace is that of the table whose rows it walks.
    pub name: TableName,
    /// What happens to the job.
    pub action: JobAction,
}

/// What a statement does with a job.
#[derive(Clone, PartialEq, Debug)]
pub enum JobAction {
    /// `CREATE JOB name WITH … AS change`
    Create {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// `WITH …`
        options: Vec<TableOption>,
        /// The statement after AS.
        change: Box<BulkChange>,
    },
    /// `ALTER JOB name WITH …`
    Alter(Vec<TableOption>),
    /// `CANCEL JOB`
    Cancel,
    /// `RESUME JOB`
    Resume,
    /// `DROP JOB`
    Drop {
        /// `IF EXISTS`
        if_exists: bool,
    },
}

/// A write for each row that passes a filter. Its values may name any column of that row.
#[derive(Clone, PartialEq, Debug)]
pub enum BulkChange {
    /// UPDATE
    Update(Update),
    /// DELETE
    Delete(Delete),
    /// `INSERT INTO table (columns) SELECT … IF NOT EXISTS USING …`
    Insert {
        /// The table that is written.
        table: TableName,
        /// Without any, each selected value goes to the column of its name.
        columns: Vec<Name>,
        /// The rows and their values.
        select: Box<Select>,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// `USING …`
        using: Using,
    },
}
