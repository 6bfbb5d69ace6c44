//! Runs shell commands and CQL statements, and prints their results.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use client::{Answer, Consistency, Credentials, Page, Payload, RequestOptions, Response, Rows, TRANSACTION_KEY};
use client_args::{Password, prompt_password};

use crate::args::{Args, Format};
use crate::command::{self, Command, LEVELS};
use crate::escape::{clean, escape};
use crate::grid::Grid;
use crate::link::Link;
use crate::script::{self, Source};
use crate::splitter::Statement;
use crate::transaction::Transaction;
use crate::{copy, csv, failure, footer, json, schema, table};

/// Maximum nesting depth of SOURCE.
const DEPTH_MAX: usize = 8;

/// The rows requested per page.
const PAGE_ROWS: u32 = 5000;

/// How a statement or a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Failed,
    /// The user ran `EXIT`, or standard output can no longer be written.
    Exit,
}

/// State of the shell.
pub(crate) struct Shell {
    pub(crate) link: Link,
    pub(crate) transaction: Transaction,
    format: Format,
    escape_formulas: bool,
    has_footer: bool,
    is_expanded: bool,
    is_tracing: bool,
    keep_going: bool,
    is_stdin_free: bool,
    consistency: Consistency,
    depth: usize,
    /// Whether any statement failed so far.
    pub(crate) has_failed: bool,
    /// Whether the names used for completion must be reloaded.
    pub(crate) are_names_stale: bool,
}

impl Shell {
    pub(crate) fn new(link: Link, args: &Args) -> Self {
        Self {
            link,
            transaction: Transaction::Closed,
            format: args.format,
            escape_formulas: args.escape_formulas,
            has_footer: !args.no_footer,
            is_expanded: false,
            is_tracing: false,
            keep_going: args.keep_going,
            is_stdin_free: args.execute.is_some() || args.file.is_some(),
            consistency: Consistency::default(),
            depth: 0,
            has_failed: false,
            are_names_stale: true,
        }
    }

    /// Runs one statement and prints its result. `source` names the script in error messages.
    pub(crate) async fn run(&mut self, statement: &Statement, source: Option<&str>) -> Outcome {
        let command = match command::parse(&statement.text) {
            Ok(command) => command,
            Err(message) => return self.fail(&format!("error: {}\n", clean(&message))),
        };
        match command {
            Command::Server => self.execute(statement, source).await,
            Command::Help => self.print(HELP),
            Command::HelpRoles => self.print(HELP_ROLES),
            Command::HelpChanges => self.print(HELP_CHANGES),
            Command::HelpCopy => self.print(copy::HELP),
            Command::Copy => self.copy(&statement.text, source).await,
            Command::Login { user, password } => match self.log_in(user, password).await {
                Ok(()) => Outcome::Done,
                Err(error) => self.fail(&format!("error: {}\n", clean(&error.to_string()))),
            },
            Command::Exit => Outcome::Exit,
            Command::Describe(what) => match schema::describe(&mut self.link, &what).await {
                Ok(text) => self.print(&clean(&text)),
                Err(error) => self.fail(&failure::describe(statement, source, &error)),
            },
            Command::Consistency(level) => {
                self.consistency = level.unwrap_or(self.consistency);
                let name = LEVELS.iter().find(|(_, level)| *level == self.consistency).map_or("?", |(name, _)| *name);
                let exception =
                    if matches!(name, "LOCAL_ONE" | "LOCAL_QUORUM") { ", unless they have local_reads" } else { "" };
                self.print(&format!("consistency level {name}; transactional tables ignore it{exception}\n"))
            }
            Command::Expand(flag) => {
                self.is_expanded = flag.unwrap_or(self.is_expanded);
                self.print(if self.is_expanded { "expanded rows on\n" } else { "expanded rows off\n" })
            }
            Command::Tracing(flag) => {
                self.is_tracing = flag.unwrap_or(self.is_tracing);
                self.print(if self.is_tracing { "tracing on\n" } else { "tracing off\n" })
            }
            Command::Source(file) => self.source(&script::locate(file.into(), source.map(Path::new))).await,
        }
    }

    /// Reports a statement interrupted by Ctrl-C and resets the SOURCE depth.
    pub(crate) fn abandon(&mut self, statement: &Statement) -> Outcome {
        self.depth = 0;
        if command::parse(&statement.text) == Ok(Command::Copy) {
            return self.fail("Interrupted. The copy is incomplete, and can be repeated.\n");
        }
        // A transaction writes only in COMMIT, which closes it first.
        if failure::only_reads(&statement.text) || !self.transaction.is_closed() {
            return self.fail("Interrupted.\n");
        }
        self.fail(
            "Interrupted. The outcome is unknown: the statement may have been applied, or may be applied later.\n",
        )
    }

    /// Discards a transaction that the input has left open, which is a failure.
    pub(crate) async fn finish(&mut self) -> Outcome {
        if self.transaction.is_closed() {
            return Outcome::Done;
        }
        // That frees a snapshot. If it fails, the snapshot expires.
        let _ = self.transaction.run(&mut self.link, "ROLLBACK", RequestOptions::default(), Page::default()).await;
        self.fail("error: the transaction did not reach COMMIT, so it was rolled back; it wrote nothing\n")
    }

