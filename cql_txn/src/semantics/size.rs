//! Stops an execution whose result or writes grow far beyond what an outcome may hold.
//!
//! A plan can name one stored value thousands of times, so its outcome can be gigabytes although the plan and its data
//! are small. The coordinator refuses every outcome above its [`SizeLimits`], but only once it is built.

use crate::result;
use cql_value::error::{At, Error};
use protocol::SizeLimits;

/// The most bytes of result, or of writes, that an execution builds. An outcome that is only a little too large is
/// still built, so that the coordinator can report its size.
const BUILT_MAX: usize = SizeLimits::LARGE.outcome + (4 << 20);

/// Why an execution has no writes.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An error that a request id retains as the result of its transaction.
    Rejected(Error),
    /// Like the coordinator's refusal of a large outcome, this leaves a request id unused.
    TooLarge,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Rejected(error)
    }
}

impl Failure {
    pub(crate) fn into_error(self, limits: SizeLimits) -> Error {
        let most = limits.outcome;
        match self {
            Self::Rejected(error) => error,
            Self::TooLarge => Error::invalid(
                At::NOWHERE,
                format!(
                    "the result and writes come to more than the {most} bytes that one transaction may have \
                     (it was stopped at {BUILT_MAX}); select or write less"
                ),
            ),
        }
    }
}

pub(crate) fn check(bytes: usize) -> Result<(), Failure> {
    if bytes > BUILT_MAX { Err(Failure::TooLarge) } else { Ok(()) }
}

/// Appends a value to a result, unless that would make it too large.
pub(crate) fn put_value(out: &mut Vec<u8>, value: Option<&[u8]>) -> Result<(), Failure> {
    check(out.len() + value.map_or(0, <[u8]>::len))?;
    result::put_value(out, value);
    Ok(())
}
