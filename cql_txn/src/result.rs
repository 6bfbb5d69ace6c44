//! Encodes and decodes the result that a transaction returns to its client.

mod partial;
mod rejection;
pub(crate) mod run;

pub use partial::Partial;
pub(crate) use partial::{Portion, PortionRow};
pub use rejection::Rejection;
pub(crate) use rejection::refusal_of_size;

use cql_schema::ddl::Change;
use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable};
use cql_value::error::{At, Class, Error};
use protocol::Blob;

/// The decoded result of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnResult {
    /// The rows, schema change or error.
    pub outcome: Outcome,
    /// Warnings for the client, for example about an increment that found no value.
    pub warnings: Vec<String>,
    /// The branches that a BEGIN TRANSACTION has taken. Every IF, ELSE IF and ELSE has a number, from 1 in text order.
    /// `None` if it has evaluated no IF.
    pub branches: Option<Vec<u32>>,
    /// For a page of a SELECT, the live rows that the replicas have returned to its filters. It is 0 for other
    /// statements.
    pub rows_read: u64,
}

impl From<Outcome> for TxnResult {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, warnings: Vec::new(), branches: None, rows_read: 0 }
    }
}

/// The result of a transaction, without its warnings.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// Success without rows.
    Void,
    /// Rows; their columns are those of [`crate::Prepared::result_columns`]. `None` is null.
    Rows(Vec<Vec<Option<Vec<u8>>>>),
    /// The schema has changed and is now at this version.
    Schema(Change, u64),
    /// The transaction failed during execution and wrote nothing.
    Rejected(Error),
    /// A part of the result of a paged SELECT.
    Partial(Partial),
}

/// Decodes a result. Fails with [`Class::Server`] if it is malformed or of an unknown version.
pub fn decode_result(blob: &Blob) -> Result<TxnResult, Error> {
    let known = blob.kind == crate::BLOB_RESULT && blob.version == crate::BLOB_VERSION;
    let result = if known { take_result(&blob.bytes) } else { None };
    result.ok_or_else(|| {
        Error::server(format!("result of kind {}, version {} cannot be read by this build", blob.kind, blob.version))
    })
}

pub(crate) fn blob(bytes: Vec<u8>) -> Blob {
    Blob { kind: crate::BLOB_RESULT, version: crate::BLOB_VERSION, bytes: bytes.into() }
}

/// Begins a result with its warnings.
pub(crate) fn begin(warnings: &[String]) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    put_count(&mut out, warnings.len());
    warnings.iter().for_each(|warning| put_bytes(&mut out, warning.as_bytes()));
    out
}

/// Appends the numbers of the branches to a whole result. Only a large plan may, because earlier releases refuse that.
pub(crate) fn with_branches(result: Blob, branches: &[usize]) -> Blob {
    let mut out = Vec::with_capacity(result.bytes.len() + 1 + branches.len());
    out.extend_from_slice(&result.bytes);
    put_count(&mut out, branches.len());
    for number in branches {
        put_count(&mut out, *number);
    }
    blob(out)
}

pub(crate) fn void(warnings: &[String]) -> Blob {
    let mut out = begin(warnings);
    put_void(&mut out);
    blob(out)
}

pub(crate) fn put_void(out: &mut Vec<u8>) {
    out.push(VOID);
}

/// Writes the header of a row set. The caller appends the values row by row with [`put_value`].
pub(crate) fn put_rows_head(out: &mut Vec<u8>, columns: usize, rows: usize) {
    out.push(ROWS);
    put_count(out, columns);
    put_count(out, rows);
}

pub(crate) fn put_value(out: &mut Vec<u8>, value: Option<&[u8]>) {
    put_nullable(out, value);
}

/// The bytes that a value takes in a response of the native protocol.
pub(crate) fn response_size(value: Option<&[u8]>) -> usize {
    size_of::<i32>() + value.map_or(0, <[u8]>::len)
}

/// Says how many rows were read, if the plan asks for that. The outcome follows.
pub(crate) fn put_rows_read(out: &mut Vec<u8>, rows_read: Option<usize>) {
    if let Some(count) = rows_read {
        out.push(COUNTED);
        put_count(out, count);
    }
}

pub(crate) fn partial(partial: &Partial, rows_read: Option<usize>) -> Blob {
    let mut out = begin(&[]);
    put_rows_read(&mut out, rows_read);
    out.push(PARTIAL);
    partial.put(&mut out);
    blob(out)
}

pub(crate) fn schema(change: &Change, version: u64) -> Blob {
    let mut out = begin(&[]);
    out.push(SCHEMA);
    out.extend_from_slice(&version.to_be_bytes());
    change.put(&mut out);
    blob(out)
}

pub(crate) fn rejected(error: &Error) -> Blob {
    let mut out = begin(&[]);
    out.push(REJECTED);
    let (class, keyspace, table) = match &error.class {
        Class::Syntax => (0, "", ""),
        Class::Unauthorized => (1, "", ""),
        Class::Invalid | Class::Missing | Class::PlanTooLarge | Class::FunctionFailure { .. } => (2, "", ""),
        Class::Config => (3, "", ""),
        Class::AlreadyExists { keyspace, table } => (4, &**keyspace, &**table),
        Class::Server => (5, "", ""),
    };
    out.push(class);
    out.extend_from_slice(&error.at.line.to_be_bytes());
    out.extend_from_slice(&error.at.column.to_be_bytes());
    [&*error.message, keyspace, table].iter().for_each(|text| put_bytes(&mut out, text.as_bytes()));
    blob(out)
}

