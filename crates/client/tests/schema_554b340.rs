//! A program written against release 554b340 that names the types of the maps in a policy's schema.

use client::Hardened;
use std::collections::BTreeMap;

fn list(hardened: &Hardened) {
    let policy = hardened.policy();
    let schema = policy.schema().clone();
    let keyspaces: &BTreeMap<String, _> = &schema.keyspaces;
    let version: u64 = schema.version;
    for (name, keyspace) in keyspaces {
        let tables: BTreeMap<String, _> = keyspace.tables.clone();
        let types: &BTreeMap<String, _> = &keyspace.types;
        println!("{version} {name} {} {:?} {:?}", keyspace.id, tables.first_key_value(), types.last_key_value());
    }
    for (keyspace, table) in schema.tables() {
        let _: &BTreeMap<String, _> = &keyspace.tables;
        println!("{}.{}: {} {}", keyspace.name, table.name, keyspace.replication.factor, keyspace.group_of(table));
    }
    assert!(schema == *hardened.policy().schema() && schema.user_type("vault", "address").is_none());
}
