//! Messages with which a coordinator prepares local reads.
//!
//! A *moment* is a snapshot that belongs to no client. Its time is the start of a period, so all nodes share it.
//! `snapshot::Moments` has the argument.

use super::SnapshotId;
use crate::key::TableId;
use crate::node_set::NodeSet;
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};

/// The secret in the id of every moment.
const SECRET: u64 = u64::from_be_bytes(*b"a moment");

impl SnapshotId {
    /// The id of the moment with this time.
    pub const fn of_moment(at: Hlc) -> Self {
        Self { number: at.0, secret: SECRET }
    }

    /// Whether it is the id of a moment.
    pub const fn is_moment(self) -> bool {
        self.secret == SECRET
    }
}

/// Asks a replica for its highest time, and to hold moments.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Survey {
    /// The replication group.
    pub group: u8,
    /// If present, the replica votes only above this time, and counts its transactions below it.
    pub at: Option<Hlc>,
    /// The tables whose rows it pins in each period for a while, sorted. Empty for a distant replica.
    pub tables: Vec<TableId>,
    /// The times of the moments that are still in use.
    pub kept: Vec<Hlc>,
}

/// The transactions of some shards that have ids below a time, and are not garbage-collected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    /// The number of the unfinished ones.
    pub open: u64,
    /// The number of the applied ones.
    pub applied: u64,
    /// The checksum of the applied ones.
    pub sum: u64,
}

/// The reply to a [`Survey`]. Sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Surveyed {
    /// No execution time that the replica has voted for, accepted or applied is later.
    pub highest: Hlc,
    /// Whether it votes only above the survey's time.
    pub is_closed: bool,
    /// Whether it holds the moment of that time, with the survey's tables.
    pub is_pinned: bool,
    /// One for each set of current replicas in whose shards it votes.
    pub tallies: Vec<(NodeSet, Tally)>,
}

impl Surveyed {
    /// The tally of the shards that have these `replicas`.
    pub fn tally(&self, replicas: &NodeSet) -> Option<Tally> {
        self.tallies.iter().find(|(nodes, _)| nodes == replicas).map(|(_, tally)| *tally)
    }

    /// Adds to that tally.
    pub fn add(&mut self, replicas: &NodeSet, more: Tally) {
        match self.tallies.iter_mut().find(|(nodes, _)| nodes == replicas) {
            Some((_, tally)) => {
                tally.open += more.open;
                tally.applied += more.applied;
                tally.sum = tally.sum.wrapping_add(more.sum);
            }
            None => self.tallies.push((replicas.clone(), more)),
        }
    }

    /// Merges the replies of two stores.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        self.highest = self.highest.max(other.highest);
        self.is_closed &= other.is_closed;
        self.is_pinned &= other.is_pinned;
        for (replicas, tally) in &other.tallies {
            self.add(replicas, *tally);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::super::{SnapshotReply, SnapshotStep};
    use super::*;
    use crate::NodeId;

    #[test]
    fn the_survey_and_its_reply_are_pinned() {
        let survey = Survey { group: 3, at: Some(Hlc(4)), tables: vec![TableId(5)], kept: vec![Hlc(6)] };
        let bytes = rmp_serde::to_vec(&SnapshotStep::Survey(survey)).unwrap();
        assert_eq!(bytes, b"\x81\xa6Survey\x94\x03\x04\x91\x05\x91\x06");
        let tallies = vec![(NodeSet::from_iter([NodeId(2)]), Tally { open: 3, applied: 4, sum: 5 })];
        let reply = SnapshotReply::Surveyed(Surveyed { highest: Hlc(1), is_closed: true, is_pinned: false, tallies });
        let bytes = rmp_serde::to_vec(&reply).unwrap();
        assert_eq!(bytes, b"\x81\xa8Surveyed\x94\x01\xc3\xc2\x91\x92\x91\x02\x93\x03\x04\x05");
    }
}
