//! Early reads, with which a transaction gets remote data in its PreAccept round.

use crate::bytes::Bytes;
use crate::deps::Deps;
use crate::key::Key;
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};

/// One store's data at the moment of its vote for the id. Does not wait for fsync.
///
/// A crash may therefore lose that vote, and the replica may cast another. The reply has all that is needed to judge
/// its data.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EarlyRead {
    /// One entry for each key of the store, sorted.
    pub data: Vec<(Key, Bytes)>,
    /// The dependencies that the store knew at those keys. It had applied them all.
    pub deps: Deps,
    /// The store's GC watermarks. It had also applied all transactions below them.
    pub gc_before: GcWatermarks,
}

/// What a vote adds if its PreAccept names readers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EarlyReadStatus {
    /// Whether the replica sends an [`EarlyRead`] for all its keys.
    pub is_reading: bool,
    /// The vote's dependencies may omit the transactions below these.
    pub gc_before: GcWatermarks,
}

impl EarlyReadStatus {
    /// Merges the votes of two stores.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        self.is_reading &= other.is_reading;
        self.gc_before.0.extend(other.gc_before.0);
        self.gc_before.0.sort_unstable();
        self
    }
}

/// A replica's GC watermarks at its keys of a transaction. Each entry holds from its key up to that of the next.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct GcWatermarks(pub(crate) Vec<(Key, Hlc)>);

impl GcWatermarks {
    /// The watermarks of one store at its sorted `keys`.
    pub fn of(keys: &[Key], watermark_at: impl Fn(&Key) -> Hlc) -> Self {
        let mut entries: Vec<(Key, Hlc)> = Vec::with_capacity(1);
        for key in keys {
            let watermark = watermark_at(key);
            // The keys of other stores sort between those of two replication groups.
            let is_covered = entries
                .last()
                .is_some_and(|(first, known)| *known == watermark && first.routing.group == key.routing.group);
            if !is_covered {
                entries.push((key.clone(), watermark));
            }
        }
        Self(entries)
    }

    /// The watermark at one of the replica's keys.
    pub fn at(&self, key: &Key) -> Option<Hlc> {
        let index = self.0.partition_point(|(first, _)| first <= key).checked_sub(1)?;
        Some(self.0[index].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TableId, Token};

    #[test]
    fn merged_watermarks_keep_that_of_each_store_in_every_replication_group() {
        let keys = |token| [3, 4].map(|group| Key::with_token(group, Token(token), TableId(1), b"k"));
        let vote = |token, watermark, is_reading| EarlyReadStatus {
            is_reading,
            gc_before: GcWatermarks::of(&keys(token), |_| Hlc(watermark)),
        };
        let merged = vote(5, 20, true).join(vote(-5, 10, false));
        assert_eq!(keys(-5).map(|key| merged.gc_before.at(&key)), [Some(Hlc(10)); 2]);
        assert_eq!(keys(5).map(|key| merged.gc_before.at(&key)), [Some(Hlc(20)); 2]);
        assert!(!merged.is_reading);
    }
}
