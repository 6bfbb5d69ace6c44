//! Range deletions and elements merge in any order, and give the rows of a quorum table.

use super::*;
use crate::hardened::bodies::bodies;
use crate::hardened::{Grant, Unit};
use cql_txn::by_timestamp::{merge_entries, purge_entry};
use proptest::prelude::*;
use protocol::{Entry, HEADER};
use std::collections::BTreeMap;

/// Column 0 is a plain one, and column 1 a collection.
const COLLECTION: u16 = 1;

type Partition = BTreeMap<Bytes, Bytes>;

fn cell(column: u16, path: Option<u8>, timestamp: i64, value: Option<u8>) -> CellChange<'static> {
    let value = value.map(|value| vec![value].into());
    CellChange { column, path: path.map(|path| vec![path]), timestamp, expiry: None, value }
}

fn row_change(timestamp: i64) -> impl Strategy<Value = RowChange<'static>> {
    let value = || prop::option::of(0..2u8);
    let elements = prop::collection::vec((0..3u8, value()), 0..3);
    (prop::option::of(value()), elements, 0..8u8).prop_map(move |(plain, elements, kind)| {
        let mut cells = Vec::from_iter(plain.map(|value| cell(0, None, timestamp, value)));
        cells.extend(elements.into_iter().map(|(path, value)| cell(COLLECTION, Some(path), timestamp, value)));
        match kind {
            0 | 1 => cells.push(cell(COLLECTION, None, timestamp - 1, None)),
            2 => cells.push(cell(COLLECTION, None, timestamp, None)),
            _ => {}
        }
        RowChange { deleted: (kind == 3 || cells.is_empty()).then_some(timestamp), cells }
    })
}

fn change() -> impl Strategy<Value = (u32, PartitionChange)> {
    let of_time = |timestamp: i64| {
        let range = (0..4u8, prop::option::of(1..5u8)).prop_map(move |(start, end)| {
            let range = match start {
                0 => RangeChange { start: Vec::new(), end: None, timestamp },
                _ => RangeChange { start: vec![start], end: end.map(|end| vec![start + end]), timestamp },
            };
            PartitionChange { ranges: vec![range], ..PartitionChange::default() }
        });
        let row = (1..4u8, row_change(timestamp)).prop_map(|(row, change)| PartitionChange {
            rows: [(Bytes::copy_of(&[1, row]), change)].into(),
            ..PartitionChange::default()
        });
        prop_oneof![1 => range, 3 => row]
    };
    (1..3u32, (0..5i64).prop_flat_map(of_time))
}

fn signed(unit: Unit, changes: &[(u32, PartitionChange)]) -> Vec<Entry> {
    let all = changes.iter().flat_map(|(client, of)| bodies(*client, unit, |id| id == COLLECTION, of.clone()).unwrap());
    all.map(|(name, body)| (name, entry([Envelope { body: &body, proof: b"proof" }].into_iter()).unwrap())).collect()
}

fn store(partition: &mut Partition, (name, value): &Entry, merge: impl Fn(&[u8], &[u8]) -> Option<Bytes>) {
    let merged = partition.get(name).map_or(value.clone(), |old| merge(old, value).unwrap());
    partition.insert(name.clone(), merged);
}

fn purged(rules: Option<&Rules>, partition: &Partition) -> Partition {
    let deleted = Deleted::new(rules, partition.get(HEADER).map(|header| &**header));
    let purge =
        |name, value| rules.map_or_else(|| deleted.purge(name, value), |of| deleted.purge_under(of, name, value));
    partition.iter().filter_map(|(name, value)| Some((name.clone(), purge(name, value)?))).collect()
}

fn stored(writes: &[Entry]) -> Partition {
    let mut partition = Partition::new();
    for write in writes {
        store(&mut partition, write, merge);
    }
    purged(None, &partition)
}

/// The rows in the format of a quorum table, without tombstones and what they cover.
fn live(partition: &Partition) -> Partition {
    let header = partition.get(HEADER).map(|header| &**header);
    let live = partition
        .iter()
        .map(|(name, value)| Some((name.clone(), purge_entry(header, name, value, u64::MAX).unwrap()?)));
    live.flatten().collect()
}

fn as_rows(partition: &Partition) -> Partition {
    partition.iter().map(|(name, value)| (name.clone(), as_row(name, value))).collect()
}

