//! What was found in the location of a backup, and what is missing from it.

use crate::ledger::{FullRecord, Ledger};
use crate::origin::Origin;
use crate::{Groups, Manifest, Segment, SegmentId, Span, Times};
use cql_txn::{Schema, SchemaLog};
use protocol::{Bytes, ChangeKey, ChangeKind, Hlc, Micros};
use std::collections::{BTreeMap, BTreeSet};

/// How soon after a gap a capture has the point of its next full backup, if at most one attempt fails.
const RESTART_DELAY_MAX: Micros = Micros::from_secs(60);

/// A full backup whose manifest can be read.
#[derive(Clone, Debug)]
pub struct Full {
    /// Its folder; empty if it is the location itself.
    pub folder: String,
    /// Its manifest.
    pub manifest: Manifest,
    /// The schema in that.
    pub schema: Schema,
    /// The first of its parts that is known to be missing or damaged, and what is wrong with it.
    pub damage: Option<String>,
}

impl Full {
    /// The backup's point: it has the transactions that executed before this time.
    pub fn point(&self) -> Hlc {
        Hlc(self.manifest.point_us)
    }

    /// Whether it is intact and has every table, so that no later moment needs an earlier full backup.
    pub fn is_whole(&self) -> bool {
        self.damage.is_none() && self.manifest.omitted.is_empty()
    }
}

/// The files of a single or a continuous backup, without those that pruning has begun to delete.
#[derive(Clone, Debug, Default)]
pub struct Files {
    /// The full backups in the order of their points.
    pub fulls: Vec<Full>,
    /// The segments that are not known to be damaged, sorted.
    pub segments: Vec<SegmentId>,
    /// The changes to the schema in those that have been read, by execution time and version.
    pub schema_changes: BTreeMap<(Hlc, u64), Bytes>,
    /// What the backup should hold.
    pub ledger: Ledger,
}

/// The times for which `segments` have the changes to the schema.
pub(crate) fn schema_times(segments: &[SegmentId]) -> Times {
    segments.iter().filter(|id| id.has_schema()).map(|id| id.span).collect()
}

/// The times for which `segments` have the changes to the rows of a group.
pub(crate) fn row_times(segments: &[SegmentId], group: u8) -> Times {
    segments.iter().filter(|id| id.groups.contains(group)).map(|id| id.span).collect()
}

/// The groups that some segment has left out.
pub(crate) fn omitted_groups(segments: &[SegmentId]) -> BTreeSet<u8> {
    let mut groups = BTreeSet::new();
    for id in segments {
        if let Groups::AllBut(omitted) = &id.groups {
            groups.extend(omitted);
        }
    }
    groups
}

impl Files {
    /// Takes the changes to the schema from a segment or its outline.
    pub fn learn(&mut self, segment: &Segment) {
        for (key, write) in &segment.changes {
            if let Some(key) = ChangeKey::decode(key).filter(|key| key.kind != ChangeKind::Rows)
                && let Some(version) = SchemaLog::version_of(write)
            {
                self.schema_changes.insert((key.at.hlc(), version), write.clone());
            }
        }
    }

    /// Adds the files that were found to the ledger, which may be missing or behind. A gap that the ledger does not explain
    /// counts as a lost file. Without a ledger, the full backups may explain it.
    pub fn complete_ledger(&mut self) {
        for full in &self.fulls {
            let record = FullRecord { folder: full.folder.clone(), id: Some(full.manifest.id), point: full.point() };
            self.ledger.fulls.retain(|known| known.id.is_some() || known.folder != record.folder);
            if self.ledger.fulls.iter().all(|known| known.id != record.id) {
                self.ledger.fulls.push(record);
            }
        }
        let end = |segments| schema_times(segments).spans().last().map_or(Hlc(0), |span| span.until);
        let explained = end(&self.ledger.segments).max(self.ledger.restarted_at).max(self.first_point());
        let unexplained = Times::from(Span { from: explained, until: end(&self.segments) });
        let mut claimed = std::mem::take(&mut self.ledger.segments);
        let has_ledger = !claimed.is_empty();
        for span in unexplained.without(&schema_times(&self.segments)).spans() {
            if has_ledger || !self.was_stopped_during(*span) {
                claimed.push(SegmentId { span: *span, groups: Groups::ALL });
            }
        }
        claimed.extend_from_slice(&self.segments);
        self.ledger.segments = SegmentId::joined(claimed);
    }

