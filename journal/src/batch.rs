//! A batch of encoded records, ready to be appended to the log.
//!
//! A journal batch is not atomic. No reply depends on a batch before it is synced, so a crash may keep any prefix.

use crate::record::{self, Head, Kind, RECORD_HEADER_SIZE, RecordId};
use crate::{Error, Options};

/// Up to this size, copying the records out is cheaper than growing a new buffer for the next ones.
const REUSED_MAX: usize = 256 << 10;

/// Records that are appended together. A batch is not atomic: a crash may leave only a prefix of it.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    record_max: usize,
    largest: usize,
    count: usize,
}

impl Batch {
    /// An empty batch for a log with these settings.
    pub fn new(options: &Options) -> Self {
        Self::with_record_max(options.record_max())
    }

    /// An empty batch that accepts records of up to `record_max` bytes, header included.
    pub fn with_record_max(record_max: usize) -> Self {
        Self { bytes: Vec::new(), record_max, largest: 0, count: 0 }
    }

    /// Adds a record. `version` is the payload's format version, which replay returns unchanged.
    ///
    /// # Errors
    /// `RecordTooLarge` if the record does not fit in a segment. The batch is then unchanged.
    pub fn push(&mut self, kind: Kind, version: u8, store: u16, id: &RecordId, payload: &[u8]) -> Result<(), Error> {
        let size = payload.len().saturating_add(RECORD_HEADER_SIZE);
        let too_large = Error::RecordTooLarge { size, max: self.record_max };
        let Ok(length) = u32::try_from(payload.len()) else { return Err(too_large) };
        if size > self.record_max {
            return Err(too_large);
        }
        record::encode(&mut self.bytes, &Head { length, kind: kind.byte(), version, store, id: *id }, payload);
        self.largest = self.largest.max(size);
        self.count += 1;
        Ok(())
    }

    /// Size in bytes, headers included.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The encoded records.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Size of the largest record, in bytes.
    pub(crate) fn largest(&self) -> usize {
        self.largest
    }

    /// Number of records.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Takes the records out and leaves the batch empty.
    pub(crate) fn take(&mut self) -> Self {
        debug_assert_eq!(Head::sizes(&self.bytes).count(), self.count, "a batch counts each of its records");
        let bytes = match self.bytes.len() {
            ..=REUSED_MAX => {
                let copy = self.bytes.clone();
                self.bytes.clear();
                copy
            }
            _ => std::mem::take(&mut self.bytes),
        };
        let largest = std::mem::take(&mut self.largest);
        let count = std::mem::take(&mut self.count);
        Self { bytes, record_max: self.record_max, largest, count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_record_is_rejected_and_leaves_the_batch_unchanged() {
        let mut batch = Batch::with_record_max(100);
        batch.push(Kind::COMMAND_DELTA, 1, 0, &[0; 20], &[1; 68]).expect("exactly the maximum");
        let before = batch.as_bytes().to_vec();
        let refused = batch.push(Kind::COMMAND_DELTA, 1, 0, &[0; 20], &[1; 69]);
        assert!(matches!(refused, Err(Error::RecordTooLarge { size: 101, max: 100 })), "{refused:?}");
        assert_eq!(batch.as_bytes(), before);
    }
}
