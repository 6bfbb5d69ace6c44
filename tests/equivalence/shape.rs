//! The columns of a table. Every kind of table is created once with each shape.

use super::types::{DOMAINS, Domain, point};
use cql_value::Type;
use sim::checker::Rng;

/// The table option `default_time_to_live` of the shapes that have one.
pub(super) const DEFAULT_TTL: i64 = 5_000_000;

pub(super) const SHAPES: usize = 8;

/// For each shape, whether its partition key has a second column, and its number of clustering columns. Together they
/// have a key column for every ordered type. The last shape has the counters.
const KEYS: [(bool, usize); SHAPES] =
    [(true, 0), (false, 1), (true, 2), (true, 3), (true, 3), (true, 4), (true, 3), (true, 1)];

const INDEXES: usize = 3;

#[derive(Clone, Copy)]
pub(super) enum Holds {
    Whole(&'static Domain),
    List(&'static Domain),
    Set(&'static Domain),
    Map(&'static Domain, &'static Domain),
    /// A `point` that is not frozen.
    Fields,
    Counter,
}

/// A column outside the primary key.
pub(super) struct Column {
    pub(super) name: String,
    pub(super) holds: Holds,
    pub(super) is_static: bool,
}

pub(super) struct Clustering {
    pub(super) name: String,
    pub(super) domain: &'static Domain,
    pub(super) is_descending: bool,
}

/// What an index or a filter is about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Clustering(usize),
    /// A column's whole value, or the values of its elements.
    Values(usize),
    Keys(usize),
    Entries(usize),
}

/// The partition key is `id`, which keeps the cases apart, and perhaps `k`. No case uses the column `spare`.
pub(super) struct Shape {
    pub(super) number: usize,
    pub(super) key: Option<&'static Domain>,
    pub(super) clustering: Vec<Clustering>,
    pub(super) columns: Vec<Column>,
    pub(super) indexes: Vec<Subject>,
    pub(super) has_default_ttl: bool,
    pub(super) has_counters: bool,
    /// Whether its cases mostly compute with numbers at the ends of their types.
    pub(super) tests_arithmetic: bool,
}

/// The shapes with `strict = false`: one with values, and one of the two with counters.
const LENIENT_SHAPES: [usize; 2] = [1, SHAPES - 1];

/// Deals each type once before it repeats one.
struct Deck {
    is_ordered: bool,
    left: Vec<&'static Domain>,
}

impl Deck {
    fn new(is_ordered: bool) -> Self {
        Self { is_ordered, left: Vec::new() }
    }

    fn deal(&mut self, rng: &mut Rng) -> &'static Domain {
        if self.left.is_empty() {
            self.left = DOMAINS.iter().filter(|domain| domain.is_ordered() || !self.is_ordered).collect();
        }
        self.left.swap_remove(rng.index(self.left.len()))
    }
}

pub(super) fn draw_shapes(rng: &mut Rng) -> Vec<Shape> {
    let mut keys = Deck::new(true);
    let mut element_keys = Deck::new(true);
    let mut values = Deck::new(false);
    let mut elements = Deck::new(false);
    let mut shapes = Vec::new();
    for (number, (has_key, clustering_count)) in KEYS.into_iter().enumerate() {
        let has_counters = number == SHAPES - 1;
        let key = has_key.then(|| keys.deal(rng));
        let mut clustering = Vec::new();
        for position in 0..clustering_count {
            let domain = keys.deal(rng);
            clustering.push(Clustering { name: format!("c{position}"), domain, is_descending: rng.percent(40) });
        }
        let mut contents = Vec::new();
        if has_counters {
            contents.extend([Holds::Counter; 3]);
        } else {
            contents.push(Holds::Whole(Domain::int()));
            contents.extend((0..4).map(|_| Holds::Whole(values.deal(rng))));
            contents.extend([Holds::List(Domain::int()), Holds::List(elements.deal(rng)), Holds::Fields]);
            contents.push(Holds::Set(element_keys.deal(rng)));
            contents.push(Holds::Map(element_keys.deal(rng), elements.deal(rng)));
        }
        // Between them, the shapes have a static column of each sort.
        let is_static = |index: usize| clustering_count > 0 && index > 0 && (index + number).is_multiple_of(4);
        let column = |(index, holds)| Column { name: format!("v{index}"), holds, is_static: is_static(index) };
        let columns = contents.into_iter().enumerate().map(column).collect();
        let has_default_ttl = number == 2;
        let mut shape = Shape {
            number,
            key,
            clustering,
            columns,
            indexes: Vec::new(),
            has_default_ttl,
            has_counters,
            tests_arithmetic: false,
        };
        let mut subjects = shape.subjects();
        subjects.retain(|subject| shape.index_target(*subject).is_some());
        while shape.indexes.len() < INDEXES && !subjects.is_empty() {
            shape.indexes.push(subjects.swap_remove(rng.index(subjects.len())));
        }
        shapes.push(shape);
    }
    shapes.extend(arithmetic_shapes());
    shapes
}

/// The shapes after the first [`SHAPES`]: one with each type of integer, and one with counters.
fn arithmetic_shapes() -> [Shape; 2] {
    let whole = |ty: Type| Holds::Whole(DOMAINS.iter().find(|domain| domain.ty == ty).expect("it is a type"));
    let mut values = Vec::from([Type::Int, Type::BigInt, Type::SmallInt, Type::TinyInt, Type::Text].map(whole));
    values.extend([Holds::List(Domain::int()), Holds::Fields, Holds::Set(Domain::int())]);
    [(SHAPES, values), (SHAPES + 1, vec![Holds::Counter; 2])].map(|(number, contents)| {
        let has_counters = number > SHAPES;
        let column = |(index, holds)| Column { name: format!("v{index}"), holds, is_static: false };
        Shape {
            number,
            key: None,
            clustering: vec![Clustering { name: "c0".to_owned(), domain: Domain::int(), is_descending: false }],
            columns: contents.into_iter().enumerate().map(column).collect(),
            indexes: if has_counters { Vec::new() } else { vec![Subject::Values(0)] },
            has_default_ttl: false,
            has_counters,
            tests_arithmetic: true,
        }
    })
}

impl Column {
    pub(super) fn is_number(&self) -> bool {
        cql_value::is_number(&self.ty())
    }

