//! Parses CANCEL SNAPSHOT.

use crate::error::Error;
use cql_txn::Scanner;

/// The number of the snapshot; `None` if `text` is another statement.
pub(crate) fn parse(text: &str) -> Option<Result<u64, Error>> {
    let mut scanner = Scanner::of(text);
    if !scanner.word("cancel") || !scanner.word("snapshot") {
        return None;
    }
    let number = scanner.text().and_then(|id| u64::from_str_radix(&id, 16).ok());
    let malformed = || Error::Syntax("CANCEL SNAPSHOT takes one id of accord.snapshots, in single quotes".into());
    Some(number.filter(|_| scanner.ends()).ok_or_else(malformed))
}
