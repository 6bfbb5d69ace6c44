//! The tables of a run with programs, and the statements of its operator.
//!
//! `items` has the primary key `(p, c)`, and `owners` only `p`. Both have `g`, which is in the key of views, `n`, which
//! transactions follow to another row, the unique `u`, and three collections. In a plain catalog all values are small numbers.
//!
//! A *varied* catalog has many keys, or the edge values of some types. Its views and indexes may have filters and more key
//! columns. It adds `f`, which never expires, `h`, which is in the clustering key of views, and perhaps [`DROPPED`].
//! Its bases may have the partition key `(p, q)`. Each view then has `q` in its partition key or as a clustering column.

use super::domain::Domain;
use super::{BASES, DROPPED, KEYSPACE, UNIQUE, index_of};
use crate::checker::Rng;
use crate::cql::edges::POINT;
use crate::cql::table::{Column, Role, Table};
use crate::cql::value::{Type, Value};
use crate::cql::views_and_indexes::{Filter, Test, UniqueIndex, View};
use cql_txn::{Build, CqlSemantics, Ddl, Schema, ViewChange, apply_ddl, parse, prepare};
use protocol::{Mutant, Semantics, Timestamp, TxnId};
use std::sync::Arc;

/// More than a guesser remembers of its wrong guesses, and than the first batch of a build has.
const MANY_KEYS: i64 = 80;
/// Of the varied catalogs. The oracle compares all rows after each write, so these runs are slow.
const MANY_KEYS_PERCENT: u32 = 8;
/// Of the other varied catalogs.
const COMPOSITE_PERCENT: u32 = 30;

/// The tables of a run, and the views that it may create.
#[derive(Debug)]
pub(crate) struct Catalog {
    /// The bases come first.
    pub(super) tables: Vec<Table>,
    /// Of `p`, `c`, `g` and `n`, which references copy to each other.
    pub(super) keys: Domain,
    uniques: Domain,
    /// Of `h` and `q`.
    sort_keys: Domain,
    pub(crate) is_varied: bool,
    /// Whether its tables have `q`.
    pub(crate) is_composite: bool,
    /// Whether clients also move amounts between the values of `f`.
    pub(super) has_transfers: bool,
    mutant: Option<Mutant>,
}

/// `schema` after a statement. Only binding it makes `cdc` take effect.
fn altered(schema: &Schema, text: &str) -> Schema {
    let bound = parse(text).and_then(|parsed| prepare(&parsed, schema, None)?.bind(&[], schema)).expect(text);
    let stored = [(bound.keys[0].clone(), schema.encode().into())];
    let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, Timestamp::NONE, &stored);
    let (_, write) = execution.writes.first().expect(text);
    Arc::unwrap_or_clone(crate::reshape::persisted_schema(schema, write))
}

impl Catalog {
    fn empty(mutant: Option<Mutant>) -> Self {
        let [keys, uniques, sort_keys] = [4, 8, 2].map(Domain::numbers);
        Self {
            tables: Vec::new(),
            keys,
            uniques,
            sort_keys,
            is_varied: false,
            is_composite: false,
            has_transfers: false,
            mutant,
        }
    }

    pub(crate) fn draw(rng: &mut Rng, mutant: Option<Mutant>) -> Self {
        Self::empty(mutant).with_tables(rng)
    }

    pub(crate) fn draw_varied(rng: &mut Rng, mutant: Option<Mutant>) -> Self {
        let [keys, uniques] = if rng.percent(MANY_KEYS_PERCENT) {
            [MANY_KEYS, MANY_KEYS + 20].map(Domain::numbers)
        } else {
            [Domain::draw(rng).for_partitions(), if rng.percent(25) { Domain::texts() } else { Domain::draw(rng) }]
        };
        let sort_keys = Domain::draw(rng).for_clustering();
        // Drawing from a copy keeps the meaning of the other seeds.
        let is_composite = keys.values.len() != MANY_KEYS as usize
            && Rng::from_seed(rng.clone().next_u64()).percent(COMPOSITE_PERCENT);
        Self { keys, uniques, sort_keys, is_composite, is_varied: true, ..Self::empty(mutant) }.with_tables(rng)
    }

    pub(crate) fn has_many_keys(&self) -> bool {
        self.keys.values.len() == MANY_KEYS as usize
    }

    /// That of a column which can be in a key.
    pub(super) fn domain(&self, column: &str) -> &Domain {
        match column {
            UNIQUE => &self.uniques,
            "h" | "q" => &self.sort_keys,
            _ => &self.keys,
        }
    }

    /// The restriction that names every value of `q`, if that is in the partition key of `table`. It has only two, so that
    /// requests meet.
    pub(super) fn all_of_q(&self, table: &str) -> String {
        if self.table(table).of_role(Role::Partition).count() == 1 {
            return String::new();
        }
        format!(" AND q IN ({}, {})", self.sort_keys.literal(0), self.sort_keys.literal(1))
    }

