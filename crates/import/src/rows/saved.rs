//! What a repair takes from a row of the target, and the statements that put it back.
//!
//! The repair has deleted or outdated each cell's own write time. A cell therefore comes back with the least timestamp
//! that beats the repair, and still loses to whatever the application has written or deleted since.

use super::compare::{Comparison, Place, Repair, Rules, canonical_value, cells_of, place_of};
use super::layout::Layout;
use super::record::{Cell, Key, Record, Stamp};
use super::write::{Statement, Writer};
use cql_txn::{ColumnKind, Type};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A cell that is back has a later write time than it had. Two reads of a TTL can differ by a second.
const IS_BACK: Rules = Rules { compares_write_times: false, expiry_tolerance: 1 };

/// A row of an undo file. Bytes are hexadecimal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SavedRow {
    /// The table and the key, for messages and for readers of the file.
    pub(crate) row: String,
    pub(crate) table: String,
    partition: Vec<SavedCell>,
    /// `None` stands for the static values of the partition.
    clustering: Option<Vec<SavedCell>>,
    /// Whether the repair deletes the row together with its marker.
    had_marker: bool,
    /// No statement of the repair, and no old cell, has a later timestamp.
    timestamp: i64,
    /// The target's cells that the repair deletes or overwrites.
    old: Vec<SavedCell>,
    /// The source's cells that take their places.
    new: Vec<SavedCell>,
}

/// A cell of a saved row. It names its column, because positions change when the table is altered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct SavedCell {
    column: String,
    #[serde(rename = "type")]
    ty: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    element: String,
    value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry: Option<i64>,
}

/// What is left to do for a saved row.
#[derive(Debug, Default)]
pub(crate) struct PutBack {
    pub(crate) statements: Vec<Statement>,
    /// Describes each value that cannot be put back.
    pub(crate) conflicts: Vec<String>,
}

/// The cells of one place: before the repair, from the repair, and now.
#[derive(Default)]
struct History<'h> {
    old: Vec<&'h Cell>,
    new: Vec<&'h Cell>,
    current: Vec<&'h Cell>,
}

impl SavedRow {
    /// What `repair` takes from the target's `row`, if anything. The repair has the positions of `layout`, and the row
    /// those of `target_layout`, which may have further columns.
    pub(crate) fn of(repair: &Repair<'_>, layout: &Layout, target_layout: &Layout, row: &Record) -> Option<Self> {
        let mut old = Vec::new();
        let mut places = BTreeSet::new();
        for cell in &row.cells {
            let column = layout.position(&target_layout.columns[cell.column].name);
            let place = column.map(|column| place_of(layout, &Cell { column, ..cell.clone() }));
            if repair.deletes_row || place.as_ref().is_some_and(|place| repair.places.contains(place)) {
                old.push(SavedCell::of(target_layout, cell));
                places.extend(place);
            }
        }
        if old.is_empty() && !repair.deletes_row {
            return None;
        }
        let new = repair.written.iter().filter(|cell| places.contains(&place_of(layout, cell)));
        let key_cells = |first: usize, values: &[Vec<u8>]| {
            let cells = (first..).zip(values.iter().cloned());
            let cells = cells.map(|(column, value)| Cell { column, element: Vec::new(), value, stamp: None });
            Vec::from_iter(cells.map(|cell| SavedCell::of(target_layout, &cell)))
        };
        Some(Self {
            row: layout.place(&row.key),
            table: layout.name.clone(),
            partition: key_cells(0, &row.key.partition),
            clustering: row.key.clustering.as_ref().map(|values| key_cells(row.key.partition.len(), values)),
            had_marker: repair.deletes_row && (layout.is_inserted || row.is_bare()),
            timestamp: old.iter().filter_map(|cell| cell.timestamp).fold(repair.timestamp, i64::max),
            new: new.map(|cell| SavedCell::of(layout, cell)).collect(),
            old,
        })
    }

    /// `None` if the table has another primary key by now. Its columns may have been renamed.
    pub(crate) fn key(&self, layout: &Layout) -> Option<Key> {
        let values = |kind: ColumnKind, cells: &[SavedCell]| -> Option<Vec<Vec<u8>>> {
            let types = layout.of_kind(kind).map(|column| column.ty.declaration());
            if !types.eq(cells.iter().map(|cell| cell.ty.as_str())) {
                return None;
            }
            cells.iter().map(|cell| hex::decode(&cell.value).ok()).collect()
        };
        let clustering = match &self.clustering {
            Some(cells) => Some(values(ColumnKind::Clustering, cells)?),
            None => None,
        };
        Some(Key { partition: values(ColumnKind::PartitionKey, &self.partition)?, clustering })
    }

