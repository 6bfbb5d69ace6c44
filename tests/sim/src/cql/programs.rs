//! The workload of programs: keys from references, views, unique indexes, row images and interactive transactions.
//!
//! `items` has the primary key `(p, c)`, and `owners` only `p`. Both have `g`, which is in the key of views, `n`, which
//! transactions follow to another row, the unique `u`, and three collections. All values are small numbers.

mod draw;
mod fences;
mod images;
mod model;
pub(crate) mod oracle;
mod stored;

use super::oracle::Formatted;
use super::reference::Answer;
use super::table::{Column, Role, Table, View};
use super::value::Type;
use crate::checker::Rng;
use cql_txn::{Build, CqlSemantics, Ddl, Outcome, Schema, ViewChange, apply_ddl, ast, decode_result, parse, prepare};
use protocol::{Blob, Key, Mutant, Semantics, Timestamp, TxnId};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

/// The operator of a run changes the replication of this keyspace.
pub(crate) const KEYSPACE: &str = "lists";
const BASES: [&str; 2] = ["items", "owners"];
const UNIQUE: &str = "u";

/// The values of key columns, `g` and `n` are below the first number, and those of `u` below the second.
const KEYS: u64 = 4;
const UNIQUE_VALUES: u64 = 8;

/// The tables of a run, and the views that it may create.
#[derive(Debug)]
pub(crate) struct Catalog {
    /// The bases come first.
    tables: Vec<Table>,
    mutant: Option<Mutant>,
}

/// A statement without bind markers.
pub(crate) struct Statement {
    pub(crate) text: String,
    pub(crate) parsed: ast::Statement,
}

/// What a client wants done.
pub(crate) struct Request {
    /// Only an interactive transaction has several.
    pub(crate) steps: Vec<Step>,
    pub(crate) is_interactive: bool,
    pub(crate) has_id: bool,
}

#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) statement: Rc<Statement>,
    /// What an interactive client has been told.
    pub(crate) seen: Option<Told>,
}

/// A result, as far as the reference predicts it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Told {
    /// With the branches taken.
    Answer(Answer, Vec<u32>),
    Conflict,
    Duplicate,
    Missed,
    Unexpected(String),
}

/// Why a node has started a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Scout,
    Build,
    Statement,
    /// It answers the last step of an interactive transaction.
    Trial,
    Commit,
}

/// One transaction of a request or of a build.
#[derive(Clone)]
pub(crate) struct Attempt {
    pub(crate) purpose: Purpose,
    pub(crate) steps: Vec<Step>,
    pub(crate) request_id: Option<u32>,
    pub(crate) keys: Vec<Key>,
    pub(crate) is_write: bool,
    /// How many transactions had committed when it began.
    pub(crate) commits_before: usize,
    /// The schema in which its names are resolved.
    pub(crate) bound: Arc<Schema>,
    /// The schema whose views it maintains.
    pub(crate) followed: Arc<Schema>,
}

impl Told {
    pub(crate) fn of(result: &Blob) -> Self {
        let result = match decode_result(result) {
            Ok(result) => result,
            Err(error) => return Self::Unexpected(error.message),
        };
        let answer = match result.outcome {
            Outcome::Void => Answer::Void,
            Outcome::Rows(rows) => Answer::Rows(rows),
            Outcome::Rejected(error) => return Self::of_error(error.message),
            other => return Self::Unexpected(format!("{other:?}")),
        };
        Self::Answer(answer, result.branches.unwrap_or_default())
    }

    fn of_error(message: String) -> Self {
        let known = [
            ("transaction conflict:", Self::Conflict),
            ("duplicate value in unique index", Self::Duplicate),
            ("the rows that give the keys", Self::Missed),
            ("key column", Self::Answer(Answer::Refused, Vec::new())),
        ];
        let found = known.into_iter().find(|(start, _)| message.starts_with(start));
        found.map_or(Self::Unexpected(message), |(_, told)| told)
    }

