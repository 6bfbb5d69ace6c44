//! COPY FROM. A thread reads and converts the files in chunks. At most three chunks exist at once, whatever the size
//! of the file: one is being read, one waits, and one is being written.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{RequestOptions, Value};
use cql_value::Type;
use futures_util::stream::{self, StreamExt};
use tokio::sync::mpsc;

use super::choice::clauses;
use super::header::Expected;
use super::input::{Input, expand_home};
use super::nested::holds;
use super::options::Options;
use super::progress::{Progress, count_rows, note, say};
use super::reading::{Reading, Slot};
use super::records::Record;
use super::refusals::Refusals;
use super::rows::{self, Row};
use super::statement::CopyStatement;
use super::survey::Survey;
use super::target::{Column, Target};
use super::writer::Writer;
use super::{Context, cqlsh, rounding};

const CHUNK_ROWS: u64 = 8192;
const CHUNK_BYTES: usize = 4 << 20;
/// A dry run shows this many rows of each file.
const SHOWN_ROWS: usize = 10;

/// Consecutive records of one file.
struct Chunk {
    source: PathBuf,
    columns: Vec<Column>,
    rounds: Vec<Vec<Row>>,
    malformed: Vec<(Record, String)>,
}

pub(super) async fn run(
    context: Context<'_>,
    statement: CopyStatement,
    target: Target,
    options: Options,
) -> Result<(), String> {
    if statement.file.is_none() && !context.is_stdin_free {
        return Err("COPY FROM STDIN reads a pipe, so give the statement with -e or -f".to_owned());
    }
    let expected = Expected::new(&statement.columns, &target, &options)?;
    let partition_key = target.partition_key().map(|column| column.name.clone()).collect();
    let options = Arc::new(options);
    let session = context.link.session().await.map_err(|error| error.to_string())?;
    let request =
        RequestOptions { consistency: context.consistency, timeout: options.timeout, ..RequestOptions::default() };
    let default_name = format!("import_{}.err", target.name.replace('"', "").replace(['.', '/'], "_"));
    let error_file = expand_home(options.error_file.as_deref().unwrap_or(&default_name));
    let mut load = Load {
        writer: Writer::new(session, request, target.name, &options),
        options: &options,
        progress: Progress::new(
            if options.is_dry_run { "checked, and none written," } else { "imported" },
            options.report_interval,
        ),
        refusals: Refusals::new((!options.is_dry_run).then(|| error_file.clone())),
        parse_errors: 0,
    };
    let (sender, mut chunks) = mpsc::channel(1);
    let reader = FileReader { options: options.clone(), expected, partition_key, sender };
    let script = context.script.map(Path::to_owned);
    let reading = tokio::task::spawn_blocking(move || {
        reader.run(&Input::all(statement.file.as_deref(), script.as_deref())?, &error_file)
    });
    while let Some(chunk) = chunks.recv().await {
        if let Err(reason) = load.write(&chunk).await {
            return load.finish(Some(format!("{reason}; the load is incomplete, and can be repeated")));
        }
    }
    load.finish(reading.await.map_err(|error| error.to_string())?.err())
}

struct Load<'a> {
    writer: Writer<'a>,
    options: &'a Options,
    progress: Progress,
    refusals: Refusals,
    parse_errors: u64,
}

impl Load<'_> {
    async fn write(&mut self, chunk: &Chunk) -> Result<(), String> {
        let began = Instant::now();
        for (record, reason) in &chunk.malformed {
            self.refusals.add(&chunk.source, record, reason)?;
            self.parse_errors += 1;
            if self.options.parse_errors_max.is_some_and(|max| self.parse_errors > max) {
                return Err("more rows are malformed than MAXPARSEERRORS allows".to_owned());
            }
        }
        let count: usize = chunk.rounds.iter().map(Vec::len).sum();
        if self.options.is_dry_run {
            self.progress.add(count);
            return Ok(());
        }
        for round in &chunk.rounds {
            let writer = &self.writer;
            let writes = stream::iter(writer.batches(&chunk.columns, round))
                .map(|batch| async move { (batch, writer.write(&chunk.columns, batch).await) });
            let mut writes = writes.buffer_unordered(self.options.requests_max);
            while let Some((batch, outcome)) = writes.next().await {
                let refused = outcome
                    .map_err(|error| format!("{}, line {}: {error}", chunk.source.display(), batch[0].record.line))?;
                self.progress.add(batch.len() - refused.len());
                for (row, reason) in refused {
                    self.refusals.add(&chunk.source, &row.record, &reason)?;
                }
                if self.options.insert_errors_max.is_some_and(|max| self.refusals.count - self.parse_errors > max) {
                    return Err("the cluster has refused more rows than MAXINSERTERRORS allows".to_owned());
                }
            }
        }
        if let Some(rate) = self.options.rows_per_second {
            tokio::time::sleep(Duration::from_secs_f64(count as f64 / rate as f64).saturating_sub(began.elapsed()))
                .await;
        }
        Ok(())
    }

    fn finish(&self, failure: Option<String>) -> Result<(), String> {
        if failure.is_none() || self.progress.rows > 0 {
            say(&self.progress.summary());
        }
        let mut problems = Vec::from_iter(failure);
        if self.refusals.count > 0 {
            let report = self.refusals.path.as_ref().map(|path| format!("; see {}", path.display()));
            problems.push(format!("{} refused{}", count_rows(self.refusals.count), report.unwrap_or_default()));
        }
        if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
    }
}

/// The lines that are valid rows, also for cqlsh, but that a spreadsheet's user may not have meant so.
#[derive(Default)]
struct Hints {
    padded_line: Option<u64>,
    total_line: Option<u64>,
}

