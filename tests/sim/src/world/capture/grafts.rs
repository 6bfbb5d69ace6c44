//! Restores a table or a keyspace under another name, into the cluster that is being captured.

use super::World;
use super::commands::{Command, Exit};
use super::plan::Action;
use super::restores::{Order, RestoredState, columns_of};
use backup::{Choice, Inventory, Subject, TableName, Times};
use backup_commands::restore::{NewName, Options};
use cql_txn::{CqlSemantics, Keyspace, Schema, Table};
use protocol::{Bytes, Hlc, Key, MemoryPartition, RowFormat, TableId, first_time_at};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The new name of the keyspace, or of the table in the keyspace `lists`.
const COPY: &str = "copy";

/// A restore that is repeated until its tables exist.
pub(super) struct Graft {
    new_name: NewName,
    /// What the capture had reported at the first attempt.
    reported: Hlc,
    /// The operator gives another only if the backup no longer offers the last. Each has a table that must exist.
    orders: Vec<(TableName, Order)>,
}

impl Graft {
    pub(super) fn new(is_of_keyspace: bool, reported: Hlc) -> Self {
        let table = NewName::Table(("lists".to_owned(), COPY.to_owned()));
        Self {
            new_name: if is_of_keyspace { NewName::Keyspace(COPY.to_owned()) } else { table },
            reported,
            orders: Vec::new(),
        }
    }

    fn choice(&self, table: &TableName) -> Choice {
        match self.new_name {
            NewName::Table(_) => Choice { tables: vec![table.clone()], ..Choice::default() },
            NewName::Keyspace(_) => Choice { keyspaces: vec![table.0.clone()], ..Choice::default() },
        }
    }

    /// Asks for `table` or its keyspace. A move may have left too few nodes for the keyspace's own factor.
    pub(super) fn order(&mut self, table: TableName, until: Option<Hlc>, factor: u8) {
        let options = Options {
            until,
            choice: self.choice(&table),
            new_name: Some(self.new_name.clone()),
            replication_factor: matches!(self.new_name, NewName::Keyspace(_)).then_some(factor),
            ..Options::default()
        };
        self.orders.push((table, Order::new(options, self.reported)));
    }

    fn offered(&self, inventory: &Inventory, table: &TableName) -> Times {
        let choice = self.choice(table);
        let own = inventory.tables().remove(&Subject::Table(table.clone())).unwrap_or_default();
        own.without(&own.without(&inventory.moments(&|subject| choice.has(subject))))
    }

    fn is_offered(&self, inventory: &Inventory) -> bool {
        let Some((table, order)) = self.orders.last() else { return false };
        let moment = order.options.until.or(inventory.moments(&|_| false).last());
        moment.is_some_and(|moment| self.offered(inventory, table).contains(moment))
    }
}

fn copies(schema: &Schema) -> impl Iterator<Item = (&Keyspace, &Table)> {
    schema
        .tables()
        .filter(|(keyspace, table)| keyspace.name == COPY || (keyspace.name == "lists" && table.name == COPY))
}

