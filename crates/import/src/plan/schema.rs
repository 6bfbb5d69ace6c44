//! Plans the keyspaces, types, tables, indexes and constraints.

use super::definition::{self, applied, printed};
use super::{IMPORT_FINISHED, Mode, Plan, Step, Wishes, comments, covers, replication, views};
use crate::catalog::{Catalog, Keyspace, Table, is_unique, map_literal, quoted};
use crate::rows::{Column, Layout};
use cql_txn::ast::{
    AlterTable, Alteration, Constraint, ConstraintKind, CreateTable, Name, OptionValue, StatementKind, TableOption,
};
use cql_txn::{At, ColumnKind, Schema, Type};
use std::collections::BTreeMap;

const MODE: &str = "transactional_mode";
const KEEP_DELETIONS: &str = "keep_deletions";
/// A deletion must outlast the copy of an older row, which is retried for minutes at most.
const GC_GRACE_MIN: u32 = 3600;

/// Returns the part of the source's schema that the target will have.
pub(super) fn plan(plan: &mut Plan, source: &Catalog, target: &Catalog, wishes: &Wishes) -> Schema {
    let existing = existing_schema(target, wishes);
    let mut planner =
        Planner { plan, source, target, wishes, existing, schema: Schema::new(1), dropped: BTreeMap::new() };
    for (name, keyspace) in source.keyspaces.iter().filter(|(name, _)| wishes.takes_keyspace(name)) {
        planner.keyspace(name, keyspace);
    }
    for (reason, tables) in planner.dropped {
        let others = if tables.len() > 1 { format!(" and {} more", tables.len() - 1) } else { String::new() };
        planner.plan.note(
            &format!("table {}{others}", tables[0]),
            &format!("an option that tunes Cassandra is left out: {reason}"),
        );
    }
    planner.schema
}

/// The target's types and tables, in a form that can be compared.
fn existing_schema(target: &Catalog, wishes: &Wishes) -> Schema {
    let mut schema = Schema::new(1);
    for (name, keyspace) in target.keyspaces.iter().filter(|(name, _)| wishes.takes_keyspace(name)) {
        schema = definition::with_keyspace(&schema, name).unwrap_or(schema);
        definition::add_types(&mut schema, &Schema::new(1), name, &keyspace.types);
        for (table_name, table) in &keyspace.tables {
            let create = definition::plain_table(name, table_name, table);
            let bare = create.map(|create| StatementKind::CreateTable(CreateTable { options: Vec::new(), ..create }));
            schema = bare.and_then(|bare| applied(&schema, &bare)).unwrap_or(schema);
        }
    }
    schema
}

struct Planner<'p> {
    plan: &'p mut Plan,
    source: &'p Catalog,
    target: &'p Catalog,
    wishes: &'p Wishes,
    existing: Schema,
    /// What has been planned so far.
    schema: Schema,
    /// The tables that lose an option, by the reason.
    dropped: BTreeMap<String, Vec<String>>,
}

