//! The stored schema: a snapshot, and the statements that have changed it since.
//!
//! A statement writes only itself. It writes a new snapshot once the statements have half the size of the old one, so the
//! bytes per statement do not depend on the size of the schema.
//!
//! ```text
//! snapshot   format=1 | version u64 | MessagePack
//! log        format=2 | highest version u64 | snapshot, or nothing | change*      both with their lengths; by version
//! change     version u64 | [0 | execution time u64] | body version u8 | DDL     with the time once there is a feed
//! ```
//!
//! Writes may reach a replica in any order, so a log may lack its snapshot or have gaps until all have arrived.

use super::{Schema, stored_version};
use crate::ddl::apply_body;
use crate::redaction::redacted_statement;
use cql_value::encoding::{Reader, put_bytes};
use cql_value::error::Error;
use protocol::{Blob, Bytes, ChangeKind, Hlc, Key, SizeLimits};
use std::cell::RefCell;
use std::collections::BTreeMap;

const FORMAT: u8 = 2;

/// Stands in the place of a body version before the execution time of a change.
const TIMED: u8 = 0;

/// The first byte of the MessagePack of a schema that has a [`super::FeedState`]: an array of six fields.
const WITH_FEED: u8 = 0x96;

fn has_feed_state(snapshot: &[u8]) -> bool {
    snapshot.get(super::HEAD_BYTES) == Some(&WITH_FEED)
}

/// A larger log is replaced by a snapshot, to which the limit on an outcome applies.
const LOG_BYTES_MAX: usize = SizeLimits::STANDARD.outcome - (64 << 10);

/// A stored value of the schema, or a write to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct SchemaLog<'a> {
    /// Empty if there is none.
    snapshot: &'a [u8],
    /// Above the version of the snapshot.
    changes: &'a [u8],
    version: u64,
}

impl<'a> SchemaLog<'a> {
    /// Returns `None` for an unknown format. Takes constant time, and does not check the changes.
    pub fn open(value: &'a [u8]) -> Option<Self> {
        if let Some(version) = stored_version(value) {
            return Some(Self { snapshot: value, changes: &[], version });
        }
        let mut from = Reader(value.strip_prefix(&[FORMAT])?);
        let version = from.u64()?;
        let snapshot = from.bytes()?;
        (snapshot.is_empty() || stored_version(snapshot).is_some()).then_some(Self {
            snapshot,
            changes: from.0,
            version,
        })
    }

    /// The highest version in a value, of which the first nine bytes are enough.
    pub fn version_of(value: &[u8]) -> Option<u64> {
        stored_version(value).or_else(|| Reader(value.strip_prefix(&[FORMAT])?).u64())
    }

    /// The version of the snapshot, if there is one.
    pub fn snapshot_version(self) -> Option<u64> {
        stored_version(self.snapshot)
    }

    /// How the feed keeps this write, if it does.
    pub fn captured_as(self) -> Option<ChangeKind> {
        if !self.snapshot.is_empty() {
            return has_feed_state(self.snapshot).then_some(ChangeKind::WholeSchema);
        }
        let change = Reader(self.changes).bytes()?;
        (change.get(size_of::<u64>()) == Some(&TIMED)).then_some(ChangeKind::SchemaStep)
    }

