//! Decides whether rows whose hashes differ are damaged, or only have a write in flight.
//!
//! Replicas hash only the *old* values of a row: those that were written before the check began. A hot row therefore needs
//! no quiet moment, because its new values never count. A row is cleared as soon as one sample has equal hashes.
//!
//! A row is reported only after two samples:
//!
//! 1. The *baseline* is taken once the GC watermark has passed the start of the check. Every replica then has all old values,
//!    and from then on can only lose some, to a later write or to their expiry.
//! 2. The second is taken once the watermark has passed the latest write and purge in the baseline. Whatever any correct
//!    replica had lost in the baseline, every one has lost by then.
//!
//! So in the second sample, each correct replica has a subset of what each other one had in the baseline. If no hash has
//! changed between the two, correct replicas have equal hashes. If one has changed, the second sample is the next baseline.

use crate::sample::{Hashes, Sample};
use crate::scope::Target;
use protocol::message::EntryPosition;
use protocol::{Hlc, Micros};
use std::collections::BTreeMap;

/// The pause before the next sample doubles between these two. Most suspects are cleared by the first.
const PAUSE_MIN: Micros = Micros::from_millis(50);
const PAUSE_MAX: Micros = Micros::from_secs(2);

/// A row whose hashes differ in every sample, and have changed after each of this many baselines, stays undecided.
const BASELINES_MAX: u32 = 8;

/// The memory of a suspect besides its key.
const ROW_OVERHEAD: usize = 256;

/// The undecided rows of one page.
#[derive(Debug)]
pub(crate) struct Suspects {
    pub(crate) target: Target,
    /// With their hashes in the baseline, once there is one.
    pub(crate) rows: BTreeMap<EntryPosition, Hashes>,
    /// When the next sample is due.
    pub(crate) due: Micros,
    pause: Micros,
    /// The GC watermark that the next baseline or verdict needs.
    awaited: Hlc,
    baselines: u32,
    /// The highest watermark of any sample, and when it was first seen.
    watermark: (Hlc, Micros),
}

impl Suspects {
    /// The differing rows of `sample`, in a check that compares the values from below `before`.
    pub(crate) fn of(target: Target, sample: &Sample, before: Hlc, now: Micros) -> Self {
        let mut suspects = Self {
            target,
            rows: sample.differing.clone(),
            due: now,
            pause: PAUSE_MIN,
            awaited: before,
            baselines: 0,
            watermark: (sample.gc_before, now),
        };
        let damaged = suspects.judge(sample, now);
        protocol::invariant!(damaged.is_empty(), "one sample proves no difference");
        suspects
    }

    /// Removes and returns the rows from `start` on, which a sample has not covered.
    pub(crate) fn split_off(&mut self, start: &EntryPosition) -> Self {
        Self { target: self.target.clone(), rows: self.rows.split_off(start), ..*self }
    }

    /// Takes a sample that covers all rows. Removes those that it decides, and returns the damaged ones among them.
    pub(crate) fn judge(&mut self, sample: &Sample, now: Micros) -> Vec<(EntryPosition, Hashes)> {
        self.due = now + self.pause;
        self.pause = PAUSE_MAX.min(self.pause + self.pause);
        if sample.gc_before > self.watermark.0 {
            self.watermark = (sample.gc_before, now);
        }
        self.rows.retain(|row, _| sample.differing.contains_key(row));
        let mut damaged = Vec::new();
        if sample.gc_before < self.awaited {
            return damaged;
        }
        for (row, baseline) in std::mem::take(&mut self.rows) {
            // The hashes name their nodes, so a change of the replicas also makes a new baseline.
            let hashes = sample.differing[&row].clone();
            if self.baselines > 0 && hashes == baseline {
                damaged.push((row, hashes));
            } else {
                self.rows.insert(row, hashes);
            }
        }
        self.baselines += 1;
        self.awaited = self.awaited.max(Hlc(sample.latest.0 + 1));
        damaged
    }

    /// Why further samples are of no use, given that the watermark may stand still for `timeout`.
    pub(crate) fn obstacle(&self, now: Micros, timeout: Micros) -> Option<&'static str> {
        if self.baselines > BASELINES_MAX {
            return Some("their old values keep changing");
        }
        (now - self.watermark.1 > timeout + PAUSE_MAX).then_some("garbage collection is not advancing")
    }

    pub(crate) fn memory(&self) -> usize {
        self.rows.keys().map(|row| ROW_OVERHEAD + row.key.partition.len() + row.name.len()).sum()
    }
}
