//! Merges the writes of one plan into a non-frozen collection or user type, element by element.
//!
//! A value that is assigned whole, without USING TIMESTAMP, is stored as one cell. The first edit replaces that cell by
//! a tombstone and a cell per element, each with the write time and expiry that it had. Later edits write only the
//! elements that they change. The column's tombstone covers all older elements, so whenever it is written, the stored
//! elements that survive are written again.

use super::candidate::{Candidate, Deleted, Stamp, Time};
use crate::plan::{Op, Part};
use crate::row::{Cell, CellWrite, Retention};
use crate::semantics::edits::{Edit, ElementWrite, ListEnds, MALFORMED};
use cql_value::Type;
use protocol::Timestamp;
use std::collections::BTreeMap;

/// A write of one element.
struct Written {
    path: Vec<u8>,
    /// The element of a set or the key of a map, as written.
    key: Vec<u8>,
    write: Candidate,
}

pub(super) struct Elements<'t> {
    ty: &'t Type,
    /// The stored elements and retained tombstones that were read, sorted by path.
    stored: Vec<Written>,
    /// The column's stored tombstone, or the one that a stored whole value implies.
    stored_tombstone: Option<Retention>,
    /// Writes with USING TIMESTAMP lose to stored tombstones up to and including this timestamp.
    blocked: Option<Time>,
    /// The plan's writes, in order, without those that lost to a stored element. Those that are `blocked` stay until
    /// the end, because the list indices of their statement count them.
    own: Vec<Written>,
    /// Where the current statement's writes start in `own`.
    statement: usize,
    /// How far the current statement has deleted the whole column.
    statement_deleted: Option<Time>,
    ends: ListEnds,
    /// What the plan's deletions of the row or column remove.
    deleted: Deleted,
    /// The tombstone that the plan's overwrites and deletions of the column leave for later writes.
    tombstone: Option<Retention>,
    /// Whether the column's own cell must be written.
    is_rewritten: bool,
    /// Whether any operation had USING TIMESTAMP; `None` before the first.
    is_timed: Option<bool>,
    /// Whether any operation retains its deletions.
    is_retained: bool,
    /// Whether the column's tombstone must outlive the elements that an operation adds.
    outlives_elements: bool,
}

impl<'t> Elements<'t> {
    /// `deleted` is what the plan removes from the row, and `blocked` the timestamp of the row's retained tombstones.
    pub(super) fn new(ty: &'t Type, at: Timestamp, deleted: Deleted, blocked: Option<Time>) -> Self {
        Self {
            ty,
            stored: Vec::new(),
            stored_tombstone: None,
            blocked,
            own: Vec::new(),
            statement: 0,
            statement_deleted: None,
            ends: ListEnds::new(at),
            deleted,
            tombstone: None,
            is_rewritten: false,
            is_timed: None,
            is_retained: false,
            outlives_elements: false,
        }
    }

