//! The shell's entry point.

use std::io::IsTerminal;

use client::Rows;
use client_args::read_key_file;

use crate::Boxed;
use crate::args::{Args, Format};
use crate::error::Error;
use crate::escape::clean;
use crate::grid::Grid;
use crate::link::Link;
use crate::script::{self, Source};
use crate::shell::{Outcome, Shell};
use crate::{csv, interactive, json, table};

/// Exit code on success.
const OK: u8 = 0;
/// Exit code if a statement failed.
const FAILED: u8 = 1;

/// Runs the shell inside a tokio runtime. Returns the exit code: 0, or 1 if a statement of a script failed or a
/// transaction was left open.
///
/// Fails with [`Error::Usage`] if a file cannot be read, or [`Error::Failed`] if no node or terminal is available.
pub fn run(args: &Args) -> Boxed<'_, Result<u8, Error>> {
    Box::pin(run_shell(args))
}

async fn run_shell(args: &Args) -> Result<u8, Error> {
    let source = match (&args.execute, &args.file) {
        (Some(text), _) => Some(Source::text(text.clone())),
        (None, Some(file)) => Some(Source::file(file)?),
        (None, None) if !std::io::stdin().is_terminal() => Some(Source::standard_input()),
        (None, None) => None,
    };
    let security = args.security.resolve().map_err(|error| Error::Usage(error.to_string()))?;
    let key = args.key.as_deref().map(read_key_file).transpose().map_err(|error| Error::Usage(error.to_string()))?;
    let link = Link::open(args, security, key).await.map_err(|error| Error::Failed(clean(&error.to_string())))?;
    let mut shell = Shell::new(link, args);
    match source {
        Some(source) => {
            script::run(&mut shell, source).await;
            shell.finish().await;
            Ok(if shell.has_failed { FAILED } else { OK })
        }
        None => {
            interactive::run(&mut shell).await?;
            Ok(if shell.finish().await == Outcome::Failed { FAILED } else { OK })
        }
    }
}

/// Formats rows as the shell prints them.
pub fn format_rows(rows: &Rows, format: Format) -> String {
    let grid = Grid::new(rows);
    match format {
        Format::Table => table::write(&grid),
        Format::Json => json::write(&grid),
        Format::Csv => csv::write(&grid, false),
    }
}
