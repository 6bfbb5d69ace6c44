//! Computes the SCHEMA_CHANGE events between two schemas.

use crate::response::SchemaChange;
use cql_txn::{Change, ChangeKind, Commented, Ddl, Keyspace, Schema};
use imbl::ordmap::{DiffItem, OrdMap};

const CREATED: &str = "CREATED";
const UPDATED: &str = "UPDATED";
const DROPPED: &str = "DROPPED";

impl SchemaChange {
    fn of_keyspace(change: &'static str, keyspace: &Keyspace) -> Self {
        Self { change, keyspace: keyspace.name.clone(), object: None }
    }

    fn of_table(change: &'static str, keyspace: &Keyspace, table: &str) -> Self {
        Self { change, keyspace: keyspace.name.clone(), object: Some(("TABLE", table.to_owned())) }
    }

    fn of_type(change: &'static str, keyspace: &str, name: &str) -> Self {
        Self { change, keyspace: keyspace.to_owned(), object: Some(("TYPE", name.to_owned())) }
    }

    /// The change to report for a DDL statement; `None` if it changed nothing.
    pub(crate) fn of_statement(change: &Change, ddl: Option<&Ddl>) -> Option<Self> {
        let word = match change.kind {
            ChangeKind::Nothing => return None,
            ChangeKind::Created => CREATED,
            ChangeKind::Updated => UPDATED,
            ChangeKind::Dropped => DROPPED,
        };
        // The result format has no field for a type, so its name comes from the statement.
        Some(match ddl {
            Some(Ddl::CreateType { ty, .. }) => Self::of_type(CREATED, &ty.keyspace, &ty.name),
            Some(Ddl::AlterType { keyspace, name, .. }) => Self::of_type(UPDATED, keyspace, name),
            Some(Ddl::Comment { keyspace, subject: Commented::Type(name) | Commented::Field(name, _), .. }) => {
                Self::of_type(UPDATED, keyspace, name)
            }
            Some(Ddl::DropType { keyspace, name, .. }) => Self::of_type(DROPPED, keyspace, name),
            _ => {
                let object = (!change.table.is_empty()).then(|| ("TABLE", change.table.clone()));
                Self { change: word, keyspace: change.keyspace.clone(), object }
            }
        })
    }
}

/// All changes from `old` to `new`, drops first. A recreated keyspace or table is reported as dropped and then created.
pub(crate) fn changes(old: &Schema, new: &Schema) -> Vec<SchemaChange> {
    let mut dropped = Vec::new();
    let mut made = Vec::new();
    for keyspace in old.keyspaces.values() {
        if new.keyspaces.get(&keyspace.name).is_none_or(|now| now.id != keyspace.id) {
            dropped.push(SchemaChange::of_keyspace(DROPPED, keyspace));
        }
    }
    for keyspace in new.keyspaces.values() {
        let before = old.keyspaces.get(&keyspace.name).filter(|before| before.id == keyspace.id);
        match before {
            None => made.push(SchemaChange::of_keyspace(CREATED, keyspace)),
            Some(before)
                if (&before.replication, before.durable_writes) != (&keyspace.replication, keyspace.durable_writes) =>
            {
                made.push(SchemaChange::of_keyspace(UPDATED, keyspace));
            }
            Some(_) => {}
        }
        // A type is created before, and dropped after, the tables and types that use it.
        let has_changed_type = before.is_none_or(|before| before.types != keyspace.types);
        let old_types = before.filter(|_| has_changed_type).map(Keyspace::types_in_dependency_order);
        let new_types = if has_changed_type { keyspace.types_in_dependency_order() } else { Vec::new() };
        let differs = |name: &str| before.and_then(|before| before.types.get(name)) != keyspace.types.get(name);
        for ty in new_types.iter().filter(|ty| differs(&ty.name)) {
            let existed = before.is_some_and(|before| before.types.contains_key(&ty.name));
            made.push(SchemaChange::of_type(if existed { UPDATED } else { CREATED }, &keyspace.name, &ty.name));
        }
        table_changes(before, keyspace, &mut dropped, &mut made);
        for ty in
            old_types.iter().flatten().rev().filter(|ty| differs(&ty.name) && !keyspace.types.contains_key(&ty.name))
        {
            dropped.push(SchemaChange::of_type(DROPPED, &keyspace.name, &ty.name));
        }
    }
    dropped.append(&mut made);
    dropped
}

