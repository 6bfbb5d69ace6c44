//! A file of a continuous backup: all changes of an interval of execution times, for all replication groups or for some.
//!
//! It is sealed like a [part](crate::part), under the label `changes | from u64 | until u64 | suffix of the name`.

use crate::{Groups, Span, part};
use cql_txn::SchemaLog;
use protocol::{Bytes, ChangeKey, ChangeKind, Hlc};
use serde::{Deserialize, Serialize};

/// The version of a segment with a view that needs the rules of version 5 DDL. The layout is that of version 1.
/// Version 2 is an encrypted file.
const VERSION_WITH_VIEWS: u8 = 3;

/// Like [`VERSION_WITH_VIEWS`], for a strict table.
const VERSION_WITH_STRICT_TABLES: u8 = 4;

/// Like [`VERSION_WITH_VIEWS`], for a schema that needs cluster version 7.
const VERSION_WITH_V7_SCHEMA: u8 = 5;

/// The version that a segment needs for this write of the whole schema, if that is not the first.
fn version_with_schema(write: &[u8]) -> Option<u8> {
    let schema = SchemaLog::open(write)?.replay(None).ok()??;
    if schema.needs_v7() {
        return Some(VERSION_WITH_V7_SCHEMA);
    }
    if schema.tables().any(|(_, table)| table.says_strict()) {
        return Some(VERSION_WITH_STRICT_TABLES);
    }
    schema.tables().any(|(_, table)| table.is_view_of_v5()).then_some(VERSION_WITH_VIEWS)
}

/// Which changes a segment has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SegmentId {
    /// Their execution times.
    pub span: Span,
    /// Their groups.
    pub groups: Groups,
}

impl SegmentId {
    /// The folder of the segments.
    pub const FOLDER: &str = "changes";

    /// The name of its file within a continuous backup.
    pub fn file(&self) -> String {
        format!("{}/{}", Self::FOLDER, self.name())
    }

    fn name(&self) -> String {
        format!("{:020}-{:020}{}.part", self.span.from.0, self.span.until.0, self.suffix())
    }

    /// The omitted groups are a bitmap, because a list of them could exceed the length of a file name.
    fn suffix(&self) -> String {
        match &self.groups {
            Groups::Only(group) => format!("-only-{group}"),
            Groups::AllBut(omitted) => {
                let Some(last) = omitted.last() else { return String::new() };
                let mut bitmap = vec![0u8; usize::from(last / 8) + 1];
                for group in omitted {
                    bitmap[usize::from(group / 8)] |= 1 << (group % 8);
                }
                format!("-without-{}", hex::encode(bitmap))
            }
        }
    }

    /// The segment with this name in [`Self::FOLDER`], if it is one.
    pub fn of_name(name: &str) -> Option<Self> {
        let mut words = name.strip_suffix(".part")?.split('-');
        let span = Span { from: Hlc(words.next()?.parse().ok()?), until: Hlc(words.next()?.parse().ok()?) };
        let groups = match words.next() {
            None => Groups::ALL,
            Some("only") => Groups::Only(words.next()?.parse().ok()?),
            Some(_) => {
                let bitmap = hex::decode(words.next()?).ok()?;
                let is_set =
                    |group: &u8| bitmap.get(usize::from(group / 8)).is_some_and(|byte| byte & (1 << (group % 8)) != 0);
                Groups::AllBut((0..=u8::MAX).filter(is_set).collect())
            }
        };
        let id = Self { span, groups };
        (span.from < span.until && id.name() == name).then_some(id)
    }

    /// What binds the contents to this segment.
    pub fn label(&self) -> Vec<u8> {
        let Span { from, until } = self.span;
        [Self::FOLDER.as_bytes(), &from.0.to_be_bytes(), &until.0.to_be_bytes(), self.suffix().as_bytes()].concat()
    }

    /// Whether it has the changes to the schema and the roles.
    pub fn has_schema(&self) -> bool {
        matches!(self.groups, Groups::AllBut(_))
    }

    /// Joins neighbours with the same groups. The result is sorted and covers the same changes, but names no files.
    pub fn joined(mut segments: Vec<Self>) -> Vec<Self> {
        segments.sort_unstable();
        let mut joined = Vec::<Self>::new();
        for next in segments {
            match joined.iter_mut().rfind(|last| last.groups == next.groups) {
                Some(last) if next.span.from <= last.span.until => {
                    last.span.until = last.span.until.max(next.span.until)
                }
                _ => joined.push(next),
            }
        }
        joined
    }
}

/// The contents of a segment.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Segment {
    /// The id of the cluster in hexadecimal digits.
    pub cluster_id: String,
    /// New versions of the encoded roles, each with a time by which the cluster had it.
    pub roles: Vec<(Hlc, Bytes)>,
    /// Each an encoded [`ChangeKey`] and a write, in the order of execution.
    pub changes: Vec<(Bytes, Bytes)>,
}

