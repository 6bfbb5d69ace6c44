//! Dependencies: which conflicting transactions must come first.

mod wire;

use crate::key::Key;
use crate::timestamp::TxnId;
use crate::{invariant, paranoid};
use smallvec::SmallVec;
use std::fmt;
use std::sync::Arc;

/// One dependency of a transaction at one key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dep {
    /// The transaction to wait for.
    pub id: TxnId,
    /// The dependency is awaited at execution, but recovery must not count it as proof that the dependent transaction
    /// witnessed it.
    pub unstable: bool,
}

impl fmt::Debug for Dep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.id, if self.unstable { "?" } else { "" })
    }
}

/// The dependencies at one key.
///
/// Sorted by id, each id once. Cheap to clone.
#[derive(Clone, Default)]
pub struct DepSet(DepStorage);

/// The usual case of one dependency, the key's last write, is stored inline.
#[derive(Clone, Default)]
enum DepStorage {
    #[default]
    None,
    One(Dep),
    Many(Arc<[Dep]>),
}

impl PartialEq for DepSet {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for DepSet {}

impl fmt::Debug for DepSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl DepSet {
    /// A set from entries in any order; where an id comes twice, stable wins.
    pub fn from_entries(mut entries: Vec<Dep>) -> Self {
        entries.sort_unstable();
        entries.dedup_by_key(|dep| dep.id);
        Self::from_sorted(&entries)
    }

    pub(crate) fn from_sorted(entries: &[Dep]) -> Self {
        paranoid!(entries.is_sorted_by(|one, next| one.id < next.id), "deps are sorted by id, each id once");
        Self(match entries {
            [] => DepStorage::None,
            [one] => DepStorage::One(*one),
            many => DepStorage::Many(many.into()),
        })
    }

    /// A set of stable ids, given sorted and unique.
    pub fn stable(ids: impl IntoIterator<Item = TxnId>) -> Self {
        let entries: SmallVec<Dep, 8> = ids.into_iter().map(|id| Dep { id, unstable: false }).collect();
        Self::from_sorted(&entries)
    }

    /// The entries, sorted by id.
    pub fn as_slice(&self) -> &[Dep] {
        match &self.0 {
            DepStorage::None => &[],
            DepStorage::One(dep) => std::slice::from_ref(dep),
            DepStorage::Many(deps) => deps,
        }
    }

    /// The entries, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = Dep> + '_ {
        self.as_slice().iter().copied()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        matches!(self.0, DepStorage::None)
    }

    /// The entry of `id`.
    pub fn get(&self, id: TxnId) -> Option<Dep> {
        let entries = self.as_slice();
        entries.binary_search_by_key(&id, |dep| dep.id).ok().map(|at| entries[at])
    }

    /// Whether the set contains `id`, stable or not.
    pub fn contains(&self, id: TxnId) -> bool {
        self.get(id).is_some()
    }

    /// Whether the set contains `id` as a stable dependency.
    pub fn contains_stable(&self, id: TxnId) -> bool {
        self.get(id).is_some_and(|dep| !dep.unstable)
    }

    /// The union. An id is stable if it is stable on either side. Associative, commutative and idempotent.
    pub fn union(&self, other: &Self) -> Self {
        if other.is_empty() || self == other {
            return self.clone();
        }
        if self.is_empty() {
            return other.clone();
        }
        let mut mine = self.as_slice();
        let mut theirs = other.as_slice();
        let mut merged: SmallVec<Dep, 8> = SmallVec::with_capacity(mine.len() + theirs.len());
        while let (Some(a), Some(b)) = (mine.first(), theirs.first()) {
            if a.id <= b.id {
                merged.push(Dep { id: a.id, unstable: a.unstable && (a.id != b.id || b.unstable) });
                mine = &mine[1..];
            } else {
                merged.push(*b);
            }
            if b.id <= a.id {
                theirs = &theirs[1..];
            }
        }
        merged.extend_from_slice_copy(mine);
        merged.extend_from_slice_copy(theirs);
        let union = Self::from_sorted(&merged);
        paranoid!(
            self.iter()
                .chain(other.iter())
                .all(|dep| union.get(dep.id).is_some_and(|kept| dep.unstable || !kept.unstable)),
            "a union keeps every dependency, and a stable one stays stable"
        );
        union
    }

    /// The entries whose ids are not in `other`.
    pub fn without(&self, other: &Self) -> Self {
        if self.is_empty() || other.is_empty() {
            return self.clone();
        }
        let rest: SmallVec<Dep, 8> = self.iter().filter(|dep| !other.contains(dep.id)).collect();
        Self::from_sorted(&rest)
    }

    /// A copy in which the ids selected by `mark` are unstable.
    pub fn mark_unstable(&self, mark: impl Fn(TxnId) -> bool) -> Self {
        let marked = self.iter().map(|dep| Dep { unstable: dep.unstable || mark(dep.id), ..dep });
        Self::from_sorted(&marked.collect::<SmallVec<Dep, 8>>())
    }
}

