//! Decides when the requests of an interactive transaction are repeated.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::{Class, Error, ErrorCode};

pub(crate) const COMMIT_RETRY_TIME: Duration = Duration::from_secs(30);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The retries of one COMMIT, for a program that carries [`crate::TRANSACTION_KEY`] itself. The default lasts 30 s.
#[derive(Debug)]
pub struct CommitRetries {
    began: Instant,
    retry_time: Duration,
    failures: u32,
    /// The error of the first COMMIT that may have been applied.
    unknown: Option<Error>,
}

impl Default for CommitRetries {
    fn default() -> Self {
        Self::new(COMMIT_RETRY_TIME)
    }
}

impl CommitRetries {
    /// Call it before the first COMMIT. `retry_time` must be well below the nodes' `outcome_retention`, which is 10 minutes
    /// by default. A later COMMIT would execute again.
    pub fn new(retry_time: Duration) -> Self {
        Self { began: Instant::now(), retry_time, failures: 0, unknown: None }
    }

    /// Returns `Ok` when the same COMMIT should be sent again. Otherwise it returns the error of the transaction, whose
    /// [`Error::class`] covers every COMMIT so far.
    pub async fn pause_after(&mut self, error: Error) -> Result<(), Error> {
        // A conflict is stored under the request id, so an earlier COMMIT that is still in flight gets it too. Any other
        // refusal may have come before the id was looked up, and says nothing about an earlier COMMIT.
        if error.is_conflict() {
            return Err(error);
        }
        let error = definite_if_function_failed(error);
        if error.class() == Class::Unknown {
            self.unknown.get_or_insert_with(|| error.clone());
        } else if !is_transient(&error) {
            return Err(self.unknown.clone().unwrap_or(error));
        }
        self.failures += 1;
        sleep(backoff(self.failures)).await;
        if self.began.elapsed() >= self.retry_time {
            return Err(self.unknown.clone().unwrap_or(error));
        }
        Ok(())
    }
}

/// A failed function, such as a division by zero, aborts a transaction and would fail again. Its own code has the class
/// [`Class::Unknown`], so it is reported as invalid.
pub(crate) fn definite_if_function_failed(mut error: Error) -> Error {
    if let Error::Server(server) = &mut error
        && server.code == ErrorCode::FunctionFailure
    {
        server.code = ErrorCode::Invalid;
    }
    error
}

/// Whether the request was not applied, and may succeed later.
pub(crate) fn is_transient(error: &Error) -> bool {
    let code = error.server().map(|error| error.code);
    matches!(code, Some(ErrorCode::Unavailable | ErrorCode::Overloaded | ErrorCode::IsBootstrapping))
        || matches!(
            error,
            Error::NoConnection { .. } | Error::NotSent { .. } | Error::Connect { .. } | Error::Handshake { .. }
        )
}

/// The pause after this many failures. It is random, so that transactions that have conflicted do not meet again.
pub(crate) fn backoff(failures: u32) -> Duration {
    let longest = Duration::from_millis(1 << failures.min(16)).min(BACKOFF_MAX);
    longest * getrandom::u32().unwrap_or(u32::MAX) / u32::MAX
}
