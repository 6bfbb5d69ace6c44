//! `COPY ... TO` and `COPY ... FROM`, which move a table's rows to and from CSV files.
//!
//! `statement` and `options` parse the command, and `target` describes the table.
//! An `export` pages through the table, and `format` turns its values into text.
//! A `load` first makes a `survey` of the ways of `reading` each `input`, with its `spelling` of numbers and dates, and a
//! `choice` among them. It checks that `rounding` merges no keys. One thread then reads `records` and converts their `values` into `rows`, while the `writer` sends the previous rows.

mod choice;
mod cqlsh;
mod dialect;
mod export;
mod format;
mod header;
mod input;
mod load;
mod nested;
mod options;
mod progress;
mod reading;
mod records;
mod refusals;
mod retry;
mod rounding;
mod rows;
mod spelling;
mod statement;
mod survey;
mod target;
mod values;
mod writer;

use std::path::Path;

use client::Consistency;

use crate::link::Link;
use crate::transaction::Transaction;
use options::{Direction, Options};
use statement::{CopyStatement, Source};
use target::Target;

pub(crate) const HELP: &str = "\
COPY table [(column, ...)] TO 'file' | STDOUT [WITH option = value [AND ...]];
COPY (SELECT ...) TO 'file' | STDOUT [WITH option = value [AND ...]];
COPY table [(column, ...)] FROM 'file[, file ...]' | STDIN [WITH option = value [AND ...]];
both:  HEADER, DELIMITER, QUOTE, ESCAPE, NULL, ENCODING, DATETIMEFORMAT, DECIMALSEP, BOOLSTYLE, ESCAPEFORMULAS,
       MAXATTEMPTS, REPORTFREQUENCY
TO:    PAGESIZE, PAGETIMEOUT, BEGINTOKEN, ENDTOKEN, SNAPSHOT
FROM:  DRYRUN, THOUSANDSSEP, DATEFORMAT, BLOBFORMAT, QUOTEDNULL, TRIM, SKIPROWS, SKIPCOLS, MAXROWS, TTL, ERRFILE,
       MAXPARSEERRORS, MAXINSERTERRORS, INGESTRATE, MAXBATCHSIZE, MAXREQUESTS
ESCAPE is a character, or one of the formats 'cqlsh', 'dsbulk' and 'postgresql'.
COPY TO writes standard CSV with a header. For cqlsh, add WITH HEADER = false AND ESCAPE = '\\'.
COPY FROM refuses a file that has several readings, and names the option that chooses one. It can be repeated.
WITH DRYRUN = true checks the file and shows its first rows, but writes nothing.
";

/// What COPY uses of the shell.
pub(crate) struct Context<'a> {
    pub(crate) link: &'a mut Link,
    pub(crate) transaction: &'a mut Transaction,
    pub(crate) consistency: Consistency,
    pub(crate) escape_formulas: bool,
    /// Whether standard input can carry rows, because the statements come from elsewhere.
    pub(crate) is_stdin_free: bool,
    /// The script that has the statement. A file to load is also looked for beside it.
    pub(crate) script: Option<&'a Path>,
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
    let target = match &statement.source {
        Source::Table { keyspace, table } => Target::find(context.link, keyspace.as_deref(), table).await?,
        Source::Query(query) => Target::of_query(context.link, query).await?,
    };
    match statement.direction {
        Direction::To => export::run(context, &statement, &target, options).await,
        Direction::From => load::run(context, statement, target, options).await,
    }
}
