//! How a non-frozen collection or user type is stored as one cell per element.
//!
//! | type | path | value of the cell |
//! |---|---|---|
//! | list | a [`ListPath`] | the element |
//! | set | the element as ordered bytes | the element with its length, because ordered bytes can lose its form |
//! | map | the key as ordered bytes | the key with its length, then the value |
//! | user type | the number of the field, two bytes | the field |

use super::collection::{build, build_components, components, entries};
use super::{Type, parts};
use crate::encoding::{Reader, put_bytes};
use protocol::Timestamp;

/// An element of a collection, or a field that is not null.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Element<'v> {
    /// Paths sort in the order of the elements.
    pub path: Vec<u8>,
    /// The element of a set or the key of a map; otherwise empty.
    pub key: &'v [u8],
    /// Empty in a set.
    pub value: &'v [u8],
}

/// The place of a list element, given by the transaction that added it and an index within that transaction.
#[derive(Clone, Copy)]
pub enum ListPath {
    /// Later transactions come first.
    Prepended(Timestamp, i32),
    /// An element of a list that was stored as one cell.
    Assigned(i32),
    /// Later transactions come last.
    Appended(Timestamp, i32),
}

impl ListPath {
    /// The bytes by which the elements sort.
    pub fn encode(self) -> Vec<u8> {
        let (kind, at, index): (u8, &[u8], i32) = match self {
            Self::Prepended(at, index) => (0, &at.to_bytes().map(|byte| !byte), index),
            Self::Assigned(index) => (1, &[], index),
            Self::Appended(at, index) => (2, &at.to_bytes(), index),
        };
        [&[kind], at, &index.to_be_bytes()].concat()
    }

    /// The path that the element at `path` would have if it had been added at `to`; `None` unless it was added at `from`.
    pub fn moved(path: &[u8], from: Timestamp, to: Timestamp) -> Option<Vec<u8>> {
        let index = i32::from_be_bytes(*path.last_chunk()?);
        let end = [Self::Prepended, Self::Appended].into_iter().find(|end| end(from, index).encode() == path)?;
        Some(end(to, index).encode())
    }
}

impl Type {
    /// The path of a set element or map key.
    pub fn key_path(&self, key: &[u8]) -> Option<Vec<u8>> {
        let ty = match self.unfrozen() {
            Self::Set(of) => &**of,
            Self::Map(of) => &of.0,
            _ => return None,
        };
        let mut path = Vec::with_capacity(key.len() + 2);
        ty.put_ordered(&mut path, key, false);
        if let Self::User(user) = ty.unfrozen() {
            // Each null field is one byte. Without those at the end, a path stays the same when the type gets a new field.
            let fields = components(key, user.fields.len()).unwrap_or_default();
            path.truncate(path.len() - fields.iter().skip(1).rev().take_while(|field| field.is_none()).count());
        }
        Some(path)
    }

    /// The elements of a whole value; `None` if it is malformed.
    pub fn split<'v>(&self, whole: &'v [u8]) -> Option<Vec<Element<'v>>> {
        let keyed = |key, value| Some(Element { path: self.key_path(key)?, key, value });
        match self.unfrozen() {
            Self::List(_) => {
                let element = |(index, value)| Element { path: ListPath::Assigned(index).encode(), key: &[], value };
                Some((0..).zip(entries(whole, 1)?).map(element).collect())
            }
            Self::Set(_) => entries(whole, 1)?.into_iter().map(|key| keyed(key, &[])).collect(),
            Self::Map(_) => entries(whole, 2)?.as_chunks().0.iter().map(|[key, value]| keyed(key, value)).collect(),
            _ => {
                let fields = components(whole, parts(self).len())?.into_iter().zip(0..=u16::MAX);
                let element = |(value, number): (Option<&'v [u8]>, u16)| {
                    Some(Element { path: number.to_be_bytes().to_vec(), key: &[], value: value? })
                };
                Some(fields.filter_map(element).collect())
            }
        }
    }

    /// The value of an element's cell.
    pub fn pack_element(&self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(key.len() + value.len() + 2);
        if matches!(self, Self::Set(_) | Self::Map(_)) {
            put_bytes(&mut out, key);
        }
        out.extend_from_slice(value);
        out
    }

    /// The key and value in an element's cell; `None` if it is malformed.
    pub fn unpack_element<'v>(&self, packed: &'v [u8]) -> Option<(&'v [u8], &'v [u8])> {
        let mut from = Reader(packed);
        let key = if matches!(self, Self::Set(_) | Self::Map(_)) { from.bytes()? } else { &[] };
        Some((key, from.0))
    }

    /// The whole value made of `elements`, each a path, a key and a value, in the order of their paths.
    pub fn join<'v>(&self, elements: impl Iterator<Item = (&'v [u8], &'v [u8], &'v [u8])>) -> Vec<u8> {
        match self {
            Self::List(_) => build(&elements.map(|(_, _, value)| value).collect::<Vec<_>>(), 1),
            Self::Set(_) => build(&elements.map(|(_, key, _)| key).collect::<Vec<_>>(), 1),
            Self::Map(_) => build(&elements.flat_map(|(_, key, value)| [key, value]).collect::<Vec<_>>(), 2),
            _ => build_components(&self.by_field(elements.map(|(path, _, value)| (path, value)))),
        }
    }

    /// For each field of a user type, the item with its path.
    pub fn by_field<'v, T>(&self, items: impl Iterator<Item = (&'v [u8], T)>) -> Vec<Option<T>> {
        let mut fields: Vec<Option<T>> = parts(self).iter().map(|_| None).collect();
        for (path, item) in items {
            if let Some(field) = Reader(path).u16().and_then(|number| fields.get_mut(usize::from(number))) {
                *field = Some(item);
            }
        }
        fields
    }
}
