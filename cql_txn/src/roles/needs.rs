//! The permissions that reads, writes and DDL statements need.

use crate::{Action, Prepared, TableAccess};
use cql_schema::ddl::{Ddl, JobChange, Purge};
use cql_schema::{Commented, Job};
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
            match ddl {
                Ddl::RenameTable { keyspace, .. } => needs.push(Self::new(Create, &AllTables(keyspace.clone()))),
                // The role becomes the creator of rows on which it may have had no right.
                Ddl::Undrop { keyspace, table: Some(_), .. } => {
                    needs.push(Self::new(Select, &AllTables(keyspace.clone())));
                }
                Ddl::Undrop { .. } => needs.push(Self::new(Select, &AllKeyspaces)),
                _ => {}
            }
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
            Ddl::Retaining(removal, _) => return Self::of_ddl(removal),
            Ddl::CreateKeyspace { .. } | Ddl::Undrop { table: None, .. } => (Create, AllKeyspaces),
            Ddl::Purge(Purge::Named { keyspace, table: Some(_), .. }) => (Drop, AllTables(keyspace.clone())),
            // A dropped keyspace of that name may have had another owner.
            Ddl::Purge(_) => (Drop, AllKeyspaces),
            Ddl::AlterKeyspace { name, .. } => (Alter, Keyspace(name.clone())),
            Ddl::DropKeyspace { name, .. } => (Drop, Keyspace(name.clone())),
            Ddl::CreateTable { keyspace, .. } | Ddl::Undrop { keyspace, .. } => (Create, AllTables(keyspace.clone())),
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
            Ddl::AlterTable { keyspace, name, .. } | Ddl::RenameTable { keyspace, name, .. } => {
                (Alter, Table(keyspace.clone(), name.clone()))
            }
            Ddl::Job { keyspace, written: None, .. } => (Modify, AllTables(keyspace.clone())),
            // To cancel a job of ALTER TABLE is to remove its constraint.
            Ddl::Job { id, written: Some((keyspace, table)), change, .. } => {
                let is_of_client = Job::is_of_client(*id) || matches!(change, JobChange::Create { .. });
                (if is_of_client { Modify } else { Alter }, Table(keyspace.clone(), table.clone()))
            }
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