impl Hints {
    fn check(&mut self, record: &Record, reading: &Reading, given: &Options) {
        let mut fields = record.fields().zip(&reading.slots);
        let is_text = |slot: &Slot| slot.column().is_some_and(|column| matches!(column.ty, Type::Text | Type::Ascii));
        if given.trim.is_none() && fields.any(|(raw, slot)| is_text(slot) && raw.trim_matches(' ') != raw) {
            self.padded_line.get_or_insert(record.line);
        }
        let label = record.fields().next().unwrap_or_default().trim_matches(['"', ':']);
        let is_total = ["total", "totals", "grand total", "sum"].iter().any(|word| label.eq_ignore_ascii_case(word));
        self.total_line = is_total.then_some(record.line);
    }
}

struct FileReader {
    options: Arc<Options>,
    expected: Expected,
    partition_key: Vec<String>,
    sender: mpsc::Sender<Chunk>,
}

impl FileReader {
    fn run(self, inputs: &[Input], error_file: &Path) -> Result<(), String> {
        let options = &*self.options;
        let error_file = error_file.canonicalize().ok();
        let mut files = Vec::new();
        let mut rows_before = 0;
        for input in inputs {
            let failed = |reason: String| format!("nothing was loaded: {}: {reason}", input.path.display());
            if error_file.is_some() && input.path.canonicalize().ok() == error_file {
                return Err(failed("refused rows would overwrite this file; set another ERRFILE".to_owned()));
            }
            let reading = Survey { input, options, expected: &self.expected, rows_before }.choose().map_err(failed)?;
            let mut rows = reading.rows(input, rows_before).map_err(failed)?;
            if inputs.len() > 1 && (options.skipped_rows > 0 || options.rows_max.is_some()) {
                while rows.read().map_err(failed)?.is_some() {}
            }
            let count = rows.count;
            files.push((input, reading, std::mem::replace(&mut rows_before, count)));
        }
        rounding::refuse_merged_keys(&files).map_err(|reason| format!("nothing was loaded: {reason}"))?;
        for (input, reading, rows_before) in &files {
            self.announce(input, reading);
            let read = self.read_file(input, reading, *rows_before);
            read.map_err(|reason| format!("{}: {reason}; the load is incomplete", input.path.display()))?;
        }
        Ok(())
    }

    fn announce(&self, input: &Input, reading: &Reading) {
        let mut settings = reading.settings().to_vec();
        let defaults = Reading { options: Options::default(), ..reading.clone() }.settings();
        settings.retain(|setting| defaults.iter().skip(4).all(|default| default != setting));
        let has_times = reading.columns().any(|column| holds(&column.ty, &Type::Timestamp));
        let zone = if has_times { "; a time without a zone is in UTC" } else { "" };
        say(&format!("reading {} with {}{zone}", input.path.display(), clauses(&settings)));
        for text in &reading.notes {
            note(&format!("{}: {text}", input.path.display()));
        }
        let skipped = reading.slots.iter().filter(|slot| matches!(slot, Slot::Skipped)).count();
        if skipped < self.options.skipped_columns.len() {
            note(&format!("{}: a name in SKIPCOLS matches no field, and skips nothing", input.path.display()));
        }
    }

    fn read_file(&self, input: &Input, reading: &Reading, rows_before: u64) -> Result<(), String> {
        let options = &*self.options;
        // Ten chunks a second spread a limited rate evenly.
        let chunk_rows = options.rows_per_second.map_or(CHUNK_ROWS, |rate| (rate / 10).clamp(1, CHUNK_ROWS)) as usize;
        let columns: Vec<Column> = reading.columns().cloned().collect();
        let mut rows = reading.rows(input, rows_before)?;
        let mut watch = cqlsh::Watch::new(input, reading, options);
        let mut hints = Hints::default();
        let mut rows_to_show = if options.is_dry_run { SHOWN_ROWS } else { 0 };
        loop {
            let mut converted = Vec::new();
            let mut malformed = Vec::new();
            let mut bytes = 0;
            while converted.len() + malformed.len() < chunk_rows
                && bytes < CHUNK_BYTES
                && let Some(record) = rows.read()?
            {
                let outcome = rows::convert(&record, reading);
                if outcome.is_ok() {
                    watch.check(&record);
                    hints.check(&record, reading, options);
                }
                if record.is_blank() {
                    continue;
                }
                bytes += record.text.len() + record.fields().len() * size_of::<Value>();
                match outcome {
                    Ok(values) => converted.push(Row { record, values }),
                    Err(reason) => malformed.push((record, reason)),
                }
            }
            if bytes == 0 {
                break;
            }
            for row in converted.iter().take(rows_to_show) {
                let shown = rows::describe(columns.iter(), &row.values);
                writeln!(std::io::stdout(), "line {}: {shown}", row.record.line).map_err(|error| error.to_string())?;
                rows_to_show -= 1;
            }
            let mut rounds = rows::into_rounds(converted, &columns);
            for round in &mut rounds {
                rows::sort_by_token(round, &columns, &self.partition_key);
            }
            let chunk = Chunk { source: input.path.clone(), columns: columns.clone(), rounds, malformed };
            self.sender.blocking_send(chunk).map_err(|_| "interrupted")?;
        }
        let hints = [
            (hints.padded_line, "the spaces around a text are kept; TRIM = true drops them"),
            (hints.total_line, "the last row may be a total; if so, delete it from the table, and set MAXROWS"),
            (rows.end_line, "the marker ends the rows; nothing after it is read"),
        ];
        for (line, hint) in hints {
            if let Some(line) = line {
                note(&format!("{}: line {line}: {hint}", input.path.display()));
            }
        }
        Ok(())
    }
}