    pub(super) fn ty(&self) -> Type {
        match self.holds {
            Holds::Whole(of) => of.ty.clone(),
            Holds::List(of) => Type::List(Box::new(of.ty.clone())),
            Holds::Set(of) => Type::Set(Box::new(of.ty.clone())),
            Holds::Map(key, value) => Type::Map(Box::new((key.ty.clone(), value.ty.clone()))),
            Holds::Fields => point(),
            Holds::Counter => Type::Counter,
        }
    }
}

impl Subject {
    /// The index of its column, unless that is a clustering column.
    pub(super) fn column(self) -> Option<usize> {
        match self {
            Self::Clustering(_) => None,
            Self::Values(column) | Self::Keys(column) | Self::Entries(column) => Some(column),
        }
    }
}

impl Shape {
    /// Everything that a filter can test.
    pub(super) fn subjects(&self) -> Vec<Subject> {
        let mut subjects = Vec::from_iter((0..self.clustering.len()).map(Subject::Clustering));
        for (index, column) in self.columns.iter().enumerate() {
            match column.holds {
                Holds::Whole(_) | Holds::List(_) | Holds::Set(_) => subjects.push(Subject::Values(index)),
                Holds::Map(..) => {
                    subjects.extend([Subject::Values(index), Subject::Keys(index), Subject::Entries(index)])
                }
                Holds::Fields | Holds::Counter => {}
            }
        }
        subjects
    }

    /// What `CREATE INDEX` names; `None` if there is no such index.
    pub(super) fn index_target(&self, subject: Subject) -> Option<String> {
        let (name, ty) = match subject {
            Subject::Clustering(position) => {
                (&self.clustering[position].name, self.clustering[position].domain.ty.clone())
            }
            Subject::Values(column) | Subject::Keys(column) | Subject::Entries(column) => {
                (&self.columns[column].name, self.columns[column].ty())
            }
        };
        // An index on a vector serves a search, and no filter.
        if self.has_counters || ty.has_duration() || matches!(ty, Type::Vector(..)) {
            return None;
        }
        let is_collection = matches!(ty.unfrozen(), Type::List(_) | Type::Set(_) | Type::Map(_));
        Some(match subject {
            Subject::Keys(_) => format!("KEYS({name})"),
            Subject::Entries(_) => format!("ENTRIES({name})"),
            _ if is_collection && !ty.is_open() => format!("FULL({name})"),
            _ => name.clone(),
        })
    }

    /// The names of the partition key's columns.
    pub(super) fn partition_key(&self) -> &'static str {
        if self.key.is_some() { "id, k" } else { "id" }
    }

    pub(super) fn create_table(&self, name: &str, options: &str) -> String {
        let static_if = |is_static: bool| if is_static { " static" } else { "" };
        let mut columns = vec!["id bigint".to_owned()];
        columns.extend(self.key.map(|key| format!("k {}", key.name)));
        let mut key = vec![format!("({})", self.partition_key())];
        let mut order = Vec::new();
        for Clustering { name, domain, is_descending } in &self.clustering {
            columns.push(format!("{name} {}", domain.name));
            key.push(name.clone());
            order.push(format!("{name} {}", if *is_descending { "DESC" } else { "ASC" }));
        }
        for column in &self.columns {
            columns.push(format!("{} {}{}", column.name, column.ty().declaration(), static_if(column.is_static)));
        }
        if !self.has_counters {
            columns.push(format!("{} bigint", super::views::UNIQUE));
            columns.push(format!("{} int, {} text", super::views::TENANT, super::views::LOGIN));
            columns.push(format!("spare blob{}", static_if(!self.clustering.is_empty())));
        }
        let mut options = options.to_owned();
        if self.has_default_ttl {
            options += &format!(" AND default_time_to_live = {DEFAULT_TTL}");
        }
        if LENIENT_SHAPES.contains(&self.number) {
            options += " AND strict = false";
        }
        if !order.is_empty() {
            options += &format!(" AND CLUSTERING ORDER BY ({})", order.join(", "));
        }
        format!("CREATE TABLE {name} ({}, PRIMARY KEY ({})) WITH {options}", columns.join(", "), key.join(", "))
    }
}
