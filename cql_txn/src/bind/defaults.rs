//! Binds the columns that a write leaves out although they have a default or NOT NULL.
//!
//! An INSERT may meet an existing row, and an UPDATE may create one. So the stored row decides: see [`Op::Ensure`].

use super::Binder;
use super::names::Restricted;
use crate::plan::Op;
use crate::template::{AssignmentUse, OperandUse, Source};
use cql_schema::ddl::{Ddl, apply_ddl};
use cql_schema::{ColumnKind, Schema, Storage};
use cql_value::error::{At, Error};
use protocol::ClusterVersion;

impl Binder<'_> {
    /// Adds to the `assignments` of an INSERT or UPDATE those that complete its rows.
    pub(super) fn complete_rows(
        &mut self,
        table: usize,
        restricted: &Restricted,
        assignments: &mut Vec<AssignmentUse>,
        is_insert: bool,
        at: At,
    ) -> Result<(), Error> {
        let of = self.tables[table].table;
        if self.version < ClusterVersion::V7
            || of.storage() != Storage::Accord
            || !of.has_checks() && !of.has_defaults()
        {
            return Ok(());
        }
        let kind = if restricted.is_every_row { ColumnKind::Regular } else { ColumnKind::Static };
        for column in of.columns.iter().filter(|column| column.kind == kind && column.ty != cql_value::Type::Counter) {
            let own = assignments.iter().find(|assigned| self.column_at(table, assigned.column).id == column.id);
            let default = of.default_of(column)?;
            let is_wanted = match (own, &default) {
                // A client may leave the marker unset.
                (Some(own), Some(_)) => {
                    own.op == Op::Set && matches!(own.operand, OperandUse::Value(Source::Marker { .. }))
                }
                (Some(_), None) => false,
                (None, Some(_)) => true,
                (None, None) => !is_insert && of.requires(column),
            };
            if !is_wanted {
                continue;
            }
            let index = self.tables[table].index_of(column);
            let spec = self.tables[table].spec(column);
            // The positions in a default are those of its stored text.
            let source = default.map(|term| self.source_of(spec, &term).map_err(|error| Error { at, ..error }));
            let operand = OperandUse::Value(source.transpose()?.unwrap_or(Source::Null));
            let read = Some(self.old_value(table, restricted, index));
            assignments.push(AssignmentUse { op: Op::Ensure, read, ..self.set(table, index, operand, at) });
            self.prefers_v2 = true;
        }
        Ok(())
    }
}

/// Checks that each default of the table that `ddl` creates or alters is a value of its column.
pub(super) fn check_new(ddl: &Ddl, schema: &Schema) -> Result<(), Error> {
    let (keyspace, name) = match ddl {
        _ if ddl.v7_feature().is_none() => return Ok(()),
        Ddl::CreateTable { keyspace, table, .. } => (keyspace, &table.name),
        Ddl::AlterTable { keyspace, name, .. } => (keyspace, name),
        _ => return Ok(()),
    };
    // The execution reports any other error.
    let Ok((schema, _)) = apply_ddl(schema, ddl) else { return Ok(()) };
    let Some(table) = schema.table(keyspace, name) else { return Ok(()) };
    let mut binder = Binder::new(&schema, None, &[]);
    let used = binder.use_table(&schema.keyspaces[keyspace], table, At::NOWHERE);
    for column in &table.columns {
        let Some(default) = table.default_of(column)? else { continue };
        binder.source_of(binder.tables[used].spec(column), &default).map_err(|error| Error {
            at: At::NOWHERE,
            message: format!("the DEFAULT of column {}: {}", column.name, error.message),
            ..error
        })?;
    }
    Ok(())
}
