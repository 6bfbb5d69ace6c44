//! The records of what a continuous backup should hold.
//!
//! The other files cannot show that the last of them is lost, or tell a lost file from a time that was never captured.
//! No restore needs these records. The capture writes one and `prune` the other, so the two commands may run at once.

use crate::{BackupId, SegmentId, Span};
use protocol::Hlc;
use serde::{Deserialize, Serialize};

/// What the capture has stored. It is written after those files, so it may lack the last.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ledger {
    /// The time from which the capture has last begun to read after a gap.
    pub restarted_at: Hlc,
    /// The full backups.
    pub fulls: Vec<FullRecord>,
    /// The segments, [joined](SegmentId::joined).
    pub segments: Vec<SegmentId>,
}

/// A full backup that was complete.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FullRecord {
    /// Its folder.
    pub folder: String,
    /// Its id; `None` if only its folder is known.
    pub id: Option<BackupId>,
    /// Its point, or else the time in the name of its folder.
    pub point: Hlc,
}

impl Ledger {
    /// The name of its file.
    pub const FILE: &str = "ledger.json";

    /// Removes what pruning deletes.
    pub fn trim(&mut self, below: Hlc) {
        self.fulls.retain(|full| full.point >= below);
        self.segments.retain(|id| id.span.overlaps(Span::since(below)));
        for id in &mut self.segments {
            id.span.from = id.span.from.max(below);
        }
    }
}

/// What pruning deletes. It is written before the first deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pruned {
    /// The point of the first full backup that stays.
    pub below: Hlc,
}

impl Pruned {
    /// The name of its file. Each record has its own and the highest counts, so that a late write cannot lower it.
    pub fn file(self) -> String {
        format!("pruned-{:020}.json", self.below.0)
    }

    /// The record that a file of this name must have.
    pub fn of_name(name: &str) -> Option<Self> {
        let record = Self { below: Hlc(name.strip_prefix("pruned-")?.strip_suffix(".json")?.parse().ok()?) };
        (record.file() == name).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Groups;

    #[test]
    fn the_records_are_pinned() {
        let span = Span { from: Hlc(2), until: Hlc(5) };
        let ledger = Ledger {
            restarted_at: Hlc(2),
            fulls: vec![FullRecord { folder: "f".to_owned(), id: Some(BackupId(1)), point: Hlc(3) }],
            segments: [Groups::AllBut([7].into()), Groups::Only(7)].map(|groups| SegmentId { span, groups }).into(),
        };
        let pinned = concat!(
            r#"{"restarted_at":2,"fulls":[{"folder":"f","id":"0000000000000001","point":3}],"segments":["#,
            r#"{"span":{"from":2,"until":5},"groups":{"AllBut":[7]}},{"span":{"from":2,"until":5},"groups":{"Only":7}}]}"#
        );
        assert_eq!(serde_json::to_string(&ledger).unwrap(), pinned);
        assert_eq!(serde_json::to_string(&Pruned { below: Hlc(3) }).unwrap(), r#"{"below":3}"#);
        assert_eq!(Pruned::of_name("pruned-00000000000000000003.json"), Some(Pruned { below: Hlc(3) }));
    }
}
