//! Turns one assignment to a non-frozen collection or user type into writes of its elements, for every kind of table.

use crate::plan::{Op, Part};
use cql_value::{ListPath, Type, entries};
use protocol::Timestamp;

pub(super) const MALFORMED: &str = "the value does not match the type of the column";

/// A write of one element.
pub(super) struct ElementWrite<'v> {
    pub(super) path: Vec<u8>,
    /// The element of a set or the key of a map, as written.
    pub(super) key: &'v [u8],
    /// `None` removes the element.
    pub(super) value: Option<&'v [u8]>,
}

/// Takes the writes of an assignment one by one, because there may be millions.
type Sink<'s> = &'s mut dyn FnMut(ElementWrite<'_>);

/// What one assignment does to its column, besides the writes of elements.
pub(super) struct Edit {
    /// If it deletes the column's elements: up to how many microseconds before its timestamp.
    pub(super) clears_before: Option<u8>,
}

/// Gives list elements their paths. They are ordered by the time of their plan, and then by its statements.
#[derive(Clone, Copy)]
pub(super) struct ListEnds {
    at: Timestamp,
    prepended: i32,
    appended: i32,
}

impl ListEnds {
    /// `at` must be unique to the plan.
    pub(super) fn new(at: Timestamp) -> Self {
        Self { at, prepended: 0, appended: 0 }
    }

    /// For a plan that follows others with the same time, which have added fewer than `offset` elements.
    pub(super) fn after(at: Timestamp, offset: i32) -> Self {
        Self { at, prepended: offset, appended: offset }
    }

    /// Adds the elements of `value` to a column of any type.
    fn add(&mut self, ty: &Type, value: &[u8], in_front: bool, write: Sink<'_>) -> Result<(), String> {
        let elements = ty.split(value).ok_or(MALFORMED)?;
        let count = elements.len() as i32;
        let first = if in_front { -self.prepended - count } else { self.appended };
        *(if in_front { &mut self.prepended } else { &mut self.appended }) += count;
        for (index, element) in elements.enumerate() {
            let path = match ty {
                Type::List(_) if in_front => ListPath::Prepended(self.at, first + index as i32).encode(),
                Type::List(_) => ListPath::Appended(self.at, first + index as i32).encode(),
                _ => element.path,
            };
            write(ElementWrite { path, key: element.key, value: Some(element.value) });
        }
        Ok(())
    }
}

impl Edit {
    /// Returns `None` if the assignment changes nothing. `list` gives the paths and values of a list as the statement
    /// sees it. Fails if a list index is out of range.
    pub(super) fn of<'l, L: Iterator<Item = (Vec<u8>, &'l [u8])>>(
        ty: &Type,
        (op, part, operand): (Op, &Part<'_>, Option<&[u8]>),
        ends: &mut ListEnds,
        list: impl FnOnce() -> L,
        write: Sink<'_>,
    ) -> Result<Option<Self>, String> {
        match (op, operand) {
            (Op::Delete, _) | (Op::Set, None) => {}
            (Op::Put, value) => write(put(ty, part, value, list)?),
            (Op::Set | Op::Add | Op::Prepend, Some(value)) => ends.add(ty, value, op == Op::Prepend, write)?,
            (Op::Subtract, Some(value)) => subtract(ty, value, list, write)?,
            (Op::Add | Op::Prepend | Op::Subtract, None) | (Op::KeepKey | Op::Ensure, _) => return Ok(None),
        }
        let clears_before = match op {
            Op::Delete => Some(0),
            // An overwrite deletes only older elements, so two overwrites at one timestamp add up.
            Op::Set => Some(1),
            _ => None,
        };
        Ok(Some(Self { clears_before }))
    }
}

fn put<'v, 'l, L: Iterator<Item = (Vec<u8>, &'l [u8])>>(
    ty: &Type,
    part: &'v Part<'_>,
    value: Option<&'v [u8]>,
    list: impl FnOnce() -> L,
) -> Result<ElementWrite<'v>, String> {
    let (path, key): (_, &[u8]) = match (ty, part) {
        (Type::List(_), Part::Element(index)) => {
            let index = i32::from_be_bytes((**index).try_into().map_err(|_| MALFORMED)?);
            let element = usize::try_from(index).ok().and_then(|index| list().nth(index));
            (element.ok_or_else(|| format!("list index {index} is out of range"))?.0, &[])
        }
        (_, Part::Element(key)) => (ty.key_path(key).ok_or(MALFORMED)?, key),
        (Type::User(_), Part::Field(number)) => (number.to_be_bytes().to_vec(), &[]),
        _ => return Err(MALFORMED.to_owned()),
    };
    Ok(ElementWrite { path, key, value })
}

fn subtract<'l, L: Iterator<Item = (Vec<u8>, &'l [u8])>>(
    ty: &Type,
    value: &[u8],
    list: impl FnOnce() -> L,
    write: Sink<'_>,
) -> Result<(), String> {
    let mut removed = entries(value, 1).ok_or(MALFORMED)?;
    let removal = |path| ElementWrite { path, key: &[], value: None };
    if let Type::List(_) = ty {
        // Cassandra matches list elements by their bytes: removing 1.0 leaves 1.00.
        removed.sort_unstable();
        for (path, _) in list().filter(|(_, value)| removed.binary_search(value).is_ok()) {
            write(removal(path));
        }
        return Ok(());
    }
    for key in removed {
        write(removal(ty.key_path(key).ok_or(MALFORMED)?));
    }
    Ok(())
}
