//! Lists the partitions of a table for a scan. A listed partition may hold only deleted rows.
//!
//! With an index lookup, it leaves out the partitions without an entry that has one of the terms.

use crate::terms::{self, OVERFLOW};
use crate::{Buffer, Error, RowsConfig, Snapshot, key};
use protocol::message::{IndexLookup, KeysListed, ListKeys};
use protocol::{Key, RowFormat, Size, paranoid};

/// After this many entries of one partition, a seek is cheaper than stepping to the next partition.
const STEPS_MAX: Size = Size::new("steps before a seek", 64, 1);
/// The most entries that one listing tests for their terms. It then lists the partition that it has reached.
const TESTED_MAX: Size = Size::new("tested entries", 50_000, 1);
/// An index is used for a range with at least this many keys, however small the table.
const RANGE_KEYS_MIN: u64 = 4096;

/// Whether an entry has a term that is looked up. Takes its partition, name and value.
type Test<'t> = &'t dyn Fn(&Key, &[u8], &[u8]) -> bool;

/// Runs `list` with the test for its lookup, if it has one of a known kind.
fn with_test<T>(format: &dyn RowFormat, lookup: Option<&IndexLookup>, list: impl FnOnce(Option<Test<'_>>) -> T) -> T {
    let Some((lookup, indexer)) = lookup.and_then(|lookup| Some((lookup, format.indexer(&lookup.definition)?))) else {
        return list(None);
    };
    let terms = lookup.terms();
    list(Some(&|key, name, value| terms::any(&terms::of(&indexer, key, name, value), |term| terms.contains(term))))
}

pub(crate) fn buffered(format: &dyn RowFormat, buffer: &Buffer, list: &ListKeys) -> KeysListed {
    if let Some(listed) = buffer.look_up(list) {
        return listed;
    }
    with_test(format, list.index.as_ref(), |test| {
        let all = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
        let found = buffer.first_of(list, |key| {
            test.is_none_or(|test| {
                let mut deltas = buffer.get(key).into_iter().flat_map(|deltas| deltas.range(all, false));
                deltas.any(|(name, delta)| delta.runs().any(|run| test(key, name, run)))
            })
        });
        KeysListed::of(found.map(|(key, _)| key), list)
    })
}

/// The first page of the stored partitions that match `list` and belong to the store.
pub(crate) fn stored(config: &RowsConfig, snapshot: &dyn Snapshot, list: &ListKeys) -> Result<KeysListed, Error> {
    if let Some(lookup) = &list.index {
        let summary = snapshot.summary()?;
        if summary.indexes.get(&lookup.id).is_some_and(|index| index.built_below.is_none()) {
            let of_term = |term: &[u8]| under(config, snapshot, list, &key::term_prefix(lookup.id, term), None);
            if lookup.is_one_term() {
                return Ok(of_term(&lookup.start)?.join(of_term(OVERFLOW)?));
            }
            // Each page reads a whole range of the index, so for a large range it is cheaper to go through the table once.
            let table_keys = summary.tables.get(&list.table).map_or(0, |size| size.keys);
            let most = table_keys.saturating_mul(list.most.into()).isqrt().max(RANGE_KEYS_MIN);
            if let Some(listed) = in_range(config, snapshot, list, lookup, most)? {
                return Ok(listed.join(of_term(OVERFLOW)?));
            }
        }
    }
    with_test(&*config.format, list.index.as_ref(), |test| {
        under(config, snapshot, list, &key::table_prefix(list.table), test)
    })
}

/// Lists by a range of terms; `None` if it has more than `most` keys.
fn in_range(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    list: &ListKeys,
    lookup: &IndexLookup,
    most: u64,
) -> Result<Option<KeysListed>, Error> {
    let span = key::terms_in(lookup);
    if span.is_empty() {
        return Ok(Some(KeysListed::of(std::iter::empty(), list)));
    }
    let mut keys = Vec::new();
    let mut count = 0;
    snapshot.try_visit(&span, |stored, _| {
        count += 1;
        let (key, _) = key::decode_indexed(list.table, stored)?;
        if config.tokens.contains(&key.routing.token) && list.takes(&key) {
            keys.push(key);
        }
        Ok(count <= most)
    })?;
    if count > most {
        return Ok(None);
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(KeysListed::of(keys.iter(), list)))
}

/// Lists the partitions whose keys follow `base`, the prefix of a table or of one term of an index.
fn under(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    list: &ListKeys,
    base: &[u8],
    test: Option<Test<'_>>,
) -> Result<KeysListed, Error> {
    let mut span = key::partitions_in(base, &config.tokens, list.range, list);
    let mut listed = KeysListed { keys: Vec::new(), is_all: true };
    let mut bytes = 0;
    let mut tested = 0;
    // The bytes before the name in the stored keys of the last partition.
    let mut current = Vec::new();
    loop {
        let mut steps = 0;
        snapshot.try_visit(&span, |stored, value| {
            if !current.is_empty() && stored.starts_with(&current) {
                steps += 1;
                return Ok(steps < STEPS_MAX.get());
            }
            steps = 0;
            let keys = &mut listed.keys;
            if list.is_page_full(keys.len(), bytes) || tested >= TESTED_MAX.get() && !keys.is_empty() {
                listed.is_all = false;
                return Ok(false);
            }
            let (key, name) = key::decode_partition(list.table, &stored[base.len()..])?;
            tested += usize::from(test.is_some());
            if test.is_some_and(|test| tested < TESTED_MAX.get() && !test(&key, name, value)) {
                return Ok(true);
            }
            stored[..stored.len() - name.len()].clone_into(&mut current);
            if list.takes(&key) {
                paranoid!(keys.last() < Some(&key), "a listing has each partition once and in order");
                bytes += key.partition.len();
                keys.push(key);
            }
            Ok(true)
        })?;
        if steps < STEPS_MAX.get() {
            return Ok(listed);
        }
        span.start = key::with_prefix(&current).end.unwrap_or_default();
    }
}
