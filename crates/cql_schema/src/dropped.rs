//! The columns that a table has had, for `system_schema.dropped_columns`. Each is an option that no statement can name.

use super::{Column, ColumnKind, Table};

/// The name of the column follows. The value is the time, the kind and the type, with spaces between them.
const OPTION_PREFIX: &str = "dropped:";

/// A name that a column has had before a RENAME follows. The value is its type.
const RENAMED_PREFIX: &str = "renamed:";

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

/// Whether each value of the type with the CQL name `old` keeps its meaning as one of the type `new`.
pub(crate) fn is_same_encoding(old: &str, new: &str) -> bool {
    let is_frozen =
        |frozen: &str, other: &str| frozen.strip_prefix("frozen<").and_then(|of| of.strip_suffix('>')) == Some(other);
    old == new
        || is_frozen(old, new)
        || is_frozen(new, old)
        || matches!(
            (old, new),
            ("ascii", "text")
                | ("ascii" | "text", "blob")
                | ("timeuuid", "uuid")
                | ("bigint", "timestamp")
                | ("timestamp", "bigint")
        )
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

    pub(crate) fn record_renamed(&mut self, column: &Column) {
        self.options.insert(format!("{RENAMED_PREFIX}{}", column.name), column.ty.cql_name().into_owned());
    }

    /// Fails if `column` has the name of a dropped or renamed one whose values it would misread. Drivers go on encoding a
    /// bound value for the type that they were told first, and a request does not say which that was.
    ///
    /// Only the coordinator checks this, because earlier releases have stored such statements.
    pub(crate) fn check_added_again(&self, column: &Column) -> Result<(), String> {
        let name = &column.name;
        let new = column.ty.cql_name();
        let dropped = self.dropped_columns().find(|old| old.name == name).map(|old| ("dropped", old.ty));
        let renamed = self.options.get(&format!("{RENAMED_PREFIX}{name}")).map(|ty| ("renamed", ty.as_str()));
        match dropped.into_iter().chain(renamed).find(|(_, old)| !is_same_encoding(old, &new)) {
            Some((was, old)) if self.column(name).is_none() => Err(format!(
                "cannot add the {was} column {name} again with type {new}, because a running application would still \
                 send values of its previous type {old}; choose another name"
            )),
            _ => Ok(()),
        }
    }

    /// The columns that were dropped with a record of it, by name.
    pub fn dropped_columns(&self) -> impl Iterator<Item = DroppedColumn<'_>> {
        self.options.iter().filter_map(|(option, value)| {
            let name = option.strip_prefix(OPTION_PREFIX)?;
            let (micros, rest) = value.split_once(' ')?;
            let (kind, ty) = rest.split_once(' ')?;
            Some(DroppedColumn { name, micros: micros.parse().ok()?, kind, ty })
        })
    }
}
