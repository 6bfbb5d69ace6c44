//! The permissions that reads, writes and DDL statements need.

use crate::{Action, Prepared, TableAccess};
use cql_schema::Commented;
use cql_schema::ddl::Ddl;
use cql_syntax::roles::Permission::{self, Alter, Create, Drop, Modify, Select};
use cql_syntax::roles::Resource::{self, AllKeyspaces, AllTables, Keyspace, Table};

/// A required permission. It is computed once per statement, so that checking it allocates nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Need {
    pub(super) permission: Permission,
    /// The resource, then the groups that cover it.
    pub(super) chain: Vec<Resource>,
}

impl Need {
    /// `permission` on `resource`.
    pub fn new(permission: Permission, resource: &Resource) -> Self {
        Self { permission, chain: resource.chain() }
    }

    /// SELECT on the table of `access`.
    pub fn to_read(access: &TableAccess) -> Self {
        Self::new(Select, &Table(access.keyspace.clone(), access.table.clone()))
    }

    /// Everything that `prepared` needs, whichever of its conditions hold.
    pub fn of(prepared: &Prepared) -> Vec<Self> {
        let mut needs = Vec::new();
        if let Action::Ddl(ddl) = prepared.action() {
            needs.push(Self::of_ddl(ddl));
        }
        for access in prepared.accesses() {
            let table = Table(access.keyspace.clone(), access.table.clone());
            needs.extend(access.is_written.then(|| Self::new(Modify, &table)));
            needs.extend(access.is_read.then(|| Self::new(Select, &table)));
        }
        needs
    }

    fn of_ddl(ddl: &Ddl) -> Self {
        let (permission, resource) = match ddl {
            Ddl::CreateKeyspace { .. } => (Create, AllKeyspaces),
            Ddl::AlterKeyspace { name, .. } => (Alter, Keyspace(name.clone())),
            Ddl::DropKeyspace { name, .. } => (Drop, Keyspace(name.clone())),
            Ddl::CreateTable { keyspace, .. } => (Create, AllTables(keyspace.clone())),
            Ddl::CreateType { ty, .. } => (Create, AllTables(ty.keyspace.clone())),
            Ddl::CaptureAll(_) => (Alter, AllKeyspaces),
            Ddl::View { keyspace, base: None, .. }
            | Ddl::AlterType { keyspace, .. }
            | Ddl::DropIndex { keyspace, table: None, .. } => (Alter, AllTables(keyspace.clone())),
            Ddl::View { keyspace, base: Some(table), .. }
            | Ddl::CreateIndex { keyspace, table, .. }
            | Ddl::DropIndex { keyspace, table: Some(table), .. } => (Alter, Table(keyspace.clone(), table.clone())),
            Ddl::DropType { keyspace, .. } => (Drop, AllTables(keyspace.clone())),
            Ddl::DropTable { keyspace, name, .. } => (Drop, Table(keyspace.clone(), name.clone())),
            Ddl::AlterTable { keyspace, name, .. } => (Alter, Table(keyspace.clone(), name.clone())),
            Ddl::Comment { keyspace, subject, .. } => match subject {
                Commented::Keyspace => (Alter, Keyspace(keyspace.clone())),
                Commented::Type(_) | Commented::Field(..) => (Alter, AllTables(keyspace.clone())),
                Commented::Column(table, _) => (Alter, Table(keyspace.clone(), table.clone())),
            },
            Ddl::Truncate { keyspace, name } => (Modify, Table(keyspace.clone(), name.clone())),
        };
        Self::new(permission, &resource)
    }
}