impl World<'_> {
    pub(super) fn attempt_graft(&mut self) {
        if self.take_graft() {
            return;
        }
        let inventory = self.audit().inventory;
        let factor = self.newest_cluster().metadata.nodes().count().min(2) as u8;
        let capture = self.capture();
        let begun = capture.operator.graft.take();
        let mut graft = begun.unwrap_or_else(|| Graft::new(capture.rng.percent(30), capture.promises.reported));
        let table = (["lists", "lists", "small", "late"][capture.rng.index(4)].to_owned(), "cells".to_owned());
        for table in [table, ("lists".to_owned(), "cells".to_owned())] {
            if !graft.is_offered(&inventory)
                && let Some(until) = self.draw_until(&graft.offered(&inventory, &table))
            {
                graft.order(table, until, factor);
            }
        }
        match graft.orders.last() {
            Some((_, order)) => self.start_command(Command::Restore(order.options.clone())),
            None => self.repeat(Action::Graft),
        }
        let is_continued = self.newest_schema().unfinished_restore().is_some();
        self.counters.add("capture: graft continued", is_continued.into());
        self.capture().operator.graft = Some(graft);
    }

    pub(super) fn on_graft_exit(&mut self, exit: &Exit) {
        let Exit::Restored(restored) = exit else { return self.repeat(Action::Graft) };
        let mut graft = self.capture().operator.graft.take().expect("the command has an order");
        graft.orders.drain(..graft.orders.len() - 1);
        self.on_restored(&mut graft.orders[0].1, restored);
        self.capture().operator.graft = Some(graft);
        if !self.take_graft() {
            self.ghost.violate("T-CAPTURE", "a restore under a new name succeeds without its tables".to_owned());
        }
    }

    /// Ends the restore if it has published its tables.
    fn take_graft(&mut self) -> bool {
        let schema = Arc::clone(self.newest_schema());
        let is_published = schema.keyspaces.contains_key(COPY) || schema.table("lists", COPY).is_some();
        let capture = self.capture();
        let Some(graft) = capture.operator.graft.take_if(|_| is_published) else { return false };
        let loaded = |(keyspace, table): (&Keyspace, &Table)| {
            let rows = capture.history.rows_before(table.id, first_time_at(Hlc(0)));
            ((keyspace.name.clone(), table.name.clone()), (columns_of(table), rows))
        };
        let tables = copies(&schema).map(loaded).collect();
        capture
            .restored
            .push(RestoredState { orders: graft.orders.into_iter().map(|(_, order)| order).collect(), tables });
        self.counters.add("capture: graft restored", 1);
        true
    }

    /// The tables that have all their rows, because no restore is loading them. Empty in a run without restores.
    pub(in crate::world) fn published_tables(&self) -> BTreeSet<TableId> {
        let tables = self.capture.iter().flat_map(|_| self.newest_schema().tables());
        tables
            .filter(|(keyspace, _)| Keyspace::staged_by(&keyspace.name).is_none())
            .map(|(_, table)| table.id)
            .collect()
    }

    /// The restored entries that a backup must have, which no transaction has written. They are all of the tables that
    /// were `published` at its start, and those of the others that it has `found`.
    pub(in crate::world) fn restored_entries(
        &self,
        published: &BTreeSet<TableId>,
        found: &BTreeMap<Key, MemoryPartition>,
    ) -> BTreeMap<Key, MemoryPartition> {
        let mut expected = BTreeMap::<Key, MemoryPartition>::new();
        for (key, (name, value)) in self.capture.iter().flat_map(|capture| &capture.history.loaded) {
            let merged = |other: &Bytes| CqlSemantics.merge(key.table, name, other, value).expect("a known format");
            let stored = found.get(key).and_then(|partition| partition.0.get(name));
            if published.contains(&key.table) || stored.is_some_and(|stored| merged(stored) == *stored) {
                let entries = &mut expected.entry(key.clone()).or_default().0;
                entries.insert(name.clone(), entries.get(name).map_or_else(|| value.clone(), merged));
            }
        }
        expected
    }

    /// No staging keyspace is left, and every replica has the loaded partitions that no client has written since.
    pub(super) fn check_grafts(&self) -> Result<(), String> {
        let schema = self.newest_schema();
        if let Some(name) = schema.keyspaces.keys().find(|name| Keyspace::staged_by(name).is_some()) {
            return Err(format!("a repeated restore has left the keyspace {name}"));
        }
        let history = &self.capture.as_ref().expect("the run has a capture").history;
        let cluster = self.newest_cluster();
        for (keyspace, table) in copies(schema) {
            for (partition, loaded) in history.rows_before(table.id, first_time_at(Hlc(0))) {
                let key = Key::new(keyspace.replication.group(), table.id, &partition);
                let store = usize::from(self.options.slices().store_of(key.routing).0);
                let mut replicas = self.nodes.iter().filter(|node| cluster.topology.replicates(node.id, &key));
                if !history.has_write_to(&key)
                    && let Some(node) = replicas.find(|node| node.stores[store].rows.partition(&key) != loaded)
                {
                    return Err(format!("{} does not have the restored {key:?}", node.id));
                }
            }
        }
        Ok(())
    }
}
