//! Decoding, building and editing of serialized lists, sets, maps, tuples and user types.

use super::{Type, vector};
use crate::encoding::Reader;
use std::borrow::Cow;
use std::cmp::Ordering;

/// The elements of a collection, `width` for each entry; `None` if the bytes are no collection without nulls.
pub fn entries(bytes: &[u8], width: usize) -> Option<Vec<&[u8]>> {
    let mut from = Reader(bytes);
    let count = usize::try_from(from.u32()?).ok()?.checked_mul(width)?;
    if count.checked_mul(4)? > from.0.len() {
        return None;
    }
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        let length = usize::try_from(from.u32()? as i32).ok()?;
        items.push(from.take(length)?);
    }
    from.end(items)
}

/// The number of entries of `width` items; `None` where [`entries`] fails. It does not allocate.
pub(super) fn entry_count(bytes: &[u8], width: usize) -> Option<usize> {
    let mut from = Reader(bytes);
    let count = usize::try_from(from.u32()?).ok()?;
    for _ in 0..count.checked_mul(width)? {
        let length = usize::try_from(from.u32()? as i32).ok()?;
        from.take(length)?;
    }
    from.end(count)
}

/// The items of a collection that [`entry_count`] has accepted.
pub(super) fn items(bytes: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    let mut rest = bytes.get(4..).unwrap_or_default();
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?);
        rest.split_off(..length as usize)
    })
}

/// The elements of a list or set.
pub fn elements(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    entries(bytes, 1)
}

/// Serializes a collection. `width` is the number of items per entry: 2 for a map, otherwise 1.
pub(super) fn build<T: AsRef<[u8]>>(items: &[T], width: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + items.iter().map(|item| item.as_ref().len() + 4).sum::<usize>());
    out.extend_from_slice(&((items.len() / width) as u32).to_be_bytes());
    for item in items {
        out.extend_from_slice(&(item.as_ref().len() as u32).to_be_bytes());
        out.extend_from_slice(item.as_ref());
    }
    out
}

/// Like [`build`], for items that are made on demand and may be null.
pub(super) fn build_from(items: impl Iterator<Item = Option<impl AsRef<[u8]>>>, width: usize) -> Vec<u8> {
    let mut out = vec![0; 4];
    let mut count = 0;
    for item in items {
        let bytes = item.as_ref().map(AsRef::as_ref);
        out.extend_from_slice(&bytes.map_or(-1, |bytes| bytes.len() as i32).to_be_bytes());
        out.extend_from_slice(bytes.unwrap_or_default());
        count += 1;
    }
    out[..4].copy_from_slice(&((count / width) as u32).to_be_bytes());
    out
}

pub(super) fn sorted_set(of: &Type, mut items: Vec<Cow<'_, [u8]>>) -> Vec<u8> {
    items.sort_by(|left, right| of.compare(left, right));
    items.dedup_by(|left, right| of.compare(left, right) == Ordering::Equal);
    build(&items, 1)
}

/// The key and value of a map entry.
pub(super) type Entry<'v> = (Cow<'v, [u8]>, Cow<'v, [u8]>);

/// Serializes a map in key order. If a key occurs twice, the later entry wins.
pub(super) fn sorted_map(key: &Type, mut pairs: Vec<Entry<'_>>) -> Vec<u8> {
    pairs.reverse();
    pairs.sort_by(|left, right| key.compare(&left.0, &right.0));
    pairs.dedup_by(|left, right| key.compare(&left.0, &right.0) == Ordering::Equal);
    let items: Vec<Cow<'_, [u8]>> = pairs.into_iter().flat_map(|(key, value)| [key, value]).collect();
    build(&items, 2)
}

/// The `count` components of a tuple; those that are missing at the end are null.
pub fn components(bytes: &[u8], count: usize) -> Option<Vec<Option<&[u8]>>> {
    let mut from = Reader(bytes);
    let mut found = Vec::with_capacity(count);
    while found.len() < count && !from.is_empty() {
        let length = from.u32()? as i32;
        found.push(match usize::try_from(length) {
            Ok(length) => Some(from.take(length)?),
            Err(_) => None,
        });
    }
    found.resize(count, None);
    from.end(found)
}

pub(super) fn build_components<T: AsRef<[u8]>>(values: &[Option<T>]) -> Vec<u8> {
    let mut out = Vec::new();
    for value in values {
        match value {
            None => out.extend_from_slice(&(-1i32).to_be_bytes()),
            Some(value) => {
                out.extend_from_slice(&(value.as_ref().len() as u32).to_be_bytes());
                out.extend_from_slice(value.as_ref());
            }
        }
    }
    out
}

/// Serializes a list that may hold nulls, as `ttl()` and `writetime()` return it.
pub fn nullable_list(items: impl Iterator<Item = Option<Vec<u8>>>) -> Vec<u8> {
    build_from(items, 1)
}

