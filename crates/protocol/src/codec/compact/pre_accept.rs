//! The compact form of a PreAccept.
//!
//! ```text
//! request  body | flags u8 | coordinator's deps | readers, from version 4 | [list of (member u8 | stamp)]
//! flags    1 = the coordinator has voted, 2 = it has stamps, which needs cluster version 7
//! stamp    client u64 | timestamp i64 | digest u32 | sent at, after, by u64 | flags u8 | list of (partition u64 | touches)
//! ```

use super::{Decoder, Field, Writer, terse};
use crate::message::PreAccept;
use crate::stamp::Stamp;

const COORDINATOR_VOTE: u8 = 1;
const HAS_STAMPS: u8 = 2;

impl Field for PreAccept {
    #[inline]
    fn put<'a>(&'a self, to: &mut Writer<'a>) -> Option<()> {
        // Such requests are few, and use MessagePack.
        if self.is_contended {
            return None;
        }
        self.txn.put(to)?;
        let has_stamps = !self.stamps.is_empty();
        to.raw([u8::from(self.coordinator_vote) * COORDINATOR_VOTE + u8::from(has_stamps) * HAS_STAMPS])?;
        self.coordinator_deps.put(to)?;
        terse::put_added(&self.readers, to)?;
        if has_stamps { self.stamps.put(to) } else { Some(()) }
    }

    #[inline]
    fn take(from: &mut Decoder<'_>) -> Option<Self> {
        let txn = Field::take(from)?;
        let flags = u8::take(from).filter(|flags| *flags <= COORDINATOR_VOTE | HAS_STAMPS)?;
        Some(Self {
            txn,
            coordinator_vote: flags & COORDINATOR_VOTE != 0,
            coordinator_deps: Field::take(from)?,
            readers: terse::take_added(from)?,
            is_contended: false,
            stamps: if flags & HAS_STAMPS != 0 { from.few::<_, 0>(47)?.into_vec() } else { Vec::new() },
        })
    }
}

impl Field for Stamp {
    fn put<'a>(&'a self, to: &mut Writer<'a>) -> Option<()> {
        self.client.put(to)?;
        self.timestamp.put(to)?;
        self.digest.put(to)?;
        self.sent_at.put(to)?;
        self.sent_after.put(to)?;
        self.sent_by.put(to)?;
        self.flags.put(to)?;
        to.list(&self.partitions)
    }

    fn take(from: &mut Decoder<'_>) -> Option<Self> {
        Some(Self {
            client: Field::take(from)?,
            timestamp: Field::take(from)?,
            digest: Field::take(from)?,
            sent_at: Field::take(from)?,
            sent_after: Field::take(from)?,
            sent_by: Field::take(from)?,
            flags: Field::take(from)?,
            partitions: from.few(9)?,
        })
    }
}
