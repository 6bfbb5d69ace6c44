//! Version 6 DDL: strict tables and local reads. Nodes before cluster version 6 would ignore these options.

use super::{Ddl, TableChange, invalid};
use crate::options::{LOCAL_READS, STRICT, STRICT_BY_DEFAULT, asks_for_strictness};
use crate::{Schema, Storage, Table};
use cql_value::error::Error;
use protocol::ClusterVersion;
use std::collections::BTreeMap;

impl Ddl {
    /// Whether the statement sets the table option `local_reads`.
    pub fn sets_local_reads(&self) -> bool {
        self.table_options().is_some_and(|options| options.contains_key(LOCAL_READS))
    }

    /// The part of the statement that a node before cluster version 6 could not execute, if any.
    pub(super) fn v6_feature(&self) -> Option<&'static str> {
        if self.sets_strict() {
            return Some("a strict table");
        }
        if matches!(self, Self::CreateIndex { options, .. } if options.contains_key("approximate")) {
            return Some("the index option approximate");
        }
        self.sets_local_reads().then_some("the table option local_reads")
    }

    /// Whether the statement has `strict = true`.
    fn sets_strict(&self) -> bool {
        self.table_options().is_some_and(asks_for_strictness)
    }

    fn table_options(&self) -> Option<&BTreeMap<String, String>> {
        match self {
            Self::CreateTable { table: Table { options, .. }, .. }
            | Self::AlterTable {
                change: TableChange::With { options, .. } | TableChange::BeginModeChange { options },
                ..
            } => Some(options),
            _ => None,
        }
    }

    /// The statement that runs in place of this one, if it gives `strict = true` to a table that is not transactional.
    /// From cluster version 7 on, that only restates the default.
    pub fn restating_strict(&self, schema: &Schema, cluster: ClusterVersion) -> Option<Self> {
        let table = match self {
            Self::CreateTable { table, .. } => table,
            Self::AlterTable { keyspace, name, .. } => schema.table(keyspace, name)?,
            _ => return None,
        };
        let restates = cluster >= ClusterVersion::V7 && self.sets_strict() && table.storage() != Storage::Accord;
        restates.then(|| self.with_strict_as_default())
    }

    /// The statement with [`STRICT_BY_DEFAULT`] in place of any `strict = true`.
    pub(super) fn with_strict_as_default(&self) -> Self {
        let mut ddl = self.clone();
        if let Self::CreateTable { table: Table { options, .. }, .. }
        | Self::AlterTable { change: TableChange::With { options, .. }, .. } = &mut ddl
            && asks_for_strictness(options)
        {
            options.insert(STRICT.to_owned(), STRICT_BY_DEFAULT.to_owned());
        }
        ddl
    }
}

/// Fails if a table that is not transactional has `strict = true`. The error texts are part of the DDL format.
pub(super) fn check_strict(table: &Table) -> Result<(), Error> {
    if !asks_for_strictness(&table.options) || table.storage() == Storage::Accord {
        return Ok(());
    }
    let advice = match table.mode_change() {
        Some(_) => "set strict = true in a statement of its own, after the change of mode has ended",
        None => "set transactional_mode = 'full' first, or strict = false",
    };
    Err(invalid(format!("table {} cannot be strict, because it is not transactional; {advice}", table.name)))
}