impl Planner<'_> {
    fn keyspace(&mut self, name: &str, keyspace: &Keyspace) {
        let subject = format!("keyspace {name}");
        match definition::with_keyspace(&self.schema, name) {
            Ok(schema) => self.schema = schema,
            Err(why) => return self.plan.loss(&subject, &format!("neither it nor its rows are copied: {why}")),
        }
        if !self.target.keyspaces.contains_key(name) {
            let (option, is_same) = replication::fit(&keyspace.replication, &self.target.cluster.data_centres);
            let option = map_literal(&option);
            if !is_same {
                let old = map_literal(&keyspace.replication);
                let advice = "create the keyspace first to choose another";
                self.plan.loss(
                    &subject,
                    &format!("the replication {old} does not fit the target and becomes {option}; {advice}"),
                );
            }
            let options = format!("replication = {option} AND durable_writes = {}", keyspace.durable_writes);
            self.plan.step(subject.clone(), format!("CREATE KEYSPACE IF NOT EXISTS {} WITH {options}", quoted(name)));
        }
        for (type_name, outcome) in definition::add_types(&mut self.schema, &self.existing, name, &keyspace.types) {
            let subject = format!("type {name}.{type_name}");
            match outcome {
                Ok(_) if self.existing.user_type(name, type_name).is_some() => {}
                Ok(kind) => self.plan.step(subject, printed(&kind)),
                // A chosen table that needs the type is a loss itself.
                Err(why) if self.wishes.takes_only_tables_of(name) => self.plan.note(&subject, &why),
                Err(why) => self.plan.loss(&subject, &why),
            }
        }
        for (table_name, table) in &keyspace.tables {
            if self.wishes.takes_table(name, table_name)
                && let Err(why) = self.table(name, table_name, table)
            {
                self.plan
                    .loss(&format!("table {name}.{table_name}"), &format!("neither it nor its rows are copied: {why}"));
            }
        }
        comments::plan(self.plan, name, keyspace, self.target, &self.schema);
        views::plan(self.plan, name, self.source, self.target, self.wishes, &self.schema);
        for object in &keyspace.unsupported {
            let is_chosen = match &object.table {
                Some(table) => self.wishes.takes_table(name, table),
                None => !self.wishes.takes_only_tables_of(name),
            };
            if is_chosen {
                self.plan.loss(
                    &format!("{} {name}.{}", object.kind, object.name),
                    &format!("accordd has no {}s", object.kind),
                );
            }
        }
    }

    /// Fails with the reason why the table cannot be copied.
    fn table(&mut self, keyspace: &str, name: &str, table: &Table) -> Result<(), String> {
        let subject = format!("table {keyspace}.{name}");
        if table.is_compact {
            return Err("it has COMPACT STORAGE; run ALTER TABLE ... DROP COMPACT STORAGE at the source".to_owned());
        }
        if table.is_masked && !self.source.sees_masked_values() {
            return Err("it has masked columns, and only a superuser certainly reads their true values".to_owned());
        }
        let (mut create, unparsed) = match table.described.as_deref().map(definition::parse_table) {
            Some(Ok(create)) => (create, None),
            other => (definition::plain_table(keyspace, name, table)?, other.and_then(Result::err)),
        };
        let constraints: Vec<(Name, Vec<Constraint>)> = create
            .columns
            .iter_mut()
            .map(|column| (column.name.clone(), std::mem::take(&mut column.constraints)))
            .collect();
        if self.target.keyspaces.get(keyspace).is_some_and(|known| known.views.contains_key(name)) {
            return Err("the target has a materialized view of this name".to_owned());
        }
        let known = self.target.table(keyspace, name);
        let known_definition = known.and_then(|known| definition::parse_table(known.described.as_deref()?).ok());
        let mode = known_definition.as_ref().map(mode_in).or(self.wishes.mode).unwrap_or_else(|| mode_in(&create));
        let has_cdc = option(&create, "cdc").is_some_and(|cdc| cdc == "true");
        let wanted = wanted_options(&mut create, mode);
        let bare = applied(&self.schema, &StatementKind::CreateTable(create.clone()))?;
        let columns = &bare.table(keyspace, name).ok_or("DESCRIBE defines another table")?.columns;

        if known.is_some() {
            check_columns(columns, self.existing.table(keyspace, name))?;
        }
        if let Some(why) = unparsed {
            self.plan.loss(&subject, &format!("it gets neither masks nor constraints: {why}"));
        }
        self.add_options(&format!("{keyspace}.{name}"), &mut create, wanted, known.is_none());
        let statement = StatementKind::CreateTable(create.clone());
        self.schema = applied(&self.schema, &statement)?;

        let layout = self.layout(keyspace, name, &constraints, known.is_none());
        if known.is_none() {
            self.plan.step(subject.clone(), printed(&statement));
        }
        let known_mode = known_definition.as_ref().map(mode_in).filter(|_| !layout.has_counters());
        if self.wishes.mode.zip(known_mode).is_some_and(|(wanted, known)| wanted != known) {
            self.plan.note(
                &subject,
                "it exists at the target with another transactional_mode, which --mode does not change",
            );
        }
        if has_cdc {
            self.plan.loss(
                &subject,
                "cdc = true gives no commit log for CDC readers; transactional tables have `accordd feed`",
            );
        }
        self.warn(&subject, &layout, &create, known_definition.as_ref());
        self.plan.tables.push(layout);
        self.indexes(keyspace, name, table);
        self.constraints(&subject, &create, constraints, known_definition.as_ref());
        Ok(())
    }

    /// Gives `create` each of the `wanted` options that a node accepts.
    fn add_options(&mut self, table: &str, create: &mut CreateTable, wanted: Vec<TableOption>, is_new: bool) {
        for option in wanted {
            let name = option.name.text.clone();
            create.options.push(option);
            let Err(why) = applied(&self.schema, &StatementKind::CreateTable(create.clone())) else { continue };
            create.options.pop();
            if is_new && [KEEP_DELETIONS, "default_time_to_live", "gc_grace_seconds"].contains(&name.as_str()) {
                self.plan.loss(&format!("table {table}"), &format!("option {name} is left out: {why}"));
            } else if is_new {
                self.dropped.entry(why).or_default().push(table.to_owned());
            }
        }
    }

    /// Call it once the table is in the schema.
    fn layout(&self, keyspace: &str, name: &str, constraints: &[(Name, Vec<Constraint>)], is_new: bool) -> Layout {
        let table = &self.schema.keyspaces[keyspace].tables[name];
        let column = |column: &cql_txn::Column| {
            let is_timed = match column.ty.unfrozen() {
                _ if matches!(column.kind, ColumnKind::PartitionKey | ColumnKind::Clustering) => false,
                Type::Counter => false,
                _ if column.ty.is_open() => self.source.has_element_times,
                Type::List(_) | Type::Set(_) | Type::Map(_) => self.source.has_frozen_times,
                _ => true,
            };
            let mut own = constraints.iter().filter(|(name, _)| name.text == column.name).flat_map(|(_, all)| all);
            Column {
                name: column.name.clone(),
                ty: column.ty.clone().with_v2_order(),
                kind: column.kind,
                descending: column.descending,
                is_timed,
                is_required: own.any(|constraint| constraint.kind == ConstraintKind::NotNull),
            }
        };
        Layout {
            keyspace: keyspace.to_owned(),
            table: name.to_owned(),
            name: format!("{keyspace}.{name}"),
            columns: table.columns.iter().map(column).collect(),
            default_ttl: table.default_ttl(),
            is_inserted: !covers(&self.wishes.rows_by_update, keyspace, name),
            is_new,
        }
    }

    /// Reports what the copy of the rows cannot keep. `known` is the target's definition, if it has the table.
    fn warn(&mut self, subject: &str, layout: &Layout, create: &CreateTable, known: Option<&CreateTable>) {
        let values =
            || layout.columns.iter().filter(|column| matches!(column.kind, ColumnKind::Static | ColumnKind::Regular));
        let lifetime = if layout.default_ttl > 0 { "get a new default TTL" } else { "never expire" };
        if layout.has_counters() {
            return self.plan.note(
                subject,
                "a counter that changes while it is copied can end wrong; --verify --repair corrects it",
            );
        }
        let untimed: Vec<&str> =
            values().filter(|column| !column.is_timed).map(|column| column.name.as_str()).collect();
        if !untimed.is_empty() {
            let columns = untimed.join(", ");
            self.plan.loss(
                subject,
                &format!(
                    "this Cassandra does not show the write times and TTLs of {columns}; the copies expire with \
                     the other values of their row if those agree, and otherwise {lifetime}"
                ),
            );
            self.plan.note(
                subject,
                &format!("in {columns}, only --verify --repair replaces what the application or a repair has written"),
            );
        }
        if values().all(|column| column.kind == ColumnKind::Static) {
            self.plan.note(
                subject,
                &format!("its rows have only a key, whose write time and TTL CQL does not show; the copies {lifetime}"),
            );
        }
        if values().any(|column| matches!(column.ty, Type::List(_))) {
            self.plan
                .note(subject, "a list that changes while it is copied can end wrong; --verify --repair corrects it");
        }
        let definition = known.unwrap_or(create);
        let resurrects = "so the copy of a row can undo its deletion by the application";
        if option(definition, "gc_grace_seconds")
            .and_then(|text| text.parse::<u32>().ok())
            .is_some_and(|grace| grace < GC_GRACE_MIN)
        {
            self.plan.note(subject, &format!("gc_grace_seconds is below {GC_GRACE_MIN}, {resurrects}"));
        }
        if option(definition, MODE).as_deref() == Some("full")
            && option(definition, KEEP_DELETIONS).as_deref() != Some("true")
        {
            self.plan.note(subject, &format!("it is transactional without {KEEP_DELETIONS} = true, {resurrects}"));
        }
    }

    fn indexes(&mut self, keyspace: &str, table_name: &str, table: &Table) {
        let known = self.target.table(keyspace, table_name);
        for (name, options) in table.indexes.iter().filter(|(_, options)| !is_unique(options)) {
            if known.is_some_and(|known| known.indexes.contains_key(name)) {
                continue;
            }
            let subject = format!("index {keyspace}.{name}");
            let statement = definition::index(keyspace, table_name, name, options);
            match statement.and_then(|kind| Ok((applied(&self.schema, &kind)?, kind))) {
                Ok((schema, kind)) => {
                    self.schema = schema;
                    self.plan.step(subject, printed(&kind));
                }
                Err(why) => self.plan.loss(&subject, &why),
            }
        }
    }

    fn constraints(
        &mut self,
        subject: &str,
        create: &CreateTable,
        all: Vec<(Name, Vec<Constraint>)>,
        known: Option<&CreateTable>,
    ) {
        for (column, constraints) in all {
            let mut known_columns = known.into_iter().flat_map(|known| &known.columns);
            if constraints.is_empty()
                || known_columns.any(|known| known.name.text == column.text && !known.constraints.is_empty())
            {
                continue;
            }
            let what = format!("the constraints of column {} in {subject}", column.text);
            // The source has never checked its stored rows either.
            let change = Alteration::Check { if_exists: false, column, constraints, skips_rows: true };
            let statement =
                StatementKind::AlterTable(AlterTable { table: create.table.clone(), if_exists: false, change });
            match applied(&self.schema, &statement) {
                Ok(_) => self.plan.constraints.push(Step { what, text: printed(&statement), membership: None }),
                Err(why) => self.plan.loss(&what, &why),
            }
        }
    }
}

