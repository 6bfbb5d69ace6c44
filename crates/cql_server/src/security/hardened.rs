//! Permissions on hardened tables. They share their names, and so their grants, with the tables that Accord stores.

use crate::error::Error;
use cql_txn::roles::{Need, Permission, Resource, Rights};
use cql_txn::{Ddl, Schema, Storage};

/// Whether `resource` names hardened tables of `schema`.
pub(crate) fn is_hardened(resource: &Resource, schema: &Schema) -> bool {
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

/// The creator of a keyspace or table gets all permissions on its name. For the name of a hardened one, it must already
/// have those that give access to the rows.
pub(crate) fn check_creation(ddl: &Ddl, schema: &Schema, rights: &Rights) -> Result<(), Error> {
    let resource = match ddl {
        Ddl::CreateKeyspace { name, .. } => Resource::Keyspace(name.clone()),
        Ddl::CreateTable { keyspace, table, .. } => Resource::Table(keyspace.clone(), table.name.clone()),
        _ => return Ok(()),
    };
    if is_hardened(&resource, schema) {
        for permission in [Permission::Select, Permission::Authorize] {
            rights.check(&Need::new(permission, &resource))?;
        }
    }
    Ok(())
}
