//! Execution of version 2 DDL: version 1, plus the rules of Cassandra that depend on the current schema.
//!
//! These rules run inside the schema transaction, so concurrent statements cannot bypass them.

use super::v6::check_strict;
use super::{Change, ChangeKind, Ddl, TableChange, apply_common, invalid};
use crate::{COLUMNS_MAX, Schema, Table, TransactionalMode};
use cql_value::error::{At, Error};
use cql_value::{Type, UserType};

/// Applies `ddl` to `schema`. The schema version rises by one unless the change is [`ChangeKind::Nothing`].
///
/// *Errors*: the object already exists or is missing, the change conflicts with the schema, or a limit is reached.
pub fn apply_ddl(schema: &Schema, ddl: &Ddl) -> Result<(Schema, Change), Error> {
    let unchanged = |keyspace: &str| Ok((schema.clone(), Change::of(ChangeKind::Nothing, keyspace, "")));
    match ddl {
        Ddl::Retaining(removal, at) => {
            let (mut next, change) = apply_ddl(schema, removal)?;
            if change.kind != ChangeKind::Nothing {
                next.retain(schema, removal, *at);
            }
            return Ok((next, change));
        }
        Ddl::AlterTable { keyspace, if_exists: true, .. }
        | Ddl::DropType { keyspace, if_exists: true, .. }
        | Ddl::AlterType { keyspace, if_exists: true, .. }
            if !schema.keyspaces.contains_key(keyspace) =>
        {
            return unchanged(keyspace);
        }
        // A table with counters is transactional in either mode.
        Ddl::AlterTable { keyspace, name, if_exists, change: TableChange::With { mode: Some(_), options } }
            if schema.table(keyspace, name).is_some_and(Table::has_counters) =>
        {
            let change = TableChange::With { mode: None, options: options.clone() };
            return apply_ddl(
                schema,
                &Ddl::AlterTable { keyspace: keyspace.clone(), name: name.clone(), if_exists: *if_exists, change },
            );
        }
        Ddl::CreateType { if_not_exists: false, ty } if schema.user_type(&ty.keyspace, &ty.name).is_some() => {
            return Err(invalid(format!("type {}.{} already exists", ty.keyspace, ty.name)));
        }
        _ => {}
    }
    let (mut next, change) = apply_common(schema, ddl)?;
    match ddl {
        _ if change.kind == ChangeKind::Nothing => {}
        Ddl::CreateTable { table, .. } => {
            table.columns.iter().try_for_each(|column| check_types_exist(schema, &column.ty))?;
            check_counter_ttl(table)?;
            check_strict(table)?;
        }
        Ddl::CreateType { ty, .. } => ty.fields.iter().try_for_each(|(_, field)| check_types_exist(schema, field))?,
        Ddl::DropType { keyspace, name, .. } => check_type_unused(schema, keyspace, name)?,
        Ddl::AlterTable { keyspace, name, .. } => {
            let before = &schema.keyspaces[keyspace].tables[name];
            let after = &next.keyspaces[keyspace].tables[name];
            if before == after {
                return unchanged(keyspace);
            }
            check_added(schema, before, after)?;
            check_counter_ttl(after)?;
            check_strict(after)?;
            // The table stays transactional when its last counter is dropped.
            if before.has_counters()
                && !after.has_counters()
                && let Some(table) = next.keyspace_mut(keyspace)?.tables.get_mut(name)
            {
                table.transactional_mode = TransactionalMode::Full;
            }
        }
        _ => {}
    }
    Ok((next, change))
}

/// A statement carries copies of the user types that its coordinator knew; they must still be the current ones.
pub(super) fn check_types_exist(schema: &Schema, ty: &Type) -> Result<(), Error> {
    let is_stale = |user: &&UserType| schema.user_type(&user.keyspace, &user.name) != Some(user);
    match ty.named_user_types().into_iter().find(is_stale) {
        Some(user) => Err(invalid(format!(
            "type {}.{} was dropped or altered by a concurrent statement",
            user.keyspace, user.name
        ))),
        None => Ok(()),
    }
}

fn check_type_unused(schema: &Schema, keyspace: &str, name: &str) -> Result<(), Error> {
    let uses_it =
        |user: &&UserType| user.fields.iter().flat_map(|(_, ty)| ty.named_user_types()).any(|used| used.name == name);
    match schema.keyspaces[keyspace].types.values().find(uses_it) {
        Some(user) => Err(invalid(format!("type {name} is used by type {keyspace}.{}; drop that first", user.name))),
        None => Ok(()),
    }
}

fn check_counter_ttl(table: &Table) -> Result<(), Error> {
    if table.has_counters() && table.default_ttl() > 0 {
        return Err(invalid(format!("table {} has counters and cannot have a default_time_to_live", table.name)));
    }
    Ok(())
}

fn check_added(schema: &Schema, before: &Table, after: &Table) -> Result<(), Error> {
    if after.columns.len() > COLUMNS_MAX.max(before.columns.len()) {
        return Err(invalid(format!("table {} would have more than {COLUMNS_MAX} columns", after.name)));
    }
    let is_counter_table = before.has_counters();
    for column in after.columns.iter().filter(|column| column.id >= before.next_column) {
        check_types_exist(schema, &column.ty)?;
        if (column.ty == Type::Counter) != is_counter_table {
            let message = format!("cannot add column {}: a table cannot mix counters and other columns", column.name);
            return Err(Error::config(At::NOWHERE, message));
        }
    }
    Ok(())
}