/// Decodes a list index; `None` if it is negative.
fn list_index(index: &[u8]) -> Option<usize> {
    index.try_into().ok().map(i32::from_be_bytes).and_then(|index| usize::try_from(index).ok())
}

/// Looks up a list element by index, a set element by value, or a map value by key.
pub fn element<'v>(ty: &Type, value: &'v [u8], key: &[u8]) -> Option<&'v [u8]> {
    match ty.unfrozen() {
        Type::List(_) => entries(value, 1)?.get(list_index(key)?).copied(),
        Type::Set(of) => entries(value, 1)?.into_iter().find(|item| of.compare(item, key) == Ordering::Equal),
        Type::Map(of) => {
            let items = entries(value, 2)?;
            let (pairs, _) = items.as_chunks::<2>();
            pairs.iter().find(|pair| of.0.compare(pair[0], key) == Ordering::Equal).map(|pair| pair[1])
        }
        _ => None,
    }
}

/// The types of the components of a tuple or user type.
pub fn parts(ty: &Type) -> Vec<&Type> {
    match ty.unfrozen() {
        Type::Tuple(of) => of.iter().collect(),
        Type::User(of) => of.fields.iter().map(|(_, ty)| ty).collect(),
        _ => Vec::new(),
    }
}

/// A field of a user type.
pub fn field<'v>(ty: &Type, value: &'v [u8], number: usize) -> Option<&'v [u8]> {
    *components(value, parts(ty).len())?.get(number)?
}

/// Builds a collection, tuple or user type value from its parts; `None` is null.
///
/// *Errors*: a collection element is null, or an empty value is where [`Type::canonical_or_empty`] allows none.
pub fn composite(ty: &Type, parts: Vec<Option<Cow<'_, [u8]>>>) -> Result<Vec<u8>, String> {
    if matches!(ty.unfrozen(), Type::Tuple(_) | Type::User(_)) {
        return Ok(build_components(&parts));
    }
    let Some(parts) = parts.into_iter().collect::<Option<Vec<_>>>() else {
        return Err("null cannot be an element of a collection".to_owned());
    };
    let has_misplaced_empty = match ty.unfrozen() {
        Type::Set(of) => parts.iter().any(|element| of.has_empty_part(element)),
        Type::Map(of) => parts.iter().step_by(2).any(|key| of.0.has_empty_part(key)),
        Type::Vector(of, _) => parts.iter().any(|part| part.is_empty() && of.may_be_empty() || of.has_empty_part(part)),
        _ => false,
    };
    if has_misplaced_empty {
        return Err("a value of zero bytes cannot be inside a vector, a set element or a map key".to_owned());
    }
    Ok(match ty.unfrozen() {
        Type::Set(of) => sorted_set(of, parts),
        Type::Vector(of, _) => vector::build(of, &parts),
        Type::Map(of) => {
            let mut parts = parts.into_iter();
            let mut pairs = Vec::new();
            while let (Some(key), Some(value)) = (parts.next(), parts.next()) {
                pairs.push((key, value));
            }
            sorted_map(&of.0, pairs)
        }
        _ => build(&parts, 1),
    })
}

impl Type {
    /// The operand type of CONTAINS, or of CONTAINS KEY if `is_key`.
    pub fn contained(&self, is_key: bool) -> Option<&Self> {
        match (self.unfrozen(), is_key) {
            (Self::List(of) | Self::Set(of), false) => Some(of),
            (Self::Map(of), false) => Some(&of.1),
            (Self::Map(of), true) => Some(&of.0),
            _ => None,
        }
    }

    /// Evaluates CONTAINS, or CONTAINS KEY if `is_key`.
    pub fn contains(&self, collection: &[u8], wanted: &[u8], is_key: bool) -> bool {
        let Some(of) = self.contained(is_key) else { return false };
        let width = if matches!(self.unfrozen(), Self::Map(_)) { 2 } else { 1 };
        let first = if is_key { 0 } else { width - 1 };
        let items = entries(collection, width).unwrap_or_default();
        items.iter().skip(first).step_by(width).any(|item| of.compare(item, wanted) == Ordering::Equal)
    }

    /// The elements of a set, or the entries of a map, whose keys lie within the inclusive bounds; `None` if there are none.
    pub fn slice(&self, collection: &[u8], low: Option<&[u8]>, high: Option<&[u8]>) -> Option<Vec<u8>> {
        let is_map = matches!(self.unfrozen(), Self::Map(_));
        let (key, width) = (self.contained(is_map)?, if is_map { 2 } else { 1 });
        let is_inside = |entry: &&[&[u8]]| {
            low.is_none_or(|low| key.compare(entry[0], low).is_ge())
                && high.is_none_or(|high| key.compare(entry[0], high).is_le())
        };
        let items = entries(collection, width)?;
        let kept: Vec<_> = items.chunks(width).filter(is_inside).flatten().collect();
        (!kept.is_empty() || !self.is_open()).then(|| build(&kept, width))
    }

