//! Keeps the [`VectorCodes`] of table files in memory. A file never changes, so its codes stay right until it is deleted.
//!
//! Searches build the codes, each only for a few files. Until all files of a range have theirs, a search reads its rows.

use super::tree::lock;
use super::{long_key, pieces};
use crate::vector_codes::{Coder, VectorCodes};
use crate::{Error, key};
use lsm_tree::{Slice, Table};
use protocol::{TableId, VectorQuery};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A search builds no further codes once it has read this many bytes of rows for them.
const READ_BYTES_MAX: usize = 64 << 20;

/// Codes that no search has used for this long give way to others. Evicting those in use would make every search build
/// codes, which costs more than reading the rows. Codes that did not fit are tried again after the same time.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The id of a file, and a table and its column.
type CodesId = (u64, TableId, u16);

struct Cached {
    /// `None` if the codes could not be built.
    codes: Option<Arc<VectorCodes>>,
    used: Instant,
}

pub(crate) struct CodeCache {
    bytes_max: usize,
    cached: Mutex<BTreeMap<CodesId, Cached>>,
    /// Held while codes are built, so that they do not exceed `bytes_max` together.
    building: Mutex<()>,
}

impl CodeCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, cached: Mutex::default(), building: Mutex::default() }
    }

    /// Drops the codes of all files but those with these ids.
    pub(crate) fn retain(&self, files: &BTreeSet<u64>) {
        lock(&self.cached).retain(|(file, ..), _| files.contains(file));
    }

    /// The codes of each of `files`; `None` unless all have them.
    pub(super) fn of_files<'f>(
        &self,
        files: impl Iterator<Item = &'f Table>,
        table: TableId,
        query: &VectorQuery,
    ) -> Result<Option<Vec<Arc<VectorCodes>>>, Error> {
        let mut all = Vec::new();
        let mut read_bytes = 0;
        for file in files {
            let id = (file.id(), table, query.column);
            let codes = match self.get(id) {
                Some(known) => known,
                None if read_bytes < READ_BYTES_MAX => self.build(id, file, query, &mut read_bytes)?,
                None => None,
            };
            let Some(codes) = codes else { return Ok(None) };
            all.push(codes);
        }
        Ok(Some(all))
    }

    /// `None` if the codes are worth building.
    fn get(&self, id: CodesId) -> Option<Option<Arc<VectorCodes>>> {
        let mut all = lock(&self.cached);
        let cached = all.get_mut(&id)?;
        if cached.codes.is_some() {
            cached.used = Instant::now();
        }
        (cached.used.elapsed() < IDLE_MAX).then(|| cached.codes.clone())
    }

    fn build(
        &self,
        id: CodesId,
        file: &Table,
        query: &VectorQuery,
        read_bytes: &mut usize,
    ) -> Result<Option<Arc<VectorCodes>>, Error> {
        // Waiting would hold up a thread that also serves cache misses.
        let Ok(_building) = self.building.try_lock() else { return Ok(None) };
        let used: usize = {
            let mut all = lock(&self.cached);
            all.retain(|_, cached| cached.used.elapsed() < IDLE_MAX);
            if let Some(cached) = all.get(&id) {
                return Ok(cached.codes.clone());
            }
            all.values().filter_map(|cached| cached.codes.as_deref()).map(VectorCodes::memory).sum()
        };
        let codes = encode(file, id.1, query, self.bytes_max.saturating_sub(used), read_bytes)?.map(Arc::new);
        lock(&self.cached).insert(id, Cached { codes: codes.clone(), used: Instant::now() });
        Ok(codes)
    }
}

/// `None` if the codes would exceed `bytes_max`, or the file has a key that is stored out of order.
fn encode(
    file: &Table,
    table: TableId,
    query: &VectorQuery,
    bytes_max: usize,
    read_bytes: &mut usize,
) -> Result<Option<VectorCodes>, Error> {
    let prefix = key::table_prefix(table);
    let coder = Coder::new(query);
    let mut codes = VectorCodes::default();
    let mut previous = None;
    for entry in file.range((Bound::Included(Slice::from(&prefix[..])), Bound::Unbounded)) {
        let entry = entry.map_err(Error::tree(&file.path))?;
        let stored = &entry.key.user_key;
        if !stored.starts_with(&prefix) {
            break;
        }
        *read_bytes += stored.len() + entry.value.len();
        // The versions of a key come newest first, and no snapshot of this file reads an older one.
        let is_newest = previous.replace(stored.clone()).as_ref() != Some(stored);
        if long_key::may_be_unordered(stored) {
            return Ok(None);
        }
        if is_newest && !entry.is_tombstone() {
            coder.add(&mut codes, stored, Some(&entry.value[..]).filter(|value| !pieces::is_head(value)))?;
        }
        if codes.memory() > bytes_max {
            return Ok(None);
        }
    }
    codes.shrink_to_fit();
    Ok(Some(codes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::testing::TestTree;
    use protocol::{Bytes, Key, Token};

    fn query(column: u16) -> VectorQuery {
        let vector_in: fn(&[u8], u16) -> Option<&[u8]> = |value, _| Some(value);
        let rank_max = Box::new(|product, _| Some(product));
        VectorQuery { column, vector: vec![1.0; 100], count: 1, vector_in, rank_max }
    }

    #[test]
    fn codes_are_built_once_stay_within_their_memory_and_go_with_their_file() {
        let test = TestTree::new("codes", 64 << 20);
        let row = |token| {
            let prefix = key::partition_prefix(&Key::with_token(3, Token(token), TableId(1), b"k"));
            Ok(([&prefix[..], &[1]].concat().into(), Some(Bytes::copy_of(&[1; 400]))))
        };
        test.tree.write((0..1000).map(row), None).unwrap();
        let tables = test.tree.current().tables;
        let cache = CodeCache::new(200_000);
        let codes = |column| cache.of_files(tables.iter(), TableId(1), &query(column)).unwrap();

        let first = codes(1).unwrap();
        assert_eq!(first[0].rows_in(&key::all_entries()), 0..1000);
        assert!(codes(2).is_none());
        assert!(Arc::ptr_eq(&first[0], &codes(1).unwrap()[0]));

        cache.retain(&BTreeSet::new());
        assert!(codes(2).is_some());
    }
}
