//! Merges the writes of one plan into a non-frozen collection or user type.
//!
//! Cassandra stores a cell per element, so two statements conflict only where they write the same element. This module
//! splits the values into such cells, picks the winner of each, and joins the winners into the one value that is stored.

use super::reconcile::{Candidate, STORED, Stamp, Time};
use crate::plan::{Op, Part};
use crate::value::{Type, composite, entries, field, parts};
use std::borrow::Cow;
use std::cmp::Ordering;

/// Identifies an element.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Path {
    /// The position of a list element, negative if prepended, or the number of a field.
    Position(i64),
    /// A set element or map key.
    Key(Vec<u8>),
}

type Cell = (Path, Candidate);

pub(super) struct Elements<'t> {
    ty: &'t Type,
    /// The stored elements, followed by the plan's writes in order.
    cells: Vec<Cell>,
    /// How many of `cells` are stored elements.
    stored: usize,
    /// Where the current statement's writes start in `cells`.
    statement: usize,
    /// Whether the current statement has deleted the whole column.
    statement_deleted: bool,
    /// The list positions in use.
    positions: std::ops::Range<i64>,
    /// Elements up to and including this timestamp are deleted.
    deleted: Option<Time>,
    /// The highest timestamp of any operation.
    written: Option<Time>,
}

impl<'t> Elements<'t> {
    pub(super) fn new(ty: &'t Type, deleted: Option<Time>) -> Self {
        Self {
            ty,
            cells: Vec::new(),
            stored: 0,
            statement: 0,
            statement_deleted: false,
            positions: 0..0,
            deleted,
            written: None,
        }
    }

    /// Loads the stored value. Must precede the first statement.
    pub(super) fn load(&mut self, value: &[u8], expiry: Option<u64>) -> Result<(), String> {
        self.add(value, false, Stamp { time: STORED, expiry })?;
        self.stored = self.cells.len();
        Ok(())
    }

    pub(super) fn begin_statement(&mut self) {
        (self.statement, self.statement_deleted) = (self.cells.len(), false);
    }

    /// Applies one operation of the current statement. Fails if a list index is out of range.
    pub(super) fn apply(
        &mut self,
        op: Op,
        part: &Part<'_>,
        operand: Option<&[u8]>,
        stamp: Stamp,
    ) -> Result<(), String> {
        match (op, operand) {
            (Op::Delete, _) => (self.deleted, self.statement_deleted) = (self.deleted.max(Some(stamp.time)), true),
            (Op::Set, value) => {
                // An overwrite deletes only older elements, so two overwrites at one timestamp add up.
                self.deleted = self.deleted.max(Some(stamp.time - 1));
                value.map_or(Ok(()), |value| self.add(value, false, stamp))?;
            }
            (Op::Put, value) => {
                let path = self.path(part)?;
                self.cells.push((path, stamp.write(value)));
            }
            (Op::Add | Op::Prepend, Some(value)) => self.add(value, op == Op::Prepend, stamp)?,
            (Op::Subtract, Some(value)) => self.subtract(value, stamp)?,
            (Op::Add | Op::Prepend | Op::Subtract, None) | (Op::KeepKey, _) => return Ok(()),
        }
        self.written = self.written.max(Some(stamp.time));
        Ok(())
    }

    /// The merged value, or `None` if there was no operation. It expires with its longest-lived element.
    pub(super) fn finish(self) -> Result<Option<Candidate>, String> {
        let Some(time) = self.written else { return Ok(None) };
        let live = self.winners(self.cells.iter().filter(|(_, write)| Some(write.time) > self.deleted));
        let expiry = live.iter().try_fold(0, |latest, (_, write)| Some(write.expiry?.max(latest)));
        let mut items = vec![None; parts(self.ty).len()];
        for (path, write) in &live {
            let value = write.value.as_deref().map(Cow::Borrowed);
            match (self.ty, path) {
                (Type::User(_), Path::Position(number)) => *items.get_mut(*number as usize).ok_or(MALFORMED)? = value,
                (Type::Map(_), Path::Key(key)) => items.extend([Some(Cow::Borrowed(&key[..])), value]),
                (_, Path::Key(key)) => items.push(Some(Cow::Borrowed(key))),
                (_, Path::Position(_)) => items.push(value),
            }
        }
        let value = if live.is_empty() { None } else { Some(composite(self.ty, items)?) };
        Ok(Some(Stamp { time, expiry }.write(value.as_deref())))
    }

