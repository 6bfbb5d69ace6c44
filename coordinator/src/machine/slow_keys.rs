//! Remembers the keys at which transactions have recently waited, so that bundles keep them away from other keys.
//!
//! This only saves latency. Splitting frees the other members of a bundle whatever its coordinator knew.
//!
//! A key is slow if a split bundle has waited there, and at no more than half of its keys. A transaction on a slow key
//! is still bundled with others on that key. A hot key is slow because of its load, and only full bundles let it catch
//! up.
//!
//! A transaction runs alone if a late read at its key still waited after a further `rpc_timeout`, or if a transaction
//! was shed there.
//!
//! A key is remembered until a transaction on it executes in time, or for a minute or two. A worker keeps at most
//! 8,192.

use super::contended_keys::ContendedKeys;
use protocol::{Key, Micros, Size, TableId, Token};
use rustc_hash::FxHashMap;

/// A generation ends after this many keys or this time. A key is remembered for one to two generations.
const KEYS_MAX: Size = Size::new("slow keys", 4096, 1);
const GENERATION: Micros = Micros::from_secs(60);

/// How long transactions wait at a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Delay {
    /// They finish late. A transaction on the key is bundled only with others on that key, which is how a hot key
    /// catches up.
    Slow,
    /// The last one has not finished, or was shed. A transaction on the key runs alone, so that few hold slots.
    Blocked,
}

/// Two keys with one token and table are taken for the same.
type Generation = FxHashMap<(Token, TableId), Delay>;

#[derive(Debug, Default)]
pub(super) struct SlowKeys {
    newer: Generation,
    older: Generation,
    newer_since: Micros,
    pub(super) contended: ContendedKeys,
}

impl SlowKeys {
    pub(super) fn delay_at(&self, key: &Key) -> Option<Delay> {
        let name = (key.routing.token, key.table);
        self.newer.get(&name).or_else(|| self.older.get(&name)).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.newer.is_empty() && self.older.is_empty()
    }

    /// Records that transactions wait at least this long at `key`.
    pub(super) fn mark(&mut self, key: &Key, delay: Delay, now: Micros) {
        let delay = self.delay_at(key).map_or(delay, |known| known.max(delay));
        if self.newer.len() >= KEYS_MAX.get() || self.is_empty() {
            self.begin_generation(now);
        }
        self.newer.insert((key.routing.token, key.table), delay);
    }

    /// Records that a transaction on `keys` has executed, late or in time.
    pub(super) fn executed(&mut self, keys: &[Key], is_late: bool) {
        for generation in [&mut self.newer, &mut self.older].into_iter().filter(|generation| !generation.is_empty()) {
            for name in keys.iter().map(|key| (key.routing.token, key.table)) {
                if !is_late {
                    generation.remove(&name);
                } else if let Some(delay) = generation.get_mut(&name) {
                    *delay = Delay::Slow;
                }
            }
        }
    }

    pub(super) fn expire(&mut self, now: Micros) {
        self.contended.expire(now);
        if !self.is_empty() && self.newer_since + GENERATION <= now {
            self.begin_generation(now);
        }
    }

    fn begin_generation(&mut self, now: Micros) {
        self.older = std::mem::take(&mut self.newer);
        self.newer_since = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        Key::with_token(3, Token(number as i64), TableId(1), b"k")
    }

    #[test]
    fn a_key_recovers_as_its_transactions_finish() {
        let mut slow = SlowKeys::default();
        slow.mark(&key(1), Delay::Blocked, Micros(0));
        slow.mark(&key(1), Delay::Slow, Micros(0));
        assert_eq!(slow.delay_at(&key(1)), Some(Delay::Blocked));
        slow.executed(&[key(1), key(2)], true);
        assert_eq!([1, 2].map(|number| slow.delay_at(&key(number))), [Some(Delay::Slow), None]);
        slow.executed(&[key(1)], false);
        assert!(slow.is_empty());
    }

    #[test]
    fn memory_is_bounded_by_count_and_by_age() {
        let mut slow = SlowKeys::default();
        for number in 0..3 * KEYS_MAX.get() {
            slow.mark(&key(number), Delay::Slow, Micros(0));
        }
        assert_eq!(slow.newer.len() + slow.older.len(), 2 * KEYS_MAX.get());
        slow.expire(GENERATION);
        assert_eq!(slow.delay_at(&key(3 * KEYS_MAX.get() - 1)), Some(Delay::Slow));
        slow.expire(GENERATION + GENERATION);
        assert!(slow.is_empty());
    }
}
