//! The row cache: partitions within a memory limit, evicted by the CLOCK algorithm.

use crate::cached_partition::CachedPartition;
use protocol::{Hlc, Key, KeyMap, invariant, paranoid};

/// One partition may use the capacity divided by this, up to [`PARTITION_MAX`]. A larger one is emptied.
const PARTITION_SHARE: usize = 4;
const PARTITION_MAX: usize = 1 << 30;

/// Estimated memory of a partition in the map, besides its key's bytes and its first entry.
const PARTITION_OVERHEAD: usize = 104;

#[derive(Clone, Debug)]
pub(crate) struct Cache {
    partitions: KeyMap<CachedPartition>,
    /// The position in `partitions` of the next candidate for eviction.
    hand: usize,
    memory: usize,
    capacity: usize,
}

impl Cache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { partitions: KeyMap::default(), hand: 0, memory: 0, capacity }
    }

    /// Estimated memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// The most memory that one partition may use, in bytes.
    pub(crate) fn partition_max(&self) -> usize {
        (self.capacity / PARTITION_SHARE).min(PARTITION_MAX)
    }

    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k Key>) {
        protocol::prefetch(&self.partitions, keys);
    }

    pub(crate) fn read(&mut self, key: &Key, horizon: Hlc) -> Option<&CachedPartition> {
        let cached = self.partitions.get_mut(key)?;
        if cached.is_due(horizon) {
            self.memory -= std::mem::take(cached).memory();
        }
        cached.was_read = true;
        cached.unread_edits = 0;
        Some(cached)
    }

    /// Makes sure that `key` has a partition, which may be empty, for [`Self::update`] to change.
    pub(crate) fn admit(&mut self, key: &Key) {
        if !self.partitions.contains_key(key) {
            self.partitions.insert(key.clone(), CachedPartition::default());
            self.memory += overhead(key);
        }
    }

    /// Changes the partition of `key` if it is cached, then evicts down to the capacity.
    pub(crate) fn update<T>(&mut self, key: &Key, change: impl FnOnce(&mut CachedPartition) -> T) -> Option<T> {
        let partition_max = self.partition_max();
        let partition = self.partitions.get_mut(key)?;
        self.memory -= partition.memory();
        let result = change(partition);
        if partition.memory() > partition_max {
            *partition = CachedPartition::default();
        }
        self.memory += partition.memory();
        self.evict();
        Some(result)
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(&Key) -> bool) {
        for (key, cached) in self.partitions.extract_if(.., |key, _| !keeps(key)) {
            self.memory -= overhead(&key) + cached.memory();
        }
        let sizes = self.partitions.iter().map(|(key, cached)| overhead(key) + cached.memory());
        paranoid!(self.memory == sizes.sum::<usize>(), "the cache accounts for exactly its partitions");
    }

    fn evict(&mut self) {
        while self.memory > self.capacity && !self.partitions.is_empty() {
            let at = if self.hand < self.partitions.len() { self.hand } else { 0 };
            // A removal moves the newest partition to this position, so the hand passes that too.
            self.hand = at + 1;
            if !std::mem::take(&mut self.partitions[at].was_read)
                && let Some((key, cached)) = self.partitions.swap_remove_index(at)
            {
                self.memory -= overhead(&key) + cached.memory();
            }
        }
        invariant!(self.memory <= self.capacity, "eviction can free all memory that the cache accounts for");
    }
}

fn overhead(key: &Key) -> usize {
    PARTITION_OVERHEAD + key.partition.len()
}
