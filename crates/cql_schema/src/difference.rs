//! The tables in which two versions of the schema differ, and those that a version has dropped.

use super::{FIRST_TABLE, Keyspace, Schema, Table};
use imbl::ordmap::DiffItem;
use protocol::{DroppedTables, TableId, invariant, paranoid};
use std::collections::{BTreeMap, BTreeSet};

/// The tables that two schemas do not share. One that is changed, or whose keyspace is renamed, is in both lists.
#[derive(Debug, Default)]
pub struct ChangedTables<'a> {
    /// Those of the old schema, with the replication group of each.
    pub old: Vec<(u8, &'a Table)>,
    /// Those of the new schema.
    pub new: Vec<&'a Table>,
}

impl Schema {
    /// If this version was made of `old`, the time that this takes does not depend on the tables that they share.
    pub fn changed_tables<'a>(&'a self, old: &'a Self) -> ChangedTables<'a> {
        let mut changed = ChangedTables::default();
        for keyspace in old.keyspaces.diff(&self.keyspaces) {
            let with_group = |keyspace: &Keyspace, table| (keyspace.replication.group(), table);
            match keyspace {
                DiffItem::Add(_, now) => changed.new.extend(now.tables.values()),
                DiffItem::Remove(_, was) => changed.old.extend(was.tables.values().map(|table| with_group(was, table))),
                DiffItem::Update { old: (_, was), new: (_, now) } => {
                    for table in was.tables.diff(&now.tables) {
                        match table {
                            DiffItem::Add(_, table) => changed.new.push(table),
                            DiffItem::Remove(_, table) => changed.old.push(with_group(was, table)),
                            DiffItem::Update { old, new } => {
                                changed.old.push(with_group(was, old.1));
                                changed.new.push(new.1);
                            }
                        }
                    }
                }
            }
        }
        invariant!(
            old.table_count() + changed.new.len() == self.table_count() + changed.old.len(),
            "the difference of two schemas has every table"
        );
        changed
    }

    /// Whether a keyspace that was created after `old` is gone again.
    pub fn has_dropped_keyspace_unknown_to(&self, old: &Self) -> bool {
        let created = old.next_keyspace..self.next_keyspace;
        !created.is_empty() && self.keyspaces.values().filter(|of| created.contains(&of.id)).count() < created.len()
    }

    /// The tables that this version has dropped or truncated.
    pub fn dropped_tables(&self) -> DroppedTables {
        let mut live: Vec<TableId> = self.tables().map(|(_, table)| table.id).collect();
        live.sort_unstable();
        DroppedTables {
            version: self.version,
            assigned: FIRST_TABLE..self.next_table,
            live,
            captured: self.captured(),
            generations: self.generations(),
        }
    }

    fn captured(&self) -> Vec<TableId> {
        if self.feed.is_unused() {
            return Vec::new();
        }
        let mut captured = Vec::from_iter(self.tables().filter(|(_, of)| self.captures(of)).map(|(_, table)| table.id));
        captured.sort_unstable();
        captured
    }

    /// Takes the [`Self::dropped_tables`] of `old` to those of this version. Returns the replication groups of the tables
    /// of `old` that are gone.
    pub fn update_dropped(&self, old: &Self, dropped: &mut DroppedTables) -> BTreeSet<u8> {
        let changed = self.changed_tables(old);
        let mut all = changed.new.iter().chain(changed.old.iter().map(|(_, table)| table));
        if all.any(|table| table.is_followed()) || self.retention != old.retention {
            dropped.generations = self.generations();
        }
        let mut gone = BTreeMap::from_iter(changed.old.iter().map(|(group, table)| (table.id, *group)));
        for table in changed.new {
            if gone.remove(&table.id).is_none() {
                dropped.live.insert(dropped.live.partition_point(|other| *other < table.id), table.id);
            }
        }
        if !gone.is_empty() {
            dropped.live.retain(|id| !gone.contains_key(id));
        }
        dropped.version = self.version;
        dropped.captured = self.captured();
        dropped.assigned = FIRST_TABLE..self.next_table;
        paranoid!(*dropped == self.dropped_tables(), "the updated list has the tables that exist");
        gone.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl::apply_ddl;
    use crate::testing;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        /// There are enough tables for a map of several levels. A node may skip versions, or decode a snapshot.
        #[test]
        fn the_difference_has_exactly_the_changed_tables(steps in prop::collection::vec((0..600, 0..8, 0..20), 1200)) {
            let mut old = testing::schema();
            let mut schema = old.clone();
            let mut dropped = old.dropped_tables();
            for (number, form, skip) in steps {
                let text = match form {
                    _ if !schema.keyspaces["bank"].tables.contains_key(&format!("t{number}")) => {
                        format!("CREATE TABLE t{number} (id int PRIMARY KEY)")
                    }
                    0..3 => format!("DROP TABLE t{number}"),
                    3..5 => format!("TRUNCATE t{number}"),
                    _ => format!("ALTER TABLE t{number} ADD c{} int", schema.version),
                };
                schema = apply_ddl(&schema, &testing::ddl(&schema, &text)).unwrap().0;
                match skip {
                    0 => schema = Schema::decode(&schema.encode()).unwrap(),
                    1..10 => continue,
                    _ => {}
                }
                let only_in = |one: &Schema, other: &Schema| {
                    let is_shared = |table: &Table| other.keyspaces["bank"].tables.get(&table.name) == Some(table);
                    Vec::from_iter(one.tables().filter(|(_, table)| !is_shared(table)).map(|(_, table)| table.id))
                };
                let changed = schema.changed_tables(&old);
                prop_assert_eq!(Vec::from_iter(changed.old.iter().map(|(_, table)| table.id)), only_in(&old, &schema));
                prop_assert_eq!(Vec::from_iter(changed.new.iter().map(|table| table.id)), only_in(&schema, &old));
                let groups = schema.update_dropped(&old, &mut dropped);
                prop_assert_eq!(&dropped, &schema.dropped_tables());
                prop_assert_eq!(groups.is_empty(), old.tables().all(|(_, table)| !dropped.contains(table.id)));
                old = schema.clone();
            }
        }
    }
}