impl Segment {
    /// The stored form.
    pub fn encode(&self, id: &SegmentId) -> Result<Vec<u8>, String> {
        let is_schema = |key: &[u8]| ChangeKey::decode(key).is_some_and(|key| key.kind == ChangeKind::WholeSchema);
        let schemas = self.changes.iter().filter(|(key, _)| is_schema(key));
        let version = schemas.filter_map(|(_, write)| version_with_schema(write)).fold(part::VERSION, Ord::max);
        part::seal(version, &id.label(), self)
    }

    /// Checks and reads the stored form.
    pub fn decode(id: &SegmentId, bytes: &[u8]) -> Result<Self, &'static str> {
        let is_later = |version: &u8| matches!(*version, VERSION_WITH_VIEWS..=VERSION_WITH_V7_SCHEMA);
        let version = part::version_of(bytes).filter(is_later).unwrap_or(part::VERSION);
        let segment: Self = part::open(version, &id.label(), bytes)?;
        let is_within =
            |(key, _): &(Bytes, Bytes)| ChangeKey::decode(key).is_some_and(|key| id.span.contains(key.at.hlc()));
        if segment.changes.iter().all(is_within) { Ok(segment) } else { Err("the file is malformed") }
    }

    /// The segment without its rows and roles, which is enough to say what a backup can restore.
    #[must_use]
    pub fn outline(&self) -> Self {
        let is_of_schema =
            |(key, _): &&(Bytes, Bytes)| ChangeKey::decode(key).is_some_and(|key| key.kind != ChangeKind::Rows);
        let redacted = |(key, write): &(Bytes, Bytes)| {
            let redacted = SchemaLog::open(write).and_then(SchemaLog::redacted);
            (key.clone(), redacted.map_or_else(|| write.clone(), Bytes::from))
        };
        let changes = self.changes.iter().filter(is_of_schema).map(redacted).collect();
        Self { cluster_id: self.cluster_id.clone(), roles: Vec::new(), changes }
    }

    /// Moves the changes and the roles below `until` into a new segment. Later roles stay, because a restore that starts
    /// from a full backup in between would not read them here.
    #[must_use]
    pub fn take_below(&mut self, until: Hlc) -> Self {
        let is_below = |(key, _): &(Bytes, Bytes)| ChangeKey::decode(key).is_none_or(|key| key.at.hlc() < until);
        let later = self.changes.split_off(self.changes.partition_point(is_below));
        let changes = std::mem::replace(&mut self.changes, later);
        let roles = self.roles.extract_if(.., |(seen_at, _)| *seen_at < until).collect();
        Self { cluster_id: self.cluster_id.clone(), roles, changes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Key, TableId, Token, first_time_at};

    #[test]
    fn a_segment_is_pinned_and_opens_only_under_its_own_name() {
        let span = Span { from: Hlc(5), until: Hlc(7) };
        let id = SegmentId { span, groups: Groups::ALL };
        assert_eq!(id.file(), "changes/00000000000000000005-00000000000000000007.part");
        assert_eq!(SegmentId::of_name(&id.name()), Some(id.clone()));
        assert_eq!([SegmentId::of_name("5-7.part"), SegmentId::of_name(&(id.name() + "#1"))], [None, None]);
        let key = Key::with_token(3, Token(1), TableId(64), b"k");
        let change =
            |at| (ChangeKey::new(ChangeKind::Rows, first_time_at(Hlc(at)), &key).encode(), Bytes::copy_of(b"w"));
        let roles = vec![(Hlc(6), Bytes::copy_of(b"r")), (Hlc(8), Bytes::copy_of(b"s"))];
        let mut open = Segment { cluster_id: "c".to_owned(), roles, changes: vec![change(6), change(7)] };
        assert!(Segment::decode(&id, &open.encode(&id).unwrap()).is_err());
        let segment = open.take_below(span.until);
        assert_eq!((&segment.changes, &open.changes), (&vec![change(6)], &vec![change(7)]));
        assert_eq!(open.roles.len(), 1);
        let body = [&b"\x93\xa1c\x91\x92\x06\xc4\x01r\x91\x92\xc4\x1e"[..], &change(6).0, b"\xc4\x01w"].concat();
        assert_eq!(cluster::encode(&[], &segment), body);
        let bytes = segment.encode(&id).unwrap();
        assert!(bytes.starts_with(b"accordB\n\x01changes\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x07"));
        assert_eq!(Segment::decode(&id, &bytes), Ok(segment));
        assert!(Segment::decode(&SegmentId { span: Span { until: Hlc(8), ..span }, ..id }, &bytes).is_err());
    }

    #[test]
    fn the_groups_are_a_part_of_the_name_and_of_the_label() {
        let span = Span { from: Hlc(5), until: Hlc(7) };
        let all = SegmentId { span, groups: Groups::ALL };
        for (groups, end) in
            [(Groups::Only(11), "7-only-11.part"), (Groups::AllBut([1, 11].into()), "7-without-0208.part")]
        {
            let id = SegmentId { span, groups };
            assert!(id.name().ends_with(end));
            assert_eq!(SegmentId::of_name(&id.name()), Some(id.clone()));
            assert!(Segment::decode(&all, &Segment::default().encode(&id).unwrap()).is_err());
            assert!(Segment::decode(&id, &Segment::default().encode(&all).unwrap()).is_err());
        }
    }
}
