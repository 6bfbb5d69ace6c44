//! The column types that a table name has had. An application goes on encoding bound values for the types that it was
//! told first, so RENAME and UNDROP must not give the name to a table that would misread them.

use crate::dropped::is_same_encoding;
use crate::{Schema, Table};
use cql_value::Type;
use serde::{Deserialize, Serialize};

/// The most columns that are remembered. A new one replaces the oldest.
const COLUMNS_MAX: usize = 4096;
/// The most bytes of their names and types. One name can have 64 KiB, and no statement frees these records.
const BYTES_MAX: usize = 1 << 20;

/// A column of a table that was dropped or renamed. It is remembered after the table's rows are purged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct FormerColumn {
    keyspace: String,
    table: String,
    name: String,
    /// The CQL name of its type.
    ty: String,
}

impl FormerColumn {
    fn bytes(&self) -> usize {
        self.keyspace.len() + self.table.len() + self.name.len() + self.ty.len()
    }

    /// Whether a value of this column is refused or keeps its meaning as one of the type `new`.
    fn is_safe_as(&self, new: &Type) -> bool {
        is_same_encoding(&self.ty, &new.cql_name())
            || Type::named(&self.ty).is_some_and(|old| old.widens_to(new) || new.widens_to(&old))
    }
}

impl Schema {
    /// Remembers the columns of `table`, which is losing its name.
    pub(crate) fn record_former(&mut self, keyspace: &str, table: &Table) {
        let former = &mut self.retention.former;
        former.retain(|old| old.keyspace != keyspace || old.table != table.name || table.column(&old.name).is_none());
        former.extend(table.columns.iter().map(|column| FormerColumn {
            keyspace: keyspace.to_owned(),
            table: table.name.clone(),
            name: column.name.clone(),
            ty: column.ty.cql_name().into_owned(),
        }));
        let mut bytes: usize = former.iter().map(FormerColumn::bytes).sum();
        while (former.len() > COLUMNS_MAX || bytes > BYTES_MAX)
            && let Some(oldest) = former.pop_front()
        {
            bytes -= oldest.bytes();
        }
    }

    /// Fails if `table` would misread the values that are bound for an earlier table of its name.
    pub(crate) fn check_name_reused(&self, keyspace: &str, table: &Table) -> Result<(), String> {
        for old in self.retention.former.iter().filter(|old| old.keyspace == keyspace && old.table == table.name) {
            if let Some(new) = table.column(&old.name).filter(|new| !old.is_safe_as(&new.ty)) {
                return Err(format!(
                    "the previous table {keyspace}.{} had column {} with type {}, and a running application would still \
                     send such values for the new {}; choose another name for the table or the column",
                    old.table,
                    old.name,
                    old.ty,
                    new.ty.cql_name()
                ));
            }
        }
        Ok(())
    }
}
