//! COPY FROM. A thread reads and converts the files in chunks. At most three chunks exist at once, whatever the size
//! of the file: one is being read, one waits, and one is being written.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{RequestOptions, Value};
use futures_util::stream::{self, StreamExt};
use tokio::sync::mpsc;

use super::Context;
use super::header::Expected;
use super::input::{Input, expand_home};
use super::layout::{Layout, Slot, Survey};
use super::options::Options;
use super::progress::{Progress, count_rows, say};
use super::records::Record;
use super::refusals::Refusals;
use super::rows::{self, Row};
use super::statement::CopyStatement;
use super::target::{Column, Target};
use super::writer::Writer;

const CHUNK_ROWS: u64 = 8192;
const CHUNK_BYTES: usize = 4 << 20;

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
        progress: Progress::new("imported", options.report_interval),
        refusals: Refusals::new(error_file.clone()),
        parse_errors: 0,
    };
    let (sender, mut chunks) = mpsc::channel(1);
    let reader = FileReader { options: options.clone(), expected, partition_key, sender };
    let reading = tokio::task::spawn_blocking(move || reader.run(statement.file.as_deref(), &error_file));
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
            let count: usize = chunk.rounds.iter().map(Vec::len).sum();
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
            problems.push(format!("{} refused; see {}", count_rows(self.refusals.count), self.refusals.path.display()));
        }
        if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
    }
}

struct FileReader {
    options: Arc<Options>,
    expected: Expected,
    partition_key: Vec<String>,
    sender: mpsc::Sender<Chunk>,
}

impl FileReader {
    fn run(self, names: Option<&str>, error_file: &Path) -> Result<(), String> {
        let inputs = Input::all(names)?;
        let error_file = error_file.canonicalize().ok();
        let mut files = Vec::new();
        for input in &inputs {
            let failed = |reason: String| format!("{}: {reason}; nothing was loaded", input.path.display());
            if error_file.is_some() && input.path.canonicalize().ok() == error_file {
                return Err(failed("refused rows would overwrite this file; set another ERRFILE".to_owned()));
            }
            let survey = Survey { input, options: &self.options, expected: &self.expected };
            files.push((survey.layout().map_err(failed)?, survey));
        }
        let mut rows_read = 0;
        for (layout, survey) in &files {
            let read = self.read_file(survey, layout, &mut rows_read);
            read.map_err(|reason| format!("{}: {reason}; the load is incomplete", survey.input.path.display()))?;
        }
        Ok(())
    }

    /// As in cqlsh, `rows_read` counts over all files, and MAXROWS includes the rows that SKIPROWS skips.
    fn read_file(&self, survey: &Survey<'_>, layout: &Layout, rows_read: &mut u64) -> Result<(), String> {
        let options = &*self.options;
        // Ten chunks a second spread a limited rate evenly.
        let chunk_rows = options.rows_per_second.map_or(CHUNK_ROWS, |rate| (rate / 10).clamp(1, CHUNK_ROWS)) as usize;
        let mut records = survey.records(layout.dialect)?;
        loop {
            let mut converted = Vec::new();
            let mut malformed = Vec::new();
            let mut bytes = 0;
            while converted.len() + malformed.len() < chunk_rows
                && bytes < CHUNK_BYTES
                && options.rows_max.is_none_or(|max| *rows_read < max)
                && let Some(record) = records.read()?
            {
                if record.line <= layout.header_line {
                    continue;
                }
                *rows_read += 1;
                if *rows_read <= options.skipped_rows {
                    continue;
                }
                bytes += record.text.len() + record.fields().len() * size_of::<Value>();
                match rows::convert(&record, layout, options) {
                    Ok(values) => converted.push(Row { record, values }),
                    Err(reason) => malformed.push((record, reason)),
                }
            }
            if bytes == 0 {
                return Ok(());
            }
            let columns: Vec<Column> = layout.slots.iter().filter_map(Slot::column).cloned().collect();
            let mut rounds = rows::into_rounds(converted, &columns);
            for round in &mut rounds {
                rows::sort_by_token(round, &columns, &self.partition_key);
            }
            let chunk = Chunk { source: survey.input.path.clone(), columns, rounds, malformed };
            self.sender.blocking_send(chunk).map_err(|_| "interrupted")?;
        }
    }
}
