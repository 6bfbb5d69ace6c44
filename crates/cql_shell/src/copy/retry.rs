//! Decides whether a failed request of COPY is sent again. Every such request is idempotent.

use std::time::{Duration, Instant};

use client::{Class, Error, ErrorCode};

/// How long a request is retried. It is below the default `outcome_retention`, so that the request id of a counter's
/// update is still known.
const RETRY_TIME: Duration = Duration::from_secs(300);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The retries of one request.
pub(super) struct Retries {
    began: Instant,
    attempts_left: u32,
    pause: Duration,
}

impl Retries {
    pub(super) fn new(attempts_max: u32) -> Self {
        Self { began: Instant::now(), attempts_left: attempts_max, pause: Duration::from_millis(20) }
    }

    /// Returns `Ok` when the request should be sent again. Overload uses up time, but no attempt.
    pub(super) async fn pause_after(&mut self, error: Error) -> Result<(), Error> {
        if !is_overload(&error) {
            self.attempts_left = self.attempts_left.saturating_sub(1);
        }
        if !is_transient(&error) || self.attempts_left == 0 || self.began.elapsed() > RETRY_TIME {
            return Err(error);
        }
        // Requests that were refused together must not return together.
        tokio::time::sleep(self.pause * getrandom::u32().unwrap_or(u32::MAX) / u32::MAX).await;
        self.pause = PAUSE_MAX.min(self.pause * 2);
        Ok(())
    }
}

fn code(error: &Error) -> Option<ErrorCode> {
    error.server().map(|error| error.code)
}

pub(super) fn is_overload(error: &Error) -> bool {
    code(error) == Some(ErrorCode::Overloaded)
}

/// Whether the values of the request may be the cause, so that other rows can still be loaded.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(code(error), Some(ErrorCode::Invalid | ErrorCode::FunctionFailure | ErrorCode::ProtocolError))
        || matches!(error, Error::TooLong { .. })
}

fn is_transient(error: &Error) -> bool {
    match error {
        Error::NoConnection { .. } | Error::NotSent { .. } | Error::Connect { .. } | Error::Handshake { .. } => true,
        _ if error.class() == Class::Unknown => !is_refusal(error),
        _ => matches!(
            code(error),
            Some(ErrorCode::Unavailable | ErrorCode::Overloaded | ErrorCode::IsBootstrapping | ErrorCode::Unprepared)
        ),
    }
}
