//! What a logged batch leaves in the captured changes, so that a restore can complete it.
//!
//! A write to the request ids is captured if anything follows its record. That suffix is not stored in the rows.
//!
//! ```text
//! receipt  record | 0            beside each captured write of a batch
//! copy     record | 1 | batch    the batch as its log has it; the record expires at once
//! ```

use super::Receipt;
use crate::BodyKind;
use crate::once::{self, Once, REQUESTS_TABLE, Record};
use crate::result::{self, Outcome};
use cql_value::encoding::Reader;
use protocol::{Blob, Bytes, Execution, Key, Timestamp};

const RECEIPT: u8 = 0;
const COPY: u8 = 1;

/// A captured write to the request ids.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trail<'a> {
    /// The [`Receipt::id`] of a write that is captured at the same time.
    Receipt([u8; 16]),
    /// The id and the batch of a [`Receipt::copy`].
    Copy([u8; 16], &'a [u8]),
}

impl<'a> Trail<'a> {
    /// `None` if the write is not captured.
    pub fn of_write(write: &'a [u8]) -> Option<Self> {
        let mut from = Reader(write);
        let id = *Record::take(&mut from)?.request_id;
        match from.0 {
            [RECEIPT] => Some(Self::Receipt(id)),
            [COPY, batch @ ..] => Some(Self::Copy(id, batch)),
            _ => None,
        }
    }
}

/// Has replicas keep the write of a receipt for a continuous backup.
pub(crate) fn captured(write: &[u8]) -> Bytes {
    [write, &[RECEIPT]].concat().into()
}

impl Receipt {
    /// The keys and the body of a transaction that only adds `batch` to the captured changes of the shard of `beside`.
    pub fn copy(self, beside: &Key, batch: &[u8]) -> (Vec<Key>, Blob) {
        let bytes = Bytes::copy_of(batch);
        (vec![self.key(beside)], Blob { kind: BodyKind::BatchCopy.tag(), version: crate::BLOB_VERSION, bytes })
    }

    /// The id of the receipt that is stored as this entry, even if it has expired. `None` for any other entry, and if its
    /// transaction was rejected.
    pub fn stored_in(key: &Key, value: &[u8]) -> Option<[u8; 16]> {
        if key.table != REQUESTS_TABLE {
            return None;
        }
        let record = Record::open(value).filter(|record| once::is_receipt(key, record.request_id))?;
        let outcome = result::decode_result(&result::blob(record.result.to_vec())).ok()?.outcome;
        (outcome == Outcome::Void).then_some(*record.request_id)
    }
}

/// Executes a [`Receipt::copy`]. Returns `None` if it must be rejected.
pub(crate) fn execute(body: &Blob, at: Timestamp, data: &[(Key, Bytes)]) -> Option<Execution> {
    let [(key @ Key { table: REQUESTS_TABLE, .. }, _)] = data else { return None };
    let once = Once { request_id: key.partition[..].try_into().ok()?, statement: [0; 16], retention: 0 };
    let result = result::void(&[]);
    let write = [&once.write(at, &result)[..], &[COPY], &body.bytes[..]].concat();
    Some(Execution { writes: vec![(key.clone(), write.into())], result })
}