    /// The changes above `version`, encoded.
    fn changes_above(self, version: u64) -> Option<&'a [u8]> {
        let mut rest = Reader(self.changes);
        while !rest.0.is_empty() {
            let start = rest.0;
            if Reader(rest.bytes()?).u64()? > version {
                return Some(start);
            }
        }
        Some(&[])
    }

    fn encode(self) -> Vec<u8> {
        if self.changes.is_empty() && !self.snapshot.is_empty() {
            return self.snapshot.to_vec();
        }
        let mut out = Vec::with_capacity(16 + self.snapshot.len() + self.changes.len());
        out.push(FORMAT);
        out.extend_from_slice(&self.version.to_be_bytes());
        put_bytes(&mut out, self.snapshot);
        out.extend_from_slice(self.changes);
        out
    }

    /// Merges two values: the newer snapshot, and all changes above it. Returns `None` if one cannot be decoded.
    pub fn merge(one: &[u8], other: &[u8]) -> Option<Vec<u8>> {
        let mut logs = [SchemaLog::open(one)?, SchemaLog::open(other)?];
        logs.sort_by_key(|log| log.version);
        let [lower, higher] = logs;
        let (base, snapshot) = logs.iter().map(|log| (log.snapshot_version(), log.snapshot)).max()?;
        let base = base.unwrap_or(0);
        let earlier = lower.changes_above(base)?;
        let later = higher.changes_above(base)?;
        let changes = if higher.changes_above(base.max(lower.version))?.len() == later.len() {
            [earlier, later].concat()
        } else {
            union(earlier, later)?
        };
        Some(SchemaLog { snapshot, changes: &changes, version: higher.version }.encode())
    }

    /// What a node with the schema of version `above` needs to reach version `through`, which this log must lead to.
    pub fn between(self, above: u64, through: u64) -> Option<Vec<u8>> {
        let changes = self.changes_above(above)?;
        let changes = &changes[..changes.len().checked_sub(self.changes_above(through)?.len())?];
        let snapshot = if self.snapshot_version() > Some(above) { self.snapshot } else { &[] };
        Some(SchemaLog { snapshot, changes, version: through }.encode())
    }

    /// This log, encoded so that it leads to [`Schema::redacted`]. Returns `None` if it cannot be decoded.
    pub fn redacted(self) -> Option<Vec<u8>> {
        let mut snapshot = Vec::new();
        if !self.snapshot.is_empty() {
            snapshot = Schema::decode_snapshot(self.snapshot).ok()?.redacted().encode();
        }
        let mut changes = Vec::new();
        let mut rest = Reader(self.changes);
        while !rest.0.is_empty() {
            let change = rest.bytes()?;
            let mut body = Reader(change);
            body.u64()?;
            if body.u8()? == TIMED {
                body.u64()?;
                body.u8()?;
            }
            let head = &change[..change.len() - body.0.len()];
            put_bytes(&mut changes, &[head, redacted_statement(body.0).as_deref().unwrap_or(body.0)].concat());
        }
        Some(SchemaLog { snapshot: &snapshot, changes: &changes, version: self.version }.encode())
    }

    /// The newest schema that follows from this log and `known`. It is `None` if there is neither a snapshot nor a known
    /// schema.
    pub fn replay(self, known: Option<&Schema>) -> Result<Option<Schema>, Error> {
        let unreadable = || Error::server("the stored changes of the schema cannot be read");
        let mut schema = match known {
            Some(known) if Some(known.version) >= self.snapshot_version() => known.clone(),
            _ if self.snapshot.is_empty() => return Ok(None),
            _ => Schema::decode_snapshot(self.snapshot)?,
        };
        let mut rest = Reader(self.changes_above(schema.version).ok_or_else(unreadable)?);
        while !rest.0.is_empty() {
            let mut change = Reader(rest.bytes().ok_or_else(unreadable)?);
            let version = change.u64().ok_or_else(unreadable)?;
            if schema.version.checked_add(1) != Some(version) {
                break;
            }
            let mut changed_at = schema.feed.changed_at;
            if change.0.first() == Some(&TIMED) {
                change.u8();
                changed_at = Hlc(change.u64().ok_or_else(unreadable)?);
            }
            let body_version = change.u8().ok_or_else(unreadable)?;
            let body = Blob { kind: crate::BLOB_DDL, version: body_version, bytes: Bytes::copy_of(change.0) };
            let next = apply_body(&schema, &body).ok().filter(|(next, _)| next.version == version);
            schema = next.ok_or_else(unreadable)?.0;
            schema.feed.changed_at = changed_at;
        }
        Ok(Some(schema))
    }
}

fn union(one: &[u8], other: &[u8]) -> Option<Vec<u8>> {
    let mut by_version = BTreeMap::new();
    for mut rest in [Reader(one), Reader(other)] {
        while !rest.0.is_empty() {
            let change = rest.bytes()?;
            by_version.insert(Reader(change).u64()?, change);
        }
    }
    let mut out = Vec::new();
    for change in by_version.into_values() {
        put_bytes(&mut out, change);
    }
    Some(out)
}

thread_local! {
    /// The value that this thread has last read for a transaction, and its schema. It saves time and changes no result.
    static LAST_READ: RefCell<Option<(Bytes, Schema)>> = const { RefCell::new(None) };
}

impl Schema {
    /// The schema that a transaction has read at `key`. A new cluster stores nothing there.
    pub fn of_stored(key: &Key, stored: &Bytes) -> Result<Self, Error> {
        if stored.is_empty() {
            return Ok(Self::new(key.routing.group));
        }
        let unreadable = || Error::server(format!("the stored schema of {} bytes cannot be read", stored.len()));
        let log = SchemaLog::open(stored).ok_or_else(unreadable)?;
        let continues = |(last, _): &(Bytes, Self)| {
            SchemaLog::open(last)
                .is_some_and(|last| last.snapshot == log.snapshot && log.changes.starts_with(last.changes))
        };
        let known = LAST_READ.take().filter(continues).map(|(_, schema)| schema);
        let schema =
            log.replay(known.as_ref())?.filter(|schema| schema.version == log.version).ok_or_else(unreadable)?;
        LAST_READ.set(Some((stored.clone(), schema.clone())));
        Ok(schema)
    }

