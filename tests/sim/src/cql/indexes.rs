//! T-INDEX: a listing through a secondary index includes each partition that had a matching row while it ran.
//!
//! Every replica starts without indexes and builds them in small steps between its checkpoints and crashes.

use super::oracle::{Case, in_order};
use super::reference::Reference;
use super::request::Replayer;
use super::table::{Column, KEYSPACE, Role, Table, draw_key, draw_value};
use super::value::{Type, Value};
use super::{Cql, with_ddl};
use crate::checker::Rng;
use crate::ghost::Ghost;
use crate::report::Counters;
use cql_txn::{Page, Paging, ScanStep, Schema, Storage, parse, prepare};
use protocol::ClusterVersion;
use protocol::message::{KeysListed, ListKeys};
use row_store::WantedIndex;
use std::cmp::Ordering;

/// A listing through an index, with the numbers of the events at which it began and ended.
pub(crate) struct Lookup {
    text: String,
    table: usize,
    column: usize,
    /// How the column, or one of its elements, must compare with `value`.
    order: Ordering,
    value: Value,
    pub(crate) list: ListKeys,
    invoke: u64,
    pub(crate) answer: Option<(u64, KeysListed)>,
}

/// `schema` with an index on each column outside the partition key. A table of counters can have none.
pub(super) fn indexed(schema: &Schema, tables: &[Table]) -> Schema {
    let of_table = |table: &Table| -> Vec<String> {
        let columns = table.columns.iter().filter(|column| column.role != Role::Partition);
        columns.map(|column| format!("CREATE INDEX ON {KEYSPACE}.{} ({})", table.name, column.name)).collect()
    };
    with_ddl(schema.clone(), tables.iter().filter(|table| !table.has_counters).flat_map(of_table))
}

impl Cql {
    pub(crate) fn wanted_indexes(&self) -> Vec<WantedIndex> {
        self.indexed.index_definitions(Storage::Accord)
    }

    pub(crate) fn draw_lookup(&self, rng: &mut Rng, invoke: u64) -> Lookup {
        let indexed = Vec::from_iter(self.places.iter().filter(|place| !self.tables[place.0].has_counters));
        let table = indexed[rng.index(indexed.len())].0;
        let Table { name: table_name, columns, .. } = &self.tables[table];
        let first = self.tables[table].of_role(Role::Partition).count();
        let column = first + rng.index(columns.len() - first);
        let Column { name, ty, role, .. } = &columns[column];
        let comparisons = [("=", Ordering::Equal), ("<", Ordering::Less), (">", Ordering::Greater)];
        let (operator, order) =
            if ty.is_collection() { ("CONTAINS", Ordering::Equal) } else { comparisons[rng.index(3)] };
        let ty: &Type = ty.element().map_or(ty, |(element, _)| element);
        let value = if *role == Role::Clustering { draw_key(rng, ty) } else { draw_value(rng, ty) };
        let text = format!("SELECT * FROM {table_name} WHERE {name} {operator} {}", value.literal());
        let list = ListKeys { most: 1 + rng.below(4) as u32, ..self.first_listing(&text).expect(&text) };
        assert!(list.index.is_some(), "`{text}` uses no index");
        Lookup { text, table, column, order, value, list, invoke, answer: None }
    }

    fn first_listing(&self, text: &str) -> Option<ListKeys> {
        let prepared = prepare(&parse(text).ok()?, &self.indexed, Some(KEYSPACE)).ok()?;
        let paging = Paging { page: Page { size: Some(10), state: None }, text, bytes_max: usize::MAX };
        let mut scan = prepared.scan(&[], None, &self.indexed, paging, ClusterVersion::LATEST).ok()??;
        let ScanStep::ReadRanges(mut lists, _) = scan.step(&prepared, &self.indexed).ok()? else { return None };
        lists.pop()
    }
}

impl Lookup {
    fn passes(&self, stored: &Value) -> bool {
        match stored {
            Value::List(items) => items.contains(&self.value),
            Value::Set(items) => items.contains(&self.value),
            Value::Map(entries) => entries.values().any(|value| *value == self.value),
            _ => stored.cmp(&self.value) == self.order,
        }
    }
}

/// Checks the answered `lookups` of a run that the replay oracle has accepted.
pub(crate) fn judge(case: &Case<'_>, lookups: &[Lookup], ghost: &mut Ghost, counters: &mut Counters) {
    if lookups.is_empty() || ghost.violation.is_some() {
        return;
    }
    let (mut replayer, mut uncounted) = (Replayer::new(&case.cql.tables), Counters::default());
    for sent in &case.cql.initial {
        let _ = replayer.run(sent, sent.time, &mut uncounted);
    }
    // The state after each transaction, by its operation number.
    let mut states: Vec<(Option<usize>, Reference<'_>)> = vec![(None, replayer.reference.clone())];
    for committed in in_order(case, ghost).unwrap_or_default() {
        let number = committed.number as usize;
        let _ = replayer.run(&case.sent[number], committed.at.hlc().0 as i64, &mut uncounted);
        states.push((Some(number), replayer.reference.clone()));
    }
    for lookup in lookups {
        let Some((complete, listed)) = &lookup.answer else { continue };
        let end = listed.keys.last().filter(|_| !listed.is_all);
        let places = case.cql.places.iter().zip(&case.cql.keys);
        for (place, key) in places.filter(|(place, key)| place.0 == lookup.table && end.is_none_or(|end| *key <= end)) {
            let last = |holds: &dyn Fn(usize) -> bool| {
                let counts = |number: usize| case.sent[number].keys.contains(key) && holds(number);
                states.iter().rposition(|(number, _)| number.is_some_and(counts)).unwrap_or(0)
            };
            let oldest = last(&|number| case.ops[number].known_done().is_some_and(|done| done < lookup.invoke));
            let newest = last(&|number| case.ops[number].invoke <= *complete);
            let matches = |state: &Reference<'_>| state.values(place, lookup.column).iter().any(|of| lookup.passes(of));
            let is_due = states[oldest..=newest].iter().all(|(_, state)| matches(state));
            match (is_due, listed.keys.contains(key)) {
                (true, true) => counters.add("cql index found a partition", 1),
                (false, false) => counters.add("cql index left out a partition", 1),
                (false, true) => {}
                (true, false) => {
                    let verdict = format!("{key:?} matches `{}` but is missing from {listed:?}", lookup.text);
                    return ghost.violate("T-INDEX", verdict);
                }
            }
        }
    }
}
