//! The simulator of a table's change from `'off'` to `'full'`.
//!
//! It runs real [`quorum::Node`]s, copiers and routes under clients' CQL statements, while nodes crash, lose their disks,
//! learn or persist the schema late, and the replicas move. Accord is one serial store with the real language, whose
//! transactions may fail, time out and execute long afterwards.

mod accord;
mod clients;
mod faults;
mod history;
mod host;
mod moves;
#[cfg(all(test, feature = "mutants"))]
mod scripts;
mod world;

pub use faults::run;

use std::collections::BTreeMap;

/// The result of one run, or the sum of several.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// How often each fault and each path occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The first violation of a run.
    pub violation: Option<String>,
}

impl Report {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        for (what, count) in &other.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }
}
