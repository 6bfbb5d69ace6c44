//! Writes an answer as the JSON events of `docs/reference/feed.md`.

use crate::history::Version;
use crate::read::Content;
use crate::{Answer, Batch, Cursor, Error, Position, Selection};
use cql_txn::{ChangeJson, CqlSemantics, Schema, Table, members_of, quote_name};
use protocol::message::Piece;
use protocol::{Bytes, ChangeKey, HEADER, RowFormat, Size, TableId, Timestamp};
use std::collections::BTreeMap;

/// A page ends with the event that reaches this size.
const PAGE_BYTES: Size = Size::new("page of events", 4 << 20, 200);

/// One row of a query of the feed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// The place after it; `None` inside a snapshot.
    pub cursor: Option<String>,
    /// One JSON object.
    pub json: String,
}

/// The events of one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// In order.
    pub events: Vec<Event>,
    /// Where the query goes on; `None` if the consumer has caught up.
    pub next: Option<Position>,
    /// Names a dropped table whose changes the page may lack, because the consumer may not read them.
    pub warning: Option<String>,
}

struct Writer<'a> {
    cluster: &'a [u8; 16],
    selection: &'a Selection,
    /// Whether the events are parts of a snapshot.
    is_snapshot: bool,
    events: Vec<Event>,
    bytes: usize,
}

fn unreadable(table: TableId) -> Error {
    Error::Unreadable(format!("a change of the table with the id {}", table.0))
}

impl Answer {
    /// Takes time in proportion to the content, which may be several megabytes.
    pub fn render(self, cluster: &[u8; 16]) -> Result<Page, Error> {
        let Self { request, content, versions, next, is_caught_up } = self;
        let selection = &request.selection;
        let is_snapshot = matches!(request.position, Position::Scanning { .. } | Position::Replaying { .. });
        let mut writer = Writer { cluster, selection, is_snapshot, events: Vec::new(), bytes: 0 };
        let warning = warning_of_withheld(selection, &versions);
        match (content, &request.position) {
            (Content::Point(cursor), _) => writer.put_mark(cursor, "heartbeat"),
            (Content::Definitions, _) => {
                let definitions = versions.first().map(|version| definitions(selection, None, &version.schema));
                writer.put(None, &definitions.unwrap_or_default());
            }
            (Content::Entries(pieces), Position::Scanning { began, .. }) => {
                writer.put_entries(versions.first().ok_or(Error::BadState)?, &pieces, began.at)?;
            }
            (Content::Changes { from, batch }, position) => {
                let cut = writer.put_changes(from, &batch, &versions, request.events_max)?;
                let after = Cursor { at: batch.through, member: 0 };
                let next = match (cut, position) {
                    (Some(next), Position::Replaying { end, .. }) => Some(Position::Replaying { next, end: *end }),
                    (cut, _) => cut.map(Position::At),
                };
                if next.is_some() {
                    return Ok(Page { events: writer.events, next, warning });
                }
                if !is_snapshot {
                    writer.put_mark(after, "heartbeat");
                } else if matches!(position, Position::Replaying { end: Some(end), .. } if after.at.hlc() >= *end) {
                    writer.put_mark(after, "snapshot");
                }
            }
            _ => {}
        }
        Ok(Page { events: writer.events, next: (!is_caught_up).then_some(next), warning })
    }
}

fn warning_of_withheld(selection: &Selection, versions: &[Version]) -> Option<String> {
    let (keyspace, table) = versions.iter().find_map(|version| selection.withheld(&version.schema).pop())?;
    Some(format!(
        "the changes of the dropped table {}.{} are left out, because a grant does not cover an earlier table or keyspace \
         of the same name",
        quote_name(&keyspace.name),
        quote_name(&table.name)
    ))
}

/// The start of an array with the changes that take the selected tables from `old` to `new`.
fn definitions(selection: &Selection, old: Option<&Schema>, new: &Schema) -> String {
    let mut out = String::from("[");
    // A consumer that could read the table before it was dropped must still remove its copy.
    for (keyspace, was) in old.map(|old| selection.withheld(old)).unwrap_or_default() {
        if new.table(&keyspace.name, &was.name).is_none() {
            ChangeJson::new(&keyspace.name, was).put_definition(&mut out, "drop_table");
        }
    }
    let followed = old.map(|old| selection.tables(old)).unwrap_or_default();
    for (keyspace, was) in &followed {
        let is_altered = |now: &Table| now.columns != was.columns || !now.has_feed();
        let (table, op) = match new.table(&keyspace.name, &was.name) {
            None => (*was, "drop_table"),
            Some(now) if now.id != was.id => (now, "truncate"),
            Some(now) if is_altered(now) => (now, "alter_table"),
            Some(_) => continue,
        };
        ChangeJson::new(&keyspace.name, table).put_definition(&mut out, op);
    }
    for (keyspace, now) in selection.tables(new) {
        let op = match old.and_then(|old| old.table(&keyspace.name, &now.name)) {
            Some(was) if was.has_feed() => continue,
            Some(_) => "alter_table",
            // The first version that the feed has may be that of an ALTER.
            None => "create_table",
        };
        ChangeJson::new(&keyspace.name, now).put_definition(&mut out, op);
    }
    out
}