fn table_changes(
    before: Option<&Keyspace>,
    now: &Keyspace,
    dropped: &mut Vec<SchemaChange>,
    made: &mut Vec<SchemaChange>,
) {
    let none = OrdMap::new();
    let before = before.map_or(&none, |keyspace| &keyspace.tables);
    // The comparison skips the tables that both versions share.
    let mut events = Vec::new();
    for difference in before.diff(&now.tables) {
        match difference {
            DiffItem::Add(_, table) => events.push((CREATED, table)),
            DiffItem::Remove(_, table) => events.push((DROPPED, table)),
            DiffItem::Update { old: (_, old), new: (_, new) } if old.differs_only_in_progress(new) => {}
            DiffItem::Update { old: (_, old), new: (_, new) } if old.id == new.id => events.push((UPDATED, new)),
            DiffItem::Update { old: (_, old), new: (_, new) } => events.extend([(DROPPED, old), (CREATED, new)]),
        }
    }
    // To drivers a unique index is a part of its base.
    let (indexes, mut events): (Vec<_>, Vec<_>) = events.into_iter().partition(|(_, table)| table.is_hidden());
    for base in indexes.iter().filter_map(|(_, index)| now.tables.get(index.view()?.base)) {
        if events.iter().all(|(_, table)| table.name != base.name) {
            events.push((UPDATED, base));
        }
    }
    // Drivers attach a view to its base, so it is dropped before the base and created after it.
    events.sort_by_key(|(word, table)| table.view().is_some() != (*word == DROPPED));
    for (word, table) in events {
        let list = if word == DROPPED { &mut *dropped } else { &mut *made };
        list.push(SchemaChange::of_table(word, now, &table.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::view_builds::tests::{advanced, announced, run};

    fn words(old: &Schema, new: &Schema) -> Vec<String> {
        let word = |change: SchemaChange| match change.object {
            Some((target, name)) => format!("{} {target} {}.{name}", change.change, change.keyspace),
            None => format!("{} KEYSPACE {}", change.change, change.keyspace),
        };
        changes(old, new).into_iter().map(word).collect()
    }

    #[test]
    fn each_change_among_many_tables_is_one_event() {
        let mut schema = run(&Schema::new(1), "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy'}");
        let steps =
            [("CREATE", "(p int PRIMARY KEY)", CREATED), ("ALTER", "ADD v int", UPDATED), ("DROP", "", DROPPED)];
        for (verb, rest, word) in steps {
            for number in (0..400).map(|step| step * 7 % 400) {
                let next = run(&schema, &format!("{verb} TABLE k.t{number} {rest}"));
                assert_eq!(words(&schema, &next), [format!("{word} TABLE k.t{number}")]);
                schema = next;
            }
        }
    }

    #[test]
    fn a_view_is_reported_as_a_table_and_a_unique_index_as_a_change_of_its_base() {
        let built = advanced(&cql_txn::Build::Done);
        assert!(words(&announced(), &built).is_empty());
        let after = |statement| words(&built, &run(&built, statement));
        assert_eq!(after("CREATE UNIQUE INDEX ON k.t (c)"), ["UPDATED TABLE k.t"]);
        assert_eq!(after("DROP INDEX k.one_v"), ["UPDATED TABLE k.t"]);
        assert_eq!(after("DROP MATERIALIZED VIEW k.by_v"), ["DROPPED TABLE k.by_v"]);
        assert_eq!(after("ALTER TABLE k.t ADD w int"), ["UPDATED TABLE k.t", "UPDATED TABLE k.by_v"]);
        let recreated = ["DROPPED TABLE k.by_v", "DROPPED TABLE k.t", "CREATED TABLE k.t", "CREATED TABLE k.by_v"];
        assert_eq!(after("TRUNCATE k.t"), recreated);
    }

    #[test]
    fn type_events_follow_dependency_order() {
        let empty = run(&Schema::new(1), "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy'}");
        let texts =
            ["CREATE TYPE k.z (x int)", "CREATE TYPE k.a (x frozen<z>)", "CREATE TABLE k.t (p int PRIMARY KEY, v a)"];
        let full = texts.iter().fold(empty.clone(), |schema, text| run(&schema, text));
        assert_eq!(words(&empty, &full), ["CREATED TYPE k.z", "CREATED TYPE k.a", "CREATED TABLE k.t"]);
        assert_eq!(words(&full, &empty), ["DROPPED TABLE k.t", "DROPPED TYPE k.a", "DROPPED TYPE k.z"]);
    }

    #[test]
    fn a_recreated_table_is_reported_as_dropped_and_created() {
        let create = "CREATE TABLE k.t (a int PRIMARY KEY) WITH transactional_mode = 'full'";
        let keyspace = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
        let none = Schema::new(1);
        let first = run(&run(&none, keyspace), create);
        let again = run(&run(&first, "DROP TABLE k.t"), create);
        assert_eq!(words(&none, &first), ["CREATED KEYSPACE k", "CREATED TABLE k.t"]);
        assert_eq!(words(&first, &again), ["DROPPED TABLE k.t", "CREATED TABLE k.t"]);
        assert_eq!(words(&first, &none), ["DROPPED KEYSPACE k"]);
        assert!(words(&first, &first).is_empty());
    }
}
