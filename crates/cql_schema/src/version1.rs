//! The DDL statements that a body of version 1 may hold.

use crate::Table;
use crate::ddl::{Ddl, TableChange};
use cql_value::Type;

/// Whether a body of version 1 may hold the statement.
pub(crate) fn can_encode(ddl: &Ddl) -> bool {
    later_feature(ddl).is_none()
}

/// The part of the statement that the first release cannot decode, if any.
fn later_feature(ddl: &Ddl) -> Option<&'static str> {
    let is_new = |ty: &Type| ty.has(&|ty| matches!(ty, Type::Duration | Type::Vector(..)));
    let has_new_type = match ddl {
        Ddl::AlterTable { change: TableChange::DropIfExists(_) | TableChange::RenameIfExists(_), .. } => {
            return Some("IF EXISTS on a column");
        }
        Ddl::CreateTable { table, .. } if table.columns.iter().any(|column| column.ty == Type::Counter) => {
            return Some("a counter");
        }
        Ddl::AlterTable { change: TableChange::AddChecked { .. } | TableChange::Check { .. }, .. } => {
            return Some("a CHECK constraint");
        }
        Ddl::AlterTable { change: TableChange::BeginModeChange { .. } | TableChange::ModeStep { .. }, .. } => {
            return Some("changing the mode of a table with rows");
        }
        Ddl::Comment { .. } => return Some("a comment on anything but a table"),
        Ddl::AlterType { .. } => return Some("ALTER TYPE"),
        Ddl::CreateIndex { .. } | Ddl::DropIndex { .. } => return Some("an index"),
        Ddl::CaptureAll(_) => return Some("a continuous backup"),
        Ddl::CreateTable { table: Table { columns, .. }, .. }
        | Ddl::AlterTable { change: TableChange::Add { columns, .. }, .. } => {
            columns.iter().any(|column| is_new(&column.ty))
        }
        Ddl::CreateType { ty, .. } => ty.fields.iter().any(|(_, field)| is_new(field)),
        _ => false,
    };
    has_new_type.then_some("a duration or vector").or_else(|| ddl.v2_keyspace_feature())
}
