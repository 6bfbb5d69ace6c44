//! Retries for idempotent requests.

use client::{Class, RequestOptions, Response, Session, Value};
use tokio::time::{Duration, sleep};

use crate::error::Error;
use crate::outcome::{Failure, FailureClass};

const TRIES: u32 = 8;
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// A request that is safe to retry after any outcome: DDL with IF NOT EXISTS, a read, or a write of fixed values to a
/// row that has no other writer.
pub(crate) enum Idempotent<'a> {
    Query(&'a str),
    Execute(&'a client::Statement, &'a [Value]),
}

/// Sends an idempotent request up to [`TRIES`] times, with exponential back-off.
///
/// *Errors*: [`Error::Statement`] after a permanent error or the last attempt.
pub(crate) async fn send_with_retry(session: &Session, request: Idempotent<'_>, what: &str) -> Result<Response, Error> {
    let options = RequestOptions::default();
    match request {
        Idempotent::Query(text) => with_retry(what, || session.query(text, &[], &options)).await,
        Idempotent::Execute(statement, values) => {
            with_retry(what, || session.execute(statement, values, &options)).await
        }
    }
}

/// Like [`send_with_retry`], for any idempotent requests that `send` makes.
pub(crate) async fn with_retry<F>(what: &str, send: impl Fn() -> F) -> Result<Response, Error>
where
    F: Future<Output = Result<Response, client::Error>>,
{
    let mut pause = PAUSE_MIN;
    for attempt in 1.. {
        match send().await {
            Ok(response) => return Ok(response),
            Err(error) if attempt < TRIES && is_retryable(&error) => sleep(pause).await,
            Err(source) => return Err(Error::Statement { what: what.to_owned(), source }),
        }
        pause *= 2;
    }
    Err(Error::Worker(format!("{what}: no attempt was made")))
}

/// Returns false if the statement itself is invalid, so that a retry cannot succeed.
pub(crate) fn is_retryable(error: &client::Error) -> bool {
    error.class() == Class::Unknown || Failure::from(error).class != FailureClass::Invalid
}
