//! Version 6 DDL: strict tables and local reads. Nodes before cluster version 6 would ignore these options.

use super::{Ddl, TableChange, invalid};
use crate::options::{LOCAL_READS, STRICT, asks_for_strictness};
use crate::{Storage, Table};
use cql_value::error::Error;
use protocol::ClusterVersion;
use std::collections::BTreeMap;

impl Ddl {
    /// The part of the statement that a node before cluster version 6 could not execute, if any.
    pub(super) fn v6_feature(&self) -> Option<&'static str> {
        if self.sets_strict() {
            return Some("a strict table");
        }
        if matches!(self, Self::CreateIndex { options, .. } if options.contains_key(crate::index::APPROXIMATE)) {
            return Some("the index option approximate");
        }
        self.table_options()?.contains_key(LOCAL_READS).then_some("the table option local_reads")
    }

    /// Whether the statement has `strict = true`.
    pub(super) fn sets_strict(&self) -> bool {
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

    /// Fails if the statement needs cluster version 6, and `cluster` is lower.
    pub fn check_v6(&self, cluster: ClusterVersion) -> Result<(), Error> {
        match self.v6_feature() {
            Some(feature) if cluster < ClusterVersion::V6 => {
                Err(invalid(format!("{feature} requires cluster version 6; {}", ClusterVersion::HOW_TO_RAISE)))
            }
            _ => Ok(()),
        }
    }

    /// The statement with `strict = true`, if it creates a transactional table and does not set that option.
    pub fn strict_by_default(&self) -> Option<Self> {
        let mut ddl = self.clone();
        let Self::CreateTable { table, .. } = &mut ddl else { return None };
        if table.storage() != Storage::Accord || table.options.contains_key(STRICT) {
            return None;
        }
        table.options.insert(STRICT.to_owned(), "true".to_owned());
        Some(ddl)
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
