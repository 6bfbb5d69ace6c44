//! Encodes requests.

use std::time::Duration;

use cql_wire::envelope::KEYED_OPTION;

use crate::bind::Binds;
use crate::error::Error;
use crate::frame::{self, Version, flag, opcode};
use crate::payload::Payload;
use crate::response::Prepared;
use crate::wire;

/// The protocol's limit on the size of a request body.
const BODY_MAX: usize = 256 << 20;
const CQL_VERSION: &str = "3.4.5";

mod parameter {
    pub(super) const VALUES: u8 = 0x01;
    pub(super) const SKIP_METADATA: u8 = 0x02;
    pub(super) const PAGE_SIZE: u8 = 0x04;
    pub(super) const PAGING_STATE: u8 = 0x08;
    pub(super) const TIMESTAMP: u8 = 0x20;
    pub(super) const NAMES: u8 = 0x40;
    pub(super) const NOW_IN_SECONDS: i32 = 0x100;
}

/// Consistency level of a request; transactional tables ignore it, unless they have the option `local_reads`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// For writes: one replica. Unlike in Cassandra, a hint does not count.
    Any,
    /// One replica.
    One,
    /// Two replicas.
    Two,
    /// Three replicas.
    Three,
    #[default]
    /// A majority of the replicas.
    Quorum,
    /// Every replica.
    All,
    /// A majority of the replicas in the coordinator's data centre.
    LocalQuorum,
    /// A majority of the replicas in each data centre.
    EachQuorum,
    /// For reads: a majority, ordered with the conditional writes of the partition.
    Serial,
    /// Cassandra's variant of [`Self::Serial`] for one data centre.
    LocalSerial,
    /// One replica in the coordinator's data centre.
    LocalOne,
}

/// Per-request settings.
#[derive(Clone, Debug, Default)]
pub struct RequestOptions {
    /// How many replicas of a quorum table must answer.
    pub consistency: Consistency,
    /// Custom payload to send; empty sends none.
    pub payload: Payload,
    /// Overrides the connection's request timeout.
    pub timeout: Option<Duration>,
}

/// One page of a result. The default asks for the whole result in one response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Page<'a> {
    /// The most rows to return. A server may return fewer and still have more.
    pub size: Option<u32>,
    /// [`crate::Rows::paging_state`] of the previous page; `None` for the first page.
    pub state: Option<&'a [u8]>,
}

pub(crate) fn options(version: Version) -> Result<Vec<u8>, Error> {
    finished(frame::begin(version, 0, opcode::OPTIONS))
}

pub(crate) fn startup(
    version: Version,
    cql_version: Option<&str>,
    driver: &str,
    is_keyed: bool,
) -> Result<Vec<u8>, Error> {
    let mut out = frame::begin(version, 0, opcode::STARTUP);
    let mut entries = vec![("CQL_VERSION", cql_version.unwrap_or(CQL_VERSION)), ("DRIVER_NAME", driver)];
    entries.extend(is_keyed.then_some((KEYED_OPTION, "1")));
    out.extend_from_slice(&(entries.len() as u16).to_be_bytes());
    for (key, value) in entries {
        wire::put_string(&mut out, key)?;
        wire::put_string(&mut out, value)?;
    }
    finished(out)
}

pub(crate) fn auth_response(version: Version, user: &str, password: &str) -> Result<Vec<u8>, Error> {
    let mut out = frame::begin(version, 0, opcode::AUTH_RESPONSE);
    wire::put_bytes(&mut out, format!("\0{user}\0{password}").as_bytes())?;
    finished(out)
}

pub(crate) fn query(
    version: Version,
    text: &str,
    binds: Binds<'_>,
    options: &RequestOptions,
    page: Page<'_>,
) -> Result<Vec<u8>, Error> {
    query_at(version, text, binds, options, page, None)
}

/// Encodes QUERY with `now_in_seconds`, which only v5 can carry.
pub(crate) fn query_at(
    version: Version,
    text: &str,
    binds: Binds<'_>,
    options: &RequestOptions,
    page: Page<'_>,
    now: Option<u32>,
) -> Result<Vec<u8>, Error> {
    let mut out = begin_with_payload(version, opcode::QUERY, &options.payload)?;
    wire::put_bytes(&mut out, text.as_bytes())?;
    put_parameters(&mut out, version, binds, false, options, page, Times { now, timestamp: None })?;
    finished(out)
}

pub(crate) fn relay(version: Version, request: &[u8]) -> Result<Vec<u8>, Error> {
    let mut out = frame::begin(version, 0, opcode::EXTENSION);
    wire::put_bytes(&mut out, request)?;
    finished(out)
}

pub(crate) fn prepare(version: Version, text: &str) -> Result<Vec<u8>, Error> {
    let mut out = frame::begin(version, 0, opcode::PREPARE);
    wire::put_bytes(&mut out, text.as_bytes())?;
    if version == Version::V5 {
        out.extend_from_slice(&0i32.to_be_bytes());
    }
    finished(out)
}

/// Encodes EXECUTE. Asks the server to omit result metadata only in v5, where the metadata id detects a change.
pub(crate) fn execute(
    version: Version,
    statement: &Prepared,
    binds: Binds<'_>,
    options: &RequestOptions,
    page: Page<'_>,
    timestamp: Option<i64>,
) -> Result<Vec<u8>, Error> {
    let mut out = begin_with_payload(version, opcode::EXECUTE, &options.payload)?;
    wire::put_short_bytes(&mut out, &statement.id)?;
    if version == Version::V5 {
        wire::put_short_bytes(&mut out, &statement.result_metadata_id)?;
    }
    let skip_metadata = version == Version::V5 && !statement.columns.is_empty();
    put_parameters(&mut out, version, binds, skip_metadata, options, page, Times { now: None, timestamp })?;
    finished(out)
}

