//! Draws a case. Each case uses few features, columns, rows and values, so that its statements meet in the same cells.

mod reads;
mod writes;

use super::shape::{Column, Holds, SHAPES, Shape};
use super::statement::{Body, Case, Kind, Partitions, Phase, Statement};
use super::times::Start;
use super::types::Domain;
use sim::checker::Rng;
use std::collections::BTreeMap;

const STATEMENTS_MIN: usize = 8;
const STATEMENTS_MAX: usize = 16;

/// One case in so many scans its whole table, which takes as long as the other statements of many cases.
const UNBOUNDED_ONE_IN: usize = 41;

/// What most writes of a case are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Any,
    /// Assignments of whole values in single rows. Only such statements share a key in a bundle.
    Plain,
    /// Edits of elements and fields, which no assignment hides before they are read.
    Edits,
    ConditionalBatches,
}

/// The percentages of a case's statements that have each feature.
struct Features {
    style: Style,
    conditions: u32,
    batches: u32,
    transactions: u32,
    lives: u32,
    timestamps: u32,
    second_partition: u32,
    /// The kinds of TTL or expiry, and of timestamp, to choose from.
    life_kinds: &'static [Kind],
    timestamp_kinds: &'static [Kind],
    has_empty_values: bool,
}

struct Draw<'a> {
    rng: &'a mut Rng,
    shape: &'a Shape,
    start: Start,
    features: Features,
    columns: Vec<usize>,
    rows: Vec<Vec<&'static str>>,
    /// By the name of a type, where the case's few values begin among its literals.
    offsets: BTreeMap<&'static str, usize>,
    /// The number of TTLs so far.
    ttls: i64,
    is_unbounded: bool,
    /// The column that the LET of the last transaction has read.
    guarded: Option<usize>,
}

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.index(items.len())]
}

impl Style {
    fn fits(self, column: &Column) -> bool {
        match self {
            Self::Any => true,
            Self::Plain => matches!(column.holds, Holds::Whole(_)) && !column.is_static,
            Self::Edits => !matches!(column.holds, Holds::Whole(_) | Holds::Counter),
            Self::ConditionalBatches => !matches!(column.holds, Holds::Counter),
        }
    }
}

impl Features {
    /// The style fits `column`.
    fn draw(rng: &mut Rng, shape: &Shape, column: &Column) -> Self {
        let mut styles = [[Style::Any; 3], [Style::Plain; 3], [Style::Edits; 3]].concat();
        styles.push(Style::ConditionalBatches);
        styles.retain(|style| style.fits(column));
        let style = pick(rng, &styles);
        let is_plain = style == Style::Plain;
        let is_batched = style == Style::ConditionalBatches;
        let unless_counters = |percent: u32| if shape.has_counters { 0 } else { percent };
        let timestamps = if is_plain { pick(rng, &[0, 0, 0, 20]) } else { pick(rng, &[0, 0, 0, 20, 50, 100]) };
        let life_kinds: [&[Kind]; 3] =
            [&[Kind::Ttl, Kind::FutureExpiry], &[Kind::PastExpiry], &[Kind::Ttl, Kind::FutureExpiry, Kind::PastExpiry]];
        let timestamp_kinds: [&[Kind]; 5] = [
            &[Kind::PastTimestamp],
            &[Kind::FutureTimestamp],
            &[Kind::PastTimestamp, Kind::FutureTimestamp],
            &[Kind::ExtremeTimestamp],
            &[Kind::PastTimestamp, Kind::FutureTimestamp, Kind::ExtremeTimestamp],
        ];
        Self {
            style,
            conditions: unless_counters(if is_plain || is_batched { 50 } else { pick(rng, &[0, 15, 50]) }),
            batches: if is_batched { 80 } else { pick(rng, &[0, 15, 40]) },
            transactions: pick(rng, &[0, 0, 15]),
            lives: unless_counters(pick(rng, &[0, 25, 50])),
            timestamps: unless_counters(timestamps),
            second_partition: pick(rng, &[0, 0, 25]),
            life_kinds: pick(rng, &life_kinds),
            timestamp_kinds: pick(rng, &timestamp_kinds),
            has_empty_values: rng.percent(30),
        }
    }

    /// Most writes of such a case compute a number, and many can share a bundle.
    fn of_arithmetic(shape: &Shape) -> Self {
        Self {
            style: if shape.has_counters { Style::Any } else { Style::Plain },
            conditions: if shape.has_counters { 0 } else { 45 },
            batches: 15,
            transactions: 30,
            lives: 0,
            timestamps: 0,
            second_partition: 10,
            life_kinds: &[],
            timestamp_kinds: &[],
            has_empty_values: false,
        }
    }
}