    /// Whether a script continues after this outcome.
    pub(crate) fn continues_after(&self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Done => true,
            Outcome::Failed => self.keep_going,
            Outcome::Exit => false,
        }
    }

    /// Prints an error to standard error and records the failure.
    pub(crate) fn fail(&mut self, text: &str) -> Outcome {
        self.has_failed = true;
        self.transaction.fail();
        let _ = std::io::stderr().lock().write_all(text.as_bytes());
        Outcome::Failed
    }

    async fn log_in(&mut self, user: String, password: Option<Password>) -> Result<(), Box<dyn std::error::Error>> {
        let password = match password {
            Some(Password(password)) => password,
            None => prompt_password(&clean(&user))?,
        };
        self.link.log_in(Credentials { user, password }).await?;
        self.are_names_stale = true;
        Ok(())
    }

    /// Runs a CQL statement and follows its pages. JSON and CSV are printed page by page. A table is printed at the end,
    /// because its column widths depend on all rows.
    async fn execute(&mut self, statement: &Statement, source: Option<&str>) -> Outcome {
        let start = Instant::now();
        let (mut pages, mut state) = (Vec::new(), None::<Vec<u8>>);
        loop {
            let mut response = match self.fetch(&statement.text, state.as_deref()).await {
                Ok(response) => response,
                Err(error) if !self.transaction.is_closed() => {
                    return self.fail(&failure::describe_unapplied(statement, source, &error));
                }
                Err(error) => return self.fail(&failure::describe(statement, source, &error)),
            };
            footer::name_view(&mut response.answer, &statement.text);
            let changed = matches!(response.answer, Answer::SchemaChange(_) | Answer::SetKeyspace(_));
            self.are_names_stale |= changed || is_role_definition(&statement.text);
            let next = response.rows().and_then(Rows::paging_state).map(<[u8]>::to_vec);
            let text = match (self.format, response.rows().map(Grid::new)) {
                (Format::Table, _) => {
                    pages.push(response);
                    if next.is_some() { String::new() } else { self.table(&pages, start.elapsed()) }
                }
                (_, None) => String::new(),
                (Format::Json, Some(grid)) => json::write(&grid),
                (Format::Csv, Some(grid)) if state.is_none() => csv::write(&grid, self.escape_formulas),
                (Format::Csv, Some(grid)) => csv::write_rows(&grid, self.escape_formulas),
            };
            let outcome = self.print(&text);
            if outcome != Outcome::Done || next.is_none() {
                return outcome;
            }
            state = next;
        }
    }

    /// Requests one page, and prints its warnings and its trace.
    async fn fetch(&mut self, text: &str, state: Option<&[u8]>) -> Result<Response, client::Error> {
        let options =
            RequestOptions { consistency: self.consistency, payload: Payload::trace(), ..RequestOptions::default() };
        let outcome = self.transaction.run(&mut self.link, text, options, Page { size: Some(PAGE_ROWS), state }).await;
        let warnings = match &outcome {
            Ok(response) => &response.warnings[..],
            Err(error) => error.server().map_or(&[][..], |server| &server.warnings[..]),
        };
        for warning in warnings {
            let _ = writeln!(std::io::stderr().lock(), "warning: {}", clean(warning));
        }
        let payload = match &outcome {
            Ok(response) => Some(&response.payload),
            Err(error) => error.server().map(|server| &server.payload),
        };
        let entries = payload.filter(|_| self.is_tracing).into_iter().flat_map(Payload::iter);
        for (key, value) in entries.filter(|(key, _)| *key != TRANSACTION_KEY) {
            let entry = format!("{}: {}", key.trim_start_matches("accord."), String::from_utf8_lossy(value));
            let _ = writeln!(std::io::stderr().lock(), "trace: {}", escape(&entry));
        }
        outcome
    }

    /// Only tables have a footer, because JSON and CSV are parsed by programs.
    fn table(&self, pages: &[Response], took: Duration) -> String {
        let write = if self.is_expanded { table::write_expanded } else { table::write };
        let text = Grid::of_pages(pages.iter().filter_map(Response::rows)).as_ref().map(write).unwrap_or_default();
        let Some((last, earlier)) = pages.split_last().filter(|_| self.has_footer) else { return text };
        let line = footer::line(last, earlier.iter().filter_map(Response::rows).map(Rows::len).sum(), took);
        if self.link.has_verified { format!("{text}{}, verified\n", line.trim_end()) } else { text + &line }
    }

    async fn copy(&mut self, text: &str, script: Option<&str>) -> Outcome {
        let context = copy::Context {
            link: &mut self.link,
            transaction: &mut self.transaction,
            consistency: self.consistency,
            escape_formulas: self.escape_formulas,
            is_stdin_free: self.is_stdin_free,
            script: script.map(Path::new),
        };
        match Box::pin(copy::run(text, context)).await {
            Ok(()) => Outcome::Done,
            Err(reason) => self.fail(&format!("error: {}\n", clean(&reason))),
        }
    }

    async fn source(&mut self, file: &Path) -> Outcome {
        if self.depth == DEPTH_MAX {
            return self.fail(&format!("error: SOURCE can be nested at most {DEPTH_MAX} files deep\n"));
        }
        let source = match Source::file(file) {
            Ok(source) => source,
            Err(error) => return self.fail(&format!("error: {}\n", clean(&error.to_string()))),
        };
        self.depth += 1;
        let outcome = Box::pin(script::run(self, source)).await;
        self.depth -= 1;
        outcome
    }

    fn print(&mut self, text: &str) -> Outcome {
        let mut out = std::io::stdout().lock();
        match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
            Ok(()) => Outcome::Done,
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Outcome::Exit,
            Err(error) => {
                self.fail(&format!("error: cannot write to standard output: {error}\n"));
                Outcome::Exit
            }
        }
    }
}

