//! Warnings about options and restrictions that are stored, but do not do what a client may expect, and the refusal of
//! those that would mislead.

use crate::ddl::{Ddl, TableChange, ViewChange};
use crate::feed::{CDC, asks_for_feed, asks_for_images};
use crate::{ColumnKind, Schema, Setting, Storage, Table, TransactionalMode, options};
use cql_syntax::ast::{Relation, RelationTest};
use cql_syntax::print::Where;
use cql_value::quote_name;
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
            Self::AlterTable { change: TableChange::AddChecked { columns, checks, rules, .. }, .. } => {
                let unfilled = columns.iter().zip(checks).zip(&rules.defaults).filter(|((_, checks), default)| {
                    !default.is_empty()
                        && (rules.fills_at.is_none() || crate::check::adds_constraint(checks, "NOT NULL"))
                });
                Vec::from_iter(unfilled.map(|((column, _), default)| {
                    let name = quote_name(&column.name);
                    format!(
                        "the stored rows keep null in column {name}; to fill them, create a job with \
                         SET {name} = {default} WHERE {name} IS NULL"
                    )
                }))
            }
            Self::View { change: ViewChange::Create { view, .. }, .. } => contradictions(&view.options),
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
        // DROP CHECK and DROP NOT NULL add nothing, and say themselves what they do.
        let new = changed.check_text(known).filter(|new| crate::check::adds_constraint(&old, new))?;
        crate::check::adds_constraint(&new, &old).then(|| {
            format!(
                "CHECK {new} has replaced CHECK {old} of column {keyspace}.{name}.{column}; \
                 a column has one CHECK, so join with AND all that must hold"
            )
        })
    }

    /// Why a coordinator refuses the statement: a view would return rows that its WHERE clause excludes, or a keyspace's
    /// feed would lack a table. Stored statements are not checked, because earlier releases accepted both.
    ///
    /// IF NOT EXISTS passes for an existing object, so that an application can go on replaying its schema.
    pub fn misleading_clause(&self, schema: &Schema) -> Option<String> {
        match self {
            Self::CreateTable { keyspace, if_not_exists: true, table }
            | Self::View { keyspace, change: ViewChange::Create { if_not_exists: true, view: table, .. }, .. }
                if schema.table(keyspace, &table.name).is_some() =>
            {
                None
            }
            Self::View { change: ViewChange::Create { view, .. }, .. } => {
                let relations = view.view()?.relations().ok()?;
                let ignored = relations.iter().find(|relation| view.ignores(relation, &relations))?;
                let name = quote_name(&ignored.column.text);
                Some(format!(
                    "{name} IS NOT NULL would have no effect outside the view's key; remove it, or write {name} != NULL \
                     to leave out the rows without a value"
                ))
            }
            _ => {
                let (options, is_transactional, _) = self.feed_options(schema)?;
                let why = "only transactional tables have a feed; remove cdc = true, or make the table transactional";
                (asks_for_feed(options) && !is_transactional).then(|| why.to_owned())
            }
        }
    }

    /// The warning for an option of the feed that has no effect, or for `local_reads` on a table that cannot have them.
    pub fn feed_warning(&self, schema: &Schema) -> Option<String> {
        let (options, is_transactional, keeps_feed) = self.feed_options(schema)?;
        if asks_for_images(options) && !asks_for_feed(options) && !keeps_feed {
            return Some("cdc_row_images = true is stored but has no effect without cdc = true".to_owned());
        }
        if !is_transactional && options.get(options::LOCAL_READS).is_some_and(|bound| bound != "off") {
            return Some("local_reads is stored but has no effect: only transactional tables have them".to_owned());
        }
        None
    }

    /// The options that the statement gives a table, whether that table is or becomes transactional, and whether it has a
    /// feed that the options leave alone.
    fn feed_options(&self, schema: &Schema) -> Option<(&BTreeMap<String, String>, bool, bool)> {
        match self {
            Self::CreateTable { table, .. } => Some((&table.options, table.storage() == Storage::Accord, false)),
            Self::AlterTable { keyspace, name, change: TableChange::With { mode, options }, .. } => {
                let table = schema.table(keyspace, name)?;
                let keeps_feed = table.has_feed() && !options.contains_key(CDC);
                Some((options, *mode == Some(TransactionalMode::Full) || table.can_have_feed(), keeps_feed))
            }
            _ => None,
        }
    }
}

impl Table {
    /// Whether the table is transactional, or is becoming so.
    pub(crate) fn can_have_feed(&self) -> bool {
        self.storage() == Storage::Accord || self.mode_change().is_some()
    }

    /// The restrictions of a view, without those that it ignores. A node accepts these in a new view.
    pub fn effective_relations(&self) -> Vec<Relation> {
        let relations = self.view().and_then(|view| view.relations().ok()).unwrap_or_default();
        relations.iter().filter(|relation| !self.ignores(relation, &relations)).cloned().collect()
    }

    /// [`Self::effective_relations`] as the text after WHERE.
    pub fn effective_filter(&self) -> String {
        Where(&self.effective_relations()).to_string()
    }

    /// Whether this view can have rows that fail `relation`, which is one of `all` its restrictions.
    fn ignores(&self, relation: &Relation, all: &[Relation]) -> bool {
        let name = &relation.column.text;
        let is_key = self.column(name).is_some_and(|column| column.kind != ColumnKind::Regular);
        let is_filtered = all.iter().any(|other| other.column.text == *name && other.test != RelationTest::NotNull);
        self.view().is_some_and(|view| !view.is_unique()) && !is_key && !is_filtered
    }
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
