//! COPY TO: pages through a table, and writes its rows.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use client::{Error, Page, RequestOptions, Response};
use cql_value::Type;
use encoding_rs::UTF_8;
use tempfile::NamedTempFile;
use tokio::sync::mpsc;

use super::dialect::Escaping;
use super::input::expand_home;
use super::options::Options;
use super::progress::{Progress, note, say};
use super::retry::{Retries, is_overload};
use super::statement::{CopyStatement, Source};
use super::target::{Column, Target, names};
use super::{Context, format};
use crate::literal::value_type;

pub(super) async fn run(
    mut context: Context<'_>,
    statement: &CopyStatement,
    target: &Target,
    options: Options,
) -> Result<(), String> {
    let options = Arc::new(options);
    // An open transaction decides itself which moment its statements see.
    let takes_snapshot = target.has_snapshots && options.wants_snapshot && context.transaction.is_closed();
    let mut query = query(statement, target, &options)?;
    if takes_snapshot && !target.is_snapshot_named {
        query += "\nUSING SNAPSHOT";
    }
    let name = statement.file.clone().unwrap_or_else(|| "stdout".to_owned());
    let output = Output::open(statement.file.as_deref()).map_err(|error| format!("{name}: {error}"))?;
    let (sender, pages) = mpsc::channel(1);
    let writer = PageWriter { output, name: name.clone(), options: Arc::clone(&options) };
    let writing = tokio::task::spawn_blocking(move || writer.run(pages));
    let mut progress = Progress::new("exported", options.report_interval);
    let mut state = None::<Vec<u8>>;
    let fetched = loop {
        let response = match fetch(&mut context, &query, state.as_deref(), &options).await {
            Ok(response) => response,
            Err(error) => break Err(error),
        };
        let rows = response.rows();
        let count = rows.map_or(0, |rows| rows.len());
        state = rows.and_then(|rows| rows.paging_state()).map(<[u8]>::to_vec);
        progress.add(count);
        // A writer that has stopped reports the reason below.
        if sender.send(response).await.is_err() || state.is_none() {
            break Ok(());
        }
    };
    drop(sender);
    let output = writing.await.map_err(|error| error.to_string())??;
    fetched.map_err(|error| {
        let is_of_snapshot = takes_snapshot && error.server().is_some_and(|error| error.message.contains("snapshot"));
        let remedy = if is_of_snapshot { "; WITH SNAPSHOT = false exports without one" } else { "" };
        format!("the export failed after {} rows: {error}{remedy}", progress.rows)
    })?;
    output.finish().map_err(|error| format!("{name}: {error}"))?;
    let caveat = match target.has_snapshots {
        false => "; the table is not transactional, so this is no snapshot",
        true if !takes_snapshot && !target.is_snapshot_named && context.transaction.is_closed() => {
            "; this is no snapshot"
        }
        true => "",
    };
    say(&(progress.summary() + caveat));
    Ok(())
}

/// Formats and writes one page while the next is fetched.
struct PageWriter {
    output: Output,
    /// The name of the output in messages.
    name: String,
    options: Arc<Options>,
}

impl PageWriter {
    /// Returns the output, which is not finished yet.
    fn run(mut self, mut pages: mpsc::Receiver<Response>) -> Result<Output, String> {
        let options = &*self.options;
        let mut text = String::from(if options.writes_bom { "\u{feff}" } else { "" });
        let mut needs_header = options.header != Some(false);
        while let Some(response) = pages.blocking_recv() {
            let rows = response.rows().ok_or("the node answered without rows")?;
            let types: Option<Vec<Type>> = rows.columns().iter().map(|column| value_type(&column.kind)).collect();
            let types = types.ok_or("the result has a column of a custom type")?;
            if std::mem::take(&mut needs_header) {
                put_header(&mut text, rows.columns().iter().map(|column| column.name.as_str()), options)?;
            }
            for row in rows.iter() {
                put_line(&mut text, types.iter().enumerate().map(|(at, ty)| (ty, row.bytes(at))), options)?;
            }
            let (bytes, encoding, _) = options.encoding.unwrap_or(UTF_8).encode(&text);
            // An encoder also replaces characters without saying so: Shift_JIS writes a yen sign as a backslash.
            if encoding.decode_without_bom_handling(&bytes).0 != text || options.is_ascii && !text.is_ascii() {
                let name = if options.is_ascii { "ASCII" } else { encoding.name() };
                return Err(format!("the table has characters that {name} lacks; leave ENCODING out"));
            }
            self.output.write(&bytes).map_err(|error| format!("{}: {error}", self.name))?;
            text.clear();
        }
        Ok(self.output)
    }
}

