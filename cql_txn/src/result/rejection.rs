//! The errors in a transaction's result on which its coordinator or client acts.
//!
//! Nodes of all releases must compute the same result, and that has no field for a cause. The start of the message
//! therefore encodes it. Only this file decodes that.

use super::{Outcome, REJECTED, decode_result};
use cql_value::error::{Class, Error};
use protocol::Blob;

/// How a coordinator refuses reads or an outcome above [`protocol::SizeLimits::LARGE`], and how an execution does.
const TOO_LARGE: [&str; 3] =
    ["the transaction reads more than", "its result and writes come to", "the result and writes come to"];

/// The error in `result`, if its transaction was too large. That leaves its request id unused.
pub(crate) fn refusal_of_size(result: &Blob) -> Option<Error> {
    if !result.bytes.starts_with(&[0, REJECTED]) {
        return None;
    }
    let Outcome::Rejected(error) = decode_result(result).ok()?.outcome else { return None };
    TOO_LARGE.iter().any(|prefix| error.message.starts_with(prefix)).then_some(error)
}

/// Why a statement has had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// Another transaction has changed what an interactive one has read.
    Conflict,
    /// Another row has the value in a unique index.
    Duplicate,
    /// The CHECK of a column has refused the write.
    FailedCheck,
    /// The build of a unique index has found rows with the same value.
    BuildDuplicates,
    /// The program needed rows outside its footprint.
    WrongGuess,
    /// A snapshot cannot go on. Only the client port reports it.
    SnapshotLost,
}

impl Rejection {
    /// The cause of an error from [`crate::decode_result`], if it is one of these.
    pub fn of(error: &Error) -> Option<Self> {
        if error.class == Class::Invalid { Self::of_invalid(&error.message) } else { None }
    }

    /// Like [`Self::of`], for the message of an error of the class Invalid.
    pub fn of_invalid(message: &str) -> Option<Self> {
        // Other messages start with a column too.
        if message.starts_with(Self::FailedCheck.prefix()) {
            return message.contains(crate::check::BECAUSE).then_some(Self::FailedCheck);
        }
        let all = [Self::Conflict, Self::Duplicate, Self::BuildDuplicates, Self::WrongGuess, Self::SnapshotLost];
        all.into_iter().find(|cause| message.starts_with(cause.prefix()))
    }

    /// The start of its message, which is a part of the format of results.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Conflict => "transaction conflict:",
            Self::Duplicate => "duplicate value in unique index",
            Self::FailedCheck => "column ",
            Self::BuildDuplicates => cql_schema::QUOTED_DUPLICATES,
            Self::WrongGuess => super::WRONG_GUESS,
            Self::SnapshotLost => "snapshot lost:",
        }
    }
}
