//! The columns that a table has had, for `system_schema.dropped_columns`. Each is an option that no statement can name.

use super::{Column, ColumnKind, Schema, Table};

/// The name of the column follows. The value is the time, the kind and the type, with spaces between them.
const OPTION_PREFIX: &str = "dropped:";

/// A name that a column has had before a RENAME follows. The value is its type.
const RENAMED_PREFIX: &str = "renamed:";

/// The name that a table had before its last RENAME.
pub(crate) const FORMER_NAME: &str = "former:name";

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
fn is_same_encoding(old: &str, new: &str) -> bool {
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

impl Schema {
    /// Fails if `table` would misread the bound values of statements that were prepared for another table of its name,
    /// which was renamed or can still be undropped. See [`Table::check_added_again`].
    pub(crate) fn check_name_reused(&self, keyspace: &str, table: &Table) -> Result<(), String> {
        let name = &table.name;
        let of = &self.keyspaces[keyspace];
        let retained = self.retention.tables().filter(|(owner, _)| owner.id == of.id).map(|(_, other)| other);
        let had_name = |other: &&Table| other.name == *name || other.options.get(FORMER_NAME) == Some(name);
        for other in of.tables.values().chain(retained).filter(|other| other.id != table.id).filter(had_name) {
            for old in &other.columns {
                let Some(new) = table.column(&old.name) else { continue };
                // A value of a wider or narrower type is refused or keeps its meaning.
                let is_safe = old.ty.widens_to(&new.ty) || new.ty.widens_to(&old.ty);
                let (old_type, new_type) = (old.ty.cql_name(), new.ty.cql_name());
                if !is_safe && !is_same_encoding(&old_type, &new_type) {
                    return Err(format!(
                        "the previous table {keyspace}.{name} had column {} with type {old_type}, and a running \
                         application would still send such values for the new {new_type}; choose another name for the \
                         table or the column, or drop and purge the previous table once no application uses its types",
                        old.name
                    ));
                }
            }
        }
        Ok(())
    }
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
