//! How a non-frozen collection or user type is stored as one cell per element.
//!
//! | type | path | value of the cell |
//! |---|---|---|
//! | list | a [`ListPath`] | the element |
//! | set | the element as ordered bytes | the element with its length, because ordered bytes can lose its form |
//! | map | the key as ordered bytes | the key with its length, then the value |
//! | user type | the number of the field, two bytes | the field |

use super::collection::{build_components, build_from, components, entry_count, items};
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

    /// The elements of a whole value; `None` if it is malformed. It may have millions, so each is made on demand.
    pub fn split<'v>(&self, whole: &'v [u8]) -> Option<impl ExactSizeIterator<Item = Element<'v>> + Clone> {
        let ty = self.unfrozen();
        let mut fields = Vec::new();
        let count = match ty {
            Self::List(_) | Self::Set(_) => entry_count(whole, 1)?,
            Self::Map(_) => entry_count(whole, 2)?,
            _ => {
                let all = components(whole, parts(self).len())?.into_iter().zip(0..=u16::MAX);
                fields.extend(all.filter_map(|(value, number)| Some((number, value?))));
                fields.len()
            }
        };
        let mut items = items(whole);
        let mut item = move || items.next().unwrap_or_default();
        let keyed = move |key, value| Element { path: ty.key_path(key).unwrap_or_default(), key, value };
        Some((0..count).map(move |index| match ty {
            Self::List(_) => Element { path: ListPath::Assigned(index as i32).encode(), key: &[], value: item() },
            Self::Set(_) => keyed(item(), &[]),
            Self::Map(_) => keyed(item(), item()),
            _ => Element { path: fields[index].0.to_be_bytes().to_vec(), key: &[], value: fields[index].1 },
        }))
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
    pub fn join<'v>(&self, elements: impl Iterator<Item = (impl AsRef<[u8]>, &'v [u8], &'v [u8])>) -> Vec<u8> {
        match self {
            Self::List(_) => build_from(elements.map(|(_, _, value)| Some(value)), 1),
            Self::Set(_) => build_from(elements.map(|(_, key, _)| Some(key)), 1),
            Self::Map(_) => build_from(elements.flat_map(|(_, key, value)| [Some(key), Some(value)]), 2),
            _ => build_components(&self.by_field(elements.map(|(path, _, value)| (path, value)))),
        }
    }

    /// For each field of a user type, the item with its path.
    pub fn by_field<T>(&self, items: impl Iterator<Item = (impl AsRef<[u8]>, T)>) -> Vec<Option<T>> {
        let mut fields: Vec<Option<T>> = parts(self).iter().map(|_| None).collect();
        for (path, item) in items {
            if let Some(field) = Reader(path.as_ref()).u16().and_then(|number| fields.get_mut(usize::from(number))) {
                *field = Some(item);
            }
        }
        fields
    }
}
