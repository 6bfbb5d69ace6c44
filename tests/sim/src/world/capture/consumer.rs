//! A consumer that copies the keyspace `lists` from the feed's JSON events, starting with a snapshot (T-MIRROR).
//!
//! At the end of the snapshot and at each heartbeat, its copy must equal the history. It may instead be told that its cursor
//! is too old, but only if the floor has passed that.

use super::history::History;
use super::reads::Machine;
use super::{CLUSTER_ID, World};
use crate::cql::programs::BASES;
use crate::hooks::SimHooks;
use crate::options::TICK;
use cql_txn::ChangeJson;
use feed::{Answer, Cursor, Error, Page, Position, Read, Request, Selection};
use protocol::{HEADER, Hlc, Micros, NodeId, Timestamp};
use serde_json::Value;
use std::collections::BTreeMap;

/// The percentage of the pages after which the consumer rests during the faults, and for how many ticks at most.
const REST_PERCENT: u32 = 15;
const REST_TICKS: u64 = 4000;

/// The values of `v`, by table, `k` and `c`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Mirror(BTreeMap<(String, i64, i64), i64>);

impl Mirror {
    fn apply(&mut self, changes: &Value) {
        for change in changes.as_array().expect("an array of changes") {
            let table = change["table"].as_str().expect("a name");
            // T-IMAGE checks the objects of these tables. Their views must not appear at all.
            if let Some(base) = BASES.iter().find(|base| table.starts_with(**base)) {
                assert_eq!(table, *base, "the feed has {change}");
                continue;
            }
            let int = |member: &str, column: &str| change[member][column].as_i64().expect("an int");
            let row = || (table.to_owned(), int("key", "k"), int("key", "c"));
            match change["op"].as_str().expect("a name") {
                "insert" => drop(self.0.insert(row(), int("values", "v"))),
                "delete" => drop(self.0.remove(&row())),
                "delete_partition" => self.0.retain(|(of, k, _), _| of != table || *k != int("key", "k")),
                "truncate" | "drop_table" => self.0.retain(|(of, ..), _| of != table),
                "create_table" | "alter_table" => {}
                _ => unreachable!("no client causes {change}"),
            }
        }
    }

    fn of_history(history: &History, until: Timestamp) -> Self {
        let mut changes = String::from("[");
        for table in history.schema_before(until).keyspaces["lists"].tables.values().filter(|table| table.has_feed()) {
            let writer = ChangeJson::new("lists", table);
            for (key, mut partition) in history.rows_before(table.id, until) {
                let header = partition.0.remove(HEADER);
                for (name, value) in &partition.0 {
                    writer.put_row(&mut changes, &key, header.as_deref(), (name, value), 0).expect("a valid row");
                }
            }
        }
        let mut mirror = Self::default();
        mirror.apply(&serde_json::from_str(&(changes + "]")).expect("JSON"));
        mirror
    }
}

#[derive(Default)]
pub(super) struct Consumer {
    mirror: Mirror,
    /// That of the last event; `None` until a snapshot has ended.
    cursor: Option<String>,
    paging_state: Option<Position>,
    /// The number of its last request, and where that has started.
    request: Option<(u64, Position)>,
    rests_until: u64,
    /// The copies at the heartbeats. They are compared at the end, when the history has every write.
    copies: BTreeMap<Timestamp, Mirror>,
}

impl Consumer {
    /// The time up to which it has had a whole copy.
    pub(super) fn reached(&self) -> Hlc {
        self.copies.last_key_value().map_or(Hlc(0), |(at, _)| at.hlc())
    }

    pub(super) fn check(&self, history: &History) -> Result<(), String> {
        for (at, copy) in &self.copies {
            let expected = Mirror::of_history(history, *at);
            if *copy != expected {
                return Err(format!("at {at} the consumer has {copy:?}, and the history {expected:?}"));
            }
        }
        Ok(())
    }
}

