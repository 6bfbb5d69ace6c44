//! Samples of the messages of snapshots.

use protocol::Hlc;
use protocol::message::{SnapshotId, SnapshotReply, SnapshotStep, SnapshotTerms, UseSnapshot};

pub(super) fn request() -> UseSnapshot {
    let terms = SnapshotTerms { role: Some("r".to_owned()), count_max: 3, idle_max: 4, age_max: 5 };
    UseSnapshot { id: SnapshotId { number: 1, secret: 2 }, step: Box::new(SnapshotStep::Pin(terms)) }
}

pub(super) fn reply() -> SnapshotReply {
    SnapshotReply::Pinned(Hlc(7))
}
