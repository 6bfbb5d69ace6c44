//! Merges the writes of one plan into a non-frozen collection or user type, element by element.
//!
//! A value that is assigned whole, without USING TIMESTAMP, is stored as one cell. The first edit replaces that cell by
//! a tombstone and a cell per element, each with the write time and expiry that it had. Later edits write only the
//! elements that they change. The column's tombstone covers all older elements, so whenever it is written, the stored
//! elements that survive are written again.

use super::candidate::{Candidate, Deleted, Stamp, Time};
use super::packed::{Group, Position, Written};
use crate::plan::{Op, Part};
use crate::row::{Cell, CellWrite, EncodedCells, Retention};
use crate::semantics::edits::{Edit, ElementWrite, ListEnds, MALFORMED};
use crate::semantics::size::{self, Failure};
use cql_value::Type;

pub(super) struct Elements<'t> {
    ty: &'t Type,
    /// The stored elements and retained tombstones that were read, sorted by path.
    stored: Vec<Position>,
    /// The column's stored tombstone, or the one that a stored whole value implies.
    stored_tombstone: Option<Retention>,
    /// Writes with USING TIMESTAMP lose to stored tombstones up to and including this timestamp.
    blocked: Option<Time>,
    /// The stored elements, and then the plan's writes in order, without those that lost to a stored element. Those
    /// that are `blocked` stay until the end, because the list indices of their statement count them.
    groups: Vec<Group>,
    /// Where the plan's writes start in `groups`.
    own: usize,
    /// Where the current statement's writes start, and their number.
    statement: usize,
    statement_writes: usize,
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
    pub(super) fn new(ty: &'t Type, ends: ListEnds, deleted: Deleted, blocked: Option<Time>) -> Self {
        Self {
            ty,
            stored: Vec::new(),
            stored_tombstone: None,
            blocked,
            groups: Vec::new(),
            own: 0,
            statement_writes: 0,
            statement: 0,
            statement_deleted: None,
            ends,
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
            let (timestamp, end) = (cell.write_time(), cell.expiry.unwrap_or(u64::MAX));
            match (cell.path, cell.value) {
                (None, None) => self.stored_tombstone = Some(Retention { timestamp, until: end }),
                (None, Some(whole)) => {
                    for element in self.ty.split(whole).ok_or(MALFORMED)? {
                        self.stored_group(&cell).push(&element.path, element.key, element.value);
                    }
                    self.stored_tombstone = Some(cell.implied_tombstone(until));
                    self.is_rewritten = true;
                }
                (Some(path), None) => self.stored_group(&cell).push(path, &[], &[]),
                (Some(path), Some(packed)) => {
                    let (key, value) = self.ty.unpack_element(packed).ok_or(MALFORMED)?;
                    self.stored_group(&cell).push(path, key, value);
                }
            }
        }
        self.own = self.groups.len();
        let mut stored = Vec::from_iter(self.positions_from(0));
        stored.sort_by(|one, other| self.at(*one).compare_paths(&self.at(*other)));
        self.stored = stored;
        self.blocked = self.blocked.max(self.stored_tombstone.map(|of| of.timestamp.into()));
        Ok(())
    }

    fn stored_group(&mut self, cell: &Cell<'_>) -> &mut Group {
        let times = Candidate::stored(cell, cell.value.and(Some(&[])));
        if self.groups.last().is_none_or(|last| *last.times() != times) {
            self.groups.push(Group::new(times));
        }
        let last = self.groups.len() - 1;
        &mut self.groups[last]
    }

    pub(super) fn begin_statement(&mut self) {
        self.statement = self.groups.len();
        self.statement_writes = 0;
        self.statement_deleted = None;
    }

    /// How many elements an operation goes through besides those of its operand.
    pub(super) fn searched_by(&self, op: Op) -> usize {
        let searches = matches!(self.ty, Type::List(_)) && matches!(op, Op::Put | Op::Subtract);
        if searches { self.stored.len() + self.statement_writes } else { 0 }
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
        let mut group = Group::new(stamp.write(operand.filter(|_| op != Op::Subtract).and(Some(&[]))));
        let edit = Edit::of(self.ty, (op, part, operand), &mut ends, || self.visible(), &mut |element| {
            let ElementWrite { path, key, value } = element;
            if !stamp.is_timed || self.beats_stored(&Written::new(group.times(), &path, key, value), stamp) {
                group.push(&path, key, value.unwrap_or_default());
            }
        })?;
        self.ends = ends;
        let Some(Edit { clears_before }) = edit else { return Ok(()) };
        let has_added = group.len() > 0;
        self.statement_writes += group.len();
        // The meter counts only elements, so a search must not pass empty groups.
        if has_added {
            self.groups.push(group);
        }
        if let Some(before) = clears_before {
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

    /// The cells to write for the column with this id. Their size is added to `bytes`.
    pub(super) fn finish(self, column: u16, bytes: &mut usize) -> Result<EncodedCells, Failure> {
        let mut cells = EncodedCells::of(column);
        let Some(is_timed) = self.is_timed else { return Ok(cells) };
        let mut add = |cell: CellWrite| {
            *bytes += super::size_of_cell(&cell);
            size::check(*bytes).map(|()| cells.push(&cell))
        };
        let survives = |time: Time| Some(time) > self.deleted.stored;
        let stored = self.stored.iter().copied().filter(|of| self.is_rewritten && survives(self.times(*of).time));
        let own = self.positions_from(self.own).filter(|of| {
            let times = self.times(*of);
            Some(times.time) > self.deleted.own && times.beats(None, self.blocked)
        });
        let mut winners = self.winners(stored.chain(own));
        if self.is_rewritten {
            winners.retain(|of| {
                let times = self.times(*of);
                times.value.is_some() || times.is_timed || times.expiry.is_some()
            });
            let times = || winners.iter().map(|of| self.times(*of));
            let expiry = times().next().and_then(|first| first.expiry);
            // A whole value implies the column's tombstone. It cannot stand for an empty column or a removed element,
            // and it implies nothing once it has expired.
            let needs_tombstones = self.outlives_elements
                || self.is_retained && (winners.is_empty() || times().any(|of| of.value.is_none()));
            // Without USING TIMESTAMP, no stored element survives the statement that leaves a tombstone.
            if !is_timed && !needs_tombstones && self.tombstone.is_some() && times().all(|of| of.expiry == expiry) {
                let elements =
                    winners.iter().map(|of| self.at(*of)).map(|of| (of.path(), of.key, of.value.unwrap_or(&[])));
                let value = (!winners.is_empty()).then(|| self.ty.join(elements));
                add(CellWrite { column, value, expiry, ..CellWrite::default() })?;
                return Ok(cells);
            }
            let tombstone = self.tombstone.max(self.stored_tombstone.filter(|of| survives(of.timestamp.into())));
            let (shown, expiry) = tombstone.map(|of| (of.timestamp, of.until)).unzip();
            add(CellWrite { column, shown, expiry, ..CellWrite::default() })?;
        }
        for winner in winners.into_iter().map(|of| self.at(of)) {
            add(CellWrite {
                column,
                path: Some(winner.path()),
                value: winner.value.map(|value| self.ty.pack_element(winner.key, value)),
                shown: winner.times.shown(),
                expiry: winner.times.expiry,
            })?;
        }
        Ok(cells)
    }

    /// Deletes the elements up to and including the time of `stamp`.
    fn clear(&mut self, stamp: Stamp, is_retained: bool) {
        self.deleted = self.deleted.and(Deleted { own: Some(stamp.time), stored: Some(stamp.reach()) });
        let tombstone = Retention { timestamp: stamp.time.try_into().unwrap_or(i64::MIN), until: stamp.until };
        self.tombstone = self.tombstone.max(is_retained.then_some(tombstone));
        self.is_rewritten = true;
    }

    fn at(&self, position: Position) -> Written<'_> {
        position.within(&self.groups)
    }

    fn times(&self, position: Position) -> &Candidate {
        self.groups[position.group as usize].times()
    }

    fn positions_from(&self, group: usize) -> impl Iterator<Item = Position> {
        (group..self.groups.len()).flat_map(|index| self.groups[index].positions(index))
    }

    fn beats_stored(&self, write: &Written<'_>, stamp: Stamp) -> bool {
        let found = self.stored.binary_search_by(|of| self.at(*of).compare_paths(write)).ok();
        let Some(stored) = found.map(|index| self.at(self.stored[index])) else { return true };
        let order = write.compare_ranks(&stored);
        order.is_gt() || order.is_eq() && stamp.wins_tie(write.times) || stamp.is_renewal(write.times, stored.times)
    }

    /// The paths and values of the list as the current statement sees it: the stored elements with the statement's own
    /// earlier operations applied. The writes of other statements are not visible.
    fn visible(&self) -> impl Iterator<Item = (Vec<u8>, &[u8])> {
        let list = self.winners(self.stored.iter().copied().chain(self.positions_from(self.statement)));
        let undeleted =
            list.into_iter().map(|of| self.at(of)).filter(|of| Some(of.times.time) > self.statement_deleted);
        undeleted.filter_map(|of| Some((of.path(), of.value?)))
    }

    /// The winning write of each element, in element order. Any of the plan's own writes supersedes a stored one, and
    /// the first wins a tie. The stored `writes` must come first.
    fn winners(&self, writes: impl Iterator<Item = Position>) -> Vec<Position> {
        let is_own = |write: &Position| write.group as usize >= self.own;
        let mut winners = Vec::from_iter(writes);
        winners.sort_by(|one, other| self.at(*one).compare_paths(&self.at(*other)));
        winners.dedup_by(|next, winner| {
            let is_rival = self.at(*next).compare_paths(&self.at(*winner)).is_eq();
            if is_rival && is_own(next) && (!is_own(winner) || self.at(*next).compare_ranks(&self.at(*winner)).is_gt())
            {
                *winner = *next;
            }
            is_rival
        });
        winners
    }
}
