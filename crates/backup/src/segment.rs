//! A file of a continuous backup: all changes of an interval of execution times.
//!
//! It is sealed like a [part](crate::part), under the label `changes | from u64 | until u64`.

use crate::part;
use protocol::{Bytes, ChangeKey, Hlc};
use serde::{Deserialize, Serialize};

/// The execution times from `from` to before `until`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Span {
    /// Inclusive.
    pub from: Hlc,
    /// Exclusive.
    pub until: Hlc,
}

impl Span {
    /// The folder of the segments.
    pub const FOLDER: &str = "changes";

    /// The name of its segment within a continuous backup.
    pub fn file(self) -> String {
        format!("{}/{}", Self::FOLDER, self.name())
    }

    fn name(self) -> String {
        format!("{:020}-{:020}.part", self.from.0, self.until.0)
    }

    /// The span of the file with this name in [`Self::FOLDER`], if it is a segment.
    pub fn of_name(name: &str) -> Option<Self> {
        let (from, until) = name.strip_suffix(".part")?.split_once('-')?;
        let span = Self { from: Hlc(from.parse().ok()?), until: Hlc(until.parse().ok()?) };
        (span.from < span.until && span.name() == name).then_some(span)
    }

    fn label(self) -> Vec<u8> {
        [Self::FOLDER.as_bytes(), &self.from.0.to_be_bytes(), &self.until.0.to_be_bytes()].concat()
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
    pub fn encode(&self, span: Span) -> Result<Vec<u8>, String> {
        part::seal(&span.label(), self)
    }

    /// Checks and reads the stored form.
    pub fn decode(span: Span, bytes: &[u8]) -> Result<Self, &'static str> {
        let segment: Self = part::open(&span.label(), bytes)?;
        let is_within = |(key, _): &(Bytes, Bytes)| {
            ChangeKey::decode(key).is_some_and(|key| (span.from..span.until).contains(&key.at.hlc()))
        };
        if segment.changes.iter().all(is_within) { Ok(segment) } else { Err("the file is malformed") }
    }

    /// Moves the changes below `until` and all roles into a new segment.
    #[must_use]
    pub fn take_below(&mut self, until: Hlc) -> Self {
        let is_below = |(key, _): &(Bytes, Bytes)| ChangeKey::decode(key).is_none_or(|key| key.at.hlc() < until);
        let later = self.changes.split_off(self.changes.partition_point(is_below));
        let changes = std::mem::replace(&mut self.changes, later);
        Self { cluster_id: self.cluster_id.clone(), roles: std::mem::take(&mut self.roles), changes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{ChangeKind, Key, TableId, Token, first_time_at};

    #[test]
    fn a_segment_is_pinned_and_opens_only_under_its_own_name() {
        let span = Span { from: Hlc(5), until: Hlc(7) };
        assert_eq!(span.file(), "changes/00000000000000000005-00000000000000000007.part");
        assert_eq!(Span::of_name(&span.name()), Some(span));
        assert_eq!([Span::of_name("5-7.part"), Span::of_name(&(span.name() + "#1"))], [None, None]);
        let key = Key::with_token(3, Token(1), TableId(64), b"k");
        let change =
            |at| (ChangeKey::new(ChangeKind::Rows, first_time_at(Hlc(at)), &key).encode(), Bytes::copy_of(b"w"));
        let roles = vec![(Hlc(8), Bytes::copy_of(b"r"))];
        let mut open = Segment { cluster_id: "c".to_owned(), roles, changes: vec![change(6), change(7)] };
        assert!(Segment::decode(span, &open.encode(span).unwrap()).is_err());
        let segment = open.take_below(span.until);
        assert_eq!((&segment.changes, &open.changes), (&vec![change(6)], &vec![change(7)]));
        let body = [&b"\x93\xa1c\x91\x92\x08\xc4\x01r\x91\x92\xc4\x1e"[..], &change(6).0, b"\xc4\x01w"].concat();
        assert_eq!(cluster::encode(&[], &segment), body);
        let bytes = segment.encode(span).unwrap();
        assert!(bytes.starts_with(b"accordB\n\x01changes\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x07"));
        assert_eq!(Segment::decode(span, &bytes), Ok(segment));
        assert!(Segment::decode(Span { until: Hlc(8), ..span }, &bytes).is_err());
    }
}
