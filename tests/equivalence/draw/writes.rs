//! Draws writes, batches and transactions.

use super::{Draw, Style};
use crate::equivalence::shape::Holds;
use crate::equivalence::statement::{Body, Guard, Kind, Mutation, Part, Partitions};
use crate::equivalence::times::{FUTURE_EXPIRIES, TTL_MAX, TTL_STEP};
use crate::equivalence::types::Domain;
use cql_value::{Type, is_number};

/// Where a mutation stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Context {
    Unconditional,
    /// The mutation has a condition of its own, on this partition.
    Testing(Partitions),
    /// Another mutation of its batch has one.
    Tested(Partitions),
    Transaction,
}

impl Draw<'_> {
    pub(super) fn write(&mut self) -> Body {
        if self.rng.percent(self.features.transactions) {
            return Body::Transaction(self.guard(), self.mutation(Context::Transaction));
        }
        let count = if self.rng.percent(self.features.batches) { 2 + self.rng.index(2) } else { 1 };
        let tested = self.rng.percent(self.features.conditions).then(|| self.partition());
        let mut mutations = vec![self.mutation(tested.map_or(Context::Unconditional, Context::Testing))];
        for _ in 1..count {
            let other = self.mutation(tested.map_or(Context::Unconditional, Context::Tested));
            mutations.insert(self.rng.index(mutations.len() + 1), other);
        }
        Body::Write(mutations)
    }

    /// Opens a case about arithmetic, because few drawn conditions hold for a null.
    pub(super) fn credit_to_missing_row(&mut self, column: usize) -> Body {
        let rows = self.equal(&self.rows[0]);
        let guard = Guard { row: rows.clone(), column, test: "IS NULL".to_owned() };
        let text = format!("{0} = {0} + 1", self.shape.columns[column].name);
        let credit = Mutation {
            verb: Kind::Update,
            partitions: Partitions::First,
            rows,
            has_several_rows: false,
            parts: vec![Part { column, text, kind: Kind::Arithmetic }],
            timestamp: None,
            life: None,
            conditions: Vec::new(),
        };
        Body::Transaction(guard, credit)
    }

    fn guard(&mut self) -> Guard {
        let column = self.columns[self.rng.index(self.columns.len())];
        let test = match self.shape.columns[column].holds {
            Holds::Whole(domain) if self.rng.percent(60) => self.comparison(domain),
            _ => self.pick(&["IS NULL", "IS NOT NULL"]).to_owned(),
        };
        let row = self.row();
        self.guarded = Some(column);
        Guard { row: self.equal(&row), column, test }
    }

    fn verb(&mut self, context: Context) -> Kind {
        let is_clustered = !self.shape.clustering.is_empty();
        let is_testing = matches!(context, Context::Testing(_));
        // A batch with IF has a rule of its own for the deletion of several rows, so it gets more of them.
        let wide = if matches!(context, Context::Tested(_)) { 30 } else { 0 };
        let roll = match self.features.style {
            Style::Plain => self.rng.index(72),
            Style::Edits if self.rng.percent(75) => return Kind::Update,
            _ => self.rng.index(100 + wide),
        };
        match roll {
            0..27 if !self.shape.has_counters => Kind::Insert,
            0..72 => Kind::Update,
            72..80 => Kind::DeleteColumns,
            80..86 => Kind::DeleteRow,
            _ if is_testing || !is_clustered => Kind::DeleteRow,
            86..96 | 100..112 => Kind::DeleteRange,
            _ => Kind::DeletePartition,
        }
    }

    fn mutation(&mut self, context: Context) -> Mutation {
        let shape = self.shape;
        let verb = self.verb(context);
        let may_use_in =
            context == Context::Unconditional && verb != Kind::Insert && self.features.style != Style::Plain;
        let partitions = match context {
            Context::Testing(partition) | Context::Tested(partition) => partition,
            _ if may_use_in => self.partitions(),
            _ => self.partition(),
        };
        let parts = self.parts(verb, context);
        let is_static = !parts.is_empty() && parts.iter().all(|part| shape.columns[part.column].is_static);
        let row = self.row();
        let mut has_several_rows = false;
        let rows = match verb {
            Kind::Insert if is_static && self.rng.percent(50) => Vec::new(),
            Kind::Insert => row.iter().map(|value| (*value).to_owned()).collect(),
            Kind::DeletePartition => Vec::new(),
            Kind::DeleteRange => self.range(),
            _ if is_static => Vec::new(),
            _ => {
                let mut relations = self.equal(&row);
                if let Some(last) = shape.clustering.last().filter(|_| may_use_in && self.rng.percent(12)) {
                    relations[row.len() - 1] = format!("{} IN ({})", last.name, self.values(last.domain, 2));
                    has_several_rows = true;
                }
                relations
            }
        };
        let conditions = match context {
            Context::Testing(_) => self.conditions(verb, rows.len() < shape.clustering.len()),
            _ => Vec::new(),
        };
        let has_timestamp = context == Context::Unconditional && self.rng.percent(self.features.timestamps);
        let timestamp = has_timestamp.then(|| self.timestamp());
        // See `life` for why a write with a timestamp must not take the table's TTL.
        let has_life = self.rng.percent(self.features.lives) || has_timestamp && shape.has_default_ttl;
        let life = (matches!(verb, Kind::Insert | Kind::Update) && has_life).then(|| self.life());
        Mutation { verb, partitions, rows, has_several_rows, parts, timestamp, life, conditions }
    }

    /// A few neighbours, so that timestamps tie, and meet the deletion just before an assignment to a collection.
    fn timestamp(&mut self) -> (i64, Kind) {
        let kind = self.pick(self.features.timestamp_kinds);
        let timestamp = match kind {
            Kind::PastTimestamp => self.start.past_timestamp() + self.pick(&[0, 1, 2, 3]),
            Kind::FutureTimestamp => self.start.future_timestamp() + self.pick(&[0, 1, 2, 3]),
            _ => self.pick(&[i64::MIN + 1, -1, 0, 1, i64::MAX - 1, i64::MAX]),
        };
        (timestamp, kind)
    }

    /// No two TTLs of a case are equal. Between equal timestamps the later expiry wins, which would then depend on
    /// whether the two writes fall into the same second.
    fn life(&mut self) -> (String, Kind) {
        let kind = self.pick(self.features.life_kinds);
        let text = match kind {
            Kind::PastExpiry => format!("EXPIRY {}", self.pick(&self.start.past_expiries())),
            Kind::FutureExpiry => format!("EXPIRY {}", self.pick(&FUTURE_EXPIRIES)),
            _ if self.rng.percent(15) => "TTL 0".to_owned(),
            _ => {
                self.ttls += 1;
                let ttl =
                    if self.rng.percent(50) { self.ttls * TTL_STEP } else { TTL_MAX - (self.ttls - 1) * TTL_STEP };
                format!("TTL {ttl}")
            }
        };
        (text, kind)
    }

    fn parts(&mut self, verb: Kind, context: Context) -> Vec<Part> {
        let count = match verb {
            Kind::Insert => self.pick(&[0, 1, 2, 2, 3, 4]),
            Kind::Update => self.pick(&[1, 1, 2, 3]),
            Kind::DeleteColumns => self.pick(&[1, 1, 2]),
            _ => 0,
        };
        let mut left = self.columns.clone();
        let mut parts = Vec::new();
        while parts.len() < count && !left.is_empty() {
            let column = left.swap_remove(self.rng.index(left.len()));
            let (text, kind) = match verb {
                Kind::Insert => self.whole(column),
                Kind::Update if context == Context::Transaction && self.computes_from_guard(column) => {
                    self.expression(column)
                }
                Kind::Update => self.assignment(column, context != Context::Unconditional),
                _ => self.deletion(column),
            };
            parts.push(Part { column, text, kind });
        }
        parts
    }

    /// A literal with this many elements.
    fn collection(&mut self, holds: Holds, count: usize) -> String {
        match holds {
            Holds::List(of) => format!("[{}]", self.values(of, count)),
            Holds::Set(of) => format!("{{{}}}", self.values(of, count)),
            Holds::Map(key, value) => {
                let entries = (0..count).map(|_| format!("{}: {}", self.value(key), self.value(value)));
                format!("{{{}}}", Vec::from_iter(entries).join(", "))
            }
            _ => {
                let x = if count > 0 { self.value(Domain::int()) } else { "null" };
                let y = if count > 1 { self.value(Domain::text()) } else { "null" };
                format!("{{x: {x}, y: {y}}}")
            }
        }
    }

    /// A value for the whole column.
    fn whole(&mut self, column: usize) -> (String, Kind) {
        if self.features.style != Style::Plain && self.rng.percent(10) {
            return ("null".to_owned(), Kind::AssignNull);
        }
        match self.shape.columns[column].holds {
            Holds::Whole(domain)
                if self.features.has_empty_values && domain.ty.may_be_empty() && self.rng.percent(30) =>
            {
                (format!("blob_as_{}(0x)", domain.name), Kind::AssignEmpty)
            }
            Holds::Whole(domain) => (self.value(domain).to_owned(), Kind::Assign),
            holds => {
                let count = self.pick(&[0, 1, 2, 2, 3]);
                (self.collection(holds, count), Kind::AssignCollection)
            }
        }
    }

    fn value_or_null(&mut self, domain: &'static Domain) -> &'static str {
        if self.rng.percent(20) { "null" } else { self.value(domain) }
    }

    fn field(&mut self) -> (&'static str, &'static Domain) {
        self.pick(&[("x", Domain::int()), ("y", Domain::text())])
    }

    fn computes_from_guard(&mut self, column: usize) -> bool {
        let is_possible = self.guarded == Some(column) && self.shape.columns[column].is_number();
        self.shape.tests_arithmetic && !self.shape.has_counters && is_possible && self.rng.percent(40)
    }

    /// An assignment of an expression on the reference `a`.
    fn expression(&mut self, column: usize) -> (String, Kind) {
        let name = &self.shape.columns[column].name;
        let value = match self.pick(&["+ 1", "- 1", "* 2", "/ -1", ""]) {
            "" => format!("-a.{name}"),
            rest => format!("a.{name} {rest}"),
        };
        (format!("{name} = {value}"), Kind::Arithmetic)
    }

    fn assignment(&mut self, column: usize, may_compute: bool) -> (String, Kind) {
        let name = &self.shape.columns[column].name;
        let holds = self.shape.columns[column].holds;
        let count = self.pick(&[0, 1, 1, 1, 1, 2, 2, 2]);
        let roll = self.rng.index(if self.features.style == Style::Edits { 8 } else { 10 });
        let computes = roll < if self.shape.tests_arithmetic { 9 } else { 4 };
        match (holds, roll) {
            (Holds::Counter, _) => {
                let step = self.pick(&["+ 1", "- 1", "+ 0", "+ 9223372036854775807"]);
                (format!("{name} = {name} {step}"), Kind::Increment)
            }
            (Holds::Whole(of), _) if computes && may_compute && (is_number(&of.ty) || of.ty == Type::Text) => {
                (format!("{name} = {name} + {}", self.value(of)), Kind::Arithmetic)
            }
            (Holds::List(_), 0..4) => (format!("{name} = {name} + {}", self.collection(holds, count)), Kind::Append),
            (Holds::List(_), 4..6) => (format!("{name} = {} + {name}", self.collection(holds, count)), Kind::Prepend),
            (Holds::List(of), 6) => {
                (format!("{name}[{}] = {}", self.pick(&[0, 0, 1]), self.value_or_null(of)), Kind::PutByIndex)
            }
            (Holds::List(_), 7) | (Holds::Set(_), 5..8) => {
                (format!("{name} = {name} - {}", self.collection(holds, count)), Kind::RemoveElements)
            }
            (Holds::Set(_), 0..5) | (Holds::Map(..), 0..3) => {
                (format!("{name} = {name} + {}", self.collection(holds, count)), Kind::AddElements)
            }
            (Holds::Map(key, value), 3..6) => {
                (format!("{name}[{}] = {}", self.value(key), self.value_or_null(value)), Kind::PutElement)
            }
            (Holds::Map(key, _), 6..8) => {
                (format!("{name} = {name} - {{{}}}", self.values(key, count)), Kind::RemoveElements)
            }
            (Holds::Fields, 0..7) => {
                let (field, domain) = self.field();
                (format!("{name}.{field} = {}", self.value_or_null(domain)), Kind::PutField)
            }
            _ => {
                let (value, kind) = self.whole(column);
                (format!("{name} = {value}"), kind)
            }
        }
    }

    fn deletion(&mut self, column: usize) -> (String, Kind) {
        let name = &self.shape.columns[column].name;
        let part = match self.shape.columns[column].holds {
            _ if self.rng.percent(35) => None,
            Holds::List(_) => Some(format!("[{}]", self.pick(&[0, 0, 1]))),
            Holds::Set(key) | Holds::Map(key, _) => Some(format!("[{}]", self.value(key))),
            Holds::Fields => Some(format!(".{}", self.field().0)),
            Holds::Whole(_) | Holds::Counter => None,
        };
        part.map_or_else(|| (name.clone(), Kind::DeleteColumns), |part| (format!("{name}{part}"), Kind::DeletePart))
    }

    /// A mutation that names no row can test only static columns.
    fn conditions(&mut self, verb: Kind, is_static: bool) -> Vec<String> {
        if verb == Kind::Insert {
            return vec!["NOT EXISTS".to_owned()];
        }
        if self.rng.percent(20) {
            return vec!["EXISTS".to_owned()];
        }
        let mut columns = self.columns.clone();
        columns.retain(|column| !is_static || self.shape.columns[*column].is_static);
        let mut conditions = Vec::new();
        for _ in 0..self.pick(&[1, 1, 1, 2]) {
            let column = self.pick(&columns);
            conditions.push(self.condition(column));
        }
        conditions
    }

    /// Many conditions hold, because a write that is not applied shows little.
    fn condition(&mut self, column: usize) -> String {
        let name = &self.shape.columns[column].name;
        match (self.shape.columns[column].holds, self.rng.index(10)) {
            (_, 0..2) => format!("{name} = null"),
            (_, 2) => format!("{name} != null"),
            (Holds::Whole(of), 3..5) => format!("{name} != {}", self.value(of)),
            (Holds::Whole(of), 5) => format!("{name} IN ({}, null)", self.values(of, 2)),
            (Holds::Whole(of), _) => format!("{name} {}", self.comparison(of)),
            (Holds::List(of) | Holds::Set(of), 3..6) => format!("{name} CONTAINS {}", self.value(of)),
            (Holds::List(of), 6..8) => format!("{name}[0] != {}", self.value(of)),
            (Holds::Map(key, _), 3..5) => format!("{name} CONTAINS KEY {}", self.value(key)),
            (Holds::Map(key, value), 5..8) => format!("{name}[{}] = {}", self.value(key), self.value_or_null(value)),
            (Holds::Fields, 3..8) => {
                let (field, domain) = self.field();
                format!("{name}.{field} != {}", self.value(domain))
            }
            (holds, _) => format!("{name} != {}", self.collection(holds, 1)),
        }
    }
}
