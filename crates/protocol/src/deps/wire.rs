//! Serialization of dependencies, without an intermediate copy.

use super::{Dep, DepSet, Deps, Sets};
use crate::paranoid;
use crate::timestamp::{TIMESTAMP_BYTES, Timestamp, TxnId};
use serde::de::{DeserializeSeed, Error as _, IgnoredAny, SeqAccess, Visitor};
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use std::fmt;

/// The form on wire and disk: sorted keys, sorted unique ids, index lists whose entries carry the UNSTABLE mark in their lowest bit.
struct Encoded;

struct Keys<'a>(&'a Deps);

impl Serialize for Keys<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.sets().iter().map(|(key, _)| key))
    }
}

struct Lists<'a>(&'a Deps, &'a [TxnId]);

impl Serialize for Lists<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.sets().iter().map(|(_, set)| PackedSet(set, self.1)))
    }
}

struct PackedSet<'a>(&'a DepSet, &'a [TxnId]);

impl Serialize for PackedSet<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entry = |dep: &Dep| {
            let index = self.1.binary_search(&dep.id).expect("every id was collected") as u32;
            index << 1 | u32::from(dep.unstable)
        };
        serializer.collect_seq(self.0.as_slice().iter().map(entry))
    }
}

impl Deps {
    /// Every id once, sorted.
    fn sorted_ids(&self) -> SmallVec<TxnId, 8> {
        let mut ids: SmallVec<TxnId, 8> = self.ids().collect();
        if self.sets().len() > 1 {
            ids.sort_unstable();
            ids.dedup();
        }
        ids
    }
}

impl Serialize for Deps {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ids = self.sorted_ids();
        paranoid!(ids.is_sorted_by(|one, next| one < next), "the decoder accepts only sorted, unique ids");
        let mut bytes: SmallVec<u8, { 8 * TIMESTAMP_BYTES }> = SmallVec::new();
        for id in &ids {
            bytes.extend_from_slice_copy(&id.to_bytes());
        }
        let mut encoded = serializer.serialize_struct("Encoded", 3)?;
        encoded.serialize_field("keys", &Keys(self))?;
        encoded.serialize_field("ids", serde_bytes::Bytes::new(&bytes))?;
        encoded.serialize_field("lists", &Lists(self, &ids))?;
        encoded.end()
    }
}

impl<'de> Deserialize<'de> for Deps {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, Encoded)
    }
}

impl<'de> Visitor<'de> for Encoded {
    type Value = Deps;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("dependencies: keys, ids and a list for each key")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Deps, A::Error> {
        let mut sets = Sets::new();
        let missing = || A::Error::custom("deps: keys, ids or lists are missing");
        from.next_element_seed(KeysInto(&mut sets))?.ok_or_else(missing)?;
        let ids: &serde_bytes::Bytes = from.next_element()?.ok_or_else(missing)?;
        let ids = decode_ids(ids).map_err(A::Error::custom)?;
        from.next_element_seed(ListsInto(&mut sets, &ids))?.ok_or_else(missing)?;
        Ok(Deps::from_sorted(sets))
    }
}

/// Decodes the keys and appends each with an empty dependency set.
struct KeysInto<'a>(&'a mut Sets);

impl<'de> DeserializeSeed<'de> for KeysInto<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for KeysInto<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sorted keys")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        while let Some(key) = from.next_element()? {
            if self.0.last().is_some_and(|(last, _)| *last >= key) {
                return Err(A::Error::custom("deps: keys not sorted"));
            }
            self.0.push((key, DepSet::default()));
        }
        Ok(())
    }
}

/// Decodes one index list per key into that key's dependency set.
struct ListsInto<'a>(&'a mut Sets, &'a [TxnId]);

impl<'de> DeserializeSeed<'de> for ListsInto<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for ListsInto<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list for each key")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        for (_, set) in self.0.iter_mut() {
            let set_of = from.next_element_seed(SetOf(self.1))?;
            *set = set_of.ok_or_else(|| A::Error::custom("deps: fewer lists than keys"))?;
        }
        match from.next_element::<IgnoredAny>()? {
            Some(_) => Err(A::Error::custom("deps: more lists than keys")),
            None => Ok(()),
        }
    }
}

/// Decodes a list of indexes into these ids as a dependency set.
struct SetOf<'a>(&'a [TxnId]);

impl<'de> DeserializeSeed<'de> for SetOf<'_> {
    type Value = DepSet;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<DepSet, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for SetOf<'_> {
    type Value = DepSet;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sorted positions, each with its mark")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<DepSet, A::Error> {
        let mut entries: SmallVec<Dep, 6> = SmallVec::new();
        while let Some(packed) = from.next_element::<u32>()? {
            let id =
                *self.0.get(packed as usize >> 1).ok_or_else(|| A::Error::custom("deps: id index out of range"))?;
            if entries.last().is_some_and(|last| last.id >= id) {
                return Err(A::Error::custom("deps: a list is not sorted"));
            }
            entries.push(Dep { id, unstable: packed & 1 == 1 });
        }
        Ok(DepSet::from_sorted(&entries))
    }
}

fn decode_ids(bytes: &[u8]) -> Result<SmallVec<TxnId, 8>, &'static str> {
    let (chunks, rest) = bytes.as_chunks::<TIMESTAMP_BYTES>();
    if !rest.is_empty() {
        return Err("deps: length of the ids is not a multiple of 20");
    }
    let id = |chunk: &[u8; TIMESTAMP_BYTES]| TxnId::from_timestamp(Timestamp::from_bytes(chunk).ok()?);
    let ids: SmallVec<TxnId, 8> = chunks.iter().map(id).collect::<Option<_>>().ok_or("deps: invalid transaction id")?;
    if ids.is_sorted_by(|one, next| one < next) { Ok(ids) } else { Err("deps: ids not sorted and unique") }
}
