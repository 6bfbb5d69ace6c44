//! An ordered map of one partition's entries that is compact while small, and cheap to clone at any size.
//!
//! Wide partitions in memory are `imbl` maps. A read on another thread needs a snapshot, and cloning one takes constant
//! time.

use imbl::OrdMap;
use protocol::{Bytes, Prefetch};
use smallvec::SmallVec;
use std::ops::Bound;

/// The most entries that are kept in a vector.
const FEW_MAX: usize = 16;

pub(crate) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The first `INLINE` entries need no allocation, which saves a cache miss for each access to a partition of one row.
#[derive(Clone, Debug)]
pub(crate) enum EntryMap<V, const INLINE: usize> {
    /// Sorted by name.
    Few(SmallVec<(Bytes, V), INLINE>),
    Many(OrdMap<Bytes, V>),
}

impl<V, const INLINE: usize> Default for EntryMap<V, INLINE> {
    fn default() -> Self {
        Self::Few(SmallVec::new())
    }
}

/// The entries that [`Prefetch::touch_heap`] reads.
const PREFETCHED_MAX: usize = 4;

impl<V: Prefetch, const INLINE: usize> Prefetch for EntryMap<V, INLINE> {
    fn touch(&self) -> usize {
        if let Self::Few(entries) = self { entries.capacity() } else { 0 }
    }

    fn touch_heap(&self) -> usize {
        let Self::Few(entries) = self else { return 0 };
        entries.iter().take(PREFETCHED_MAX).fold(0, |sum, (_, value)| sum ^ value.touch_heap())
    }
}

fn search<V>(entries: &[(Bytes, V)], name: &[u8]) -> Result<usize, usize> {
    entries.binary_search_by(|(known, _)| (**known).cmp(name))
}

impl<V: Clone, const INLINE: usize> EntryMap<V, INLINE> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Few(entries) => entries.len(),
            Self::Many(entries) => entries.len(),
        }
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        match self {
            Self::Few(entries) => search(entries, name).ok().map(|at| &entries[at].1),
            Self::Many(entries) => entries.get(name),
        }
    }

    pub(crate) fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        match self {
            Self::Few(entries) => search(entries, name).ok().map(|at| &mut entries[at].1),
            Self::Many(entries) => entries.get_mut(name),
        }
    }

    /// The entry with the greatest name at or below `name`.
    pub(crate) fn floor(&self, name: &[u8]) -> Option<(&Bytes, &V)> {
        match self {
            Self::Few(entries) => {
                let at = search(entries, name).map_or_else(|above| above.checked_sub(1), Some)?;
                Some((&entries[at].0, &entries[at].1))
            }
            Self::Many(entries) => entries.get_prev(name),
        }
    }

    /// Returns the value that was replaced.
    pub(crate) fn insert(&mut self, name: Bytes, value: V) -> Option<V> {
        let entries = match self {
            Self::Few(entries) => entries,
            Self::Many(entries) => return entries.insert(name, value),
        };
        match search(entries, &name) {
            Ok(at) => return Some(std::mem::replace(&mut entries[at].1, value)),
            Err(at) => {
                entries.reserve_exact(1);
                entries.insert(at, (name, value));
            }
        }
        if entries.len() > FEW_MAX {
            *self = Self::Many(std::mem::take(entries).into_iter().collect());
        }
        None
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<V> {
        match self {
            Self::Few(entries) => search(entries, name).ok().map(|at| entries.remove(at).1),
            Self::Many(entries) => entries.remove(name),
        }
    }

    /// The entries within `bounds`, in ascending or descending order. The lower bound must not exceed the upper.
    pub(crate) fn range<'a>(
        &'a self,
        bounds: Bounds<'_>,
        backwards: bool,
    ) -> impl Iterator<Item = (&'a Bytes, &'a V)> + use<'a, V, INLINE> {
        let mut few = [].iter();
        let mut many = None;
        match self {
            Self::Few(entries) => {
                let below = |name: &[u8]| entries.partition_point(|(known, _)| **known < *name);
                let through = |name: &[u8]| entries.partition_point(|(known, _)| **known <= *name);
                let start = match bounds.0 {
                    Bound::Included(name) => below(name),
                    Bound::Excluded(name) => through(name),
                    Bound::Unbounded => 0,
                };
                let end = match bounds.1 {
                    Bound::Included(name) => through(name),
                    Bound::Excluded(name) => below(name),
                    Bound::Unbounded => entries.len(),
                };
                few = entries[start..end].iter();
            }
            Self::Many(entries) => many = Some(entries.range::<_, [u8]>(bounds)),
        }
        std::iter::from_fn(move || match (&mut many, backwards) {
            (Some(many), false) => many.next(),
            (Some(many), true) => many.next_back(),
            (None, false) => few.next().map(|(name, value)| (name, value)),
            (None, true) => few.next_back().map(|(name, value)| (name, value)),
        })
    }
}
