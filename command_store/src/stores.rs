//! Assigns tokens to a node's command stores. Each store owns one token slice across all replication groups.

use protocol::{Key, RoutingKey, StoreId, Token};
use smallvec::SmallVec;
use std::ops::RangeInclusive;

/// An even division of the token ring among a node's stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slices {
    count: u16,
}

impl Slices {
    /// Divides the ring among `count` stores, or one if `count` is zero.
    pub fn new(count: u16) -> Self {
        Self { count: count.max(1) }
    }

    /// Number of stores.
    pub fn count(&self) -> u16 {
        self.count
    }

    /// The store that owns `routing`.
    pub fn store_of(&self, routing: RoutingKey) -> StoreId {
        let offset = (routing.token.0 as u64) ^ (1 << 63);
        StoreId(((u128::from(offset) * u128::from(self.count)) >> 64) as u16)
    }

    /// The tokens that `store` owns.
    pub fn tokens_of(&self, store: StoreId) -> RangeInclusive<Token> {
        let start = |store: u128| (store << 64).div_ceil(self.count.into());
        let token = |offset: u128| Token((offset as u64 ^ (1 << 63)) as i64);
        token(start(store.0.into()))..=token(start(u128::from(store.0) + 1) - 1)
    }

    /// A run of the sorted `keys` that has all those of `store`. It has others too only if the keys are few, or in
    /// several replication groups.
    #[inline]
    pub(crate) fn narrow<'k>(&self, store: StoreId, keys: &'k [Key]) -> &'k [Key] {
        match keys {
            [first, _, .., last] if self.count > 1 && first.routing.group == last.routing.group => {
                let rest = &keys[keys.partition_point(|key| self.store_of(key.routing) < store)..];
                &rest[..rest.partition_point(|key| self.store_of(key.routing) == store)]
            }
            _ => keys,
        }
    }

    /// The stores that own any of `keys`, ascending.
    pub fn stores_of<'k>(&self, keys: impl IntoIterator<Item = &'k Key>) -> SmallVec<StoreId, 4> {
        let mut stores: SmallVec<StoreId, 4> = keys.into_iter().map(|key| self.store_of(key.routing)).collect();
        stores.sort_unstable();
        stores.dedup();
        stores
    }

    /// The one of `workers` that runs `store`. The first has token 0, which is that of the schema, the roles and the
    /// metadata.
    pub fn worker_of(&self, store: StoreId, workers: usize) -> usize {
        let first = self.store_of(RoutingKey { group: 0, token: Token(0) });
        usize::from((store.0 + self.count - first.0) % self.count) % workers
    }

    /// The one of `workers` that coordinates a transaction on `keys`: that of its first key, so that the transactions
    /// of a busy key meet in one admission queue.
    pub fn home_of(&self, keys: &[Key], workers: usize) -> usize {
        let Some(key) = keys.first() else { return 0 };
        if usize::from(self.count) < workers {
            // Some workers have no store, and should still coordinate their share.
            key.routing.token.0.cast_unsigned() as usize % workers
        } else {
            self.worker_of(self.store_of(key.routing), workers)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_the_ring_in_order() {
        let slices = Slices::new(2);
        let at = |token| slices.store_of(RoutingKey { group: 3, token: Token(token) });
        assert_eq!([at(i64::MIN), at(-1), at(0), at(i64::MAX)], [StoreId(0), StoreId(0), StoreId(1), StoreId(1)]);
    }

    #[test]
    fn narrowing_keeps_all_keys_of_a_store() {
        let slices = Slices::new(8);
        for groups in [1, 2] {
            let mut keys = Vec::from_iter((0..20u8).map(|nth| Key::new(nth % groups, protocol::TableId(1), &[nth])));
            keys.sort();
            for store in (0..8).map(StoreId) {
                let own = |keys: &[Key]| keys.iter().filter(|key| slices.store_of(key.routing) == store).count();
                let narrowed = slices.narrow(store, &keys);
                assert_eq!(own(narrowed), own(&keys));
                assert!(groups > 1 || narrowed.len() == own(&keys));
            }
        }
    }

    /// Journal records carry a store number and rows do not, so the mapping is part of the on-disk format.
    #[test]
    fn token_to_store_mapping_is_pinned() {
        let store = |token| Slices::new(4).store_of(RoutingKey { group: 3, token: Token(token) }).0;
        let quarter = 1 << 62;
        let tokens = [i64::MIN, -quarter - 1, -quarter, -1, 0, quarter - 1, quarter, i64::MAX];
        assert_eq!(tokens.map(store), [0, 0, 1, 1, 2, 2, 3, 3]);
    }

    #[test]
    fn token_ranges_of_the_stores_tile_the_ring() {
        for slices in (1..=7).map(Slices::new) {
            let mut next = i64::MIN;
            for store in (0..slices.count()).map(StoreId) {
                let (first, last) = slices.tokens_of(store).into_inner();
                assert_eq!([first, last].map(|token| slices.store_of(RoutingKey { group: 3, token })), [store; 2]);
                assert_eq!(std::mem::replace(&mut next, last.0.wrapping_add(1)), first.0);
            }
            assert_eq!(next, i64::MIN);
        }
    }
}
