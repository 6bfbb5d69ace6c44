//! Warnings about options and restrictions that are stored, but do not do what a client may expect.

use crate::ddl::{Ddl, TableChange, ViewChange};
use crate::feed::{CDC, asks_for_feed, asks_for_images};
use crate::{ColumnKind, Schema, Setting, Storage, Table, TransactionalMode, options};
use cql_syntax::ast::RelationTest;
use cql_value::quote_name;
use protocol::ClusterVersion;
use std::collections::BTreeMap;

/// The table options on which applications rely, each with what accordd does instead. Others only tune Cassandra.
const WITHOUT_EFFECT: [(&str, &str); 2] = [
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
            Self::View { change: ViewChange::Create { view, .. }, .. } => {
                [contradictions(&view.options), ignored_restrictions(view)].concat()
            }
            Self::View { change: ViewChange::Alter { options, .. }, .. } => contradictions(options),
            _ => Vec::new(),
        }
    }

    /// The warning for an `ALTER column CHECK` that removes a constraint, because it replaces those of the column.
    pub fn replaced_check(&self, schema: &Schema) -> Option<String> {
        let Self::AlterTable { keyspace, name, change: TableChange::Check { column, text, .. }, .. } = self else {
            return None;
        };
        let table = schema.table(keyspace, name)?;
        let known = table.column(column)?;
        let old = table.check_text(known)?;
        let mut changed = table.clone();
        changed.set_checks(known.id, text);
        // DROP CHECK has no new text, and says itself what it does.
        let new = changed.check_text(known)?;
        (new != old).then(|| {
            format!(
                "CHECK {new} has replaced CHECK {old} of column {keyspace}.{name}.{column}; \
                 a column has one CHECK, so join with AND all that must hold"
            )
        })
    }

    /// The warning for a `cdc = true` that starts no feed, or for `local_reads` on a table that cannot have them.
    pub fn feed_warning(&self, schema: &Schema, cluster: ClusterVersion) -> Option<String> {
        let (options, is_transactional, keeps_feed) = match self {
            Self::CreateTable { table, .. } => (&table.options, table.storage() == Storage::Accord, false),
            Self::AlterTable { keyspace, name, change: TableChange::With { mode, options }, .. } => {
                let table = schema.table(keyspace, name)?;
                let becomes = *mode == Some(TransactionalMode::Full) || table.mode_change().is_some();
                (options, becomes || table.storage() == Storage::Accord, table.has_feed() && !options.contains_key(CDC))
            }
            _ => return None,
        };
        if asks_for_images(options) && !asks_for_feed(options) && !keeps_feed {
            return Some("cdc_row_images = true is stored but has no effect without cdc = true".to_owned());
        }
        if !is_transactional && options.get(options::LOCAL_READS).is_some_and(|bound| bound != "off") {
            return Some("local_reads is stored but has no effect: only transactional tables have them".to_owned());
        }
        let why = if !is_transactional {
            "only transactional tables have a feed"
        } else if cluster < ClusterVersion::V3 {
            "the feed needs cluster version 3; set the option again after the upgrade"
        } else {
            return None;
        };
        asks_for_feed(options).then(|| format!("cdc = true is stored but has no effect: {why}"))
    }
}

fn ignored_restrictions(table: &Table) -> Vec<String> {
    let Some(view) = table.view().filter(|view| !view.is_unique()) else { return Vec::new() };
    let relations = view.relations().unwrap_or_default();
    let mut warnings = Vec::new();
    for relation in &relations {
        let name = &relation.column.text;
        let is_key = table.column(name).is_some_and(|column| column.kind != ColumnKind::Regular);
        let is_filtered =
            relations.iter().any(|other| other.column.text == *name && other.test != RelationTest::NotNull);
        if !is_key && !is_filtered {
            let name = quote_name(name);
            warnings.push(format!(
                "{name} IS NOT NULL has no effect outside the view's key, as in Cassandra; \
                 to leave out the rows without a value, write {name} != NULL"
            ));
        }
    }
    warnings
}

fn contradictions(given: &BTreeMap<String, String>) -> Vec<String> {
    given.iter().filter_map(|(name, text)| options::contradiction(name, text)).collect()
}

fn of_options(given: &BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = contradictions(given);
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