    fn add(&mut self, value: &[u8], in_front: bool, stamp: Stamp) -> Result<(), String> {
        let cell = |path, value| (path, stamp.write(Some(value)));
        match self.ty {
            Type::List(_) => {
                let items = entries(value, 1).ok_or(MALFORMED)?;
                let count = items.len() as i64;
                let first = if in_front { self.positions.start - count } else { self.positions.end };
                self.positions = self.positions.start.min(first)..self.positions.end.max(first + count);
                self.cells.extend((first..).zip(items).map(|(position, item)| cell(Path::Position(position), item)));
            }
            Type::Set(_) => {
                let items = entries(value, 1).ok_or(MALFORMED)?;
                self.cells.extend(items.iter().map(|item| cell(Path::Key(item.to_vec()), &[])));
            }
            Type::Map(_) => {
                let items = entries(value, 2).ok_or(MALFORMED)?;
                self.cells.extend(items.as_chunks().0.iter().map(|[key, value]| cell(Path::Key(key.to_vec()), value)));
            }
            ty => {
                let fields = (0..parts(ty).len()).filter_map(|number| Some((number, field(ty, value, number)?)));
                self.cells.extend(fields.map(|(number, value)| cell(Path::Position(number as i64), value)));
            }
        }
        Ok(())
    }

    fn subtract(&mut self, value: &[u8], stamp: Stamp) -> Result<(), String> {
        let mut removed = entries(value, 1).ok_or(MALFORMED)?;
        let paths: Vec<Path> = if let Type::List(_) = self.ty {
            // Cassandra matches list elements by their bytes: removing 1.0 leaves 1.00.
            removed.sort_unstable();
            let is_removed = |value: &[u8]| removed.binary_search(&value).is_ok();
            let matching =
                self.visible().into_iter().filter(|(_, write)| write.value.as_deref().is_some_and(is_removed));
            matching.map(|(path, _)| path.clone()).collect()
        } else {
            removed.iter().map(|key| Path::Key(key.to_vec())).collect()
        };
        self.cells.extend(paths.into_iter().map(|path| (path, stamp.write(None))));
        Ok(())
    }

    fn path(&self, part: &Part<'_>) -> Result<Path, String> {
        match (self.ty, part) {
            (Type::List(_), Part::Element(index)) => {
                let index = i32::from_be_bytes((**index).try_into().map_err(|_| MALFORMED)?);
                let list = self.visible();
                match usize::try_from(index).ok().and_then(|index| list.get(index)) {
                    Some((path, _)) => Ok(path.clone()),
                    None => Err(format!("list index {index} is out of range: the list has {} elements", list.len())),
                }
            }
            (Type::Set(_) | Type::Map(_), Part::Element(key)) => Ok(Path::Key(key.to_vec())),
            (Type::User(_), Part::Field(number)) => Ok(Path::Position((*number).into())),
            _ => Err(MALFORMED.to_owned()),
        }
    }

    /// The list as the current statement sees it: the stored elements with the statement's own earlier operations
    /// applied. The writes of other statements are not visible.
    fn visible(&self) -> Vec<&Cell> {
        if self.statement_deleted {
            return Vec::new();
        }
        self.winners(self.cells[..self.stored].iter().chain(&self.cells[self.statement..]))
    }

    /// The winning write of each element, in element order and without tombstones.
    fn winners<'c>(&self, cells: impl Iterator<Item = &'c Cell>) -> Vec<&'c Cell> {
        let mut cells: Vec<&Cell> = cells.collect();
        cells.sort_by(|one, other| self.order(&one.0, &other.0).then_with(|| other.1.cmp(&one.1)));
        cells.dedup_by(|next, kept| self.order(&next.0, &kept.0).is_eq());
        cells.retain(|(_, write)| write.value.is_some());
        cells
    }

    fn order(&self, one: &Path, other: &Path) -> Ordering {
        match (self.ty, one, other) {
            (Type::Set(of), Path::Key(one), Path::Key(other)) => of.compare(one, other),
            (Type::Map(of), Path::Key(one), Path::Key(other)) => of.0.compare(one, other),
            _ => one.cmp(other),
        }
    }
}

const MALFORMED: &str = "the value does not match the type of the column";
