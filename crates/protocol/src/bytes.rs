//! Shared byte strings: encoded once, copied by reference afterwards.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// Longest string stored inline. Most partition keys fit, so comparing them follows no pointer.
const SHORT_MAX: usize = 22;

/// An immutable byte string that is cheap to clone.
#[derive(Clone)]
pub struct Bytes(Form);

#[derive(Clone)]
enum Form {
    Short { len: u8, bytes: [u8; SHORT_MAX] },
    Shared(Arc<[u8]>),
}

impl Bytes {
    /// Copies `bytes` once.
    pub fn copy_of(bytes: &[u8]) -> Self {
        if bytes.len() > SHORT_MAX {
            return Self(Form::Shared(bytes.into()));
        }
        let mut short = [0; SHORT_MAX];
        short[..bytes.len()].copy_from_slice(bytes);
        Self(Form::Short { len: bytes.len() as u8, bytes: short })
    }

    /// Lets `fill` write `length` bytes in place, which saves the copy of a large value. Returns its result too.
    pub fn filled_by<T>(length: usize, fill: impl FnOnce(&mut [u8]) -> T) -> (Self, T) {
        let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, length).collect();
        let result = fill(Arc::make_mut(&mut bytes));
        (Self(Form::Shared(bytes)), result)
    }

    /// Replaces the contents, in place if the length is equal and no clone exists. Freeing a long-lived block would
    /// cost a cache miss when the allocator reuses it.
    pub fn overwrite(&mut self, new: &[u8]) {
        if let Form::Shared(old) = &mut self.0
            && old.len() == new.len()
            && let Some(old) = Arc::get_mut(old)
        {
            old.copy_from_slice(new);
        } else {
            *self = Self::copy_of(new);
        }
    }
}

impl Default for Bytes {
    fn default() -> Self {
        Self::copy_of(&[])
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self::copy_of(&bytes)
    }
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Short { len, bytes } => &bytes[..usize::from(*len)],
            Form::Shared(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Bytes {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Bytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            // Both are padded with zeros, and comparing a fixed size needs no call.
            (Form::Short { len, bytes }, Form::Short { len: other_len, bytes: others }) => {
                len == other_len && bytes == others
            }
            _ => **self == **other,
        }
    }
}

impl Eq for Bytes {}

impl PartialOrd for Bytes {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Bytes {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for Bytes {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 16;
        f.write_str("x")?;
        self.iter().take(SHOWN).try_for_each(|byte| write!(f, "{byte:02x}"))?;
        if self.len() > SHOWN { write!(f, "…{}", self.len()) } else { Ok(()) }
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = Bytes;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a byte string")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes::copy_of(bytes))
            }
        }
        deserializer.deserialize_bytes(Visitor)
    }
}

/// Opaque content with a kind and a version, given its meaning by the injected [`crate::Semantics`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Blob {
    /// The type of the content.
    pub kind: u8,
    /// The format version of that type.
    pub version: u8,
    /// The content.
    pub bytes: Bytes,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overwrite_reuses_a_block_but_leaves_clones_unchanged() {
        let mut bytes = Bytes::copy_of(&[1; 40]);
        let block = bytes.as_ptr();
        bytes.overwrite(&[2; 40]);
        assert_eq!((bytes.as_ptr(), &*bytes), (block, &[2; 40][..]));
        let clone = bytes.clone();
        for new in [&[3; 40][..], &[4; 41], &[5; 2]] {
            bytes.overwrite(new);
            assert_eq!((&*bytes, &*clone), (new, &[2; 40][..]));
        }
    }
}
