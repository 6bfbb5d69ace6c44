//! Sends the rows of a load in batches. A batch that fails is halved until the row at fault is alone.
//! An overloaded node gets fewer batches, not smaller ones: its limits count requests.

use std::cell::Cell;

use client::{Class, Error, RequestOptions, Response, Session, Value};
use cql_schema::ColumnKind;
use cql_value::{Type, quote_name};
use tokio::sync::Mutex;

use super::options::Options;
use super::progress::note;
use super::retry::{Retries, is_overload, is_refusal};
use super::rows::{Row, is_static_only};
use super::target::{Column, names};

const BATCH_BYTES: usize = 128 << 10;
const BATCH_VALUES: usize = 8192;
/// A batch is halved after this many timeouts, because its size may be their cause.
const BATCH_ATTEMPTS: u32 = 4;

pub(super) struct Writer<'a> {
    session: Session,
    request: RequestOptions,
    table: String,
    options: &'a Options,
    has_waited: Cell<bool>,
    /// The requests that got Overloaded queue here, and only the first of them is sent again.
    turn: Mutex<()>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(session: Session, request: RequestOptions, table: String, options: &'a Options) -> Self {
        Self { session, request, table, options, has_waited: Cell::new(false), turn: Mutex::new(()) }
    }

    /// Divides rows into batches. Their sizes are powers of two, so that few statements are prepared.
    pub(super) fn batches<'r>(&self, columns: &[Column], mut rows: &'r [Row]) -> Vec<&'r [Row]> {
        let rows_max =
            if has_counters(columns) { 1 } else { self.options.batch_rows.min(BATCH_VALUES / columns.len().max(1)) };
        let mut batches = Vec::new();
        while let Some(first) = rows.first() {
            let is_static = is_static_only(columns, &first.values);
            let mut bytes = 0;
            let fitting = rows.iter().take(rows_max).take_while(|row| {
                bytes += row.record.text.len();
                bytes <= BATCH_BYTES && is_static_only(columns, &row.values) == is_static
            });
            let (batch, rest) = rows.split_at(1 << fitting.count().max(1).ilog2());
            batches.push(batch);
            rows = rest;
        }
        batches
    }

    /// Returns the rows that the cluster has refused, with its reasons. An error ends the load.
    pub(super) async fn write<'r>(
        &self,
        columns: &[Column],
        batch: &'r [Row],
    ) -> Result<Vec<(&'r Row, String)>, Error> {
        let mut refused = Vec::new();
        let mut unwritten = vec![batch];
        while let Some(rows) = unwritten.pop() {
            let outcome = match rows {
                [row] if has_counters(columns) => self.set_counters(columns, row).await,
                _ => self.insert(columns, rows).await,
            };
            match (outcome, rows) {
                (Ok(()), _) => {}
                (Err(Failure::Execute(error)), [row]) if is_refusal(&error) => {
                    refused
                        .push((row, error.server().map_or_else(|| error.to_string(), |server| server.message.clone())));
                }
                (Err(Failure::Prepare(error) | Failure::Execute(error)), _) => {
                    if rows.len() == 1 || !(is_refusal(&error) || may_be_too_large(&error)) {
                        return Err(error);
                    }
                    unwritten.extend(rows.rchunks(rows.len() / 2));
                }
            }
        }
        Ok(refused)
    }

    async fn insert(&self, columns: &[Column], rows: &[Row]) -> Result<(), Failure> {
        let is_static = is_static_only(columns, &rows[0].values);
        let written: Vec<usize> =
            (0..columns.len()).filter(|at| !is_static || columns[*at].is_of_partition()).collect();
        let names = names(written.iter().map(|at| &columns[*at]));
        let markers = vec!["?"; written.len()].join(", ");
        let mut text = format!("INSERT INTO {} ({names}) VALUES ({markers}){};", self.table, self.using_ttl());
        if rows.len() > 1 {
            text = format!("BEGIN UNLOGGED BATCH {} APPLY BATCH", text.repeat(rows.len()));
        }
        let mut values = Vec::with_capacity(rows.len() * written.len());
        for row in rows {
            values.extend(written.iter().map(|at| row.values[*at].clone()));
        }
        self.execute(&text, &values, &self.request, rows.len() > 1).await?;
        Ok(())
    }

    fn using_ttl(&self) -> String {
        self.options.ttl.map(|ttl| format!(" USING TTL {ttl}")).unwrap_or_default()
    }

    /// Adds to each counter what it lacks of the file's value, so that a repeated load changes nothing.
    async fn set_counters(&self, columns: &[Column], row: &Row) -> Result<(), Failure> {
        let is_static = is_static_only(columns, &row.values);
        let cells = || columns.iter().zip(&row.values).filter(|(column, _)| !is_static || column.is_of_partition());
        for (counter, wanted) in cells().filter(|(column, _)| !column.is_key()) {
            let (conditions, mut values): (Vec<String>, Vec<Value>) = cells()
                .filter(|(key, _)| key.is_key() && (counter.kind == ColumnKind::Regular || key.is_of_partition()))
                .map(|(key, value)| (format!("{} = ?", quote_name(&key.name)), value.clone()))
                .unzip();
            let filter = conditions.join(" AND ");
            let name = quote_name(&counter.name);
            let select = format!("SELECT {name} FROM {} WHERE {filter} LIMIT 1", self.table);
            let response = self.execute(&select, &values, &self.request, false).await?;
            let stored = response.rows().and_then(|rows| rows.row(0)?.bytes(0)).map(cql_value::integer);
            let change = match wanted.as_deref().map(cql_value::integer) {
                wanted if wanted == stored => continue,
                Some(wanted) => {
                    values.insert(0, client::bigint(wanted.wrapping_sub(stored.unwrap_or(0))));
                    format!("UPDATE {}{} SET {name} = {name} + ? WHERE {filter}", self.table, self.using_ttl())
                }
                None => format!("DELETE {name} FROM {} WHERE {filter}", self.table),
            };
            let mut id = vec![0; 16];
            getrandom::fill(&mut id).map_err(|error| Failure::Prepare(Error::NotSent { reason: error.to_string() }))?;
            let mut request = self.request.clone();
            request.payload = request.payload.with("accord.request_id", id);
            self.execute(&change, &values, &request, false).await?;
        }
        Ok(())
    }

    async fn execute(
        &self,
        text: &str,
        values: &[Value],
        request: &RequestOptions,
        is_batch: bool,
    ) -> Result<Response, Failure> {
        let mut retries = Retries::new(self.options.attempts_max);
        let statement = loop {
            match self.session.prepare(text).await {
                Ok(statement) => break statement,
                Err(error) => retries.pause_after(error).await.map_err(Failure::Prepare)?,
            }
        };
        let mut failures = 0;
        let mut turn = None;
        loop {
            let error = match self.session.execute(&statement, values, request).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_overloaded = is_overload(&error);
            if is_overloaded && !self.has_waited.replace(true) {
                note(&format!("slowing down: {error}"));
            }
            failures += u32::from(may_be_too_large(&error));
            if is_batch && failures == BATCH_ATTEMPTS {
                return Err(Failure::Execute(error));
            }
            turn.take_if(|_| !is_overloaded);
            retries.pause_after(error).await.map_err(Failure::Execute)?;
            if is_overloaded && turn.is_none() {
                turn = Some(self.turn.lock().await);
            }
        }
    }
}

enum Failure {
    /// No value was sent, so no row is at fault.
    Prepare(Error),
    Execute(Error),
}

fn may_be_too_large(error: &Error) -> bool {
    error.class() == Class::Unknown
}

fn has_counters(columns: &[Column]) -> bool {
    columns.iter().any(|column| column.ty == Type::Counter)
}
