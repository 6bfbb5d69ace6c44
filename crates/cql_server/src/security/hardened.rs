//! Permissions on hardened tables. They share their names with the tables that Accord stores, but not every grant.

use crate::backend::Backend;
use crate::error::Error;
use crate::statement::{Plan, Statement};
use cql_txn::roles::{Command, Need, Permission, Resource, Rights, RoleChange, is_object_of};
use cql_txn::{Ddl, Schema, Storage, is_system_keyspace};

/// Whether `resource` names hardened tables of `schema`.
fn is_hardened(resource: &Resource, schema: &Schema) -> bool {
    match resource {
        Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => {
            let mut tables = schema.keyspaces.get(keyspace).into_iter().flat_map(|keyspace| keyspace.tables.values());
            tables.any(|table| table.storage() == Storage::Hardened)
        }
        Resource::Table(keyspace, table) => {
            schema.table(keyspace, table).is_some_and(|table| table.storage() == Storage::Hardened)
        }
        _ => false,
    }
}

/// Checks what hardened tables require of a statement beyond its ordinary permissions.
pub(crate) fn authorize(statement: &Statement, rights: &Rights, backend: &dyn Backend) -> Result<(), Error> {
    if let Some(ddl) = statement.ddl() {
        return check_creation(ddl, rights, backend);
    }
    if matches!(statement.plan(), Plan::Language(prepared) if prepared.storage() == Storage::Hardened) {
        let ordinary = backend.ordinary_schema();
        for need in statement.needs() {
            rights.check_hardened(need, &ordinary)?;
        }
    }
    Ok(())
}

/// Whether the role may read the table `resource`, which is of any kind. `schema` has the hardened tables.
pub(crate) fn may_read(rights: &Rights, resource: &Resource, schema: &Schema, ordinary: &Schema) -> bool {
    let need = Need::new(Permission::Select, resource);
    // The keys of a hardened table that was just dropped are no more public than before.
    let is_ordinary = is_object_of(resource, schema) && !is_hardened(resource, schema);
    if is_ordinary { rights.check(&need).is_ok() } else { rights.check_hardened(&need, ordinary).is_ok() }
}

/// Only a role that controls the hardened tables of a name of the policy may take that name. Dropping the ordinary object
/// would remove their grants, and nodes of earlier releases let its creator read them.
fn check_creation(ddl: &Ddl, rights: &Rights, backend: &dyn Backend) -> Result<(), Error> {
    let resource = match ddl {
        Ddl::CreateKeyspace { name, .. } => Resource::Keyspace(name.clone()),
        Ddl::CreateTable { keyspace, table, .. } => Resource::Table(keyspace.clone(), table.name.clone()),
        _ => return Ok(()),
    };
    // In this order, an ordinary object that is being created is not taken for one of the policy.
    let is_named = is_object_of(&resource, &backend.schema());
    let ordinary = backend.ordinary_schema();
    if is_named && !is_object_of(&resource, &ordinary) {
        for permission in [Permission::Select, Permission::Authorize] {
            rights.check_hardened(&Need::new(permission, &resource), &ordinary)?;
        }
    }
    Ok(())
}

/// The command for a GRANT or REVOKE of permissions, unless that is [`Command::Change`].
pub(crate) fn grant_command(change: &RoleChange, rights: &Rights, backend: &dyn Backend) -> Option<Command> {
    let (RoleChange::Grant { resource, .. } | RoleChange::Revoke { resource, .. }) = change else {
        return None;
    };
    if resource.keyspace().is_none_or(is_system_keyspace) {
        return None;
    }
    let has_hardened_tables = is_hardened(resource, &backend.schema());
    Some(Command::ChangeGrant(rights.actor().clone(), change.clone(), has_hardened_tables))
}