    /// Stopping and starting the capture are two changes of the schema, and a full backup follows at once.
    fn was_stopped_during(&self, gap: Span) -> bool {
        let before = self.fulls.iter().rfind(|full| full.point() <= gap.from);
        let after = self.fulls.iter().find(|full| full.point() >= gap.until);
        before.zip(after).is_some_and(|(before, after)| {
            after.schema.version >= before.schema.version + 2
                && gap.contains(after.schema.feed.changed_at)
                && after.point().0 - gap.until.0 <= RESTART_DELAY_MAX.0
        })
    }

    /// The times between two segments whose changes were never stored.
    pub fn gaps(&self) -> Times {
        let captured = schema_times(&self.ledger.segments);
        captured.spans().windows(2).map(|pair| Span { from: pair[0].until, until: pair[1].from }).collect()
    }

    /// The first full backup after each gap in the changes, behind the one before it.
    pub fn restarts(&self) -> impl Iterator<Item = (&Full, &Full)> {
        let captured = schema_times(&self.segments);
        let pairs = self.fulls.iter().zip(self.fulls.iter().skip(1));
        pairs.filter(move |(earlier, later)| {
            earlier.manifest.cluster_id == later.manifest.cluster_id
                && later.schema.feed.captures_all
                && captured.first_missing(earlier.point()) < later.point()
        })
    }

    /// The last full backup of a lost cluster, and the first of an empty one that was founded with its id. A location
    /// without an owner may hold both. Read the segments between the [`Self::restarts`] first.
    pub fn refounding(&self) -> Option<(&Full, &Full)> {
        // A restore has filled the last cluster, so its operator knows of the loss.
        if self.fulls.last()?.schema.feed.lineage.is_some() {
            return None;
        }
        self.restarts().find(|(earlier, later)| {
            let mut before = self.schema_changes.range(..(later.schema.feed.changed_at, 0));
            let repeats_version = before.any(|((_, version), _)| *version >= later.schema.version);
            repeats_version || !Origin::of(earlier).can_lead_to(&later.schema)
        })
    }

    /// No moment needs a change before this time.
    fn first_point(&self) -> Hlc {
        self.ledger.fulls.iter().map(|full| full.point).min().unwrap_or(Hlc(u64::MAX))
    }

    /// The last moment that the backup should hold.
    pub fn end(&self) -> Option<Hlc> {
        let ends = self.ledger.segments.iter().filter(|id| id.has_schema()).map(|id| id.span.until);
        ends.chain(self.ledger.fulls.iter().map(|full| full.point)).max()
    }

    /// The full backups that were complete, and are now missing or damaged.
    pub fn lost_fulls(&self) -> impl Iterator<Item = &FullRecord> {
        let intact = self.fulls.iter().filter(|full| full.damage.is_none());
        let ids = BTreeSet::from_iter(intact.map(|full| Some(full.manifest.id)));
        self.ledger.fulls.iter().filter(move |record| !ids.contains(&record.id))
    }

    /// The times of the changes that were stored, and are now missing or damaged.
    pub fn holes(&self) -> Times {
        let claimed = &self.ledger.segments;
        let mut holes = schema_times(claimed).without(&schema_times(&self.segments)).spans().to_vec();
        for group in omitted_groups(claimed) {
            holes.extend(row_times(claimed, group).without(&row_times(&self.segments, group)).spans());
        }
        Times::from_iter(holes).within(Span::since(self.first_point()))
    }

    /// A restore of `moment` needs no change before this time.
    pub fn first_needed(&self, moment: Hlc) -> Hlc {
        self.fulls.iter().rfind(|full| full.is_whole() && full.point() <= moment).map_or(Hlc(0), Full::point)
    }
}
