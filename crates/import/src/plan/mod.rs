//! Decides what to create at the target, and reports what cannot be carried over.
//!
//! The plan holds only what the target lacks, so it is empty once the target has all of it.

mod comments;
mod definition;
mod finished;
mod replication;
mod roles;
mod schema;
#[cfg(test)]
mod tests;
mod views;

use crate::catalog::{Catalog, is_system};
use crate::ranges::MURMUR3;
use crate::rows::Layout;
use std::collections::BTreeMap;

pub(crate) use finished::{IMPORT_FINISHED, imported_tables, is_finished};

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Mode {
    /// Quorum tables, which behave like Cassandra's ordinary ones.
    Off,
    /// Transactional tables.
    Full,
}

/// What the operator asks for. Each name is `keyspace` or `keyspace.table`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wishes {
    /// Empty means everything.
    pub(crate) only: Vec<String>,
    pub(crate) exclude: Vec<String>,
    pub(crate) rows_by_update: Vec<String>,
    pub(crate) mode: Option<Mode>,
    pub(crate) has_roles: bool,
}

/// A statement for the target. It has no `Debug` output, because it may contain a password hash.
pub(crate) struct Step {
    /// What it creates.
    pub(crate) what: String,
    pub(crate) text: String,
    /// For the grant of a role: the member, and that role.
    pub(crate) membership: Option<(String, String)>,
}

#[derive(Default)]
pub(crate) struct Plan {
    /// The target will lack these, or behave differently in a way that the application can notice.
    pub(crate) losses: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// The steps to run before the rows are copied.
    pub(crate) steps: Vec<Step>,
    /// The steps that add constraints. They come after the rows, because a constraint does not hold for older rows.
    pub(crate) constraints: Vec<Step>,
    /// The views and unique indexes that are not built yet. They come last, because a partial copy may have duplicates.
    pub(crate) views: Vec<Step>,
    pub(crate) tables: Vec<Layout>,
    /// The chosen tables whose import is finished.
    pub(crate) finished: Vec<String>,
}

/// Fails if `wishes` name something that the source does not have.
pub(crate) fn plan(source: &Catalog, target: &Catalog, wishes: &Wishes) -> Result<Plan, String> {
    wishes.check_names("source", source)?;
    let finished = imported_tables(source, target, wishes).into_iter().filter(|table| table.is_finished);
    let finished = finished.map(|table| format!("{}.{}", table.keyspace, table.name)).collect();
    let mut plan = Plan { finished, ..Plan::default() };
    let created = schema::plan(&mut plan, source, target, wishes);
    if wishes.has_roles {
        roles::plan(&mut plan, source, target, &created, wishes);
    }
    if source.cluster.partitioner != MURMUR3 {
        let partitioner = &source.cluster.partitioner;
        plan.loss(
            "partitioner",
            &format!("the source has {partitioner} and accordd has {MURMUR3}, so tokens and the order of scans change"),
        );
    }
    plan.note(
        "rows",
        "CQL does not show whether INSERT made a row; each is taken as inserted and so outlives its values, unless --rows-by-update names its table",
    );
    Ok(plan)
}

/// The tables as the target defines them, by `keyspace.table`.
pub(crate) fn target_layouts(target: &Catalog) -> BTreeMap<String, Layout> {
    let mut plan = Plan::default();
    schema::plan(&mut plan, target, target, &Wishes::default());
    plan.tables.into_iter().map(|layout| (layout.name.clone(), layout)).collect()
}

impl Plan {
    /// All that the target lacks, apart from rows.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().chain(&self.constraints).chain(&self.views)
    }

    fn loss(&mut self, subject: &str, text: &str) {
        self.losses.push(format!("{subject}: {text}"));
    }

    fn note(&mut self, subject: &str, text: &str) {
        self.notes.push(format!("{subject}: {text}"));
    }

    fn step(&mut self, what: String, text: String) {
        self.steps.push(Step { what, text, membership: None });
    }
}

impl Wishes {
    /// Fails if they name something that is not in the `catalog` of this `side`.
    pub(crate) fn check_names(&self, side: &str, catalog: &Catalog) -> Result<(), String> {
        for name in self.only.iter().chain(&self.exclude).chain(&self.rows_by_update) {
            let (keyspace, table) =
                name.split_once('.').map_or((name.as_str(), None), |(keyspace, table)| (keyspace, Some(table)));
            let known = catalog.keyspaces.get(keyspace).filter(|_| !is_system(keyspace));
            if let Some(view) = known.zip(table).and_then(|(known, table)| known.views.get(table)) {
                if self.exclude.contains(name) {
                    continue;
                }
                return Err(format!(
                    "{name} is a materialized view, which comes with its base; name {keyspace}.{}",
                    view.base
                ));
            }
            if known.is_none_or(|known| table.is_some_and(|table| !known.tables.contains_key(table))) {
                return Err(format!("the {side} has no user keyspace or table {name}; names are case-sensitive"));
            }
        }
        Ok(())
    }

    /// Whether `only` names tables of a keyspace that is taken, and so none of its other objects.
    fn takes_only_tables_of(&self, keyspace: &str) -> bool {
        !self.only.is_empty() && self.only.iter().all(|name| name != keyspace)
    }

    fn takes_keyspace(&self, keyspace: &str) -> bool {
        let is_named = self.only.iter().any(|name| name.split('.').next() == Some(keyspace));
        !is_system(keyspace) && (self.only.is_empty() || is_named) && !self.exclude.iter().any(|name| name == keyspace)
    }

    fn takes_table(&self, keyspace: &str, table: &str) -> bool {
        (self.only.is_empty() || covers(&self.only, keyspace, table)) && !covers(&self.exclude, keyspace, table)
    }
}

fn covers(names: &[String], keyspace: &str, table: &str) -> bool {
    names.iter().any(|name| name == keyspace || name.split_once('.') == Some((keyspace, table)))
}