    /// The write that stores this schema, which the statement `ddl` has made of the `stored` one.
    pub fn write_after(&self, stored: &[u8], ddl: &Blob) -> Bytes {
        let mut change = Vec::new();
        let is_timed = !self.feed.is_unused();
        let time = if is_timed { [&[TIMED][..], &self.feed.changed_at.0.to_be_bytes()].concat() } else { Vec::new() };
        put_bytes(&mut change, &[&self.version.to_be_bytes()[..], &time, &[ddl.version], &ddl.bytes].concat());
        let log = SchemaLog::open(stored).unwrap_or_default();
        let is_short = 2 * (log.changes.len() + change.len()) <= log.snapshot.len();
        // The feed reads a change only after a snapshot that it has captured too.
        let has_base = !is_timed || has_feed_state(log.snapshot);
        if crate::ddl::may_be_logged(ddl) && is_short && has_base && stored.len() + change.len() <= LOG_BYTES_MAX {
            SchemaLog { snapshot: &[], changes: &change, version: self.version }.encode().into()
        } else {
            self.encode().into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use proptest::prelude::*;
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    /// The writes of `count` statements, and the schema after each.
    fn history(count: usize) -> Vec<(Bytes, Schema)> {
        let key = crate::schema_key(3);
        let mut stored = Bytes::from(testing::schema().encode());
        let mut history = vec![(stored.clone(), testing::schema())];
        for number in 0..count {
            let schema = Schema::of_stored(&key, &stored).unwrap();
            let text = match number % 5 {
                3 => format!("ALTER TABLE t{} ADD w int", number - 1),
                4 => format!("DROP TABLE t{}", number - 4),
                _ => format!("CREATE TABLE t{number} (id int PRIMARY KEY, v text)"),
            };
            let body = testing::ddl(&schema, &text).encode(&schema).unwrap();
            let (next, _) = apply_body(&schema, &body).unwrap();
            let write = next.write_after(&stored, &body);
            stored = SchemaLog::merge(&stored, &write).unwrap().into();
            history.push((write, next));
        }
        assert_eq!(Schema::decode(&stored).unwrap(), history[count].1);
        history
    }

    #[test]
    fn the_bytes_of_a_statement_do_not_grow_with_the_schema() {
        let written = |count| history(count).iter().map(|(write, _)| write.len()).sum::<usize>();
        assert!(written(2000) <= 12 * written(200), "{} after {}", written(2000), written(200));
    }

    #[test]
    fn a_logged_change_is_pinned() {
        let (write, schema) = history(50).remove(45);
        let mut pinned = [&[2][..], &schema.version.to_be_bytes(), b"\x00\x1f", &schema.version.to_be_bytes()].concat();
        pinned.extend(b"\x81\x81\xa9DropTable\x93\xa4bank\xa3t40\xc2");
        assert_eq!(write.escape_ascii().to_string(), pinned.escape_ascii().to_string());
    }

    #[test]
    fn writes_in_any_order_give_only_schemas_that_have_existed() {
        let history = history(40);
        // Most orders send the same bytes between the same versions, and replaying them is slow.
        let passed = RefCell::new(BTreeSet::new());
        proptest!(ProptestConfig::with_cases(32), |(order in Just(Vec::from_iter(0..=40)).prop_shuffle())| {
            let merge = |one: Vec<u8>, at: &usize| SchemaLog::merge(&one, &history[*at].0).unwrap();
            let mut stored = history[order[0]].0.to_vec();
            for at in order.iter().chain(&order[..5]) {
                stored = merge(stored, at);
                let log = SchemaLog::open(&stored).unwrap();
                let Some(schema) = log.replay(None).unwrap() else { continue };
                prop_assert!(history.iter().any(|(_, known)| *known == schema));
                for (_, behind) in history.iter().filter(|(_, known)| known.version < schema.version) {
                    let sent = log.between(behind.version, schema.version).unwrap();
                    let transfer = (behind.version, schema.version, sent.clone());
                    if passed.borrow().contains(&transfer) {
                        continue;
                    }
                    prop_assert_eq!(SchemaLog::open(&sent).unwrap().replay(Some(behind)).unwrap(), Some(schema.clone()));
                    passed.borrow_mut().insert(transfer);
                }
            }
            prop_assert_eq!(stored, Vec::from_iter(1..=40).iter().fold(history[0].0.to_vec(), merge));
        });
    }
}
