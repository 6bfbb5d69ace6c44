//! Remembers the keys that distant coordinators write at the same time as this one.
//!
//! Replicas would see those transactions in different orders, and few would take the fast path. A transaction on such a
//! key therefore asks them to vote in the order of the ids, and shares no bundle with transactions on other keys.

use protocol::{Deps, Distances, Key, Micros, Size, TableId, Token, TxnId};
use rustc_hash::FxHashMap;

/// A key is contended after this many conflicts, until it has had none for [`QUIET`]. Fewer may be chance.
const CONFLICTS_MIN: u8 = 3;
const QUIET: Micros = Micros::from_secs(2);

/// Further keys are not remembered until others have become quiet.
const KEYS_MAX: Size = Size::new("contended keys", 4096, 1);

#[derive(Debug)]
struct Conflicts {
    count: u8,
    last: TxnId,
    until: Micros,
}

/// Two keys with one token and table are taken for the same.
#[derive(Debug, Default)]
pub(super) struct ContendedKeys {
    keys: FxHashMap<(Token, TableId), Conflicts>,
    swept_at: Micros,
}

impl ContendedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The first of `keys` that is contended.
    #[inline]
    pub(super) fn first_of<'k>(&self, keys: &'k [Key], now: Micros) -> Option<&'k Key> {
        if self.is_empty() {
            return None;
        }
        keys.iter().find(|key| {
            let conflicts = self.keys.get(&(key.routing.token, key.table));
            conflicts.is_some_and(|conflicts| conflicts.count >= CONFLICTS_MIN && now < conflicts.until)
        })
    }

    /// Takes the dependencies that the voters of `id` have named.
    pub(super) fn observe<'d>(
        &mut self,
        now: Micros,
        id: TxnId,
        votes: impl Iterator<Item = &'d Deps>,
        distances: &Distances,
    ) {
        if distances.is_empty() {
            return;
        }
        let overlap = 2 * distances.farthest().0;
        let is_rival = |other: TxnId| distances.to(other.node()) > Micros(0) && other.hlc().0 + overlap > id.hlc().0;
        for (key, deps) in votes.flat_map(|deps| deps.sets()) {
            let name = (key.routing.token, key.table);
            let has_place = self.keys.len() < KEYS_MAX.get() || self.keys.contains_key(&name);
            if has_place && deps.iter().any(|dep| is_rival(dep.id)) {
                let conflicts = self.keys.entry(name).or_insert(Conflicts { count: 1, last: id, until: now });
                conflicts.count = conflicts.count.saturating_add(u8::from(conflicts.last != id));
                conflicts.last = id;
                conflicts.until = now + QUIET;
            }
        }
    }

    pub(super) fn expire(&mut self, now: Micros) {
        if !self.is_empty() && now >= self.swept_at + QUIET {
            self.swept_at = now;
            self.keys.retain(|_, conflicts| now < conflicts.until);
        }
    }
}
