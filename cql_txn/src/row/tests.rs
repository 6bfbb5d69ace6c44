//! Checks merging and purging against a naive model, which keeps every write.

use super::*;
use crate::CqlSemantics;
use proptest::prelude::*;
use protocol::{Bytes, Epoch, HEADER, Hlc, MemoryPartition, NodeId, RowFormat, TableId, Timestamp};
use std::collections::BTreeMap;

const TABLE: TableId = TableId(70);

/// The static row and three others.
const KEYS: [&[u8]; 4] = [&[], &[1], &[2], &[3]];

const PATHS: [Option<&[u8]>; 3] = [None, Some(&[0]), Some(&[1])];

/// A write and the second at which it executes.
type Timed = (u64, Write);

fn at(second: u64) -> Timestamp {
    Timestamp::new(Epoch(1), Hlc(second * MICROS_PER_SECOND), 0, NodeId(1))
}

fn a_time() -> impl Strategy<Value = i64> {
    (0..12i64).prop_map(|second| second * 1_000_000)
}

fn a_retention(rate: f64) -> impl Strategy<Value = Option<Retention>> {
    prop::option::weighted(rate, (a_time(), 1..16u64).prop_map(|(timestamp, until)| Retention { timestamp, until }))
}

fn times() -> impl Strategy<Value = (Option<i64>, Option<u64>)> {
    (prop::option::of(a_time()), prop::option::weighted(0.4, 1..16u64))
}

fn a_row() -> impl Strategy<Value = RowWrite> {
    let cells = prop::collection::btree_map((0..2u16, 0..3usize), (prop::option::of(0..3u8), times()), 0..3);
    (prop::bool::weighted(0.2), a_retention(0.2), any::<bool>(), times(), cells).prop_map(
        |(delete, retention, live, (live_shown, live_expiry), cells)| {
            let cells = cells.into_iter().map(|((column, path), (value, (shown, expiry)))| {
                let (path, value) = (PATHS[path].map(<[u8]>::to_vec), value.map(|value| vec![value]));
                CellWrite { column, path, value, shown, expiry }
            });
            RowWrite {
                clustering: Vec::new().into(),
                delete,
                retention,
                live,
                live_expiry,
                live_shown,
                cells: cells.collect(),
                collections: Vec::new(),
            }
        },
    )
}

fn writes() -> impl Strategy<Value = Vec<Timed>> {
    let range = (0..4usize, prop::option::of(1..5u8), a_retention(0.6)).prop_map(|(start, end, retention)| {
        RangeWrite { start: KEYS[start].to_vec(), end: end.map(|end| vec![end]), retention }
    });
    let ranges = prop_oneof![2 => Just(Vec::new()), 1 => prop::collection::vec(range, 1..3)];
    let rows = prop::collection::btree_map(0..4usize, a_row(), 0..4).prop_map(|rows| {
        rows.into_iter().map(|(key, row)| RowWrite { clustering: KEYS[key].to_vec().into(), ..row }).collect()
    });
    let write =
        (prop::bool::weighted(0.08), ranges, rows).prop_map(|(delete, ranges, rows)| Write { delete, ranges, rows });
    prop::collection::vec(write, 1..10).prop_map(|writes| (1..).zip(writes).collect())
}

fn apply<'w>(mut partition: MemoryPartition, writes: impl IntoIterator<Item = &'w Timed>) -> MemoryPartition {
    for (second, write) in writes {
        partition.apply(&CqlSemantics, TABLE, at(*second), &write.encode(2)).unwrap();
    }
    partition
}

/// For each row: its cells with the liveness marker first, and the timestamp of its retained tombstones.
type Seen = Vec<(Vec<CellWrite>, Option<i64>)>;

const LIVENESS: u16 = 9;

fn header(partition: &MemoryPartition) -> Header<'_> {
    Header::open(partition.0.get(HEADER).map(|value| &**value)).unwrap()
}

fn read(partition: &MemoryPartition, now: u64) -> Seen {
    let header = header(partition);
    let row = |key: &'static [u8]| {
        let value = partition.0.get(&name_of(key)[..]).map(|value| &**value);
        let row = Row::of_entry(&header, key, value, now).unwrap();
        let live = row.liveness().map(|live| Cell { column: LIVENESS, ..live });
        let cells = live.into_iter().chain(row.cells(0)).chain(row.cells(1)).map(|cell| {
            let [path, value] = [cell.path, cell.value].map(|bytes| bytes.map(<[u8]>::to_vec));
            CellWrite { column: cell.column, path, value, shown: Some(cell.write_time()), expiry: cell.expiry }
        });
        (cells.collect(), row.tombstone().map(|cell| cell.write_time()))
    };
    KEYS.map(row).into()
}

