//! The custom payload: a map of byte strings attached to a request or response.

use crate::error::Error;
use crate::wire::{self, Reader};

/// Asks the server to report how it ran the transaction. The value is ignored.
pub const TRACE_KEY: &str = "accord.trace";
/// The consensus path taken, as text: `fast`, `medium`, `slow`, `ephemeral` or `recovery`.
pub const PATH_KEY: &str = "accord.path";
/// The transaction's id, as text.
pub const TXN_ID_KEY: &str = "accord.txn_id";
/// In a request, asks for [`crate::Response::branches`] without the cost of a trace. The value is ignored.
pub const BRANCHES_KEY: &str = "accord.branches";
/// The state of an interactive transaction, in both directions. [`crate::Session::transaction`] carries it.
pub const TRANSACTION_KEY: &str = "accord.transaction";
/// The number of a transaction's attempt, in decimal. The nodes let one go first that has lost several times.
pub(crate) const ATTEMPT_KEY: &str = "accord.attempt";
/// Makes ROLLBACK report a conflict if the transaction's reads are no longer valid. The value is ignored.
pub(crate) const CHECK_READS_KEY: &str = "accord.check_reads";

/// A custom payload of at most 65,535 entries, in insertion order. An empty payload is not sent.
///
/// If a key is repeated, lookups return its first value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    entries: Vec<(String, Vec<u8>)>,
}

impl Payload {
    /// A payload that requests the transaction's trace.
    pub fn trace() -> Self {
        Self::default().with(TRACE_KEY, Vec::new())
    }

    /// A payload that requests the branches that the transaction takes.
    pub fn branches() -> Self {
        Self::default().with(BRANCHES_KEY, Vec::new())
    }

    /// Adds an entry.
    pub fn with(mut self, key: &str, value: Vec<u8>) -> Self {
        self.entries.push((key.to_owned(), value));
        self
    }

    /// The value under `key`; a null value reads as empty.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.entries.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_slice())
    }

    /// The value under `key` as text, if it is UTF-8.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key).and_then(|value| std::str::from_utf8(value).ok())
    }

    /// Whether the payload has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.entries.iter().map(|(key, value)| (key.as_str(), value.as_slice()))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let count = wire::short_length(self.entries.len(), "custom payload")?;
        out.extend_from_slice(&count.to_be_bytes());
        for (key, value) in &self.entries {
            wire::put_string(out, key)?;
            wire::put_bytes(out, value)?;
        }
        Ok(())
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let count = reader.u16("custom payload")?;
        let mut entries = Vec::new();
        for _ in 0..count {
            let key = reader.string("custom payload key")?.to_owned();
            let value = reader.bytes("custom payload value")?.unwrap_or_default().to_vec();
            entries.push((key, value));
        }
        Ok(Self { entries })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_null_value_reads_as_empty() {
        let raw = [0, 1, 0, 1, b'k', 0xff, 0xff, 0xff, 0xff];
        let payload = Payload::decode(&mut Reader::new(&raw)).expect("well formed");
        assert_eq!(payload.get("k"), Some(&[][..]));
    }

    proptest! {
        #[test]
        fn payload_survives_a_round_trip(entries in proptest::collection::vec((".{0,8}", any::<Vec<u8>>()), 0..5)) {
            let payload = entries.into_iter().fold(Payload::default(), |payload, (key, value)| payload.with(&key, value));
            let mut out = Vec::new();
            payload.encode(&mut out).expect("short enough");
            prop_assert_eq!(Payload::decode(&mut Reader::new(&out)).expect("well formed"), payload);
        }
    }
}
