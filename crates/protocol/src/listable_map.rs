//! A [`KeyMap`] that can list the first keys of a token range.
//!
//! Writes must not pay for an ordered map, and a page of a scan must not visit every recently written key. So each entry
//! has an eight-byte *mark* with the start of its table and token, and a listing goes through those.

use crate::key::{Key, TableId, Token};
use crate::key_map::KeyMap;
use crate::message::ListKeys;
use std::ops::Deref;

/// A map with a mark for each entry. Reads go to the map through `Deref`.
#[derive(Clone, Debug)]
pub struct ListableMap<V> {
    map: KeyMap<V>,
    /// In the order of the map's entries.
    marks: Vec<u64>,
}

/// Within a table, a higher token never has a lower mark.
fn mark_of(table: TableId, token: Token) -> u64 {
    u64::from(table.0) << 48 | (token.0.cast_unsigned() ^ 1 << 63) >> 16
}

impl<V> Default for ListableMap<V> {
    fn default() -> Self {
        Self { map: KeyMap::default(), marks: Vec::new() }
    }
}

impl<V> Deref for ListableMap<V> {
    type Target = KeyMap<V>;

    fn deref(&self) -> &KeyMap<V> {
        &self.map
    }
}

impl<V> ListableMap<V> {
    /// The value of `key`.
    #[inline]
    pub fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        self.map.get_mut(key)
    }

    /// The value of `key`, which is inserted if it is missing.
    pub fn get_or_default(&mut self, key: Key) -> &mut V
    where
        V: Default,
    {
        let mark = mark_of(key.table, key.routing.token);
        self.map.entry(key).or_insert_with(|| {
            self.marks.push(mark);
            V::default()
        })
    }

    /// Removes `key`, and moves the last entry into its place.
    pub fn swap_remove(&mut self, key: &Key) {
        if let Some((index, ..)) = self.map.swap_remove_full(key) {
            self.marks.swap_remove(index);
        }
    }

    /// Removes the keys that are not kept.
    pub fn retain(&mut self, is_kept: impl Fn(&Key) -> bool) {
        self.map.retain(|key, _| is_kept(key));
        self.marks = self.map.keys().map(|key| mark_of(key.table, key.routing.token)).collect();
    }

    /// Some of the entries that `list` takes and that are wanted, unordered. They include the first page and one more.
    pub fn first_of(&self, list: &ListKeys, is_wanted: impl Fn(&Key) -> bool) -> impl Iterator<Item = (&Key, &V)> {
        let after = list.after.as_ref().filter(|after| after.routing.group == list.range.group);
        let start = list.range.start.max(after.map(|after| after.routing.token));
        let low = mark_of(list.table, start.unwrap_or(Token(i64::MIN)));
        let mut width = mark_of(list.table, list.range.end).saturating_sub(low);
        let most = list.keys_max();
        let mut found: Vec<(u64, usize)> = Vec::new();
        let mut found_max = 2 * (most + 1);
        let entry = |index: usize| self.map.get_index(index).expect("each mark has an entry");
        for (index, mark) in self.marks.iter().enumerate() {
            let offset = mark.wrapping_sub(low);
            if offset > width || !list.takes(entry(index).0) || !is_wanted(entry(index).0) {
                continue;
            }
            found.push((offset, index));
            if found.len() == found_max {
                width = found.select_nth_unstable(most).1.0;
                // Keys with equal marks may be in any order.
                found.retain(|(offset, _)| *offset <= width);
                found_max = 2 * found.len();
            }
        }
        found.into_iter().map(move |(_, index)| entry(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Range;
    use crate::message::KeysListed;

    #[test]
    fn a_listing_finds_the_first_keys_and_visits_few_others() {
        let mut map = ListableMap::<()>::default();
        // Two of the tables have the same marks, and so have the keys with small tokens.
        let tables = [TableId(7), TableId(8), TableId(7 + (1 << 16))];
        let spread = (0..30_000u32).map(|row| Key::new(3, tables[row as usize % 3], &row.to_be_bytes()));
        let keys = Vec::from_iter(spread.chain((0..50).map(|token| Key::with_token(3, Token(token), tables[0], b"k"))));
        for key in keys.iter().chain(&keys) {
            map.get_or_default(key.clone());
        }
        for key in keys.iter().step_by(7) {
            map.swap_remove(key);
        }
        map.retain(|key| *key != keys[3]);
        let upper = Range { group: 3, start: Some(Token(-1)), end: Token(i64::MAX / 2) };
        for range in [Range::whole(3), upper] {
            for after in [None, Some(&keys[300]), Some(&keys[30_020])] {
                let list = ListKeys { range, table: tables[0], after: after.cloned(), most: 10, index: None };
                let visited = std::cell::Cell::new(0);
                let first = map.first_of(&list, |_| visited.replace(visited.get() + 1) < usize::MAX);
                assert_eq!(KeysListed::of(first.map(|(key, ())| key), &list), KeysListed::of(map.keys(), &list));
                assert!(visited.get() < 400, "{} keys", visited.get());
            }
        }
    }
}