/// The dependencies of a transaction on some of its keys: one set per key, sorted by key. Cheap to clone.
///
/// A key with an empty set is *covered* and has no dependencies. The dependencies of an absent key are unknown.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Deps(Option<Arc<Sets>>);

/// Most transactions touch one key or two.
type Sets = SmallVec<(Key, DepSet), 2>;

impl fmt::Debug for Deps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.sets()).finish()
    }
}

impl Deps {
    /// No key covered.
    pub const NONE: Self = Self(None);

    /// From one set per key, in any order, each key once.
    pub fn from_sets(sets: impl IntoIterator<Item = (Key, DepSet)>) -> Self {
        let mut sets: Sets = sets.into_iter().collect();
        if !sets.is_sorted_by(|one, next| one.0 < next.0) {
            sets.sort_by(|one, next| one.0.cmp(&next.0));
        }
        Self::from_sorted(sets)
    }

    pub(crate) fn from_sorted(sets: Sets) -> Self {
        paranoid!(sets.is_sorted_by(|one, next| one.0 < next.0), "deps are sorted by key, each key once");
        Self((!sets.is_empty()).then(|| Arc::new(sets)))
    }

    /// The sets by key.
    pub fn sets(&self) -> &[(Key, DepSet)] {
        self.0.as_deref().map_or(&[], SmallVec::as_slice)
    }

    /// Whether no key is covered.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The set at `key`; `None` if the key is not covered.
    pub fn at(&self, key: &Key) -> Option<&DepSet> {
        let sets = self.sets();
        sets.binary_search_by(|(k, _)| k.cmp(key)).ok().map(|index| &sets[index].1)
    }

    /// Whether every key of `keys` is covered.
    pub fn covers<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> bool {
        let mut at = self.cursor();
        keys.into_iter().all(|key| at(key).is_some())
    }

    /// Like [`Self::at`], but in constant time for the key that follows the last one found.
    pub fn cursor<'d>(&'d self) -> impl FnMut(&Key) -> Option<&'d DepSet> {
        let sets = self.sets();
        let mut next = 0;
        move |key| {
            if sets.get(next).is_none_or(|(other, _)| other != key) {
                next = sets.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
            }
            next += 1;
            Some(&sets[next - 1].1)
        }
    }

    /// All ids at all keys, in key order, with repeats.
    pub fn ids(&self) -> impl Iterator<Item = TxnId> + '_ {
        self.sets().iter().flat_map(|(_, set)| set.iter().map(|dep| dep.id))
    }

    /// The highest id at any key.
    pub fn max_id(&self) -> Option<TxnId> {
        self.sets().iter().filter_map(|(_, set)| set.as_slice().last()).map(|dep| dep.id).max()
    }

    /// The union per key. It covers every key that either side covers. Associative, commutative and idempotent.
    pub fn union(self, other: &Self) -> Self {
        if other.is_empty() || self == *other {
            return self;
        }
        if self.is_empty() {
            return other.clone();
        }
        let mut merged = Sets::new();
        let mut theirs = other.sets().iter().peekable();
        for (key, set) in self.sets() {
            while let Some(entry) = theirs.next_if(|(k, _)| k < key) {
                merged.push(entry.clone());
            }
            let both = theirs.next_if(|(k, _)| k == key).map(|(_, other)| set.union(other));
            merged.push((key.clone(), both.unwrap_or_else(|| set.clone())));
        }
        merged.extend(theirs.cloned());
        invariant!(merged.len() >= self.sets().len().max(other.sets().len()), "a union covers the keys of both sides");
        Self::from_sorted(merged)
    }

    /// The dependencies on the keys that `keep` accepts.
    pub fn slice(&self, keep: impl Fn(&Key) -> bool) -> Self {
        if self.sets().iter().all(|(key, _)| keep(key)) {
            return self.clone();
        }
        Self::from_sorted(self.sets().iter().filter(|(key, _)| keep(key)).cloned().collect())
    }

    /// The set difference per key. Covered keys stay covered.
    pub fn without(&self, other: &Self) -> Self {
        let empty = DepSet::default();
        self.map(|key, set| set.without(other.at(key).unwrap_or(&empty)))
    }

    /// A copy in which the ids below `bound` are unstable.
    pub fn mark_unstable_below(&self, bound: TxnId) -> Self {
        self.mark_unstable(|_, id| id < bound)
    }

    /// A copy in which the ids selected by `mark` are unstable.
    pub fn mark_unstable(&self, mark: impl Fn(&Key, TxnId) -> bool) -> Self {
        self.map(|key, set| set.mark_unstable(|id| mark(key, id)))
    }

    fn map(&self, change: impl Fn(&Key, &DepSet) -> DepSet) -> Self {
        Self::from_sorted(self.sets().iter().map(|(key, set)| (key.clone(), change(key, set))).collect())
    }

    /// Puts `set` at `key`, replacing what was there.
    pub fn set(&mut self, key: &Key, set: DepSet) {
        let sets = Arc::make_mut(self.0.get_or_insert_default());
        match sets.binary_search_by(|(k, _)| k.cmp(key)) {
            Ok(index) => sets[index].1 = set,
            Err(index) => sets.insert(index, (key.clone(), set)),
        }
    }
}