    /// A plain catalog draws nothing here.
    fn varies(&self, rng: &mut Rng, percent: u32) -> bool {
        self.is_varied && rng.percent(percent)
    }

    fn with_tables(mut self, rng: &mut Rng) -> Self {
        self.tables = BASES.map(|name| self.draw_base(rng, name)).into();
        self.has_transfers = self.is_varied && Table::draw_strictness(rng, &mut self.tables);
        let of_key = rng.percent(50).then(|| Filter { column: "c", test: Test::AtLeast(self.keys.values[1].clone()) });
        // The last one has no regular column in its key, so columns that it lacks keep its rows alive.
        let views = [
            (0, "items_by_g", ["g p c", "g h p c"], "f h l m n t u", None),
            (1, "owners_by_g", ["g p", "g n h p"], "f h l m n t u", None),
            (0, "items_sorted", ["p g c", "p h c"], "n", None),
            (0, "items_by_c", ["c p", "c p"], "n t", of_key),
        ];
        for (base, name, keys, others, filter) in views {
            let mut key = keys[usize::from(self.varies(rng, 50))].to_owned();
            let mut width = 1;
            if self.is_composite && rng.percent(50) {
                key = key.replacen(' ', " q ", 1);
                width = 2;
            } else if self.is_composite {
                key += " q";
            }
            let roles = std::iter::repeat_n(Role::Partition, width).chain(std::iter::repeat(Role::Clustering));
            let others = others.split(' ').filter(|name| !key.contains(name)).map(|name| (name, Role::Regular));
            let mut columns = Vec::new();
            for (name, role) in key.split(' ').zip(roles).chain(others) {
                let Some(column) = self.tables[base].columns.iter().find(|column| column.name == name) else {
                    continue;
                };
                columns.push(Column {
                    role,
                    descending: role == Role::Clustering && rng.percent(25),
                    ..column.clone()
                });
            }
            let view = Some(View { base, filter: self.draw_filter(rng).or(filter) });
            self.tables.push(Table {
                name: name.to_owned(),
                columns,
                has_counters: false,
                is_strict: true,
                view,
                unique: None,
            });
        }
        self
    }

    fn draw_base(&self, rng: &mut Rng, name: &str) -> Table {
        let column = |name: &str, role| {
            let ty = match name {
                "l" => Type::List(Box::new(Type::BigInt)),
                "m" => Type::Map(Box::new((Type::BigInt, Type::BigInt))),
                "t" => Type::Set(Box::new(Type::BigInt)),
                "f" | "s" | DROPPED => Type::BigInt,
                _ => self.domain(name).ty.clone(),
            };
            Column { name: name.to_owned(), ty, role, descending: false }
        };
        let has_clustering = name == BASES[0];
        let mut columns = vec![column("p", Role::Partition)];
        columns.extend(self.is_composite.then(|| column("q", Role::Partition)));
        if has_clustering {
            columns.push(Column { descending: rng.percent(30), ..column("c", Role::Clustering) });
            columns.extend(rng.percent(40).then(|| column("s", Role::Static)));
        }
        let regular = if self.is_varied { "f g h l m n t u" } else { "g l m n t u" };
        columns.extend(regular.split(' ').map(|name| column(name, Role::Regular)));
        if has_clustering && self.varies(rng, 60) {
            columns.push(column(DROPPED, Role::Regular));
        }
        let unique = Some(self.draw_index(rng, has_clustering));
        Table { name: name.to_owned(), columns, has_counters: false, is_strict: true, view: None, unique }
    }

    fn draw_index(&self, rng: &mut Rng, has_clustering: bool) -> UniqueIndex {
        const OTHERS: [&[&str]; 4] = [&[UNIQUE, "g"], &[UNIQUE, "h"], &[UNIQUE, "c"], &["c"]];
        // The oracle looks up every combination of values.
        let is_other = !self.has_many_keys() && self.varies(rng, 60);
        let columns = if is_other { OTHERS[rng.index(if has_clustering { 4 } else { 2 })] } else { &[UNIQUE] };
        let ignores_case = self.domain(columns[0]).ty == Type::Text && rng.percent(70);
        UniqueIndex { columns, ignores_case, filter: self.draw_filter(rng) }
    }

    fn draw_filter(&self, rng: &mut Rng) -> Option<Filter> {
        if !self.varies(rng, 40) {
            return None;
        }
        let [one, other] = [(); 2].map(|()| self.keys.any(rng).clone());
        let (column, test) = match rng.below(9) {
            0 => ("n", Test::AtLeast(one)),
            1 => ("n", Test::Differs(one)),
            2 => ("n", Test::In([one, other])),
            3 => (["l", "t"][rng.index(2)], Test::Contains(Value::Integer(0))),
            4 => ("m", Test::ContainsKey(Value::Integer(0))),
            5 | 6 => (["n", "m"][rng.index(2)], Test::NotNull),
            _ => ("f", Test::Null),
        };
        Some(Filter { column, test })
    }