fn naive(writes: &[Timed], now: u64) -> Seen {
    let row = |key: &[u8]| {
        let mut cells: BTreeMap<_, CellWrite> = BTreeMap::new();
        let mut retained = None;
        for (second, write) in writes {
            let row = write.rows.iter().find(|row| *row.clustering == *key).cloned().unwrap_or_default();
            let covers = |of: &&RangeWrite| *of.start <= *key && of.end.as_deref().is_none_or(|end| key < end);
            let ranges = write.ranges.iter().filter(covers).map(|range| range.retention);
            for deletion in ranges.chain((write.delete || row.delete).then_some(None)).chain(row.retention.map(Some)) {
                cells.retain(|_, cell| deletion.is_some_and(|of| cell.shown > Some(of.timestamp)));
                retained = retained.max(deletion.filter(|of| of.until > now).map(|of| of.timestamp));
            }
            let (shown, expiry) = (row.live_shown, row.live_expiry);
            let live = CellWrite { column: LIVENESS, path: None, value: Some(Vec::new()), shown, expiry };
            for cell in row.cells.into_iter().chain(row.live.then_some(live)) {
                cells.retain(|_, old| cell.path.is_some() || old.column != cell.column);
                let shown = cell.shown.or(Some(at(*second).hlc().0 as i64));
                cells.insert((cell.column != LIVENESS, cell.column, cell.path.clone()), CellWrite { shown, ..cell });
            }
        }
        let is_visible = |cell: &CellWrite| cell.expiry.map_or(cell.value.is_some(), |expiry| expiry > now);
        (cells.into_values().filter(is_visible).collect(), retained)
    };
    KEYS.map(row).into()
}

