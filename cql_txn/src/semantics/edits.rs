//! Turns one assignment to a non-frozen collection or user type into writes of its elements, for every kind of table.

use crate::plan::{Op, Part};
use cql_value::{ListPath, Type, entries};
use protocol::Timestamp;
use smallvec::{SmallVec, smallvec};

pub(super) const MALFORMED: &str = "the value does not match the type of the column";

/// A write of one element.
pub(super) struct ElementWrite<'v> {
    pub(super) path: Vec<u8>,
    /// The element of a set or the key of a map, as written.
    pub(super) key: &'v [u8],
    /// `None` removes the element.
    pub(super) value: Option<&'v [u8]>,
}

type ElementWrites<'v> = SmallVec<[ElementWrite<'v>; 1]>;

/// What one assignment does to its column.
pub(super) struct Edit<'v> {
    /// If it deletes the column's elements: up to how many microseconds before its timestamp.
    pub(super) clears_before: Option<u8>,
    pub(super) elements: ElementWrites<'v>,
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

    /// The writes that add the elements of `value` to a column of any type.
    fn add<'v>(&mut self, ty: &Type, value: &'v [u8], in_front: bool) -> Result<ElementWrites<'v>, String> {
        let elements = ty.split(value).ok_or(MALFORMED)?;
        let count = elements.len() as i32;
        let first = if in_front { -self.prepended - count } else { self.appended };
        *(if in_front { &mut self.prepended } else { &mut self.appended }) += count;
        let writes = elements.into_iter().enumerate().map(|(index, element)| {
            let path = match ty {
                Type::List(_) if in_front => ListPath::Prepended(self.at, first + index as i32).encode(),
                Type::List(_) => ListPath::Appended(self.at, first + index as i32).encode(),
                _ => element.path,
            };
            ElementWrite { path, key: element.key, value: Some(element.value) }
        });
        // Collecting into a vector reuses the memory of `elements`.
        Ok(SmallVec::from_vec(writes.collect()))
    }
}

impl<'v> Edit<'v> {
    /// Returns `None` if the assignment changes nothing. `list` gives the paths and values of a list as the statement
    /// sees it. Fails if a list index is out of range.
    pub(super) fn of<'l, L: Iterator<Item = (&'l [u8], &'l [u8])>>(
        ty: &Type,
        (op, part, operand): (Op, &'v Part<'_>, Option<&'v [u8]>),
        ends: &mut ListEnds,
        list: impl FnOnce() -> L,
    ) -> Result<Option<Self>, String> {
        let (clears_before, elements) = match (op, operand) {
            (Op::Delete, _) => (Some(0), SmallVec::new()),
            // An overwrite deletes only older elements, so two overwrites at one timestamp add up.
            (Op::Set, Some(value)) => (Some(1), ends.add(ty, value, false)?),
            (Op::Set, None) => (Some(1), SmallVec::new()),
            (Op::Put, value) => (None, smallvec![put(ty, part, value, list)?]),
            (Op::Add | Op::Prepend, Some(value)) => (None, ends.add(ty, value, op == Op::Prepend)?),
            (Op::Subtract, Some(value)) => (None, subtract(ty, value, list)?),
            (Op::Add | Op::Prepend | Op::Subtract, None) | (Op::KeepKey, _) => return Ok(None),
        };
        Ok(Some(Self { clears_before, elements }))
    }
}

fn put<'v, 'l, L: Iterator<Item = (&'l [u8], &'l [u8])>>(
    ty: &Type,
    part: &'v Part<'_>,
    value: Option<&'v [u8]>,
    list: impl FnOnce() -> L,
) -> Result<ElementWrite<'v>, String> {
    let (path, key): (_, &[u8]) = match (ty, part) {
        (Type::List(_), Part::Element(index)) => {
            let index = i32::from_be_bytes((**index).try_into().map_err(|_| MALFORMED)?);
            let element = usize::try_from(index).ok().and_then(|index| list().nth(index));
            (element.ok_or_else(|| format!("list index {index} is out of range"))?.0.to_vec(), &[])
        }
        (_, Part::Element(key)) => (ty.key_path(key).ok_or(MALFORMED)?, key),
        (Type::User(_), Part::Field(number)) => (number.to_be_bytes().to_vec(), &[]),
        _ => return Err(MALFORMED.to_owned()),
    };
    Ok(ElementWrite { path, key, value })
}

fn subtract<'v, 'l, L: Iterator<Item = (&'l [u8], &'l [u8])>>(
    ty: &Type,
    value: &[u8],
    list: impl FnOnce() -> L,
) -> Result<ElementWrites<'v>, String> {
    let mut removed = entries(value, 1).ok_or(MALFORMED)?;
    let removal = |path| ElementWrite { path, key: &[], value: None };
    if let Type::List(_) = ty {
        // Cassandra matches list elements by their bytes: removing 1.0 leaves 1.00.
        removed.sort_unstable();
        let matching = list().filter(|(_, value)| removed.binary_search(value).is_ok());
        return Ok(matching.map(|(path, _)| removal(path.to_vec())).collect());
    }
    Ok(removed.iter().map(|key| ty.key_path(key).map(removal)).collect::<Option<_>>().ok_or(MALFORMED)?)
}
