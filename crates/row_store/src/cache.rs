//! The row cache: partitions within a memory limit, evicted in second-chance order.

use crate::buffer::PARTITION_OVERHEAD;
use crate::cached_partition::CachedPartition;
use protocol::{Hlc, Key, KeyMap, Prefetch, invariant, paranoid};
use std::collections::VecDeque;

/// One partition may use the capacity divided by this. A larger one is emptied.
const PARTITION_SHARE: usize = 4;

#[derive(Clone, Debug, Default)]
struct Cached {
    partition: CachedPartition,
    was_read: bool,
}

impl Prefetch for Cached {
    fn touch(&self) -> usize {
        self.partition.touch() ^ usize::from(self.was_read)
    }

    fn touch_heap(&self) -> usize {
        self.partition.touch_heap()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Cache {
    partitions: KeyMap<Cached>,
    /// Every cached key once, the next candidate for eviction first.
    queue: VecDeque<Key>,
    memory: usize,
    capacity: usize,
}

impl Cache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { partitions: KeyMap::default(), queue: VecDeque::new(), memory: 0, capacity }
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
        self.capacity / PARTITION_SHARE
    }

    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k Key>) {
        protocol::prefetch(&self.partitions, keys);
    }

    pub(crate) fn read(&mut self, key: &Key, horizon: Hlc) -> Option<&CachedPartition> {
        let cached = self.partitions.get_mut(key)?;
        if cached.partition.is_due(horizon) {
            self.memory -= std::mem::take(&mut cached.partition).memory();
        }
        cached.was_read = true;
        cached.partition.unread_edits = 0;
        Some(&cached.partition)
    }

    /// Makes sure that `key` has a partition, which may be empty, for [`Self::update`] to change.
    pub(crate) fn admit(&mut self, key: &Key) {
        if !self.partitions.contains_key(key) {
            self.partitions.insert(key.clone(), Cached::default());
            self.queue.push_back(key.clone());
            self.memory += overhead(key);
        }
    }

    /// Changes the partition of `key` if it is cached, then evicts down to the capacity.
    pub(crate) fn update<T>(&mut self, key: &Key, change: impl FnOnce(&mut CachedPartition) -> T) -> Option<T> {
        let partition_max = self.partition_max();
        let partition = &mut self.partitions.get_mut(key)?.partition;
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
        self.queue.retain(&keeps);
        for (key, cached) in self.partitions.extract_if(.., |key, _| !keeps(key)) {
            self.memory -= overhead(&key) + cached.partition.memory();
        }
        let sizes = self.partitions.iter().map(|(key, cached)| overhead(key) + cached.partition.memory());
        paranoid!(self.memory == sizes.sum::<usize>(), "the cache accounts for exactly its partitions");
    }

    fn evict(&mut self) {
        while self.memory > self.capacity
            && let Some(key) = self.queue.pop_front()
        {
            if self.partitions.get_mut(&key).is_some_and(|cached| std::mem::take(&mut cached.was_read)) {
                self.queue.push_back(key);
            } else if let Some(cached) = self.partitions.swap_remove(&key) {
                self.memory -= overhead(&key) + cached.partition.memory();
            }
        }
        invariant!(self.queue.len() == self.partitions.len(), "each cached partition is queued for eviction once");
        invariant!(self.memory <= self.capacity, "eviction can free all memory that the cache accounts for");
    }
}

fn overhead(key: &Key) -> usize {
    PARTITION_OVERHEAD + key.partition.len()
}
