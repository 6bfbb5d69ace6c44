//! Custom payloads of requests and responses.
//!
//! A response carries a payload only if the request asked for one, because some drivers cannot decode it.

use crate::backend::Reason;
use crate::error::Error;
use crate::wire::Reader;
use cql_txn::Rejection;
use protocol::{TxnId, TxnTrace};

/// A request with this key, with any value, gets the transaction's trace in the response payload.
const TRACE_KEY: &str = "accord.trace";
/// The key of a 16-byte request id, which makes a transaction execute once however often the client sends it.
const REQUEST_ID_KEY: &str = "accord.request_id";
/// A request with this key or a trace gets the branches that its transaction has taken, under the same key.
const BRANCHES_KEY: &str = "accord.branches";
/// A request with this key or a trace gets the [code of its error](error_code), under the same key.
const ERROR_CODE_KEY: &str = "accord.error_code";
pub(crate) const CONFLICT: (&str, &[u8]) = (ERROR_CODE_KEY, b"conflict");
const DUPLICATE: (&str, &[u8]) = (ERROR_CODE_KEY, b"duplicate");
/// The state of an interactive transaction, in both directions. START TRANSACTION takes any other value.
pub(crate) const TRANSACTION_KEY: &str = "accord.transaction";
/// A ROLLBACK with this key, with any value, fails with a conflict if COMMIT would.
const CHECK_READS_KEY: &str = "accord.check_reads";
/// With this key, a client of the Python driver says that speculative execution is off for the request.
const NO_SPECULATION_KEY: &str = "accord.no_speculation";
/// The number of the attempt of an interactive transaction, in decimal and from 1.
const ATTEMPT_KEY: &str = "accord.attempt";
/// A request with this key or a trace gets the age of its local read in milliseconds, under the same key.
const SNAPSHOT_AGE_KEY: &str = "accord.snapshot_age_ms";
/// For a program: the reads that have looked for its keys, and the attempts that had the wrong ones.
const KEY_READS_KEY: &str = "accord.key_reads";
const WRONG_GUESSES_KEY: &str = "accord.wrong_guesses";
const PATH_KEY: &str = "accord.path";
const TXN_ID_KEY: &str = "accord.txn_id";
/// The path reported for a scan, which runs many transactions.
const RANGE_PATH: &str = "range";
const PHASES_KEY: &str = "accord.phases";
const HINDRANCE_KEY: &str = "accord.no_fast_path";
const EXECUTE_AT_KEY: &str = "accord.execute_at";
const DEPS_KEY: &str = "accord.deps";
const LATEST_DEP_KEY: &str = "accord.latest_dep";
const WAITING_KEY: &str = "accord.waiting";
const OLDEST_KEY: &str = "accord.oldest_ms";
const RETRY_KEY: &str = "accord.retry_after_ms";

/// The tracing and idempotence options of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RequestOptions {
    /// Whether to return the transaction's id, path and phases in the response payload.
    pub(crate) trace: bool,
    /// Whether to return the branches, even without a trace.
    pub(crate) branches: bool,
    /// See [`ERROR_CODE_KEY`].
    pub(crate) error_code: bool,
    /// See [`CHECK_READS_KEY`].
    pub(crate) checks_reads: bool,
    /// See [`NO_SPECULATION_KEY`].
    pub(crate) never_speculates: bool,
    /// The attempts before this one; see [`ATTEMPT_KEY`].
    pub(crate) losses: u8,
    /// Whether the client says that this is its first attempt, and so shows that it makes further ones.
    pub(crate) is_first_attempt: bool,
    /// See [`SNAPSHOT_AGE_KEY`].
    pub(crate) snapshot_age: bool,
    /// Whether to record a session in `system_traces`. The envelope's tracing flag sets this.
    pub(crate) session: bool,
    /// All requests with this id execute their transaction at most once in total.
    pub(crate) request_id: Option<[u8; 16]>,
}

/// Reads the custom payload at the start of a request body, ignoring unknown keys.
/// Also returns the state of an interactive transaction.
pub(crate) fn read<'a>(reader: &mut Reader<'a>) -> Result<(RequestOptions, Option<&'a [u8]>), Error> {
    let mut transaction = None;
    let mut asked = RequestOptions::default();
    for _ in 0..reader.u16("custom payload")? {
        let key = reader.string("custom payload key")?;
        let value = reader.bytes("custom payload value")?;
        asked.trace |= key == TRACE_KEY;
        asked.branches |= key == BRANCHES_KEY;
        asked.error_code |= key == ERROR_CODE_KEY;
        asked.snapshot_age |= key == SNAPSHOT_AGE_KEY;
        asked.checks_reads |= key == CHECK_READS_KEY;
        asked.never_speculates |= key == NO_SPECULATION_KEY;
        if key == TRANSACTION_KEY {
            transaction = Some(value.unwrap_or_default());
        }
        if key == ATTEMPT_KEY {
            asked.losses = losses(value.unwrap_or_default());
            asked.is_first_attempt = value == Some(b"1");
        }
        if key == REQUEST_ID_KEY {
            asked.request_id = Some(request_id(value)?);
        }
    }
    Ok((asked, transaction))
}