fn begin_with_payload(version: Version, opcode: u8, payload: &Payload) -> Result<Vec<u8>, Error> {
    if payload.is_empty() {
        return Ok(frame::begin(version, 0, opcode));
    }
    let mut out = frame::begin(version, flag::PAYLOAD, opcode);
    payload.encode(&mut out)?;
    Ok(out)
}

/// The times that a request may carry.
struct Times {
    /// `now_in_seconds`
    now: Option<u32>,
    /// The default timestamp, in microseconds.
    timestamp: Option<i64>,
}

fn put_parameters(
    out: &mut Vec<u8>,
    version: Version,
    binds: Binds<'_>,
    skip_metadata: bool,
    options: &RequestOptions,
    page: Page<'_>,
    Times { now, timestamp }: Times,
) -> Result<(), Error> {
    let now = now.filter(|_| version == Version::V5);
    out.extend_from_slice(&(options.consistency as u16).to_be_bytes());
    let flags = if binds.is_empty() { 0 } else { parameter::VALUES }
        | if skip_metadata { parameter::SKIP_METADATA } else { 0 }
        | if page.size.is_some() { parameter::PAGE_SIZE } else { 0 }
        | if page.state.is_some() { parameter::PAGING_STATE } else { 0 }
        | if timestamp.is_some() { parameter::TIMESTAMP } else { 0 }
        | if binds.is_named() { parameter::NAMES } else { 0 };
    match version {
        Version::V4 => out.push(flags),
        Version::V5 => {
            let wide = i32::from(flags) | if now.is_some() { parameter::NOW_IN_SECONDS } else { 0 };
            out.extend_from_slice(&wide.to_be_bytes());
        }
    }
    if !binds.is_empty() {
        binds.encode(out)?;
    }
    if let Some(size) = page.size {
        out.extend_from_slice(&i32::try_from(size).unwrap_or(i32::MAX).to_be_bytes());
    }
    if let Some(state) = page.state {
        wire::put_bytes(out, state)?;
    }
    if let Some(timestamp) = timestamp {
        out.extend_from_slice(&timestamp.to_be_bytes());
    }
    if let Some(now) = now {
        out.extend_from_slice(&now.to_be_bytes());
    }
    Ok(())
}

fn finished(mut out: Vec<u8>) -> Result<Vec<u8>, Error> {
    frame::finish(&mut out, BODY_MAX)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column::{Column, ColumnType};
    use crate::value::int;

    #[test]
    fn v4_query_encoding() {
        let raw =
            query(Version::V4, "SELECT 1", Binds::Values(&[int(7), None]), &RequestOptions::default(), Page::default())
                .expect("short");
        let mut expected = vec![4, 0, 0, 0, 7, 0, 0, 0, 29, 0, 0, 0, 8];
        expected.extend_from_slice(b"SELECT 1");
        expected.extend_from_slice(&[0, 4, 1, 0, 2, 0, 0, 0, 4, 0, 0, 0, 7, 0xff, 0xff, 0xff, 0xff]);
        assert_eq!(raw, expected);
    }

    #[test]
    fn a_v5_execute_carries_the_metadata_id_and_wide_flags() {
        let mut statement = Prepared::for_test(vec![1, 2], vec![9]);
        let options = RequestOptions { payload: Payload::trace(), ..RequestOptions::default() };
        let raw = execute(Version::V5, &statement, Binds::Values(&[]), &options, Page::default(), None).expect("short");
        assert_eq!((raw[0], raw[1], raw[4]), (5, flag::PAYLOAD, opcode::EXECUTE));
        let tail = |flags| [0, 2, 1, 2, 0, 1, 9, 0, 4, 0, 0, 0, flags];
        assert!(raw.ends_with(&tail(0)), "the request must ask for metadata while the columns are unknown");
        let (keyspace, table, name) = ("k".into(), "t".into(), "c".into());
        statement.columns = vec![Column { keyspace, table, name, kind: ColumnType::Int }].into();
        let raw = execute(Version::V5, &statement, Binds::Values(&[]), &options, Page::default(), None).expect("short");
        assert!(raw.ends_with(&tail(parameter::SKIP_METADATA)));
    }

    #[test]
    fn named_values_set_their_flag() {
        let binds = [("n".to_owned(), crate::bind::Bind::Unset)];
        let raw =
            query(Version::V5, "S", Binds::ByName(&binds), &RequestOptions::default(), Page::default()).expect("short");
        assert!(raw.ends_with(&[0, 4, 0, 0, 0, 0x41, 0, 1, 0, 1, b'n', 255, 255, 255, 254]));
    }

    #[test]
    fn the_page_follows_the_values() {
        let page = Page { size: Some(2), state: Some(&[9]) };
        let raw = query(Version::V4, "S", Binds::Values(&[None]), &RequestOptions::default(), page).expect("short");
        assert!(raw.ends_with(&[0x0d, 0, 1, 255, 255, 255, 255, 0, 0, 0, 2, 0, 0, 0, 1, 9]));
    }

    #[test]
    fn the_time_of_a_query_comes_last_and_only_in_v5() {
        let page = Page { size: None, state: Some(&[9]) };
        let at = |version| query_at(version, "S", Binds::Values(&[]), &RequestOptions::default(), page, Some(7));
        assert!(at(Version::V5).expect("short").ends_with(&[0, 0, 1, 0x08, 0, 0, 0, 1, 9, 0, 0, 0, 7]));
        assert!(at(Version::V4).expect("short").ends_with(&[0, 4, 0x08, 0, 0, 0, 1, 9]));
    }

    #[test]
    fn local_one_is_number_ten() {
        assert_eq!(Consistency::LocalOne as u16, 10);
    }
}
