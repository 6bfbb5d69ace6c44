//! The rows that the reference interpreter's reads see: nested maps.

use crate::cql::table::{Role, Table};
use crate::cql::value::Value;
use std::collections::BTreeMap;

/// A table and a partition key.
pub(crate) type PartitionId = (usize, Vec<Value>);

pub(super) type Partitions = BTreeMap<PartitionId, Partition>;

/// Cells by column index. Null columns are absent.
pub(super) type Cells = BTreeMap<usize, Cell>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Cell {
    pub(super) value: Value,
    /// The result of `maxwritetime()`.
    pub(super) time: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Partition {
    pub(super) statics: Cells,
    /// By clustering key, ordered by the values.
    pub(super) rows: BTreeMap<Vec<Value>, Row>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Row {
    /// Whether the row was inserted, so that it exists even without values.
    pub(super) is_inserted: bool,
    pub(super) cells: Cells,
}

impl Partition {
    /// The cells that hold the columns of `role`.
    pub(super) fn cells(&mut self, role: Role, clustering: &[Value]) -> &mut Cells {
        if role == Role::Static {
            return &mut self.statics;
        }
        &mut self.rows.entry(clustering.to_vec()).or_default().cells
    }

    /// The value of a column before a write.
    pub(super) fn value(&self, role: Role, clustering: &[Value], column: usize) -> Option<&Value> {
        let cells =
            if role == Role::Static { Some(&self.statics) } else { self.rows.get(clustering).map(|row| &row.cells) };
        cells?.get(&column).map(|cell| &cell.value)
    }
}

/// A row that a read has found.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) partition: Vec<Value>,
    /// `None` if it stands for the static values of a partition without rows.
    pub(super) clustering: Option<Vec<Value>>,
    cells: Cells,
}

impl Found {
    pub(super) fn of_row(place: &PartitionId, partition: &Partition, clustering: &[Value], row: &Row) -> Self {
        let cells = partition.statics.iter().chain(&row.cells).map(|(column, cell)| (*column, cell.clone())).collect();
        Self { partition: place.1.clone(), clustering: Some(clustering.to_vec()), cells }
    }

    pub(super) fn of_statics(place: &PartitionId, partition: &Partition) -> Self {
        Self { partition: place.1.clone(), clustering: None, cells: partition.statics.clone() }
    }

    pub(super) fn value(&self, table: &Table, column: usize) -> Option<Value> {
        let nth = |role| table.of_role(role).position(|at| at == column);
        match table.columns[column].role {
            Role::Partition => self.partition.get(nth(Role::Partition)?).cloned(),
            Role::Clustering => self.clustering.as_ref()?.get(nth(Role::Clustering)?).cloned(),
            Role::Static | Role::Regular => self.cells.get(&column).map(|cell| cell.value.clone()),
        }
    }

    pub(super) fn time(&self, column: usize) -> Option<i64> {
        self.cells.get(&column).map(|cell| cell.time)
    }
}