    /// Loads the stored cells. Must precede the first statement. A new tombstone is retained `until` that second.
    pub(super) fn load<'c>(&mut self, cells: impl Iterator<Item = Cell<'c>>, until: u64) -> Result<(), String> {
        for cell in cells {
            let written =
                |path, key: &[u8], value| Written { path, key: key.to_vec(), write: Candidate::stored(&cell, value) };
            let (timestamp, end) = (cell.write_time(), cell.expiry.unwrap_or(u64::MAX));
            match (cell.path, cell.value) {
                (None, None) => self.stored_tombstone = Some(Retention { timestamp, until: end }),
                (None, Some(whole)) => {
                    let elements = self.ty.split(whole).ok_or(MALFORMED)?;
                    self.stored.extend(elements.into_iter().map(|of| written(of.path, of.key, Some(of.value))));
                    self.stored_tombstone = Some(cell.implied_tombstone(until));
                    self.is_rewritten = true;
                }
                (Some(path), None) => self.stored.push(written(path.to_vec(), &[], None)),
                (Some(path), Some(packed)) => {
                    let (key, value) = self.ty.unpack_element(packed).ok_or(MALFORMED)?;
                    self.stored.push(written(path.to_vec(), key, Some(value)));
                }
            }
        }
        self.stored.sort_by(|one, other| one.path.cmp(&other.path));
        self.blocked = self.blocked.max(self.stored_tombstone.map(|of| of.timestamp.into()));
        Ok(())
    }

    pub(super) fn begin_statement(&mut self) {
        (self.statement, self.statement_deleted) = (self.own.len(), None);
    }

    /// How many elements an operation goes through besides those of its operand.
    pub(super) fn searched_by(&self, op: Op) -> usize {
        let searches = matches!(self.ty, Type::List(_)) && matches!(op, Op::Put | Op::Subtract);
        if searches { self.stored.len() + self.own.len() - self.statement } else { 0 }
    }

    /// Applies one operation of the current statement. Fails if a list index is out of range.
    pub(super) fn apply(
        &mut self,
        op: Op,
        part: &Part<'_>,
        operand: Option<&[u8]>,
        stamp: Stamp,
    ) -> Result<(), String> {
        let mut ends = self.ends;
        let edit = Edit::of(self.ty, (op, part, operand), &mut ends, || self.visible())?;
        self.ends = ends;
        let Some(Edit { clears_before, elements }) = edit else { return Ok(()) };
        let known = self.own.len();
        for ElementWrite { path, key, value } in elements {
            self.push(path, key, stamp.write(value));
        }
        if let Some(before) = clears_before {
            let has_added = self.own.len() > known;
            self.clear(Stamp { time: stamp.time - Time::from(before), ..stamp }, stamp.is_retained || has_added);
        }
        if op == Op::Delete {
            self.statement_deleted = Some(stamp.reach());
        }
        self.is_timed = self.is_timed.max(Some(stamp.is_timed));
        self.is_retained |= stamp.is_retained;
        self.outlives_elements |= stamp.keeps_overwrites && stamp.expiry.is_some_and(|expiry| expiry < stamp.until);
        Ok(())
    }

    /// The cells to write for the column with this id, in order.
    pub(super) fn finish(self, column: u16) -> Vec<CellWrite> {
        let Some(is_timed) = self.is_timed else { return Vec::new() };
        let survives = |time: Time| Some(time) > self.deleted.stored;
        let stored = self.stored.iter().filter(|of| self.is_rewritten && survives(of.write.time));
        let own = self.own.iter().filter(|of| Some(of.write.time) > self.deleted.own);
        let mut winners = winners(stored, own.filter(|of| of.write.beats(None, self.blocked)));
        let mut cells = Vec::with_capacity(winners.len() + 1);
        if self.is_rewritten {
            winners.retain(|of| of.write.value.is_some() || of.write.is_timed || of.write.expiry.is_some());
            let expiry = winners.first().and_then(|first| first.write.expiry);
            // A whole value implies the column's tombstone. It cannot stand for an empty column or a removed element,
            // and it implies nothing once it has expired.
            let needs_tombstones = self.outlives_elements
                || self.is_retained && (winners.is_empty() || winners.iter().any(|of| of.write.value.is_none()));
            // Without USING TIMESTAMP, no stored element survives the statement that leaves a tombstone.
            if !is_timed
                && !needs_tombstones
                && self.tombstone.is_some()
                && winners.iter().all(|of| of.write.expiry == expiry)
            {
                let elements = winners.iter().map(|of| (&*of.path, &*of.key, of.write.value.as_deref().unwrap_or(&[])));
                let value = (!winners.is_empty()).then(|| self.ty.join(elements));
                return vec![CellWrite { column, value, expiry, ..CellWrite::default() }];
            }
            let tombstone = self.tombstone.max(self.stored_tombstone.filter(|of| survives(of.timestamp.into())));
            let (shown, expiry) = tombstone.map(|of| (of.timestamp, of.until)).unzip();
            cells.push(CellWrite { column, shown, expiry, ..CellWrite::default() });
        }
        cells.extend(winners.into_iter().map(|Written { path, key, write }| CellWrite {
            column,
            path: Some(path.clone()),
            value: write.value.as_ref().map(|value| self.ty.pack_element(key, value)),
            shown: write.shown(),
            expiry: write.expiry,
        }));
        cells
    }

    /// Deletes the elements up to and including the time of `stamp`.
    fn clear(&mut self, stamp: Stamp, is_retained: bool) {
        self.deleted = self.deleted.and(Deleted { own: Some(stamp.time), stored: Some(stamp.reach()) });
        let tombstone = Retention { timestamp: stamp.time.try_into().unwrap_or(i64::MIN), until: stamp.until };
        self.tombstone = self.tombstone.max(is_retained.then_some(tombstone));
        self.is_rewritten = true;
    }

    fn push(&mut self, path: Vec<u8>, key: &[u8], write: Candidate) {
        let stored = self.stored.binary_search_by(|of| of.path.cmp(&path)).ok();
        if write.beats(stored.map(|index| &self.stored[index].write), None) {
            self.own.push(Written { path, key: key.to_vec(), write });
        }
    }

    /// The paths and values of the list as the current statement sees it: the stored elements with the statement's own
    /// earlier operations applied. The writes of other statements are not visible.
    fn visible(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let list = winners(self.stored.iter(), self.own[self.statement..].iter()).into_iter();
        let undeleted = list.filter(|of| Some(of.write.time) > self.statement_deleted);
        undeleted.filter_map(|of| Some((&*of.path, of.write.value.as_deref()?)))
    }
}

/// The winning write of each element, in element order. Any of the plan's `own` writes supersedes a `stored` one.
fn winners<'w>(stored: impl Iterator<Item = &'w Written>, own: impl Iterator<Item = &'w Written>) -> Vec<&'w Written> {
    let mut winners: BTreeMap<&[u8], &Written> = BTreeMap::new();
    for next in own {
        let winner = winners.entry(&next.path).or_insert(next);
        if next.write > winner.write {
            *winner = next;
        }
    }
    for next in stored {
        winners.entry(&next.path).or_insert(next);
    }
    winners.into_values().collect()
}
