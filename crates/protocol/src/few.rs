//! Serde support for `SmallVec`, used as `#[serde(with = "few")]`.

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use std::fmt;
use std::marker::PhantomData;

pub(crate) fn serialize<S: Serializer, T: Serialize, const N: usize>(
    few: &SmallVec<T, N>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(few)
}

/// Ignores the declared length when allocating, so a forged length cannot exhaust memory.
pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: Deserialize<'de>, const N: usize>(
    from: D,
) -> Result<SmallVec<T, N>, D::Error> {
    from.deserialize_seq(Few(PhantomData))
}

struct Few<T, const N: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for Few<T, N> {
    type Value = SmallVec<T, N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Self::Value, A::Error> {
        let mut few = SmallVec::new();
        while let Some(item) = from.next_element()? {
            few.push(item);
        }
        Ok(few)
    }
}
