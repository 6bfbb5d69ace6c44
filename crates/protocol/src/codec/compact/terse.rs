//! What version 4 leaves out of version 3.
//!
//! ```text
//! body     0 | blob
//!          n | version 1 | bytes    a bundle on the first n known keys, without its list of them
//! values   list of (key | n 1 | bytes), where a value begins with the first n bytes of the previous one
//! ```
//!
//! The ids in a list have the form of dependencies. In a delta, they and the times are relative to the id of the
//! record. PreAccept and its reply end with the fields of early reads.

use super::{Decoder, Field, Writer};
use crate::bundle::{self, KEY_BYTES};
use crate::{Blob, Bytes, Key};

/// Only values up to this size share a prefix. That bounds the memory to which a message can expand.
const SHARING_VALUE_MAX: usize = 64;

const VALUE_BYTES_MIN: usize = 3;

/// If `body` is a bundle on the first of `keys`, returns their number and the bytes after its list of them.
fn without_keys<'b>(body: &'b Blob, keys: &[&Key]) -> Option<(u8, &'b [u8])> {
    let (&count, mut rest) = body.bytes.split_first()?;
    if body.kind != bundle::KIND || count == 0 {
        return None;
    }
    for key in keys.get(..usize::from(count))? {
        rest = rest.strip_prefix(&bundle::name_of(key)[..])?;
    }
    Some((count, rest))
}

pub(super) fn put_body<'a>(body: &'a Blob, to: &mut Writer<'a>) -> Option<()> {
    if to.is_terse {
        if let Some((count, rest)) = without_keys(body, &to.keys) {
            to.raw([count, body.version])?;
            return to.bytes(rest);
        }
        to.raw([0])?;
    }
    body.put(to)
}

pub(super) fn take_body(from: &mut Decoder<'_>) -> Option<Blob> {
    let count = if from.is_terse { u8::take(from)? } else { 0 };
    if count == 0 {
        return Blob::take(from);
    }
    let version = u8::take(from)?;
    let rest = from.bytes()?;
    let keys = from.keys.get(..usize::from(count))?;
    let (bytes, ()) = Bytes::filled_by(1 + keys.len() * KEY_BYTES + rest.len(), |bytes| {
        bytes[0] = count;
        let (names, members) = bytes[1..].split_at_mut(keys.len() * KEY_BYTES);
        for (name, key) in names.as_chunks_mut::<KEY_BYTES>().0.iter_mut().zip(keys) {
            name.copy_from_slice(&bundle::name_of(key));
        }
        members.copy_from_slice(rest);
    });
    Some(Blob { kind: bundle::KIND, version, bytes })
}

pub(super) fn put_values<'a>(values: &'a [(Key, Bytes)], to: &mut Writer<'a>) -> Option<()> {
    if !to.is_terse {
        return to.list(values);
    }
    to.count(values.len())?;
    let mut previous: &[u8] = &[];
    for (key, value) in values {
        let shared = if value.len() <= SHARING_VALUE_MAX { common_prefix(previous, value) } else { 0 };
        key.put(to)?;
        to.raw([shared as u8])?;
        to.bytes(&value[shared..])?;
        previous = &value[..];
    }
    Some(())
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(a, b)| a == b).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(a, b)| a == b).count()
}

pub(super) fn take_values(from: &mut Decoder<'_>) -> Option<Vec<(Key, Bytes)>> {
    if !from.is_terse {
        return Field::take(from);
    }
    let count = from.count(VALUE_BYTES_MIN)?;
    let mut values: Vec<(Key, Bytes)> = Vec::with_capacity(count);
    let mut buffer = [0u8; SHARING_VALUE_MAX];
    for _ in 0..count {
        let key = Key::take(from)?;
        let shared = usize::from(u8::take(from)?);
        let rest = from.bytes()?;
        let value = if shared == 0 {
            Bytes::copy_of(rest)
        } else {
            let whole = buffer.get_mut(..shared + rest.len())?;
            whole[..shared].copy_from_slice(values.last()?.1.get(..shared)?);
            whole[shared..].copy_from_slice(rest);
            Bytes::copy_of(whole)
        };
        values.push((key, value));
    }
    Some(values)
}

/// Writes a field that the earlier versions lack. Those fail unless it has its default.
pub(super) fn put_added<'a, T: Field + Default + PartialEq>(value: &'a T, to: &mut Writer<'a>) -> Option<()> {
    if to.is_terse { value.put(to) } else { (*value == T::default()).then_some(()) }
}

pub(super) fn take_added<T: Field + Default>(from: &mut Decoder<'_>) -> Option<T> {
    if from.is_terse { T::take(from) } else { Some(T::default()) }
}