fn take_result(bytes: &[u8]) -> Option<TxnResult> {
    let mut from = Reader(bytes);
    let count = from.count_of(1)?;
    let warnings = (0..count).map(|_| from.text().map(str::to_owned)).collect::<Option<Vec<_>>>()?;
    let mut kind = from.u8()?;
    let mut rows_read = 0;
    if kind == COUNTED {
        rows_read = from.count()? as u64;
        kind = from.u8()?;
    }
    let outcome = match kind {
        VOID => Outcome::Void,
        ROWS => take_rows(&mut from)?,
        SCHEMA => {
            let version = from.u64()?;
            Outcome::Schema(Change::take(&mut from)?, version)
        }
        REJECTED => Outcome::Rejected(take_error(&mut from)?),
        MISSED => return Some(Outcome::Rejected(Error::invalid(At::NOWHERE, WRONG_GUESS)).into()),
        PARTIAL => Outcome::Partial(Partial::take(&mut from)?),
        _ => return None,
    };
    let branches = if from.is_empty() { None } else { Some(take_branches(&mut from)?) };
    from.end(TxnResult { outcome, warnings, branches, rows_read })
}

fn take_branches(from: &mut Reader<'_>) -> Option<Vec<u32>> {
    (0..from.count_of(1)?).map(|_| from.count()?.try_into().ok()).collect()
}

fn take_rows(from: &mut Reader<'_>) -> Option<Outcome> {
    let columns = from.count().filter(|columns| *columns > 0)?;
    let rows = from.count_of(columns)?;
    let row = |_| (0..columns).map(|_| from.nullable().map(|value| value.map(<[u8]>::to_vec))).collect();
    (0..rows).map(row).collect::<Option<Vec<_>>>().map(Outcome::Rows)
}

fn take_error(from: &mut Reader<'_>) -> Option<Error> {
    let class = from.u8()?;
    let at = At { line: from.u32()?, column: from.u32()? };
    let (message, keyspace, table) = (from.text()?, from.text()?, from.text()?);
    let class = match class {
        0 => Class::Syntax,
        1 => Class::Unauthorized,
        2 => Class::Invalid,
        3 => Class::Config,
        4 => Class::AlreadyExists { keyspace: keyspace.to_owned(), table: table.to_owned() },
        5 => Class::Server,
        _ => return None,
    };
    Some(Error::new(class, at, message))
}

const VOID: u8 = 0;
const ROWS: u8 = 1;
const SCHEMA: u8 = 2;
const REJECTED: u8 = 3;
/// Only a version 2 plan has this result.
const PARTIAL: u8 = 4;
/// Only a program has this result. What it should have declared follows.
const MISSED: u8 = 5;
/// The number of rows that were read, before another outcome. Only a page that counts its rows has it.
const COUNTED: u8 = 6;

/// A client sees this only if it looks up an attempt whose outcome was unknown.
const WRONG_GUESS: &str =
    "the rows that give the keys of the transaction have changed, and it had no effect; try again";

/// The result of a program that needs the encoded `footprint`.
pub(crate) fn missed(footprint: &[u8]) -> Blob {
    blob([&[0, MISSED], footprint].concat())
}

/// The inverse of [`missed`].
pub(crate) fn missed_footprint(result: &Blob) -> Option<&[u8]> {
    result.bytes.strip_prefix(&[0, MISSED])
}

/// Whether the transaction has failed, or has guessed its keys wrongly. Such a result has no warnings.
pub(crate) fn is_rejection(result: &Blob) -> bool {
    matches!(result.bytes[..], [0, REJECTED | MISSED, ..])
}

/// The `result` of a DDL statement with a warning for its client.
pub fn with_warning(result: &Blob, warning: String) -> Blob {
    // A DDL statement has no warnings of its own.
    let Some(outcome) = result.bytes.strip_prefix(&begin(&[])[..]) else { return result.clone() };
    let mut bytes = begin(&[warning]);
    bytes.extend_from_slice(outcome);
    blob(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_schema::ddl::ChangeKind;
    use proptest::prelude::*;

    #[test]
    fn every_outcome_round_trips() {
        let change = Change { kind: ChangeKind::Dropped, keyspace: "k".into(), table: "t".into() };
        let class = Class::AlreadyExists { keyspace: "k".into(), table: "t".into() };
        let error = Error::new(class, At { line: 1, column: 2 }, "no");
        assert_eq!(decode_result(&schema(&change, 7)).unwrap().outcome, Outcome::Schema(change, 7));
        assert_eq!(decode_result(&rejected(&error)).unwrap().outcome, Outcome::Rejected(error));
        let warnings = vec!["careful".to_owned()];
        assert_eq!(decode_result(&void(&warnings)).unwrap(), TxnResult { warnings, ..Outcome::Void.into() });
        let mut out = begin(&[]);
        put_rows_head(&mut out, 2, 1);
        put_value(&mut out, None);
        put_value(&mut out, Some(b"v"));
        let rows = vec![vec![None, Some(b"v".to_vec())]];
        assert_eq!(decode_result(&blob(out)).unwrap().outcome, Outcome::Rows(rows));
    }

    #[test]
    fn the_count_of_rows_read_is_pinned() {
        let result = decode_result(&blob(vec![0, 6, 9, ROWS, 1, 0])).unwrap();
        assert_eq!(result, TxnResult { rows_read: 9, ..Outcome::Rows(Vec::new()).into() });
    }

    #[test]
    fn the_branches_are_pinned() {
        let result = with_branches(void(&[]), &[1, 3]);
        assert_eq!(*result.bytes, [0, VOID, 2, 1, 3]);
        assert_eq!(decode_result(&result).unwrap().branches, Some(vec![1, 3]));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(noise: Vec<u8>, kind in 0u8..4, version in 0u8..3) {
            let _ = decode_result(&blob([&[0, PARTIAL][..], &noise].concat()));
            let _ = decode_result(&Blob { kind, version, bytes: noise.into() });
        }
    }
}