    /// Adds the elements of `operand` to a collection. `first` prepends them to a list.
    pub fn with(&self, old: &[u8], operand: &[u8], first: bool) -> Option<Vec<u8>> {
        let width = if matches!(self.unfrozen(), Self::Map(_)) { 2 } else { 1 };
        let (front, back) = if first { (operand, old) } else { (old, operand) };
        let mut items = entries(front, width)?;
        items.extend(entries(back, width)?);
        let items = items.into_iter().map(|item| Some(Cow::Borrowed(item))).collect();
        composite(self, items).ok()
    }

    /// Removes the elements of `operand` from a list or set, or those keys from a map.
    pub fn without(&self, old: &[u8], operand: &[u8]) -> Option<Vec<u8>> {
        let is_map = matches!(self.unfrozen(), Self::Map(_));
        let (key, width) = (self.contained(is_map)?, if is_map { 2 } else { 1 });
        let mut removed = entries(operand, 1)?;
        removed.sort_by(|left, right| key.compare(left, right));
        let items = entries(old, width)?;
        let kept =
            items.chunks(width).filter(|entry| removed.binary_search_by(|it| key.compare(it, entry[0])).is_err());
        Some(build(&kept.flatten().collect::<Vec<_>>(), width))
    }

    /// A collection or user type with one part replaced, or removed if `value` is null.
    ///
    /// *Errors*: a list has no element at that index.
    /// The error texts are stored in transaction outcomes, so all releases must agree on them.
    pub fn with_part(&self, old: Option<&[u8]>, key: &[u8], value: Option<&[u8]>) -> Result<Option<Vec<u8>>, String> {
        const EMPTY: &[u8] = &[0; 4];
        let malformed = || "the stored value is damaged".to_owned();
        match self.unfrozen() {
            Self::List(_) => {
                let mut items = entries(old.unwrap_or(EMPTY), 1).ok_or_else(malformed)?;
                let at = list_index(key)
                    .filter(|at| *at < items.len())
                    .ok_or_else(|| format!("the list has {} elements; there is none at this index", items.len()))?;
                match value {
                    Some(value) => items[at] = value,
                    None => drop(items.remove(at)),
                }
                Ok(Some(build(&items, 1)))
            }
            Self::Map(_) => match value {
                Some(value) => Ok(self.with(old.unwrap_or(EMPTY), &build(&[key, value], 2), false)),
                None => Ok(old.and_then(|old| self.without(old, &build(&[key], 1)))),
            },
            Self::Set(_) => Ok(old.and_then(|old| self.without(old, &build(&[key], 1)))),
            _ => {
                let mut found = components(old.unwrap_or_default(), parts(self).len()).ok_or_else(malformed)?;
                let number = <[u8; 2]>::try_from(key).map_or(usize::MAX, |number| u16::from_be_bytes(number).into());
                *found.get_mut(number).ok_or_else(malformed)? = value;
                Ok(found.iter().any(Option::is_some).then(|| build_components(&found)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(items: &[&[u8]]) -> Vec<u8> {
        build(items, 1)
    }

    #[test]
    fn list_elements_can_be_added_replaced_and_removed() {
        let ty = Type::List(Box::new(Type::TinyInt));
        let old = list(&[&[1], &[2], &[1]]);
        assert_eq!(ty.with(&old, &list(&[&[9]]), true), Some(list(&[&[9], &[1], &[2], &[1]])));
        assert_eq!(ty.without(&old, &list(&[&[1]])), Some(list(&[&[2]])));
        assert_eq!(ty.with_part(Some(&old), &[0, 0, 0, 1], Some(&[7])), Ok(Some(list(&[&[1], &[7], &[1]]))));
        assert_eq!(ty.with_part(Some(&old), &[0, 0, 0, 1], None), Ok(Some(list(&[&[1], &[1]]))));
        assert!(ty.with_part(Some(&old), &[0, 0, 0, 3], Some(&[7])).is_err());
        assert!(ty.with_part(None, &[0; 4], Some(&[7])).is_err());
        assert_eq!(element(&ty, &old, &[0, 0, 0, 1]), Some(&[2][..]));
        assert_eq!(element(&ty, &old, &[0xff; 4]), None);
    }

    #[test]
    fn the_later_map_entry_wins() {
        let ty = Type::Map(Box::new((Type::TinyInt, Type::TinyInt)));
        let old = build(&[&[2u8][..], &[20], &[1], &[10]], 2);
        let sorted = ty.canonical(&old).unwrap();
        assert_eq!(ty.with(&sorted, &build(&[&[2u8][..], &[21]], 2), false), Some(build(&[[1u8], [10], [2], [21]], 2)));
        assert_eq!(ty.with_part(Some(&sorted), &[2], None), Ok(Some(build(&[[1u8], [10]], 2))));
        assert_eq!(element(&ty, &sorted, &[2]), Some(&[20][..]));
        assert!(ty.contains(&sorted, &[20], false) && !ty.contains(&sorted, &[2], false));
        assert!(ty.contains(&sorted, &[2], true) && !ty.contains(&sorted, &[20], true));
    }
}