pub(super) fn draw_case<'s>(rng: &mut Rng, shape: &'s Shape, number: usize, start: Start) -> Case<'s> {
    // The cases of a shape take turns with its columns, so that a short run writes them all.
    let (first_column, features) = if shape.tests_arithmetic {
        (number % shape.columns.iter().filter(|column| column.is_number()).count(), Features::of_arithmetic(shape))
    } else {
        let first_column = number / SHAPES % shape.columns.len();
        (first_column, Features::draw(rng, shape, &shape.columns[first_column]))
    };
    let mut draw = Draw {
        rng,
        shape,
        start,
        features,
        columns: vec![first_column],
        rows: Vec::new(),
        offsets: BTreeMap::new(),
        ttls: 0,
        is_unbounded: number % UNBOUNDED_ONE_IN == 1,
        guarded: None,
    };
    draw.add_columns();
    draw.choose_rows();
    let key = shape.key.map(|domain| draw.value(domain));
    let count = STATEMENTS_MIN + draw.rng.index(STATEMENTS_MAX - STATEMENTS_MIN + 1);
    let mut statements = Vec::new();
    if shape.tests_arithmetic && !shape.has_counters {
        let body = draw.credit_to_missing_row(first_column);
        statements.push(Statement { body, phase: Phase::Before, choice: draw.rng.index(60) });
    }
    for index in 0..count {
        let phase = [Phase::Before, Phase::During, Phase::After][3 * index / count];
        let body = if index > 1 && draw.rng.percent(22) { Body::Read(draw.select()) } else { draw.write() };
        statements.push(Statement { body, phase, choice: draw.rng.index(60) });
    }
    for partitions in [Partitions::First, Partitions::Second] {
        if statements.iter().any(|statement| statement.partitions().overlaps(partitions)) {
            statements.push(Statement {
                body: Body::Read(draw.final_read(partitions)),
                phase: Phase::Final,
                choice: 0,
            });
        }
    }
    if shape.tests_arithmetic {
        statements.push(Statement { body: Body::Read(draw.final_sum()), phase: Phase::Final, choice: 0 });
    }
    if let Some(select) = draw.index_read() {
        statements.push(Statement { body: Body::Read(select), phase: Phase::Final, choice: 0 });
    }
    Case { shape, number, key, columns: draw.columns, statements }
}

impl Draw<'_> {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        pick(self.rng, items)
    }

    fn add_columns(&mut self) {
        let style = self.features.style;
        let fits = |index: &usize| style.fits(&self.shape.columns[*index]) && !self.columns.contains(index);
        let mut left = Vec::from_iter((0..self.shape.columns.len()).filter(fits));
        let count = 1 + self.rng.index(if matches!(style, Style::Plain | Style::Edits) { 2 } else { 4 });
        while self.columns.len() < count && !left.is_empty() {
            self.columns.push(left.swap_remove(self.rng.index(left.len())));
        }
        self.columns.sort_unstable();
    }

    /// Each row but the first shares a prefix with an earlier one.
    fn choose_rows(&mut self) {
        let clustering = &self.shape.clustering;
        for index in 0..self.pick(&[1, 2, 3, 6]) {
            let mut row = Vec::new();
            if index > 0 {
                let shared = self.rng.index(clustering.len());
                row.extend_from_slice(&self.rows[self.rng.index(index)][..shared]);
            }
            for column in &clustering[row.len()..] {
                row.push(self.value(column.domain));
            }
            self.rows.push(row);
        }
    }

    /// One of three neighbours among the literals of a type.
    fn value(&mut self, domain: &'static Domain) -> &'static str {
        let count = domain.literals.len();
        // The last number is the greatest, and its next neighbours are the least and -1.
        let first = || if self.shape.tests_arithmetic { count - 1 } else { self.rng.index(count) };
        let offset = *self.offsets.entry(&domain.name).or_insert_with(first);
        &domain.literals[(offset + self.rng.index(3)) % count]
    }

    /// `count` values with commas between them.
    fn values(&mut self, domain: &'static Domain, count: usize) -> String {
        Vec::from_iter((0..count).map(|_| self.value(domain))).join(", ")
    }

    fn partition(&mut self) -> Partitions {
        if self.rng.percent(self.features.second_partition) { Partitions::Second } else { Partitions::First }
    }

    fn partitions(&mut self) -> Partitions {
        if self.rng.percent(self.features.second_partition) { Partitions::Both } else { self.partition() }
    }

    fn row(&mut self) -> Vec<&'static str> {
        self.rows[self.rng.index(self.rows.len())].clone()
    }

    /// Relations that the leading clustering columns have the values of `prefix`.
    fn equal(&self, prefix: &[&str]) -> Vec<String> {
        self.shape.clustering.iter().zip(prefix).map(|(column, value)| format!("{} = {value}", column.name)).collect()
    }

    /// Relations for a range of rows. The shape must have clustering columns.
    fn range(&mut self) -> Vec<String> {
        let clustering = &self.shape.clustering;
        let row = self.row();
        let position = self.rng.index(clustering.len());
        let mut relations = self.equal(&row[..position]);
        let name = &clustering[position].name;
        let domain = clustering[position].domain;
        let rest = &clustering[position..];
        match self.rng.index(10) {
            0 if position > 0 => {}
            1 => relations.push(format!("{name} BETWEEN {} AND {}", self.value(domain), self.value(domain))),
            2..5 if rest.len() > 1 => {
                for comparisons in self.sides() {
                    let width = 2 + self.rng.index(rest.len() - 1);
                    let names = Vec::from_iter(rest[..width].iter().map(|column| column.name.as_str())).join(", ");
                    let values = self.row()[position..position + width].join(", ");
                    relations.push(format!("({names}) {} ({values})", self.pick(comparisons)));
                }
            }
            _ => {
                for comparisons in self.sides() {
                    relations.push(format!("{name} {} {}", self.pick(comparisons), self.value(domain)));
                }
            }
        }
        relations
    }

    /// The comparisons for a lower bound, an upper bound, or both.
    fn sides(&mut self) -> &'static [[&'static str; 2]] {
        const SIDES: &[[&str; 2]] = &[[">", ">="], ["<", "<="]];
        self.pick(&[&SIDES[..1], &SIDES[1..], SIDES])
    }

    /// A comparison with a value, without its left side.
    fn comparison(&mut self, domain: &'static Domain) -> String {
        let operator = if domain.is_ordered() { self.pick(&["=", "=", "=", "<", "<=", ">", ">="]) } else { "=" };
        format!("{operator} {}", self.value(domain))
    }
}
