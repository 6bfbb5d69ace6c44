//! Version 3 DDL: types may nest deeper. Nodes before cluster version 3 cannot decode a plan with such a type.

use super::{Change, ChangeKind, Ddl, TypeChange, apply_ddl, invalid};
use crate::error::Error;
use crate::schema::Schema;

/// The deepest type before version 3.
const V2_DEPTH_MAX: usize = 8;

impl Ddl {
    /// Whether a node before cluster version 3 could not use one of the statement's types.
    pub(super) fn has_deep_type(&self) -> bool {
        self.clone().types_mut().iter().any(|ty| ty.depth() > V2_DEPTH_MAX)
    }

    /// Whether the statement can deepen other types, which only its execution shows.
    pub(super) fn may_deepen(&self) -> bool {
        matches!(self, Self::AlterType { change: TypeChange::Add { .. }, .. })
    }
}

pub(super) fn needs_version_3() -> Error {
    invalid(format!(
        "a type that nests deeper than {V2_DEPTH_MAX} levels requires cluster version 3; \
         finish the upgrade of all nodes first"
    ))
}

/// Executes a version 2 body, with the limit and the error text of that version.
pub(super) fn apply_at_v2(schema: &Schema, ddl: &Ddl) -> Result<(Schema, Change), Error> {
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
