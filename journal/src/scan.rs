//! Iterates over the records in a segment's bytes.

use crate::BytePosition;
use crate::record::{self, Head};
use crate::segment::{MARK_VERSION, Mark, SEGMENT_HEADER_SIZE, SegmentHeader};

/// A cursor in a segment. Each step borrows the bytes, so one struct can own both the cursor and the bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scan {
    at: usize,
    position: BytePosition,
    salt: u64,
}

pub(crate) enum Item<'a> {
    Mark { offset: usize, mark: Mark },
    Record { offset: usize, head: Head, payload: &'a [u8] },
}

impl Scan {
    pub(crate) fn start(header: &SegmentHeader) -> Self {
        Self { at: SEGMENT_HEADER_SIZE, position: header.base, salt: header.salt }
    }

    /// Returns the next batch mark or record, or the reason why the bytes are invalid. Trailing zero padding ends the
    /// scan.
    pub(crate) fn step<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<Item<'a>>, String> {
        self.step_on(bytes.get(self.at..).unwrap_or_default())
    }

    /// Like [`step`](Self::step), given only the bytes from [`offset`](Self::offset) on.
    pub(crate) fn step_on<'a>(&mut self, rest: &'a [u8]) -> Result<Option<Item<'a>>, String> {
        // No record has an all-zero header, so the remainder is scanned at most once.
        if rest.iter().take(record::RECORD_HEADER_SIZE).all(|byte| *byte == 0) && rest.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let (head, payload) = record::decode(rest).map_err(record::Damage::reason)?;
        let offset = self.at;
        // A mark of another version is returned as a record, for `known_kind` to reject. An error here could be
        // mistaken for a torn tail.
        let item = if head.kind == record::Kind::MARK && head.version == MARK_VERSION {
            let mark = Mark::from_head(&head, self.salt).ok_or("the batch mark does not belong to this segment")?;
            if mark.start != self.position {
                return Err(format!("batch mark starts at {}, the log is at {}", mark.start, self.position));
            }
            Item::Mark { offset, mark }
        } else {
            self.position = self.position.plus(head.size());
            Item::Record { offset, head, payload }
        };
        self.at += head.size();
        Ok(Some(item))
    }

    /// Byte offset of the next item.
    pub(crate) fn offset(&self) -> usize {
        self.at
    }

    /// Log position after the items so far.
    pub(crate) fn position(&self) -> BytePosition {
        self.position
    }
}