impl World<'_> {
    /// What the cursors of `node` are bound to.
    pub(super) fn issuer(&mut self, node: NodeId) -> [u8; 16] {
        let schema = self.host(node).published.clone();
        self.issuer_with(node, &schema)
    }

    /// Like [`Self::issuer`], if the node had this schema.
    pub(super) fn issuer_with(&mut self, node: NodeId, schema: &cql_txn::Schema) -> [u8; 16] {
        let hooks = SimHooks::with_mutant(self.options.mutant);
        feed::issuer(&self.host(node).agent.cluster().metadata.id_for_cursors(CLUSTER_ID), schema, &hooks)
    }

    /// Asks any node for the next page, unless the consumer is waiting.
    pub(super) fn consume(&mut self) {
        let time = self.time;
        let is_faulty = self.is_faulty();
        let capture = self.capture();
        let is_reading = capture.consumer.request.as_ref().is_some_and(|(of, _)| capture.readings.contains_key(of));
        if is_reading || (is_faulty && time < capture.consumer.rests_until) {
            return;
        }
        let Some(node) = self.any_running_member() else { return };
        if !self.host(node).published.table("lists", "cells").is_some_and(|table| table.has_feed()) {
            self.capture().consumer.rests_until = time + 500 * TICK;
            return self.run_ddl(node, "ALTER TABLE lists.cells WITH cdc = true");
        }
        let issuer = self.issuer(node);
        let capture = self.capture();
        let number = capture.next_number();
        let consumer = &mut capture.consumer;
        let Ok(start) = Position::parse(consumer.cursor.as_deref().unwrap_or("snapshot"), &issuer) else {
            return self.ghost.violate("T-MIRROR", format!("{node} refuses a cursor of its own cluster"));
        };
        let position = consumer.paging_state.clone().unwrap_or(start);
        consumer.request = Some((number, position.clone()));
        let selection = Selection::parse("lists").expect("a keyspace");
        let request = Request { selection, position, events_max: [1, 3, 1000, 1000][capture.rng.index(4)] };
        self.start_reading(number, node, Machine::Consumer(Box::new(Read::new(request, Micros(time)))));
    }

    pub(super) fn on_consumer_answer(&mut self, node: NodeId, answer: Result<Answer, Error>) {
        let issuer = self.issuer(node);
        let page = answer.and_then(|answer| answer.render(&issuer));
        self.trace.say(self.time, || format!("cc the consumer gets {page:?}"));
        let floor = self.newest_cluster().metadata.feed_floor.unwrap_or_default();
        let consumer = &mut self.capture().consumer;
        let is_too_old = match consumer.request.take().expect("the consumer has asked").1 {
            Position::At(cursor)
            | Position::Scanning { began: cursor, .. }
            | Position::Replaying { next: cursor, .. } => cursor.at.hlc() < floor,
            // Only the node knows where the snapshot has begun.
            _ => floor > Hlc(0),
        };
        match page {
            Ok(page) => self.take_page(page, &issuer),
            Err(Error::Unavailable(_) | Error::NoTime) => {}
            Err(Error::TooOld) if is_too_old => {
                *consumer = Consumer { copies: std::mem::take(&mut consumer.copies), ..Consumer::default() };
                self.counters.add("capture: consumer too old", 1);
            }
            Err(error) => self.ghost.violate("T-MIRROR", format!("{node} refuses the consumer: {error}")),
        }
    }

    fn take_page(&mut self, Page { events, next, .. }: Page, issuer: &[u8; 16]) {
        for event in events {
            let json: Value = serde_json::from_str(&event.json).expect("an event is JSON");
            let count = json["changes"].as_array().map_or(0, Vec::len);
            self.counters.add("feed change", count as u64);
            self.counters.add("capture: snapshot consumed", (count == 0 && json["snapshot"] == true).into());
            let consumer = &mut self.capture().consumer;
            consumer.mirror.apply(&json["changes"]);
            let Some(text) = event.cursor else { continue };
            let cursor = Cursor::decode(&text, issuer).expect("a cursor of this cluster");
            // The history does not have the states between the members of a bundle.
            if cursor.member == 0 {
                consumer.copies.insert(cursor.at, consumer.mirror.clone());
            }
            consumer.cursor = Some(text);
        }
        let time = self.time;
        let capture = self.capture();
        capture.consumer.paging_state = next;
        if capture.rng.percent(REST_PERCENT) {
            capture.consumer.rests_until = time + capture.rng.below(REST_TICKS) * TICK;
        }
    }
}
