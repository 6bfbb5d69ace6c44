//! Clock reservations, which let a restarted node resume above every timestamp that it may have issued.

use crate::record::Kind;
use crate::{Batch, Error};

pub(crate) const VERSION: u8 = 1;

/// The clock issues no value above `upto` until a higher reservation is durable. The payload is a big-endian `u64`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HlcReservation {
    /// Highest hybrid logical clock value that may be issued.
    pub upto: u64,
}

impl HlcReservation {
    /// Adds the reservation to a batch.
    ///
    /// # Errors
    /// `RecordTooLarge` if the batch limits records to less than 40 bytes.
    pub fn push(self, batch: &mut Batch) -> Result<(), Error> {
        batch.push(Kind::HLC_RESERVATION, VERSION, 0, &[0; 20], &self.upto.to_be_bytes())
    }

    /// Reads a payload; `None` if it is of another version or size.
    pub(crate) fn decode(version: u8, payload: &[u8]) -> Option<Self> {
        let bytes: [u8; 8] = payload.try_into().ok()?;
        (version == VERSION).then_some(Self { upto: u64::from_be_bytes(bytes) })
    }
}
