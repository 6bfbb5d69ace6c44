//! Keeps a consumer from the changes of dropped tables and keyspaces that its permissions do not cover.
//!
//! A DROP removes the grants on its object. A grant on a table or keyspace is therefore about the one that has the name
//! now, and says nothing about an earlier one.

use super::{Name, Selection};
use crate::History;
use cql_txn::Schema;
use cql_txn::roles::{Need, Permission, Resource, Rights};
use protocol::TableId;
use std::collections::BTreeSet;

/// The widest object on which a consumer has SELECT, if that is not ALL KEYSPACES.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Grant(pub(super) Name);

impl Grant {
    /// The ids of its keyspace, and of its table if it names one. `None` if `schema` lacks the object.
    fn object_in(&self, schema: &Schema) -> Option<(u32, Option<TableId>)> {
        let (keyspace, table) = &self.0;
        let keyspace = schema.keyspaces.get(keyspace)?;
        let table = match table {
            Some(table) => Some(keyspace.tables.get(table)?.id),
            None => None,
        };
        Some((keyspace.id, table))
    }
}

impl Selection {
    /// Fails unless the role may read every name, and limits the selection to what its grants cover. Each request needs that.
    pub fn authorize(&mut self, rights: &Rights) -> Result<(), cql_txn::Error> {
        let select = |resource| Need::new(Permission::Select, &resource);
        let reads_all = rights.has(&select(Resource::AllKeyspaces));
        for name @ (keyspace, table) in &self.names {
            // A keyspace includes its future tables, so it needs a permission of its own.
            rights.check(&select(match table {
                Some(table) => Resource::Table(keyspace.clone(), table.clone()),
                None => Resource::Keyspace(keyspace.clone()),
            }))?;
            if !reads_all {
                let covers_keyspace = rights.has(&select(Resource::AllTables(keyspace.clone())));
                let grant = Grant((keyspace.clone(), table.clone().filter(|_| !covers_keyspace)));
                self.grants.push((name.clone(), grant));
            }
        }
        Ok(())
    }

    /// Whether the consumer may lack the permission for some earlier table.
    pub(crate) fn is_limited(&self) -> bool {
        !self.grants.is_empty()
    }

    /// Whether the grants are about the same objects in both versions of the schema. TRUNCATE changes the id of a table, so
    /// only the versions in between can tell it from a DROP and a CREATE.
    pub(crate) fn has_same_objects(&self, one: &Schema, other: &Schema) -> bool {
        self.grants.iter().all(|(_, grant)| grant.object_in(one) == grant.object_in(other))
    }

    /// Leaves out the tables from before the creation of the objects that the last version of `history` has.
    pub(crate) fn withhold_earlier(&mut self, history: &History) {
        let mut withheld = BTreeSet::new();
        for (name, grant) in &self.grants {
            for schema in history.schemas().skip_while(|schema| grant.object_in(schema).is_some()) {
                let tables = Self::named(name, schema).into_iter().filter(|(_, table)| table.has_feed());
                withheld.extend(tables.map(|(_, table)| table.id));
            }
        }
        // UNDROP, or a RENAME back, gives the name to the very table that has had it.
        if let Some(last) = history.schemas().next() {
            for (_, table) in self.names.iter().flat_map(|name| Self::named(name, last)) {
                withheld.remove(&table.id);
            }
        }
        self.withheld = withheld;
    }
}
