//! The lock with which one command at a time writes to a prefix of a bucket.
//!
//! The holder renews the file [`FILE`] by compare-and-set. A contender that sees a renewal is refused, and one that sees
//! none for [`DURATION`] takes the lock over. Each measures only its own monotonic time.
//!
//! The previous holder may have been merely slow, so time does not protect the backup. These rules do:
//!
//! 1. A holder reads the version of a file, then checks its lock, then writes on the condition of that version. A late
//!    write therefore cannot replace what a successor has written.
//! 2. A successor first rewrites the progress, and then writes every part that the progress does not count. It thereby
//!    replaces a late write that came before its own.
//! 3. A holder commits by putting the manifest into the lock. A successor that finds it there only publishes it.
//! 4. No part is deleted, and neither is the lock, until the manifest exists. That is never replaced.
//!
//! S3 derives a version from the contents. Rule 1 therefore misses the case in which a successor writes the very bytes
//! that an earlier command has left in a part, while the late write has others.

use crate::{BackupId, Manifest};
use protocol::Micros;
use serde::{Deserialize, Serialize};

/// The name of the lock. The lock file of a directory has the same.
pub const FILE: &str = "LOCK";

/// The interval between renewals.
pub const RENEWAL_PERIOD: Micros = Micros::from_secs(1);

/// The same for a capture, which runs for months and pays for each request.
pub const CAPTURE_RENEWAL_PERIOD: Micros = Micros::from_secs(10);

/// How long a lock must be unchanged before it is taken over.
pub const DURATION: Micros = Micros::from_secs(15);

/// A contender aborts after this many of its writes have failed.
const FAILED_WRITES_MAX: u32 = 8;

/// The contents of [`FILE`]. The default stands for a missing file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BucketLock {
    /// A random number of the command that holds it.
    pub holder: Option<BackupId>,
    /// Rises with each write, so that no two have the same bytes.
    pub renewals: u64,
    /// The manifest, once all parts are stored.
    pub committed: Option<Box<Manifest>>,
}

impl BucketLock {
    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// What a contender does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Replace the lock that was read by this one.
    Take(BucketLock),
    /// Read the lock again soon.
    Wait,
    /// Abort, because the holder runs.
    Refused,
}

/// A command that wants the lock.
#[derive(Debug)]
pub struct Contender {
    id: BackupId,
    /// The holder and its count of renewals, and when they were first seen.
    watched: Option<((BackupId, u64), Micros)>,
    failed_writes: u32,
}

impl Contender {
    /// `id` must be random.
    pub fn new(id: BackupId) -> Self {
        Self { id, watched: None, failed_writes: 0 }
    }

    /// Takes the lock as it has just been read.
    pub fn step(&mut self, now: Micros, found: &BucketLock) -> Claim {
        // The contender finds its own id if the reply to its write was lost.
        if let Some(holder) = found.holder.filter(|holder| *holder != self.id) {
            let (watched, since) = *self.watched.get_or_insert(((holder, found.renewals), now));
            if watched != (holder, found.renewals) {
                return Claim::Refused;
            }
            if now < since + DURATION {
                return Claim::Wait;
            }
        }
        Claim::Take(BucketLock {
            holder: Some(self.id),
            renewals: found.renewals + 1,
            committed: found.committed.clone(),
        })
    }

    /// Returns whether to go on after a [`Claim::Take`] that did not succeed.
    pub fn on_failed_write(&mut self) -> bool {
        self.failed_writes += 1;
        self.failed_writes < FAILED_WRITES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: BackupId = BackupId(1);

    fn held(by: u64, renewals: u64) -> BucketLock {
        BucketLock { holder: Some(BackupId(by)), renewals, committed: None }
    }

    #[test]
    fn a_free_or_own_lock_is_taken_at_once() {
        assert_eq!(Contender::new(ME).step(Micros(0), &BucketLock::default()), Claim::Take(held(1, 1)));
        assert_eq!(Contender::new(ME).step(Micros(0), &held(1, 1)), Claim::Take(held(1, 2)));
    }

    #[test]
    fn a_renewal_or_another_successor_refuses_the_contender_however_late_it_is_seen() {
        for next in [held(2, 8), held(3, 7)] {
            let mut contender = Contender::new(ME);
            assert_eq!(contender.step(Micros(0), &held(2, 7)), Claim::Wait);
            assert_eq!(contender.step(DURATION + DURATION, &next), Claim::Refused);
        }
    }

    #[test]
    fn an_unchanged_lock_is_taken_over_with_its_manifest() {
        let committed = Some(Manifest::open(include_bytes!("../tests/golden/manifest.json")).unwrap());
        let found = BucketLock { committed: committed.clone(), ..held(2, 7) };
        let mut contender = Contender::new(ME);
        assert_eq!(contender.step(Micros(5), &found), Claim::Wait);
        assert_eq!(contender.step(DURATION, &found), Claim::Wait);
        assert_eq!(contender.step(DURATION + Micros(5), &found), Claim::Take(BucketLock { committed, ..held(1, 8) }));
    }

    #[test]
    fn the_stored_form_is_pinned() {
        let pinned = br#"{"holder":"0000000000000002","renewals":7,"committed":null}"#;
        assert_eq!(held(2, 7).encode(), pinned);
        assert_eq!(BucketLock::decode(pinned), Some(held(2, 7)));
    }
}