fn unit() -> impl Strategy<Value = Unit> {
    prop_oneof![Just(Unit::Row), Just(Unit::Column)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_partition_has_the_rows_of_a_quorum_table(changes in prop::collection::vec(change(), 1..10), unit in unit()) {
        let mut plain = Partition::new();
        for write in changes.iter().flat_map(|(_, change)| change.clone().into_entries()) {
            store(&mut plain, &write, |one, other| merge_entries(&write.0, one, other));
        }
        let hardened = stored(&signed(unit, &changes));
        prop_assert!(hardened.iter().all(|(name, value)| is_valid(name, value)));
        prop_assert_eq!(live(&as_rows(&hardened)), live(&plain));
    }

    #[test]
    fn replicas_agree_whatever_their_order_and_whenever_they_purge(
        (writes, shuffled) in (prop::collection::vec(change(), 1..10), unit())
            .prop_map(|(changes, unit)| signed(unit, &changes))
            .prop_flat_map(|writes| (Just(writes.clone()), Just(writes).prop_shuffle())),
    ) {
        let mut eager = Partition::new();
        for write in &shuffled {
            store(&mut eager, write, merge);
            eager = purged(None, &eager);
        }
        prop_assert_eq!(eager, stored(&writes));
    }

    #[test]
    fn frozen_deletions_and_elements_count_until_they_are_void(changes in prop::collection::vec(change(), 1..10)) {
        let valid = Grant { write_until: 9, ..Grant::default() };
        let rules = |grant| {
            let grants = [(CUSTODIAN, valid), (1, valid), (2, grant)].into();
            Rules { version: 1, replicas: 4, group: 4, options: Default::default(), grants }
        };
        let frozen = rules(Grant { is_frozen: true, ..valid });
        let writes = signed(Unit::Row, &changes);
        let mut partition = Partition::new();
        for write in &writes {
            store(&mut partition, write, |one, other| merge_under(&frozen, one, other));
            partition = purged(Some(&frozen), &partition);
        }
        prop_assert_eq!(live(&as_rows(&partition)), live(&as_rows(&stored(&writes))));
        let kept = Vec::from_iter(changes.into_iter().filter(|(client, _)| *client == 1));
        prop_assert_eq!(purged(Some(&rules(Grant::default())), &partition), stored(&signed(Unit::Row, &kept)));
    }

    #[test]
    fn a_countersigned_deletion_or_element_displaces_its_original(change in change()) {
        for (_, original) in signed(Unit::Row, &[change]) {
            let body = countersigned(envelopes(&original).next().unwrap());
            let copy = entry([Envelope { body: &body, proof: b"other" }].into_iter()).unwrap();
            prop_assert_eq!(merge(&original, &copy), Some(copy));
        }
    }
}

#[test]
fn a_body_with_a_second_encoding_or_in_the_wrong_entry_is_invalid() {
    let accepts =
        |name: &[u8], body: &[u8]| is_valid(name, &entry([Envelope { body, proof: &[] }].into_iter()).unwrap());
    let range = |start, end| deletion_body(1, 5, Bounds { start, end });
    assert!(accepts(HEADER, &range(&[2], Some(&[3]))));
    assert!(!accepts(&[1], &range(&[2], Some(&[3]))));
    assert!(!accepts(HEADER, &range(&[2], Some(&[2]))));
    assert!(!accepts(HEADER, &range(&[], Some(&[2]))));
    assert!(!accepts(HEADER, &[&range(&[2], None)[..], &[0]].concat()));

    let element = |column, path| cell(column, Some(path), 5, Some(0));
    assert!(accepts(&[1], &clearing_body(1, 5, &[1, 2], &[element(1, 0), element(1, 1)])));
    assert!(!accepts(HEADER, &body(1, 5, &[element(1, 0)])));
    assert!(!accepts(&[1], &body(1, 5, &[element(1, 1), element(1, 1)])));
    assert!(!accepts(&[1], &body(1, 5, &[element(LIVENESS, 0)])));
    assert!(!accepts(&[1], &clearing_body(1, 5, &[2, 1], &[])));
    assert!(!accepts(&[1], &clearing_body(1, 5, &[LIVENESS], &[])));
    assert!(!accepts(&[1], &[&begin_body(1, 5, ELEMENTS, 0)[..], &[0, 0]].concat()));
}

#[test]
fn a_repair_finds_every_unknown_write_of_a_large_row() {
    let row = |paths: std::ops::Range<u16>| {
        let element = |path: u16| CellChange { path: Some(path.to_be_bytes().to_vec()), ..cell(1, None, 5, Some(0)) };
        let all = Vec::from_iter(paths.map(|path| body(1, 5, &[element(path)])));
        entry(all.iter().map(|body| Envelope { body, proof: &[] }))
    };
    for known in [10, 2999] {
        assert_eq!(news(None, &row(0..known).unwrap(), &row(0..3000).unwrap()), row(known..3000));
    }
}
