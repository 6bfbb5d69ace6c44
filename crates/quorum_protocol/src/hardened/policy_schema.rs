//! The schema of a policy as the `client` crate offers it.
//!
//! [`Schema`] keeps its tables in persistent maps, so that a change costs little in a large schema. Released programs
//! rely on fields of type `BTreeMap`. These types have such fields, and lead to the original for everything else.

use cql_txn::{Keyspace, Schema, Table, UserType};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::ops::Deref;

/// The hardened tables, with their keyspaces and types.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PolicySchema {
    /// The keyspaces by name.
    pub keyspaces: BTreeMap<String, PolicyKeyspace>,
    schema: Schema,
}

/// A keyspace of a [`PolicySchema`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PolicyKeyspace {
    /// The tables by name.
    pub tables: BTreeMap<String, Table>,
    /// The types by name.
    pub types: BTreeMap<String, UserType>,
    keyspace: Keyspace,
}

impl PolicySchema {
    pub(super) fn of(schema: &Schema) -> Self {
        let mut keyspaces = BTreeMap::new();
        for (name, keyspace) in &schema.keyspaces {
            let tables = keyspace.tables.clone().into_iter().collect();
            let types = keyspace.types.clone().into_iter().collect();
            keyspaces.insert(name.clone(), PolicyKeyspace { tables, types, keyspace: keyspace.clone() });
        }
        Self { keyspaces, schema: schema.clone() }
    }

    /// All tables, each with its keyspace.
    pub fn tables(&self) -> impl Iterator<Item = (&PolicyKeyspace, &Table)> {
        self.keyspaces.values().flat_map(|keyspace| keyspace.tables.values().map(move |table| (keyspace, table)))
    }
}

impl Deref for PolicySchema {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        &self.schema
    }
}

impl Deref for PolicyKeyspace {
    type Target = Keyspace;

    fn deref(&self) -> &Keyspace {
        &self.keyspace
    }
}

impl Serialize for PolicySchema {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.schema.serialize(serializer)
    }
}

impl Serialize for PolicyKeyspace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.keyspace.serialize(serializer)
    }
}