fn query(statement: &CopyStatement, target: &Target, options: &Options) -> Result<String, String> {
    if let Source::Query(query) = &statement.source {
        if options.begin_token.or(options.end_token).is_some() {
            return Err("a query takes no BEGINTOKEN or ENDTOKEN; compare token() in its WHERE".to_owned());
        }
        return Ok(query.clone());
    }
    let listed: Vec<&Column> = statement.columns.iter().map(|name| target.column(name)).collect::<Result<_, _>>()?;
    let columns = if listed.is_empty() { target.columns.iter().collect() } else { listed };
    let mut query = format!("SELECT {} FROM {}", names(columns), target.name);
    let key = names(target.partition_key());
    let mut keyword = "WHERE";
    for (operator, bound) in [(">", options.begin_token), ("<=", options.end_token)] {
        if let Some(token) = bound {
            query += &format!(" {keyword} token({key}) {operator} {token}");
            keyword = "AND";
        }
    }
    Ok(query)
}

async fn fetch(
    context: &mut Context<'_>,
    query: &str,
    state: Option<&[u8]>,
    options: &Options,
) -> Result<Response, Error> {
    let request =
        RequestOptions { consistency: context.consistency, timeout: options.timeout, ..RequestOptions::default() };
    let page = Page { size: Some(options.page_rows), state };
    let mut retries = Retries::new(options.attempts_max);
    let mut is_wait_reported = false;
    loop {
        match context.transaction.run(context.link, query, request.clone(), page).await {
            Ok(response) => return Ok(response),
            Err(error) => {
                if is_overload(&error) && !std::mem::replace(&mut is_wait_reported, true) {
                    note(&format!("the export waits for up to five minutes: {error}"));
                }
                retries.pause_after(error).await?;
            }
        }
    }
}

/// The quotes around every name tell a load that the file may be an export with doubled quotes.
fn put_header<'a>(out: &mut String, names: impl Iterator<Item = &'a str>, options: &Options) -> Result<(), String> {
    let dialect = options.dialect();
    for (position, name) in names.enumerate() {
        if position > 0 {
            out.push(char::from(dialect.delimiter));
        }
        let name = format::field(&Type::Text, name.as_bytes(), options)?;
        if dialect.escaping == Escaping::Doubled {
            dialect.write_quoted(out, &name);
        } else {
            dialect.write(out, &name, options.null());
        }
    }
    out.push('\n');
    Ok(())
}

fn put_line<'a>(
    out: &mut String,
    cells: impl Iterator<Item = (&'a Type, Option<&'a [u8]>)>,
    options: &Options,
) -> Result<(), String> {
    let dialect = options.dialect();
    for (position, (ty, value)) in cells.enumerate() {
        if position > 0 {
            out.push(char::from(dialect.delimiter));
        }
        match value {
            Some(value) => dialect.write(out, &format::field(ty, value, options)?, options.null()),
            None => out.push_str(options.null()),
        }
    }
    out.push('\n');
    Ok(())
}

enum Output {
    /// Standard output, a pipe, a device or the target of a link.
    Stream(Box<dyn Write + Send>),
    /// The file gets its name only when it is complete, so a failed export keeps an earlier one.
    Staged(NamedTempFile, PathBuf),
}

impl Output {
    fn open(name: Option<&str>) -> io::Result<Self> {
        let Some(path) = name.map(expand_home) else { return Ok(Self::Stream(Box::new(io::stdout()))) };
        let permissions = match fs::symlink_metadata(&path) {
            Ok(existing) if existing.is_file() => existing.permissions(),
            Ok(_) => return Ok(Self::Stream(Box::new(File::create(path)?))),
            Err(_) => Permissions::from_mode(0o666),
        };
        // The error for a missing directory would otherwise name the temporary file.
        fs::metadata(path.with_file_name("."))?;
        let staged =
            tempfile::Builder::new().prefix(".copy-").permissions(permissions).tempfile_in(path.with_file_name("."))?;
        Ok(Self::Staged(staged, path))
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Stream(stream) => stream.write_all(bytes),
            Self::Staged(file, _) => file.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            Self::Stream(mut stream) => stream.flush(),
            Self::Staged(file, path) => {
                file.as_file().sync_all()?;
                file.persist(path)?;
                Ok(())
            }
        }
    }
}