/// The entry that tells the cause of `error`, if it has a code and the client has asked for that.
pub(crate) fn error_code(asked: RequestOptions, error: &Error) -> Option<(&'static str, &'static [u8])> {
    let Error::Invalid(message) = error else { return None };
    if !asked.error_code && !asked.trace {
        return None;
    }
    match Rejection::of_invalid(message)? {
        Rejection::Conflict => Some(CONFLICT),
        Rejection::SnapshotLost => Some((ERROR_CODE_KEY, b"snapshot_lost")),
        Rejection::Duplicate => Some(DUPLICATE),
        Rejection::FailedCheck => Some((ERROR_CODE_KEY, b"failed_check")),
        Rejection::BuildDuplicates | Rejection::WrongGuess => None,
    }
}

/// The value is only advice, and earlier releases accepted any, so a malformed one counts as the first attempt.
fn losses(attempt: &[u8]) -> u8 {
    let attempt: u64 = std::str::from_utf8(attempt).ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    attempt.saturating_sub(1).try_into().unwrap_or(u8::MAX)
}

fn request_id(value: Option<&[u8]>) -> Result<[u8; 16], Error> {
    let bytes = value.unwrap_or_default();
    bytes
        .try_into()
        .map_err(|_| Error::Invalid(format!("{REQUEST_ID_KEY} must be a 16-byte uuid, got {} bytes", bytes.len())))
}

/// The payload of a response; empty unless the client asked for a trace or the branches.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Trace {
    txn_id: Option<String>,
    path: Option<&'static str>,
    /// Further entries. Values are text, so that they are readable with any driver.
    details: Vec<(&'static str, String)>,
}

impl Trace {
    /// The payload for transaction `txn_id`, with its consensus path if that is known.
    pub(crate) fn of(asked: RequestOptions, txn_id: TxnId, path: Option<&'static str>) -> Self {
        if !asked.trace {
            return Self::default();
        }
        Self { txn_id: Some(txn_id.to_string()), path, details: Vec::new() }
    }

    /// The payload for a scan. Each partition is read separately, so the rows are not one snapshot.
    pub(crate) fn of_range(asked: RequestOptions) -> Self {
        Self { path: asked.trace.then_some(RANGE_PATH), ..Self::default() }
    }

    /// Adds the transaction's phase timings, its dependencies, and the reason that it missed the fast path.
    pub(crate) fn along(mut self, txn_trace: Option<&TxnTrace>) -> Self {
        if let (Some(_), Some(txn_trace)) = (&self.txn_id, txn_trace) {
            let latest = txn_trace.latest_dep.map(|id| (LATEST_DEP_KEY, id.to_string()));
            let fast_path_obstacle = txn_trace.fast_path_obstacle().map(|why| (HINDRANCE_KEY, why));
            self.details.extend([(PHASES_KEY, txn_trace.to_string()), (DEPS_KEY, txn_trace.dep_count.to_string())]);
            self.details.extend(latest.into_iter().chain(fast_path_obstacle));
            self.details.extend(txn_trace.execute_at.map(|at| (EXECUTE_AT_KEY, at.to_string())));
        }
        self
    }

    /// Adds the backlog figures if load shedding refused the transaction. A transaction refused locally has no id.
    pub(crate) fn with(mut self, asked: RequestOptions, reason: Reason) -> Self {
        if let (true, Reason::Shed { waiting, oldest_us, retry_after_us }) = (asked.trace, reason) {
            let numbers = [(WAITING_KEY, waiting), (OLDEST_KEY, oldest_us / 1000), (RETRY_KEY, retry_after_us / 1000)];
            self.details.extend(numbers.map(|(key, number)| (key, number.to_string())));
        }
        self
    }

    pub(crate) fn add_guesses(&mut self, asked: RequestOptions, key_reads: u32, wrong: u32) {
        if asked.trace {
            self.details.extend([(KEY_READS_KEY, key_reads.to_string()), (WRONG_GUESSES_KEY, wrong.to_string())]);
        }
    }

    pub(crate) fn add_age(&mut self, asked: RequestOptions, age: protocol::Micros) {
        if asked.trace || asked.snapshot_age {
            self.details.push((SNAPSHOT_AGE_KEY, age.0.div_ceil(1000).to_string()));
        }
    }

