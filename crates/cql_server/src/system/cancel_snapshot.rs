//! Parses CANCEL SNAPSHOT.

use super::scanner::{Scanner, Token};
use crate::error::Error;

/// The number of the snapshot; `None` if `text` is another statement.
pub(crate) fn parse(text: &str) -> Option<Result<u64, Error>> {
    let mut scanner = Scanner::of(text);
    if !scanner.word("cancel") || !scanner.word("snapshot") {
        return None;
    }
    let number = match scanner.next_token() {
        Some(Token::Text(id)) => u64::from_str_radix(&id, 16).ok(),
        _ => None,
    };
    scanner.symbol(';');
    let malformed = || Error::Syntax("CANCEL SNAPSHOT takes one id of accord.snapshots, in single quotes".into());
    Some(number.filter(|_| scanner.next_token().is_none()).ok_or_else(malformed))
}
