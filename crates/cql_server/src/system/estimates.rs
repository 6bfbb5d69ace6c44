//! `system.size_estimates` and `system.table_estimates`, by which bulk tools split a table into token ranges.
//!
//! A node knows how many rows and bytes it stores of a table, and assumes that they are spread evenly over the ring.
//! Each row counts as a partition, so the product of the two estimates is the size of the range.

use super::tables::{SystemColumn, SystemTable, clustering, partition, regular};
use crate::backend::{Backend, Field, VirtualRow};
use crate::wire_type::WireType;
use std::collections::BTreeMap;

const T: WireType = WireType::TEXT;

pub(super) const SIZE_ESTIMATES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("range_start", T),
    clustering("range_end", T),
    regular("mean_partition_size", WireType::BIGINT),
    regular("partitions_count", WireType::BIGINT),
];

pub(super) const TABLE_ESTIMATES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("range_type", T),
    clustering("range_start", T),
    clustering("range_end", T),
    regular("mean_partition_size", WireType::BIGINT),
    regular("partitions_count", WireType::BIGINT),
];

/// The rows of either table, for the ranges that end at this node's tokens.
pub(crate) fn rows(system_table: &SystemTable, backend: &dyn Backend, sizes: &[VirtualRow]) -> Vec<VirtualRow> {
    let number = |row: &VirtualRow, column: &str| match row.iter().find(|(name, _)| *name == column) {
        Some((_, Field::Bigint(number))) => *number,
        _ => 0,
    };
    let sizes: BTreeMap<_, _> =
        sizes.iter().map(|row| (number(row, "table_id"), (number(row, "keys"), number(row, "bytes")))).collect();
    let (schema, nodes, local) = (backend.schema(), backend.nodes(), backend.local_node());
    let ranges =
        own_ranges(nodes.iter().flat_map(|node| node.tokens.iter().map(|token| (*token, node.id == local))).collect());
    let has_types = system_table.columns.iter().any(|column| column.name == "range_type");
    let types = if has_types { &[Some("local_primary"), Some("primary")][..] } else { &[None] };
    let mut rows = Vec::new();
    for (keyspace, table) in schema.tables().filter(|(_, table)| !table.is_hidden()) {
        let (keys, bytes) = sizes.get(&table.id.0.into()).copied().unwrap_or_default();
        let stored_share = (f64::from(keyspace.replication.factor) / nodes.len() as f64).min(1.0);
        for (range_type, (start, end)) in types.iter().flat_map(|of| ranges.iter().map(move |range| (of, range))) {
            let share = end.abs_diff(*start) as f64 / u64::MAX as f64;
            let texts = [
                ("keyspace_name", keyspace.name.clone()),
                ("table_name", table.name.clone()),
                ("range_start", start.to_string()),
                ("range_end", end.to_string()),
            ];
            let texts = texts.into_iter().chain(range_type.map(|name| ("range_type", name.to_owned())));
            let numbers = [
                ("mean_partition_size", bytes / keys.max(1)),
                ("partitions_count", (keys as f64 * share / stored_share).round() as i64),
            ];
            rows.push(
                texts
                    .map(|(name, text)| (name, Field::Text(text)))
                    .chain(numbers.map(|(name, number)| (name, Field::Bigint(number))))
                    .collect(),
            );
        }
    }
    rows
}

/// The ranges that end at the tokens marked as own. One that wraps around the ring is split at its end.
fn own_ranges(mut ring: Vec<(i64, bool)>) -> Vec<(i64, i64)> {
    ring.sort_unstable();
    let Some(&(_, owns_first)) = ring.first() else { return Vec::new() };
    let starts = std::iter::once(i64::MIN).chain(ring.iter().map(|(token, _)| *token));
    let ends = ring.iter().copied().chain([(i64::MAX, owns_first)]);
    starts
        .zip(ends)
        .filter(|(start, (end, is_own))| *is_own && start < end)
        .map(|(start, (end, _))| (start, end))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::rows::tests::with_view;
    use super::super::tables::find;
    use super::*;

    #[test]
    fn own_ranges_cover_the_ring_once() {
        assert_eq!(own_ranges(vec![(7, true)]), [(i64::MIN, 7), (7, i64::MAX)]);
        assert_eq!(own_ranges(vec![(9, true), (-3, false), (i64::MAX, true)]), [(-3, 9), (9, i64::MAX)]);
    }

    #[test]
    fn a_table_has_a_row_for_each_own_range() {
        let sizes = [[("table_id", 64), ("keys", 10), ("bytes", 500)]
            .map(|(name, number)| (name, Field::Bigint(number)))
            .to_vec()];
        let of = |name| with_view(|view| rows(find("system", name).expect("a table"), view.backend(), &sizes));
        let rows = of("size_estimates");
        assert_eq!((rows.len(), of("table_estimates").len()), (1, 2));
        assert_eq!(
            rows[0][2..5],
            [
                ("range_start", Field::Text("-5".into())),
                ("range_end", Field::Text("0".into())),
                ("mean_partition_size", Field::Bigint(50))
            ]
        );
    }
}