    pub(crate) fn is_success(&self) -> bool {
        matches!(self, Self::Answer(Answer::Void | Answer::Rows(_), _))
    }
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answer(answer, branches) if branches.is_empty() => write!(f, "{}", Formatted(answer)),
            Self::Answer(answer, branches) => write!(f, "{} by the branches {branches:?}", Formatted(answer)),
            other => write!(f, "{other:?}"),
        }
    }
}

impl Statement {
    fn new(text: String) -> Self {
        Self { parsed: parse(&text).expect(&text), text }
    }

    /// The names in the schema of the views and unique indexes that it reads.
    fn views(&self) -> impl Iterator<Item = String> {
        self.text.split(" FROM ").skip(1).filter_map(|from| {
            let (table, rest) = from.split_once(' ')?;
            if rest.starts_with("WHERE u ") {
                Some(index_of(table))
            } else {
                (!BASES.contains(&table)).then(|| table.to_owned())
            }
        })
    }

    /// Whether `schema` lets clients read all its views.
    pub(crate) fn can_run(&self, schema: &Schema) -> bool {
        self.views().all(|name| schema.table(KEYSPACE, &name).is_some_and(|view| view.build() == Build::Done))
    }

    /// Whether it may assign values in `base`.
    fn writes(&self, base: &str) -> bool {
        ["INSERT INTO", "UPDATE"].iter().any(|verb| self.text.contains(&format!("{verb} {base} ")))
    }

    fn deletes(&self, base: &str) -> bool {
        let mut targets = self.text.split("DELETE ").skip(1).filter_map(|rest| rest.split_once("FROM "));
        targets.any(|(_, target)| target.starts_with(base))
    }

    fn may_write(&self) -> bool {
        ["INSERT ", "UPDATE ", "DELETE "].iter().any(|verb| self.text.contains(verb))
    }
}

impl Request {
    /// Several statements make an interactive transaction.
    pub(crate) fn of(texts: impl IntoIterator<Item = String>, has_id: bool) -> Self {
        let steps =
            Vec::from_iter(texts.into_iter().map(|text| Step { statement: Rc::new(Statement::new(text)), seen: None }));
        let is_interactive = steps.len() > 1;
        Self { steps, is_interactive, has_id: has_id || is_interactive }
    }
}

impl Attempt {
    /// An attempt without keys yet.
    pub(crate) fn new(purpose: Purpose, steps: &[Step], schema: &Arc<Schema>) -> Self {
        let bound = Arc::clone(schema);
        let followed = Arc::clone(schema);
        Self {
            purpose,
            steps: steps.to_vec(),
            request_id: None,
            keys: Vec::new(),
            is_write: false,
            commits_before: 0,
            bound,
            followed,
        }
    }

    /// Whether one of its statements may assign or delete anything in `base`.
    fn may_change(&self, base: &str) -> bool {
        self.steps.iter().any(|step| step.statement.writes(base) || step.statement.deletes(base))
    }

    pub(crate) fn text(&self) -> String {
        let texts = Vec::from_iter(self.steps.iter().map(|step| &*step.statement.text));
        format!("{:?} `{}` with schema {}", self.purpose, texts.join("`, `"), self.followed.version)
    }
}

/// The name in the schema of the unique index of `base`.
fn index_of(base: &str) -> String {
    format!("{base}_u.unique")
}

/// `schema` after a statement. Only binding it makes `cdc` take effect.
fn altered(schema: &Schema, text: &str) -> Schema {
    let bound = parse(text).and_then(|parsed| prepare(&parsed, schema, None)?.bind(&[], schema)).expect(text);
    let stored = [(bound.keys[0].clone(), schema.encode().into())];
    let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, Timestamp::NONE, &stored);
    let (_, write) = execution.writes.first().expect(text);
    Arc::unwrap_or_clone(crate::reshape::persisted_schema(schema, write))
}