fn mode_in(create: &CreateTable) -> Mode {
    if option(create, MODE).is_some_and(|mode| mode != "off") { Mode::Full } else { Mode::Off }
}

/// The value of an option, in lower case.
pub(super) fn option(create: &CreateTable, name: &str) -> Option<String> {
    let found = create.options.iter().find(|option| option.name.text == name)?;
    Some(found.value.to_string().to_ascii_lowercase())
}

/// Leaves `create` with only its mode, and returns the other options that it should have.
pub(super) fn wanted_options(create: &mut CreateTable, mode: Mode) -> Vec<TableOption> {
    let set = |name: &str, value: &str| TableOption {
        name: Name { text: name.to_owned(), at: At::NOWHERE },
        value: OptionValue::Scalar(value.to_owned()),
    };
    let mut wanted =
        std::mem::replace(&mut create.options, vec![set(MODE, if mode == Mode::Full { "full" } else { "off" })]);
    wanted.retain(|option| {
        ![MODE, KEEP_DELETIONS, IMPORT_FINISHED, "transactional_migration_from", "id"]
            .contains(&option.name.text.as_str())
    });
    if mode != Mode::Full {
        wanted.retain(|option| option.name.text != "cdc");
    }
    let has_counters = create.columns.iter().any(|column| column.type_name.name.text == "counter");
    if mode == Mode::Full && !has_counters {
        wanted.push(set(KEEP_DELETIONS, "true"));
    }
    wanted
}

/// The target's table may have further columns outside its key.
fn check_columns(columns: &[cql_txn::Column], known: Option<&cql_txn::Table>) -> Result<(), String> {
    let known = known.ok_or("the definition of the target's table cannot be read")?;
    let key = |columns: &[cql_txn::Column]| -> Vec<String> {
        let key =
            columns.iter().filter(|column| matches!(column.kind, ColumnKind::PartitionKey | ColumnKind::Clustering));
        key.map(|column| column.name.clone()).collect()
    };
    if key(columns) != key(&known.columns) {
        return Err("the target has a table of this name with another primary key".to_owned());
    }
    for column in columns {
        let other = known.column(&column.name);
        if other.is_none_or(|other| {
            (&other.ty, other.kind, other.descending) != (&column.ty, column.kind, column.descending)
        }) {
            return Err(format!(
                "the target has a table of this name in which column {} is missing or different",
                column.name
            ));
        }
    }
    Ok(())
}