    pub(crate) fn add_branches(&mut self, asked: RequestOptions, branches: &[u32]) {
        if asked.trace || asked.branches {
            let numbers = Vec::from_iter(branches.iter().map(u32::to_string)).join(",");
            // Some drivers read an empty value as null.
            self.details.push((BRANCHES_KEY, if numbers.is_empty() { "none".to_owned() } else { numbers }));
        }
    }

    /// The entries, in the order in which they are sent.
    pub(crate) fn entries(&self) -> Vec<(&'static str, &[u8])> {
        let path = self.path.map(|path| (PATH_KEY, path.as_bytes()));
        let txn_id = self.txn_id.as_ref().map(|id| (TXN_ID_KEY, id.as_bytes()));
        let details = self.details.iter().map(|(key, text)| (*key, text.as_bytes()));
        path.into_iter().chain(txn_id).chain(details).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Put;
    use protocol::{Epoch, Hlc, Micros, NodeId, Timestamp};

    #[test]
    fn only_the_trace_key_asks_for_a_trace() {
        for (key, expected) in [("accord.trace", true), ("accord.tracing", false)] {
            let mut body = Vec::new();
            body.put_u16(1);
            body.put_string(key);
            body.put_bytes(Some(b"1"));
            let mut reader = Reader::new(&body);
            assert_eq!(read(&mut reader), Ok((RequestOptions { trace: expected, ..RequestOptions::default() }, None)));
            assert!(reader.is_empty());
        }
    }

    #[test]
    fn a_request_id_has_sixteen_bytes_or_is_refused() {
        let read_id = |value: Option<&[u8]>| {
            let mut body = Vec::new();
            body.put_u16(1);
            body.put_string(REQUEST_ID_KEY);
            body.put_bytes(value);
            read(&mut Reader::new(&body)).map(|(asked, _)| asked.request_id)
        };
        assert_eq!(read_id(Some(&[7; 16])), Ok(Some([7; 16])));
        for wrong in [None, Some(&[][..]), Some(&[7; 15]), Some(&[7; 17])] {
            assert!(matches!(read_id(wrong), Err(Error::Invalid(_))), "{wrong:?}");
        }
    }

    #[test]
    fn a_refusal_for_a_backlog_carries_its_numbers() {
        let reason = Reason::Shed { waiting: 812, oldest_us: 3_200_000, retry_after_us: 45_900 };
        assert!(Trace::default().with(RequestOptions::default(), reason).entries().is_empty());
        let trace = Trace::default().with(RequestOptions { trace: true, ..RequestOptions::default() }, reason);
        let numbers = [("accord.waiting", "812"), ("accord.oldest_ms", "3200"), ("accord.retry_after_ms", "45")];
        assert_eq!(trace.entries(), numbers.map(|(key, number)| (key, number.as_bytes())));
    }

    #[test]
    fn the_payload_reports_phases_and_the_fast_path_obstacle() {
        let mut txn_trace = TxnTrace::begin(Micros(0), 1);
        txn_trace.enter("pre-accept", Micros(0));
        txn_trace.enter("execute", Micros(300));
        txn_trace.end(Micros(450));
        txn_trace.execute_at = Some(Timestamp::new(Epoch(1), Hlc(7), 0, NodeId(3)));
        txn_trace.silent = [NodeId(2)].into_iter().collect();
        let trace = Trace::of(RequestOptions { trace: true, ..RequestOptions::default() }, TxnId::NONE, Some("slow"));
        let entries = trace.along(Some(&txn_trace));
        let expected = [
            ("accord.phases", "pre-accept 300 us, execute 150 us"),
            ("accord.deps", "0"),
            ("accord.no_fast_path", "n2 did not vote in time"),
            ("accord.execute_at", "[1,7,0,3]"),
        ];
        assert_eq!(entries.entries()[2..], expected.map(|(key, text)| (key, text.as_bytes())));
        assert!(Trace::default().along(Some(&txn_trace)).entries().is_empty());
    }

    #[test]
    fn the_payload_is_empty_unless_requested() {
        assert!(Trace::of(RequestOptions::default(), TxnId::NONE, Some("fast")).entries().is_empty());
        assert!(Trace::of_range(RequestOptions::default()).entries().is_empty());
        let trace = Trace::of(RequestOptions { trace: true, ..RequestOptions::default() }, TxnId::NONE, Some("fast"));
        assert_eq!(trace.entries()[0], ("accord.path", &b"fast"[..]));
        assert_eq!(trace.entries()[1].1, TxnId::NONE.to_string().as_bytes());
    }
}