/// Whether a valid statement creates, alters or drops a role. Its response does not say so.
fn is_role_definition(text: &str) -> bool {
    text.split_whitespace().nth(1).is_some_and(|word| ["ROLE", "USER"].contains(&word.to_ascii_uppercase().as_str()))
}

const HELP_ROLES: &str = "\
Roles and permissions:
  CREATE ROLE [IF NOT EXISTS] role [WITH option [AND option ...]];
  ALTER ROLE role WITH option [AND option ...];
  DROP ROLE [IF EXISTS] role;
  GRANT role TO role;
  REVOKE role FROM role;
  GRANT permission ON resource TO role;
  REVOKE permission ON resource FROM role;
  LIST ROLES [OF role] [NORECURSIVE];
  LIST USERS;
  LIST permission [ON resource] [OF role] [NORECURSIVE];
option:     PASSWORD = 'text', HASHED PASSWORD = 'bcrypt hash', LOGIN = true|false, SUPERUSER = true|false,
            OPTIONS = {'requests_in_flight': 100, 'requests_per_second': 1000, 'statement_timeout': '30s'}
permission: ALL PERMISSIONS, ALTER, AUTHORIZE, CREATE, DESCRIBE, DROP, MODIFY, SELECT
resource:   ALL KEYSPACES, KEYSPACE keyspace, TABLE [keyspace.]table, ALL ROLES, ROLE role
";

const HELP_CHANGES: &str = "\
Changing a transactional table and its rows:
  ALTER TABLE table RENAME TO name | RENAME COLUMN column TO name;
  ALTER TABLE table ADD column type [NOT NULL] [DEFAULT value] [CHECK constraints];
  ALTER TABLE table ALTER column TYPE type | SET DEFAULT value | DROP DEFAULT | SET NOT NULL | DROP NOT NULL;
  CREATE JOB [IF NOT EXISTS] job [WITH rows_per_second = n] AS change;
  ALTER JOB job WITH rows_per_second = n;
  CANCEL JOB job;  RESUME JOB job;  DROP JOB [IF EXISTS] job;
  UNDROP TABLE table [AS name];  UNDROP KEYSPACE keyspace [AS name];
  PURGE TABLE [IF EXISTS] table;  PURGE KEYSPACE [IF EXISTS] keyspace;  PURGE ALL;
change: an UPDATE or DELETE with any WHERE, or INSERT INTO table [(columns)] SELECT ... [IF NOT EXISTS]
The tables accord.jobs and accord.dropped list the jobs, and what UNDROP can return.
";

const HELP: &str = "\
End a statement with ;, BEGIN TRANSACTION with COMMIT TRANSACTION and a batch with APPLY BATCH. Shell commands:
  HELP                              show this help
  HELP CHANGES                      show the statements for jobs, renames, defaults and undoing a DROP
  HELP ROLES                        show the statements for roles and permissions
  LOGIN user ['password']           reconnect as another user; prompts if the password is omitted
  USE keyspace                      set the keyspace for unqualified names
  START TRANSACTION; or BEGIN;      open a transaction; the prompt shows *, or ! after an error
  START TRANSACTION READ ONLY;      read one snapshot until COMMIT; a single SELECT can end with USING SNAPSHOT
  COMMIT; ROLLBACK;                 apply or discard its writes; after an error both discard them
  DESCRIBE KEYSPACES                list keyspaces; DESCRIBE can be shortened to DESC
  DESCRIBE TABLES                   list tables, only of the current keyspace if one is set
  DESCRIBE SCHEMA                   print the CREATE statements of all user keyspaces
  DESCRIBE KEYSPACE [keyspace]      print the CREATE statements of a keyspace, its types and its tables
  DESCRIBE TABLE [keyspace.]table   print the CREATE statement of a table
  DESCRIBE TYPE [keyspace.]type     print the CREATE statement of a user-defined type
  CONSISTENCY [level]               show or set the consistency level
  EXPAND [ON|OFF]                   print each column on its own line
  TRACING [ON|OFF]                  print the id, phases and dependencies of each transaction
  COPY table TO|FROM 'file';        export or load CSV; HELP COPY shows the options
  SOURCE 'file'                     run the statements in a file
  EXIT, QUIT                        exit (also Ctrl-D); Ctrl-C discards the current input
";