    /// Decides for the target's `current` row at `now`, in microseconds. There are no statements once the row is back.
    pub(crate) fn put_back(&self, layout: &Layout, key: &Key, current: Option<&Record>, now: i64) -> PutBack {
        let mut conflicts = Vec::new();
        let mut old = Vec::new();
        for saved in &self.old {
            match saved.cell(layout, key) {
                Some(cell) => old.push(cell),
                None => conflicts.push(format!("the table no longer has the column {} {}", saved.column, saved.ty)),
            }
        }
        conflicts.dedup();
        let new = Vec::from_iter(self.new.iter().filter_map(|saved| saved.cell(layout, key)));
        let comparison = Comparison { layout, rules: IS_BACK, second: now / 1_000_000 };
        let mut wanted = Vec::new();
        let mut replaced = Vec::new();
        for history in histories(layout, &old, &new, current) {
            if comparison.first_difference(&history.old, &history.current).is_none() {
                continue;
            }
            if self.has_changed_since(layout, &history) {
                conflicts.push(history.conflict(&comparison));
                continue;
            }
            wanted.extend(history.old);
            replaced.extend(history.current);
        }
        let lacks_bare_row = self.old.is_empty() && current.is_none();
        if wanted.is_empty() && !lacks_bare_row {
            return PutBack { statements: Vec::new(), conflicts };
        }

        let row = Record { key: key.clone(), token: Vec::new(), cells: self.restamped(layout, &wanted, current) };
        let mut writer = Writer::new(layout, key, Some(&row), now, self.timestamp.saturating_add(1));
        if layout.has_counters() {
            for cell in wanted {
                writer.swap_counter(replaced.iter().copied().find(|known| known.column == cell.column), cell);
            }
        } else {
            // Any other cell is overwritten.
            replaced.retain(|cell| matches!(layout.columns[cell.column].ty, Type::List(_)));
            writer.delete_cells(&replaced);
            writer.write(&cells_of(Some(&row)), self.had_marker);
        }
        PutBack { statements: writer.statements, conflicts }
    }

    /// Whether the place has a cell that is neither from the repair nor from an interrupted attempt to put it back.
    fn has_changed_since(&self, layout: &Layout, history: &History<'_>) -> bool {
        // The deletion of a counter has no timestamp that would win.
        if layout.has_counters() && history.current.is_empty() {
            return !history.new.is_empty();
        }
        let known =
            BTreeSet::from_iter(history.new.iter().chain(&history.old).map(|cell| canonical_value(layout, cell)));
        history.current.iter().any(|cell| {
            let is_known = known.contains(&canonical_value(layout, cell));
            !is_known || cell.stamp.is_some_and(|stamp| stamp.timestamp > self.timestamp.saturating_add(2))
        })
    }

    /// The `wanted` cells with their new timestamps. Every statement must also set the NOT NULL columns, so their cells
    /// are included, and are a microsecond later to beat those repetitions.
    fn restamped(&self, layout: &Layout, wanted: &[&Cell], current: Option<&Record>) -> Vec<Cell> {
        let is_required = |cell: &Cell| layout.columns[cell.column].is_required;
        let mut cells = cells_of(current);
        cells.retain(|cell| is_required(cell) && wanted.iter().all(|wanted| wanted.column != cell.column));
        cells.extend(wanted);
        let restamp = |cell: &Cell| {
            let least = self.timestamp.saturating_add(if is_required(cell) { 2 } else { 1 });
            let stamp = cell.stamp.map(|stamp| Stamp { timestamp: stamp.timestamp.max(least), ..stamp });
            Cell { stamp, ..cell.clone() }
        };
        cells.into_iter().map(restamp).collect()
    }
}

/// The history of each place that has an `old` cell, in the order of the columns.
fn histories<'h>(layout: &Layout, old: &'h [Cell], new: &'h [Cell], current: Option<&'h Record>) -> Vec<History<'h>> {
    let mut places: BTreeMap<Place, History<'h>> = BTreeMap::new();
    for cell in old {
        places.entry(place_of(layout, cell)).or_default().old.push(cell);
    }
    for cell in new {
        places.entry(place_of(layout, cell)).or_default().new.push(cell);
    }
    for cell in cells_of(current) {
        places.entry(place_of(layout, cell)).or_default().current.push(cell);
    }
    places.into_values().filter(|history| !history.old.is_empty()).collect()
}

impl History<'_> {
    fn conflict(&self, comparison: &Comparison<'_>) -> String {
        let column = &comparison.layout.columns[self.old[0].column];
        if matches!(column.ty, Type::List(_)) {
            return format!("the list {} has changed since the repair", column.name);
        }
        let name = comparison.name_of(self.old[0], 0);
        let [old, new] = [&self.old, &self.new].map(|cells| comparison.describe(cells.first().copied()));
        format!("{name} has changed since the repair, which replaced {old} with {new}")
    }
}

impl SavedCell {
    fn of(layout: &Layout, cell: &Cell) -> Self {
        let column = &layout.columns[cell.column];
        Self {
            column: column.name.clone(),
            ty: column.ty.declaration(),
            element: hex::encode(&cell.element),
            value: hex::encode(&cell.value),
            timestamp: cell.stamp.map(|stamp| stamp.timestamp),
            expiry: cell.stamp.and_then(|stamp| stamp.expiry),
        }
    }

    /// `None` unless the table still has its column, with the same type and kind.
    fn cell(&self, layout: &Layout, key: &Key) -> Option<Cell> {
        let cell = Cell {
            column: layout.position(&self.column)?,
            element: hex::decode(&self.element).ok()?,
            value: hex::decode(&self.value).ok()?,
            stamp: self.timestamp.map(|timestamp| Stamp { timestamp, expiry: self.expiry }),
        };
        let column = &layout.columns[cell.column];
        let kind = if key.clustering.is_some() { ColumnKind::Regular } else { ColumnKind::Static };
        let lacks_field = matches!(&column.ty, Type::User(user) if cell.field_number() >= user.fields.len());
        (column.kind == kind && column.ty.declaration() == self.ty && !lacks_field).then_some(cell)
    }
}