fn base_table(rng: &mut Rng, name: &str) -> Table {
    let column = |name: &str, ty, role| Column { name: name.to_owned(), ty, role, descending: false };
    let mut columns = vec![column("p", Type::BigInt, Role::Partition)];
    if name == BASES[0] {
        columns.push(Column { descending: rng.percent(30), ..column("c", Type::BigInt, Role::Clustering) });
        columns.extend(rng.percent(40).then(|| column("s", Type::BigInt, Role::Static)));
    }
    let list = Type::List(Box::new(Type::BigInt));
    let map = Type::Map(Box::new((Type::BigInt, Type::BigInt)));
    let set = Type::Set(Box::new(Type::BigInt));
    let regular =
        [("g", Type::BigInt), ("l", list), ("m", map), ("n", Type::BigInt), ("t", set), (UNIQUE, Type::BigInt)];
    columns.extend(regular.map(|(name, ty)| column(name, ty, Role::Regular)));
    Table { name: name.to_owned(), columns, has_counters: false, view: None }
}

impl Catalog {
    pub(crate) fn draw(rng: &mut Rng, mutant: Option<Mutant>) -> Self {
        let mut tables = Vec::from(BASES.map(|name| base_table(rng, name)));
        // The last one has no regular column in its key, so columns that it lacks keep its rows alive.
        let views = [
            (0, "items_by_g", "g p c", "l m n t u", None),
            (1, "owners_by_g", "g p", "l m n t u", None),
            (0, "items_sorted", "p g c", "n", None),
            (0, "items_by_c", "c p", "n t", rng.percent(50).then_some(1)),
        ];
        for (base, name, key, others, least_key) in views {
            let roles = std::iter::once(Role::Partition).chain(std::iter::repeat(Role::Clustering));
            let mut columns = Vec::new();
            for (name, role) in key.split(' ').zip(roles).chain(others.split(' ').map(|name| (name, Role::Regular))) {
                let column =
                    tables[base].columns.iter().find(|column| column.name == name).expect("a column of the base");
                columns.push(Column {
                    role,
                    descending: role == Role::Clustering && rng.percent(25),
                    ..column.clone()
                });
            }
            tables.push(Table {
                name: name.to_owned(),
                columns,
                has_counters: false,
                view: Some(View { base, least_key }),
            });
        }
        Self { tables, mutant }
    }

    pub(crate) fn semantics(&self) -> Arc<dyn Semantics> {
        super::semantics(self.mutant)
    }

    /// `schema` with the bases. `has_next` tells for each view, index and option of row images whether it starts with that.
    pub(crate) fn found(&self, schema: &Schema, mut has_next: impl FnMut() -> bool) -> Schema {
        let mut schema = schema.clone();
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

    fn table(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == name)
    }

    /// The statement that creates the view of this name, or the unique index of this base.
    pub(crate) fn creation(&self, name: &str) -> String {
        let Some(Table { columns, view: Some(view), .. }) = self.table(name) else {
            return format!("CREATE UNIQUE INDEX IF NOT EXISTS {name}_u ON {KEYSPACE}.{name} ({UNIQUE})");
        };
        let base = &self.tables[view.base];
        let names = Vec::from_iter(columns.iter().map(|column| &*column.name));
        let key = &names[..columns.partition_point(|column| column.role <= Role::Clustering)];
        let mut filters = Vec::from_iter(key.iter().map(|name| format!("{name} IS NOT NULL")));
        if let Some(least) = view.least_key {
            filters[0] = format!("{} >= {least}", key[0]);
        }
        let order = |column: &Column| format!("{} {}", column.name, if column.descending { "DESC" } else { "ASC" });
        format!(
            "CREATE MATERIALIZED VIEW IF NOT EXISTS {KEYSPACE}.{name} AS SELECT {} FROM {KEYSPACE}.{} WHERE {} \
             PRIMARY KEY ({}) WITH CLUSTERING ORDER BY ({})",
            if names.len() == base.columns.len() { "*".to_owned() } else { names.join(", ") },
            base.name,
            filters.join(" AND "),
            key.join(", "),
            Vec::from_iter(columns[1..key.len()].iter().map(order)).join(", ")
        )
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
            _ => self.creation(name),
        }
    }
}
