//! `COPY ... TO` and `COPY ... FROM`, which move a table's rows to and from CSV files.
//!
//! `statement` and `options` parse the command, and `target` describes the table.
//! An `export` pages through the table, and `format` turns its values into text.
//! A `load` first finds the `layout` of each `input`. One thread then reads `records` and converts their `values` into
//! `rows`, while the `writer` sends the previous rows.

mod dialect;
mod export;
mod format;
mod header;
mod input;
mod layout;
mod load;
mod nested;
mod options;
mod progress;
mod records;
mod refusals;
mod retry;
mod rows;
mod statement;
mod target;
mod values;
mod writer;

use client::Consistency;

use crate::link::Link;
use crate::transaction::Transaction;
use options::{Direction, Options};
use statement::CopyStatement;
use target::Target;

pub(crate) const HELP: &str = "\
COPY table [(column, ...)] TO 'file' | STDOUT [WITH option = value [AND ...]];
COPY table [(column, ...)] FROM 'file[, file ...]' | STDIN [WITH option = value [AND ...]];
both:  HEADER, DELIMITER, QUOTE, ESCAPE, NULL, ENCODING, DATETIMEFORMAT, DECIMALSEP, BOOLSTYLE, ESCAPEFORMULAS,
       MAXATTEMPTS, REPORTFREQUENCY
TO:    PAGESIZE, PAGETIMEOUT, BEGINTOKEN, ENDTOKEN
FROM:  THOUSANDSSEP, BLOBFORMAT, TRIM, SKIPROWS, SKIPCOLS, MAXROWS, TTL, ERRFILE, MAXPARSEERRORS, MAXINSERTERRORS,
       INGESTRATE, MAXBATCHSIZE, MAXREQUESTS
COPY FROM finds the header, the delimiter and the escape character by itself, and can be repeated.
";

/// What COPY uses of the shell.
pub(crate) struct Context<'a> {
    pub(crate) link: &'a mut Link,
    pub(crate) transaction: &'a mut Transaction,
    pub(crate) consistency: Consistency,
    pub(crate) escape_formulas: bool,
    /// Whether standard input can carry rows, because the statements come from elsewhere.
    pub(crate) is_stdin_free: bool,
}

/// Runs a COPY statement. It fails unless every row was copied.
pub(crate) async fn run(text: &str, context: Context<'_>) -> Result<(), String> {
    let statement = CopyStatement::parse(text)?;
    let options = Options::new(&statement.options, statement.direction, context.escape_formulas)?;
    if *context.transaction == Transaction::Failed {
        return Err("the transaction has failed, so COPY was not run; end it with ROLLBACK".to_owned());
    }
    if statement.direction == Direction::From && !context.transaction.is_closed() {
        return Err("COPY FROM cannot be part of a transaction".to_owned());
    }
    let target = Target::find(context.link, &statement).await?;
    match statement.direction {
        Direction::To => export::run(context, &statement, &target, &options).await,
        Direction::From => load::run(context, statement, target, options).await,
    }
}