impl Writer<'_> {
    /// Adds an event, unless `changes` has only the opening bracket of their array.
    fn put(&mut self, after: Option<Cursor>, changes: &str) {
        if changes.len() <= 1 {
            return;
        }
        let event = match after {
            None => Event { cursor: None, json: [r#"{"snapshot":true,"changes":"#, changes, "]}"].concat() },
            // The time is the write time of the values, which a later deletion may depend on.
            Some(after) if self.is_snapshot => {
                let json = format!(r#"{{"snapshot":true,"time":{},"changes":{changes}]}}"#, after.at.hlc().0);
                Event { cursor: None, json }
            }
            Some(after) => {
                let cursor = after.encode(self.cluster);
                let time = after.at.hlc().0.to_string();
                let json = [r#"{"cursor":""#, &cursor, r#"","time":"#, &time, r#","changes":"#, changes, "]}"].concat();
                Event { cursor: Some(cursor), json }
            }
        };
        self.bytes += event.json.len();
        self.events.push(event);
    }

    /// Adds an event that has only a cursor and a `flag`.
    fn put_mark(&mut self, at: Cursor, flag: &str) {
        let cursor = at.encode(self.cluster);
        let json = format!(r#"{{"cursor":"{cursor}","time":{},"{flag}":true,"changes":[]}}"#, at.at.hlc().0);
        self.events.push(Event { cursor: Some(cursor), json });
    }

    fn writers<'s>(&self, version: Option<&'s Version>) -> BTreeMap<TableId, ChangeJson<'s>> {
        let tables = version.map(|version| self.selection.tables(&version.schema)).unwrap_or_default();
        tables.into_iter().map(|(keyspace, table)| (table.id, ChangeJson::new(&keyspace.name, table))).collect()
    }

    fn put_entries(&mut self, version: &Version, pieces: &[Piece], began: Timestamp) -> Result<(), Error> {
        let writers = self.writers(Some(version));
        let mut out = String::from("[");
        let mut header = None;
        for same in pieces.chunk_by(|one, next| one.at == next.at) {
            let at = &same[0].at;
            let table = at.key.table;
            let mut value = same[0].bytes.clone();
            for other in &same[1..] {
                value = CqlSemantics.merge(table, &at.name, &value, &other.bytes).map_err(|_| unreadable(table))?;
            }
            header.take_if(|(key, _): &mut (_, Bytes)| *key != &at.key);
            if *at.name == *HEADER {
                header = Some((&at.key, value));
                continue;
            }
            let header = header.as_ref().map(|(_, header)| &header[..]);
            let writer = writers.get(&table).ok_or_else(|| unreadable(table))?;
            let now = began.hlc().0 / 1_000_000;
            writer
                .put_row(&mut out, &at.key.partition, header, (&at.name, &value), now)
                .ok_or_else(|| unreadable(table))?;
        }
        self.put(None, &out);
        Ok(())
    }

    /// Adds the transactions from `from` on. Returns where it has stopped, if the page is full.
    fn put_changes(
        &mut self,
        from: Cursor,
        batch: &Batch,
        versions: &[Version],
        events_max: usize,
    ) -> Result<Option<Cursor>, Error> {
        let (mut current, mut later) = match versions {
            [first, later @ ..] if first.at < from.at => (Some(first), later),
            all => (None, all),
        };
        let mut writers = self.writers(current);
        let mut changes = Vec::with_capacity(batch.changes.len());
        for (key, write) in &batch.changes {
            let key = ChangeKey::decode(key).ok_or_else(|| Error::Unreadable("the key of a change".to_owned()))?;
            let members = members_of(write).ok_or_else(|| unreadable(key.table))?;
            changes.extend(members.map(|(member, write)| (Cursor::after(key.at, member), key, write)));
        }
        changes.sort_by_key(|(after, ..)| *after);
        changes.retain(|(after, ..)| *after > from);
        let mut transactions = changes.chunk_by(|one, next| one.0 == next.0).peekable();
        let mut out = String::new();
        loop {
            let next_at = transactions.peek().map(|writes| writes[0].0.at);
            let after;
            if let Some(version) = later.first().filter(|of| next_at.is_none_or(|at| of.at < at)) {
                after = Cursor::after(version.at, 0);
                out = definitions(self.selection, current.map(|of| &of.schema), &version.schema);
                later = &later[1..];
                current = Some(version);
                writers = self.writers(current);
            } else if let Some(writes) = transactions.next() {
                after = writes[0].0;
                out.clear();
                out.push('[');
                for (_, key, write) in writes {
                    // A transaction that raced with DROP or TRUNCATE has written rows that no reader can see.
                    let Some(writer) = writers.get_mut(&key.table) else { continue };
                    writer.put_write(&mut out, key.partition, key.at, write).ok_or_else(|| unreadable(key.table))?;
                }
            } else {
                return Ok(None);
            }
            if after > from {
                self.put(Some(after), &out);
            }
            if self.events.len() >= events_max || self.bytes >= PAGE_BYTES.get() {
                return Ok(Some(after));
            }
        }
    }
}
