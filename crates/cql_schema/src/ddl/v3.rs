//! Version 3 DDL: deeper types, constraints, vector indexes, analyzers and kept deletions. Nodes before cluster version 3
//! cannot decode the plans that use them, or would ignore them.

use super::{Change, ChangeKind, Ddl, TableChange, TypeChange, apply_ddl, invalid};
use crate::options::KEEP_DELETIONS;
use crate::{Schema, Table};
use cql_value::error::Error;
use cql_value::{Analyzer, Type};

/// The deepest type before version 3.
const V2_DEPTH_MAX: usize = 8;

impl Ddl {
    /// The part of the statement that a node before cluster version 3 could not use, if any.
    pub(super) fn v3_feature(&self, schema: &Schema) -> Option<String> {
        if self.clone().types_mut().iter().any(|ty| ty.depth() > V2_DEPTH_MAX) {
            return Some(format!("a type that nests deeper than {V2_DEPTH_MAX} levels"));
        }
        if self.has_checks() {
            return Some("a CHECK constraint".to_owned());
        }
        if let Self::AlterTable { change: TableChange::DropRecorded { .. }, .. } = self {
            return Some("a record of dropped columns".to_owned());
        }
        if self.changes_mode_online() {
            return Some("changing the mode of a table with rows".to_owned());
        }
        if let Self::CreateTable { table: Table { options, .. }, .. }
        | Self::AlterTable { change: TableChange::With { options, .. }, .. } = self
            && options.contains_key(KEEP_DELETIONS)
        {
            return Some(format!("the table option {KEEP_DELETIONS}"));
        }
        let Self::CreateIndex { keyspace, table, column, class: Some(_), options, .. } = self else { return None };
        let column = schema.table(keyspace, table).and_then(|table| table.column(column));
        if column.is_some_and(|column| matches!(column.ty.unfrozen(), Type::Vector(..)))
            || !options.keys().all(|name| Analyzer::is_option(name))
        {
            return Some("a vector index".to_owned());
        }
        (!Analyzer::of(options).is_exact()).then(|| "an index that does not match text exactly".to_owned())
    }

    /// If the statement drops columns, the same with a record of them.
    pub fn dropping_at(&self, micros: i64) -> Option<Self> {
        let mut dated = self.clone();
        let Self::AlterTable { change, .. } = &mut dated else { return None };
        let if_exists = matches!(change, TableChange::DropIfExists(_));
        let (TableChange::Drop(names) | TableChange::DropIfExists(names)) = change else { return None };
        *change = TableChange::DropRecorded { if_exists, names: std::mem::take(names), micros };
        Some(dated)
    }

    /// Whether the statement sets or drops a constraint.
    pub(super) fn has_checks(&self) -> bool {
        match self {
            Self::CreateTable { table, .. } => table.has_checks(),
            Self::AlterTable { change, .. } => {
                matches!(change, TableChange::AddChecked { .. } | TableChange::Check { .. })
            }
            _ => false,
        }
    }

    /// Whether the statement can deepen other types, which only its execution shows.
    pub(super) fn may_deepen(&self) -> bool {
        matches!(self, Self::AlterType { change: TypeChange::Add { .. }, .. })
    }
}

/// Executes a version 2 body, with the limits and the error texts of that version.
pub(super) fn apply_at_v2(schema: &Schema, ddl: &Ddl) -> Result<(Schema, Change), Error> {
    if let Ddl::CreateIndex { .. } = ddl {
        schema.clone().create_index(ddl, false)?;
    }
    let (next, change) = apply_ddl(schema, ddl)?;
    let Ddl::AlterType { keyspace, .. } = ddl else { return Ok((next, change)) };
    if !ddl.may_deepen() || change.kind == ChangeKind::Nothing {
        return Ok((next, change));
    }
    let keyspace = &next.keyspaces[keyspace];
    let types = keyspace.types.values().flat_map(|user| &user.fields).map(|(_, field)| 1 + field.depth());
    let columns = keyspace.tables.values().flat_map(|table| &table.columns).map(|column| column.ty.depth());
    if types.chain(columns).any(|depth| depth > V2_DEPTH_MAX) {
        return Err(invalid(format!("with the new field, a type would nest deeper than {V2_DEPTH_MAX} levels")));
    }
    Ok((next, change))
}
