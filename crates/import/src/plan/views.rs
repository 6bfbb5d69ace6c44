//! Plans the materialized views and unique indexes. The target builds them from the copied rows of their tables.

use super::definition::{applied, parse, plain_table, printed};
use super::{Plan, Step, Wishes, covers};
use crate::catalog::{Build, Catalog, View, is_unique, map_literal, quoted};
use cql_txn::ast::{CreateTable, CreateView, StatementKind, ViewStatement};
use cql_txn::{Schema, Storage};
use std::collections::BTreeMap;

const FAILED: &str = "it is left out, because its build has failed at the source";

/// `schema` has the tables of `keyspace` that the target will have.
pub(super) fn plan(
    plan: &mut Plan,
    keyspace: &str,
    source: &Catalog,
    target: &Catalog,
    wishes: &Wishes,
    schema: &Schema,
) {
    let mut planner = Planner { plan, keyspace, source, target, schema: schema.clone() };
    let content = &source.keyspaces[keyspace];
    for (name, view) in &content.views {
        if wishes.takes_table(keyspace, &view.base) && !covers(&wishes.exclude, keyspace, name) {
            planner.add(format!("materialized view {keyspace}.{name}"), &view.base, |planner| planner.view(name, view));
        }
    }
    for (base, table) in content.tables.iter().filter(|(name, _)| wishes.takes_table(keyspace, name)) {
        for (name, options) in table.indexes.iter().filter(|(_, options)| is_unique(options)) {
            planner.add(format!("unique index {keyspace}.{name}"), base, |planner| planner.index(name, base, options));
        }
    }
    // The schema tables do not list these.
    for (what, build) in &source.builds {
        if let (Some(name), Build::Failed(_)) = (what.strip_prefix(&format!("unique index {keyspace}.")), build)
            && content.tables.values().all(|table| !table.indexes.contains_key(name))
        {
            planner.plan.note(what, FAILED);
        }
    }
}

struct Planner<'p> {
    plan: &'p mut Plan,
    keyspace: &'p str,
    source: &'p Catalog,
    target: &'p Catalog,
    /// What has been planned so far.
    schema: Schema,
}

fn statement(create: &CreateView) -> StatementKind {
    StatementKind::View(ViewStatement::Create(Box::new(create.clone())))
}

impl Planner<'_> {
    fn add(&mut self, what: String, base: &str, define: impl FnOnce(&mut Self) -> Result<StatementKind, String>) {
        if matches!(self.source.builds.get(&what), Some(Build::Failed(_))) {
            return self.plan.note(&what, FAILED);
        }
        let defined = self.check_base(base).and_then(|()| define(self));
        match defined.and_then(|kind| Ok((applied(&self.schema, &kind)?, kind))) {
            Ok((schema, kind)) => {
                self.schema = schema;
                // CREATE leaves a running build alone, and replaces one that has failed.
                if self.target.builds.get(&what) != Some(&Build::Done) {
                    self.plan.note(
                        &what,
                        "it is built after the copy; from then on, its table cannot share a batch with a quorum table",
                    );
                    self.plan.views.push(Step { what, text: printed(&kind), membership: None });
                }
            }
            Err(why) => self.plan.loss(&what, &why),
        }
    }

    fn check_base(&self, base: &str) -> Result<(), String> {
        let keyspace = self.keyspace;
        let table = self.schema.table(keyspace, base).ok_or("its table is not copied")?;
        if table.storage() == Storage::Accord {
            return Ok(());
        }
        let advice = match self.target.table(keyspace, base) {
            None => format!("import it with --only {keyspace}.{base} --mode full"),
            Some(_) => format!(
                "run ALTER TABLE {}.{} WITH transactional_mode = 'full' AND keep_deletions = true at the target, and import again",
                quoted(keyspace),
                quoted(base)
            ),
        };
        Err(format!("it needs a transactional table, and {keyspace}.{base} is imported as a quorum table; {advice}"))
    }

    /// The definition of a view without its options, and without the restrictions that have no effect.
    fn bare_view(&self, name: &str, view: &View) -> Result<CreateView, String> {
        let keyspace = quoted(self.keyspace);
        let columns = Vec::from_iter(view.table.columns.iter().map(|column| quoted(&column.name))).join(", ");
        let columns = if view.has_all_columns { "*" } else { &columns };
        // Only the query is taken from this statement. The name and the key are those of a table with the view's columns.
        let query = format!("SELECT {columns} FROM {keyspace}.{} WHERE {}", quoted(&view.base), view.filter);
        let StatementKind::View(ViewStatement::Create(create)) =
            parse(&format!("CREATE MATERIALIZED VIEW v AS {query} PRIMARY KEY (k)"))?
        else {
            return Err("its definition is not a CREATE MATERIALIZED VIEW".to_owned());
        };
        let table = plain_table(self.keyspace, name, &view.table)?;
        let create = CreateView { view: CreateTable { columns: Vec::new(), options: Vec::new(), ..table }, ..*create };
        let schema = applied(&self.schema, &statement(&create))?;
        let created = schema.table(self.keyspace, name).ok_or("its definition creates another view")?;
        Ok(CreateView { relations: created.effective_relations(), ..create })
    }

    fn view(&mut self, name: &str, view: &View) -> Result<StatementKind, String> {
        let keyspace = self.keyspace;
        if self.target.table(keyspace, name).is_some() {
            return Err("the target has a table of this name".to_owned());
        }
        let mut create = self.bare_view(name, view)?;
        let bare = applied(&self.schema, &statement(&create))?;
        if let Some(known) = self.target.keyspaces.get(keyspace).and_then(|known| known.views.get(name)) {
            let known = self.bare_view(name, known).and_then(|known| applied(&self.schema, &statement(&known)));
            if known != Ok(bare) {
                return Err("the target has a view of this name with another definition; drop that first".to_owned());
            }
        }
        let mut dropped = Vec::new();
        for option in plain_table(keyspace, name, &view.table)?.options {
            create.view.options.push(option);
            if applied(&self.schema, &statement(&create)).is_err() {
                dropped.extend(create.view.options.pop().map(|option| option.name.text));
            }
        }
        if !dropped.is_empty() {
            let subject = format!("materialized view {keyspace}.{name}");
            self.plan.note(&subject, &format!("these options are left out: {}", dropped.join(", ")));
        }
        Ok(statement(&create))
    }

    /// `wanted` are its options in `system_schema.indexes`.
    fn index(&self, name: &str, base: &str, wanted: &BTreeMap<String, String>) -> Result<StatementKind, String> {
        for (table_name, table) in self.target.keyspaces.get(self.keyspace).into_iter().flat_map(|known| &known.tables)
        {
            for (known, options) in &table.indexes {
                let is_twin = table_name == base && options == wanted;
                // IF NOT EXISTS would create nothing in either case.
                if is_twin != (known == name) {
                    return Err(format!("index {known} of the target has its name or its column; drop that first"));
                }
            }
        }
        let mut options = wanted.clone();
        options.remove("unique");
        let columns = options.remove("target").unwrap_or_default();
        let [name, keyspace, base] = [name, self.keyspace, base].map(quoted);
        let mut text = format!("CREATE UNIQUE INDEX IF NOT EXISTS {name} ON {keyspace}.{base} ({columns})");
        if let Some(filter) = options.remove("where") {
            text += &format!(" WHERE {filter}");
        }
        if !options.is_empty() {
            text += &format!(" WITH OPTIONS = {}", map_literal(&options));
        }
        parse(&text)
    }
}
