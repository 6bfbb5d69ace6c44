//! Generates random statements. Values come from small domains, so that statements conflict.

mod assignment;
mod branches;
mod conditional;
mod mutation;
mod plain;
mod read;

use super::reference::PartitionId;
use super::table::{Role, Table, draw_key, draw_value};
use super::value::{Given, Type, Value};
use super::{Cql, Text};
use crate::checker::Rng;
use crate::options::Options;
use std::collections::BTreeSet;

/// A statement being generated.
pub(super) struct Draw<'d> {
    rng: &'d mut Rng,
    tables: &'d [Table],
    /// The partitions that the statement may touch.
    places: Vec<PartitionId>,
    text: String,
    binds: Vec<Given>,
    marker_percent: u32,
    in_transaction: bool,
    /// Whether the statement gets an IF clause.
    is_conditional: bool,
    /// Whether arithmetic on numbers and text is allowed.
    allows_arithmetic: bool,
    lets: Vec<DrawnLet>,
    /// The cells assigned so far. Another statement of a transaction may not assign them again.
    taken: BTreeSet<(PartitionId, Vec<Value>, usize)>,
}

/// A LET, and the columns that may be referred to.
struct DrawnLet {
    name: String,
    table: usize,
    columns: Vec<usize>,
    /// What the LET's aliases put before the names of the columns.
    prefix: &'static str,
}

/// The writes of the rows that every replica starts with.
pub(super) fn first_rows(rng: &mut Rng, cql: &Cql) -> Vec<Text> {
    let mut texts = Vec::new();
    for place in &cql.places {
        let rows = if rng.percent(75) { 1 + rng.index(4) } else { 0 };
        for _ in 0..rows {
            let mut draw = Draw::new(rng, cql, vec![place.clone()]);
            draw.marker_percent = 0;
            draw.first_row(place);
            texts.push(draw.done());
        }
    }
    texts
}

/// The next statement of a client.
pub(super) fn statement(rng: &mut Rng, cql: &Cql, options: &Options) -> Text {
    let mut places = vec![cql.places[rng.index(cql.places.len())].clone()];
    if rng.percent(options.multi_percent) {
        for _ in 0..1 + rng.index(2) {
            let place = &cql.places[rng.index(cql.places.len())];
            if !places.contains(place) {
                places.push(place.clone());
            }
        }
    }
    let is_read = rng.percent(options.read_percent);
    let is_one = places.len() == 1;
    let has_counters = cql.tables[places[0].0].has_counters;
    let form = rng.index(100);
    let is_plain = options.has_bundles && rng.percent(plain::PERCENT);
    let mut draw = Draw::new(rng, cql, places);
    match (is_read, form) {
        _ if is_plain => draw.on_plain_values(is_read),
        (true, 0..25) if is_one => draw.plain_select(),
        (false, 0..8) if is_one => draw.plain_mutation(),
        // A write to counters takes no IF.
        (false, 8..20) if has_counters => draw.plain_mutation(),
        (false, 27..31) if has_counters => draw.batch(),
        (false, 8..20) if is_one => draw.conditional(),
        (false, 20..27) => draw.batch(),
        (false, 27..31) => draw.conditional_batch(),
        _ => draw.transaction(is_read),
    }
    draw.done()
}

/// A read of a whole partition.
pub(super) fn whole(cql: &Cql, place: &PartitionId) -> Text {
    let table = &cql.tables[place.0];
    let test = |(at, value): (usize, &Value)| format!("{} = {}", table.columns[at].name, value.literal());
    let tests: Vec<String> = table.of_role(Role::Partition).zip(&place.1).map(test).collect();
    Text { text: format!("SELECT * FROM {} WHERE {}", table.name, tests.join(" AND ")), binds: Vec::new() }
}

impl<'d> Draw<'d> {
    pub(super) fn new(rng: &'d mut Rng, cql: &'d Cql, places: Vec<PartitionId>) -> Self {
        let marker_percent = if rng.percent(40) { 50 } else { 0 };
        Self {
            rng,
            tables: &cql.tables,
            places,
            text: String::new(),
            binds: Vec::new(),
            marker_percent,
            in_transaction: false,
            is_conditional: false,
            allows_arithmetic: false,
            lets: Vec::new(),
            taken: BTreeSet::new(),
        }
    }

    fn done(self) -> Text {
        Text { text: self.text, binds: self.binds }
    }

    fn emit(&mut self, text: &str) {
        self.text.push_str(text);
    }

    fn place(&mut self) -> PartitionId {
        self.places[self.rng.index(self.places.len())].clone()
    }

    fn table(&self, place: &PartitionId) -> &'d Table {
        &self.tables[place.0]
    }

    /// A random element of `items`.
    fn one<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.rng.index(items.len())).cloned()
    }

    fn percent(&mut self, percent: u32) -> bool {
        self.rng.percent(percent)
    }

    /// Appends `given` as a literal or as a bound marker.
    fn term(&mut self, given: Given) {
        if self.rng.percent(self.marker_percent) || given == Given::NotSet {
            self.emit("?");
            self.binds.push(given);
            return;
        }
        match given {
            Given::Value(value) => self.emit(&value.literal()),
            Given::Null | Given::NotSet => self.emit("null"),
        }
    }

    fn value(&mut self, value: Value) {
        self.term(Given::Value(value));
    }

    fn drawn_value(&mut self, ty: &Type) {
        let value = draw_value(self.rng, ty);
        self.value(value);
    }

    /// A random clustering key.
    fn row(&mut self, table: &Table) -> Vec<Value> {
        table.of_role(Role::Clustering).map(|at| draw_key(self.rng, &table.columns[at].ty)).collect()
    }

    fn transaction(&mut self, is_read: bool) {
        (self.in_transaction, self.allows_arithmetic) = (true, true);
        self.emit("BEGIN TRANSACTION ");
        let has_condition = !is_read && self.percent(45);
        let lets = if has_condition || self.percent(50) { 1 + self.rng.index(2) } else { 0 };
        for nth in 0..lets {
            self.let_clause(nth);
            self.emit("; ");
        }
        let returns = is_read || self.percent(40);
        if returns {
            if lets > 0 && self.percent(60) {
                self.references();
            } else {
                self.select();
            }
            self.emit("; ");
        }
        if !is_read {
            self.changes(has_condition);
        }
        let end = if self.percent(90) { "COMMIT TRANSACTION" } else { "APPLY TRANSACTION" };
        self.emit(end);
    }
}
