//! Warnings about options that are stored, but do not do what they do in Cassandra.

use crate::ddl::{Ddl, TableChange};
use crate::schema::{Setting, options};
use std::collections::BTreeMap;

/// The table options on which applications rely, each with what accordd does instead. Others only tune Cassandra.
const WITHOUT_EFFECT: [(&str, &str); 3] = [
    ("cdc", "no changes are captured"),
    ("fast_path", "the option of the keyspace applies"),
    ("read_repair", "a read always repairs the replicas that it has asked"),
];

impl Ddl {
    /// What the client should know although the statement succeeds. Default values, which every schema dump has, give none.
    pub fn warnings(&self) -> Vec<String> {
        match self {
            Self::CreateKeyspace { durable_writes: false, .. }
            | Self::AlterKeyspace { durable_writes: Some(false), .. } => {
                vec!["durable_writes = false has no effect: every write goes to the journal".to_owned()]
            }
            Self::CreateTable { table, .. } => of_options(&table.options),
            Self::AlterTable { change: TableChange::With { options, .. }, .. } => of_options(options),
            _ => Vec::new(),
        }
    }
}

fn of_options(given: &BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = Vec::new();
    let defaults = Setting::defaults();
    for (name, value) in options::settings(given) {
        if let Some((_, instead)) = WITHOUT_EFFECT.iter().find(|(known, _)| *known == name)
            && !defaults.iter().any(|(known, default)| *known == name && *default == value)
        {
            warnings.push(format!("{name} = {value} is stored but has no effect: {instead}"));
        }
    }
    warnings
}
