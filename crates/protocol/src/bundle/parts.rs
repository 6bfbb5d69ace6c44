//! The parts of a bundle, which can execute and be applied independently.
//!
//! Two members are in one *part* if a chain of members with shared keys connects them. These are the only links that
//! clients have made. A member sees nothing but the data of its keys and the earlier writes to them, so the outcome of a
//! part follows from its data alone. Every node that has that data derives the same outcome, and needs no agreement.

use super::{Bundle, DEFERRING};
use crate::bytes::{Blob, Bytes};
use crate::key::Key;
use crate::semantics::{Execution, Semantics};
use crate::timestamp::{Timestamp, TxnId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a store keeps of a split bundle. In a delta, it is what the store adds.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Parts {
    /// The data of whole parts, sorted by key. It stands in for the rows once those have later writes, and is dropped
    /// when the bundle's outcome is known.
    pub data: Vec<(Key, Bytes)>,
    /// The keys at which the store has applied the bundle before it could at all its keys, sorted.
    pub applied: Vec<Key>,
}

impl Parts {
    /// The data of `key`, if its part is complete.
    pub fn data_at(&self, key: &Key) -> Option<&Bytes> {
        let index = self.data.binary_search_by(|(known, _)| known.cmp(key)).ok()?;
        Some(&self.data[index].1)
    }

    /// Adds the data and the keys of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.data.extend_from_slice(&other.data);
        self.data.sort_by(|one, next| one.0.cmp(&next.0));
        self.data.dedup_by(|next, kept| next.0 == kept.0);
        self.applied.extend_from_slice(&other.applied);
        self.applied.sort_unstable();
        self.applied.dedup();
    }

    /// What two replicas or stores have together.
    pub fn joined(one: Option<Arc<Self>>, other: Option<Arc<Self>>) -> Option<Arc<Self>> {
        match (one, other) {
            (Some(mut one), Some(other)) => {
                Arc::make_mut(&mut one).merge(&other);
                Some(one)
            }
            (one, other) => one.or(other),
        }
    }
}

impl Bundle<'_> {
    /// The entries of `data` that belong to parts in which every key has data. `keys` are those of the bundle.
    pub fn complete_parts(&self, keys: &[Key], data: &BTreeMap<Key, Bytes>) -> Vec<(Key, Bytes)> {
        if keys.len() != self.keys.len() {
            return Vec::new();
        }
        let mut waits: Vec<bool> = keys.iter().map(|key| !data.contains_key(key)).collect();
        let mut has_spread = true;
        while std::mem::take(&mut has_spread) {
            for own in self.key_indices() {
                if own.iter().any(|index| waits[usize::from(*index)]) {
                    for index in own {
                        has_spread |= !std::mem::replace(&mut waits[usize::from(*index)], true);
                    }
                }
            }
        }
        keys.iter().zip(waits).filter(|(_, waits)| !waits).map(|(key, _)| (key.clone(), data[key].clone())).collect()
    }
}

/// Executes the bundle `body` on the `data` of whole parts. The members of the other parts appear as deferred.
pub fn execute_parts(
    language: &dyn Semantics,
    body: &Blob,
    (id, at): (TxnId, Timestamp),
    keys: &[Key],
    data: &[(Key, Bytes)],
) -> Execution {
    let data_of = |key: &Key| match data.binary_search_by(|(known, _)| known.cmp(key)) {
        Ok(index) => data[index].clone(),
        Err(_) => (key.clone(), Bytes::copy_of(DEFERRING)),
    };
    language.execute(body, id, at, &Vec::from_iter(keys.iter().map(data_of)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TableId, Token};

    #[test]
    fn a_part_is_complete_only_with_the_data_of_every_key_that_its_members_link() {
        let keys = [0, 1, 2, 3, 4].map(|token| Key::with_token(3, Token(token), TableId(9), b"k"));
        let member = Blob::default();
        let members = [&keys[2..4], &keys[1..3], &keys[..2], &keys[4..]];
        let (_, body) = crate::bundle::join(true, members.into_iter().map(|own| (own, &member)));
        let complete_without = |missing: usize| -> Vec<i64> {
            let mut data = BTreeMap::from_iter(keys.iter().map(|key| (key.clone(), Bytes::default())));
            data.remove(&keys[missing]);
            let complete = Bundle::open(&body).unwrap().complete_parts(&keys, &data);
            complete.iter().map(|(key, _)| key.routing.token.0).collect()
        };
        assert_eq!([0, 3, 4].map(complete_without), [vec![4], vec![4], vec![0, 1, 2, 3]]);
    }
}