    pub(crate) fn semantics(&self) -> Arc<dyn Semantics> {
        crate::cql::semantics(self.mutant)
    }

    /// `schema` with the bases. `has_next` tells for each view, index and option of row images whether it starts with that.
    pub(crate) fn found(&self, schema: &Schema, mut has_next: impl FnMut() -> bool) -> Schema {
        let mut schema = schema.clone();
        if self.is_varied {
            schema = altered(&schema, &format!("CREATE TYPE {KEYSPACE}.{POINT}"));
        }
        for table in &self.tables {
            if table.view.is_none() {
                let images = if has_next() { " AND cdc = true AND cdc_row_images = true" } else { "" };
                schema = altered(&schema, &(table.ddl_in(KEYSPACE) + images));
            }
            if has_next() {
                schema = altered(&schema, &self.creation(&table.name));
                let name = if table.view.is_some() { table.name.clone() } else { index_of(&table.name) };
                let change =
                    ViewChange::Advance(schema.table(KEYSPACE, &name).expect("it was created").id, Build::Done);
                let built = Ddl::View { keyspace: KEYSPACE.to_owned(), base: None, name, change };
                schema = apply_ddl(&schema, &built).expect("a build can end").0;
            }
        }
        schema
    }

    fn table(&self, name: &str) -> &Table {
        self.tables.iter().find(|table| table.name == name).expect(name)
    }

    pub(super) fn index(&self, base: &str) -> &UniqueIndex {
        self.table(base).unique.as_ref().expect("each base has one")
    }

    /// Whether a row can be in this view or index without any value, so that every column can keep it alive.
    pub(super) fn needs_no_value(&self, view: cql_txn::View<'_>) -> bool {
        if view.is_unique() { self.index(view.base).columns == ["c"] } else { view.name == "items_by_c" }
    }

    /// The statement that creates the view of this name, or the unique index of this base.
    pub(crate) fn creation(&self, name: &str) -> String {
        let Table { columns, view: Some(view), .. } = self.table(name) else {
            return format!(
                "CREATE UNIQUE INDEX IF NOT EXISTS {name}_u ON {KEYSPACE}.{name} {}",
                self.index(name).text()
            );
        };
        let base = &self.tables[view.base];
        let names = Vec::from_iter(columns.iter().map(|column| &*column.name));
        let key = &names[..columns.partition_point(|column| column.role <= Role::Clustering)];
        let width = columns.partition_point(|column| column.role == Role::Partition);
        let mut filters = Vec::from_iter(view.filter.iter().map(Filter::text));
        let unfiltered = key.iter().filter(|name| view.filter.as_ref().is_none_or(|filter| filter.column != **name));
        filters.extend(unfiltered.map(|name| format!("{name} IS NOT NULL")));
        let order = |column: &Column| format!("{} {}", column.name, if column.descending { "DESC" } else { "ASC" });
        format!(
            "CREATE MATERIALIZED VIEW IF NOT EXISTS {KEYSPACE}.{name} AS SELECT {} FROM {KEYSPACE}.{} WHERE {} \
             PRIMARY KEY (({}), {}) WITH CLUSTERING ORDER BY ({})",
            if names.len() == base.columns.len() { "*".to_owned() } else { names.join(", ") },
            base.name,
            filters.join(" AND "),
            key[..width].join(", "),
            key[width..].join(", "),
            Vec::from_iter(columns[width..key.len()].iter().map(order)).join(", ")
        )
    }

    /// The statements that create its bases, and all views and indexes.
    pub(crate) fn text(&self) -> String {
        let bases = self.tables[..BASES.len()].iter().map(|table| table.ddl_in(KEYSPACE));
        Vec::from_iter(bases.chain(self.tables.iter().map(|table| self.creation(&table.name)))).join("; ")
    }

    /// An operator's next statement.
    pub(crate) fn draw_ddl(&self, rng: &mut Rng) -> String {
        let Table { name, view, .. } = &self.tables[rng.index(self.tables.len())];
        let base = BASES[rng.index(BASES.len())];
        match rng.below(20) {
            0 => format!("TRUNCATE {KEYSPACE}.{base}"),
            1 => format!("ALTER TABLE {KEYSPACE}.{base} WITH cdc = true AND cdc_row_images = {}", rng.percent(60)),
            2..6 if view.is_some() => format!("DROP MATERIALIZED VIEW IF EXISTS {KEYSPACE}.{name}"),
            2..6 => format!("DROP INDEX IF EXISTS {KEYSPACE}.{name}_u"),
            6..10 if self.tables[0].column(DROPPED).is_some() => {
                format!("ALTER TABLE {KEYSPACE}.items DROP IF EXISTS {DROPPED}")
            }
            _ => self.creation(name),
        }
    }
}