/// Purges as the row store does: only the entries that are due, and the rows in a due header's spans.
fn sweep(partition: &mut MemoryPartition, horizon: Hlc) {
    let header = partition.0.get(HEADER).cloned();
    let is_due = |name: &[u8], value: &[u8]| {
        CqlSemantics.purge_due(TABLE, name, value, Hlc(0)).is_some_and(|due| due <= horizon)
    };
    let due = header.as_deref().filter(|header| is_due(HEADER, header));
    let spans = due.map_or(Vec::new(), |header| CqlSemantics.deleted_spans(TABLE, header, horizon));
    assert!(spans.is_sorted_by(|one, next| one.end.as_ref().is_some_and(|end| *end < next.start)));
    let purge = CqlSemantics.purge(TABLE, header.as_deref(), horizon);
    partition.0.retain(|name, value| {
        if !is_due(name, value) && !spans.iter().any(|span| span.contains(name)) {
            return true;
        }
        let Some(kept) = purge(name, value) else { return false };
        assert!(!is_due(name, &kept), "{name:?} is due again");
        *value = kept;
        true
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn reads_do_not_depend_on_the_order_grouping_or_repetition_of_merges(
        writes in writes(),
        order in Just((0..20usize).collect::<Vec<_>>()).prop_shuffle(),
        now in 0..16u64,
    ) {
        let straight = apply(MemoryPartition::default(), &writes);
        prop_assert_eq!(read(&straight, now), naive(&writes, now));
        let shuffled: Vec<&Timed> = order.iter().filter_map(|index| writes.get(index / 2)).collect();
        let (first, second) = shuffled.split_at(order[0] % shuffled.len());
        let mut merged = apply(MemoryPartition::default(), first.iter().copied());
        for (name, value) in apply(MemoryPartition::default(), second.iter().copied()).0 {
            let both = merged.0.get(&name).map(|old| CqlSemantics.merge(TABLE, &name, &value, old).unwrap());
            merged.0.insert(name, both.unwrap_or(value));
        }
        prop_assert_eq!(merged, straight);
    }

    /// Some writes above the horizon are merged before the purge, and the others after it.
    #[test]
    fn purging_never_changes_a_read(writes in writes(), horizon in 0..16u64, is_early: [bool; 10], later in 0..8u64) {
        let (early, late): (Vec<&Timed>, Vec<&Timed>) =
            writes.iter().partition(|(second, _)| *second < horizon || is_early[*second as usize]);
        let whole = apply(MemoryPartition::default(), &writes);
        for is_swept in [false, true] {
            let mut partition = apply(MemoryPartition::default(), early.iter().copied());
            for second in [horizon / 2, horizon] {
                match is_swept {
                    true => sweep(&mut partition, at(second).hlc()),
                    false => partition.purge(&CqlSemantics, TABLE, at(second).hlc()),
                }
            }
            let (partition, now) = (apply(partition, late.iter().copied()), horizon + later);
            prop_assert_eq!(read(&partition, now), naive(&writes, now));
            prop_assert_eq!(header(&partition).retained(now), header(&whole).retained(now));
        }
    }

    #[test]
    fn sweeping_removes_every_entry_that_reads_cannot_see(writes in writes()) {
        let mut partition = apply(MemoryPartition::default(), &writes);
        (0..=16).for_each(|second| sweep(&mut partition, at(second).hlc()));
        let visible = KEYS.iter().zip(naive(&writes, 16)).filter(|(_, (cells, _))| !cells.is_empty());
        prop_assert!(partition.0.keys().map(|name| clustering_of(name)).eq(visible.map(|(key, _)| Some(*key))));
    }

    /// A rejoin under 0.4.0 has left such partitions.
    #[test]
    fn rows_under_a_header_that_was_swept_elsewhere_never_return(writes in writes(), horizon in 0..16u64) {
        let mut partition = apply(MemoryPartition::default(), &writes);
        let mut elsewhere = partition.clone();
        sweep(&mut elsewhere, at(horizon).hlc());
        let Some(swept) = elsewhere.0.get(HEADER) else { return Ok(()) };
        // Only the rows that the swept header hides have escaped the comparison.
        let hides = CqlSemantics.purge(TABLE, Some(swept), at(horizon).hlc());
        partition.0.retain(|name, value| hides(name, value).is_none());
        partition.0.extend(elsewhere.0.clone());
        for second in horizon..=16 {
            sweep(&mut partition, at(second).hlc());
            prop_assert_eq!(read(&partition, second), naive(&writes, second));
        }
    }

    #[test]
    fn omitting_void_entries_never_changes_a_read(writes in writes(), split in 0..10usize, now in 0..16u64) {
        let (early, late) = writes.split_at(split.min(writes.len()));
        let mut partition = apply(MemoryPartition::default(), early);
        let header = partition.0.get(HEADER).cloned();
        let is_void = CqlSemantics.is_void(TABLE, header.as_deref());
        partition.0.retain(|name, value| **name == *HEADER || !is_void(name, value));
        prop_assert_eq!(read(&apply(partition, late), now), naive(&writes, now));
    }

    #[test]
    fn corrupted_entries_never_panic(writes in writes(), position: prop::sample::Index, byte: u8) {
        let corrupt = |bytes: &[u8]| {
            let mut bytes = bytes.to_vec();
            let position = position.index(bytes.len());
            bytes[position] = byte;
            Bytes::from(bytes)
        };
        let _ = entries(&corrupt(&writes[0].1.encode(2)), &at(1).to_bytes());
        let _ = crate::version1::rows::split(&corrupt(&writes[0].1.encode(1)));
        for (name, good) in apply(MemoryPartition::default(), &writes).0 {
            let bad = corrupt(&good);
            let _ = (merge(&name, &bad, &good), purge_due(&name, &bad));
            let header = Header::open(Some(&bad)).or(Header::open(None)).unwrap();
            let _ = (purge(&header, &name, &bad, at(5).hlc().0), is_void(&header, &name, &bad));
            let _ = (header.deleted_spans(u64::MAX), header.retained(0), header.covering(&[2]));
        }
    }
}

fn insert(key: u8) -> Write {
    let row = RowWrite { clustering: vec![key].into(), live: true, ..RowWrite::default() };
    Write { rows: vec![row], ..Write::default() }
}

fn delete_below(key: u8) -> Write {
    Write { ranges: vec![RangeWrite { start: vec![0], end: Some(vec![key]), retention: None }], ..Write::default() }
}

#[test]
fn a_queue_is_purged_although_its_range_tombstone_stays_above_the_horizon() {
    let mut partition = MemoryPartition::default();
    for key in 1..100 {
        let second = 2 * u64::from(key);
        partition = apply(partition, &[(second, insert(key)), (second + 1, delete_below(key))]);
        sweep(&mut partition, at(second.saturating_sub(10)).hlc());
        assert!(partition.0.len() < 16 && partition.0[HEADER].len() < 64, "{partition:?}");
    }
}

#[test]
fn deleted_rows_are_void() {
    let row = RowWrite { clustering: vec![2].into(), delete: true, ..RowWrite::default() };
    let delete_row = Write { rows: vec![row], ..Write::default() };
    let writes = [(1, insert(1)), (2, insert(2)), (3, insert(3)), (4, delete_below(2)), (5, delete_row)];
    let partition = apply(MemoryPartition::default(), &writes);
    let rows = partition.0.iter().skip(1).map(|(name, value)| is_void(&header(&partition), name, value));
    assert_eq!(rows.collect::<Vec<_>>(), [true, true, false]);
}

#[test]
fn expiring_elements_are_due_once_a_quarter_has_expired() {
    let element = |path: u8| {
        let expiry = Some(100 + u64::from(path));
        CellWrite { column: 1, path: Some(vec![path]), value: Some(vec![0]), shown: None, expiry }
    };
    let row = RowWrite { clustering: vec![1].into(), cells: (0..200).map(element).collect(), ..RowWrite::default() };
    let (name, value) =
        entries(&Write { rows: vec![row], ..Write::default() }.encode(2), &at(1).to_bytes()).unwrap().remove(0);
    let due = purge_due(&name, &value).unwrap() / MICROS_PER_SECOND;
    assert!((145..155).contains(&due), "{due}");
}
