//! The columns that a table has had, for `system_schema.dropped_columns`. Each is an option that no statement can name.

use super::{Column, ColumnKind, Table};

/// The name of the column follows. The value is the time, the kind and the type, with spaces between them.
const OPTION_PREFIX: &str = "dropped:";

/// The last column of its name that was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DroppedColumn<'t> {
    /// The column name.
    pub name: &'t str,
    /// When it was dropped, in microseconds since 1970.
    pub micros: i64,
    /// `regular` or `static`
    pub kind: &'t str,
    /// The CQL name of its type.
    pub ty: &'t str,
}

impl Table {
    /// The ids of the table's dropped columns, in ascending order.
    pub fn dropped_ids(&self) -> Vec<u16> {
        if let Some(of_base) = self.options.get(crate::view::DROPPED) {
            return of_base.split_whitespace().filter_map(|id| id.parse().ok()).collect();
        }
        let mut current: Vec<u16> = self.columns.iter().map(|column| column.id).collect();
        current.sort_unstable();
        (0..self.next_column).filter(|id| current.binary_search(id).is_err()).collect()
    }

    pub(crate) fn record_dropped(&mut self, column: &Column, micros: i64) {
        let kind = if column.kind == ColumnKind::Static { "static" } else { "regular" };
        let value = format!("{micros} {kind} {}", column.ty.cql_name());
        self.options.insert(format!("{OPTION_PREFIX}{}", column.name), value);
    }

    /// The columns that were dropped at cluster version 3 or later, by name.
    pub fn dropped_columns(&self) -> impl Iterator<Item = DroppedColumn<'_>> {
        self.options.iter().filter_map(|(option, value)| {
            let name = option.strip_prefix(OPTION_PREFIX)?;
            let (micros, rest) = value.split_once(' ')?;
            let (kind, ty) = rest.split_once(' ')?;
            Some(DroppedColumn { name, micros: micros.parse().ok()?, kind, ty })
        })
    }
}
