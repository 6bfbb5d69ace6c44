//! Transactions in CQL: a drawn schema, drawn statements, the language's own meaning of them, and a second meaning to judge it by.
//!
//! *Source*: reliability.md 4.2b.

mod draw;
pub(crate) mod oracle;
mod reference;
mod request;
mod table;
mod value;
mod wrong;

use crate::checker::Rng;
use crate::node::Rows;
use crate::options::Options;
use crate::report::Counters;
use cql_txn::ast::Statement;
use cql_txn::{Action, Bound, CqlSemantics, Once, Schema, apply_ddl, parse, prepare};
use protocol::{Bytes, Epoch, Hlc, Key, Mutant, NodeId, RowStore, Semantics, Timestamp, Token, TxnId, murmur3};
use reference::Place;
use std::fmt;
use std::sync::Arc;
use table::{KEYSPACE, Table, partition_bytes};
use value::Given;

/// The replication group of every key: the simulator's topologies have one.
const GROUP: u8 = 1;

/// What a run of many seeds must have seen.
pub(crate) const COUNTED: [&str; 11] = [
    "cql seeds",
    "cql transactions replayed",
    "cql condition true",
    "cql condition false",
    "cql increment of null",
    "cql refused by the grammar",
    "cql refused by its meaning",
    "cql refused by its values",
    "cql refused in execution",
    "cql partitions compared",
    "cql request sent again",
];

/// The CQL side of one run.
pub(crate) struct Cql {
    tables: Vec<Table>,
    schema: Schema,
    /// The partitions that transactions touch.
    places: Vec<Place>,
    keys: Vec<Key>,
    /// What every replica holds from the start, and the statements that made it.
    initial_rows: Rows,
    initial: Vec<Sent>,
    semantics: Arc<dyn Semantics>,
    has_request_ids: bool,
}

/// A statement and what its markers are bound to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Text {
    pub(crate) text: String,
    pub(crate) binds: Vec<Given>,
}

/// A statement that was accepted.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    text: Text,
    statement: Statement,
    keys: Vec<Key>,
    /// When it ran, of those that ran at the start.
    time: i64,
    /// The request id it came with.
    once: Option<Once>,
}

/// Where a statement is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    Parse,
    Prepare,
    Bind,
}

impl Stage {
    fn counter(self) -> &'static str {
        match self {
            Self::Parse => "cql refused by the grammar",
            Self::Prepare => "cql refused by its meaning",
            Self::Bind => "cql refused by its values",
        }
    }
}

impl Cql {
    /// Draws schema, partitions and first rows for a run of `options`.
    pub(crate) fn draw(rng: &mut Rng, options: &Options) -> Self {
        let tables = Table::draw_all(rng);
        let schema = schema(&tables);
        let mut cql = Self {
            places: draw_places(rng, options, &tables),
            tables,
            schema,
            keys: Vec::new(),
            initial_rows: Rows::default(),
            initial: Vec::new(),
            semantics: semantics(options.mutant),
            // ids lie anywhere on the ring, and with an island keys must not
            has_request_ids: request::aside(rng).percent(30) && !options.has_island(),
        };
        cql.keys = cql.places.iter().map(|place| cql.key(place)).collect();
        for text in draw::first_rows(rng, &cql) {
            let time = 1 + cql.initial.len() as i64;
            let (statement, bound) = cql.compile(&text).expect("first rows are plain INSERTs");
            cql.keep(&bound, time);
            cql.initial.push(Sent { text, statement, keys: bound.keys, time, once: None });
        }
        cql
    }

    pub(crate) fn semantics(&self) -> Arc<dyn Semantics> {
        Arc::clone(&self.semantics)
    }

    /// The keys that transactions touch.
    pub(crate) fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// What a store holds from the start, of the keys that `owns` names.
    pub(crate) fn initial_rows(&self, owns: impl Fn(&Key) -> bool) -> Rows {
        Rows(
            self.initial_rows
                .0
                .iter()
                .filter(|(key, _)| owns(key))
                .map(|(key, rows)| (key.clone(), rows.clone()))
                .collect(),
        )
    }

    fn key(&self, place: &Place) -> Key {
        let table = self.schema.table(KEYSPACE, &self.tables[place.0].name).expect("a table of this schema");
        Key::new(GROUP, table.id, &partition_bytes(&place.1))
    }

    fn keep(&mut self, bound: &Bound, time: i64) {
        let at = Timestamp::new(Epoch(1), Hlc(time as u64), 0, NodeId(1));
        let read = |key: &Key| CqlSemantics.read(&bound.body, key, self.initial_rows.get(key).as_deref(), at);
        let data: Vec<(Key, Bytes)> = bound.keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, at, &data);
        self.initial_rows.apply(&CqlSemantics, at, &execution.writes).expect("a known format");
    }

    /// The next statement of a client; now and then one that must be refused is tried before.
    ///
    /// *Errors*: the language refuses what it must accept, or accepts what it must refuse.
    fn draw_statement(
        &self,
        rng: &mut Rng,
        options: &Options,
        counters: &mut Counters,
    ) -> Result<(Sent, Bound), String> {
        if rng.percent(5) {
            let (stage, text) = wrong::draw(rng, self);
            match self.compile(&text) {
                Err((at, _)) if at == stage => counters.add(stage.counter(), 1),
                Err((at, error)) => return Err(format!("`{text}` is refused at {at:?}, not {stage:?}: {error}")),
                Ok(_) => return Err(format!("`{text}` is accepted and must be refused at {stage:?}")),
            }
        }
        loop {
            let text = draw::statement(rng, self, options);
            let refuses =
                |statement: &Statement| reference::Reference::new(&self.tables).refuses(statement, &text.binds);
            match self.compile(&text) {
                Ok((statement, _)) if refuses(&statement) => {
                    return Err(format!("`{text}` is accepted and must be refused"));
                }
                Ok((statement, bound)) => {
                    return Ok((Sent { text, statement, keys: bound.keys.clone(), time: 0, once: None }, bound));
                }
                Err((stage, _)) if parse(&text.text).is_ok_and(|statement| refuses(&statement)) => {
                    counters.add(stage.counter(), 1)
                }
                Err((stage, error)) => return Err(format!("`{text}` is refused at {stage:?}: {error}")),
            }
        }
    }

    /// A read of the whole partition of this number.
    pub(crate) fn closing_read(&self, number: usize) -> (Sent, Bound) {
        let text = draw::whole(self, &self.places[number]);
        let (statement, bound) = self.compile(&text).expect("a read of a partition");
        (Sent { text, statement, keys: bound.keys.clone(), time: 0, once: None }, bound)
    }

    /// Text to a transaction that can be sent, as the client port does it.
    pub(crate) fn compile(&self, of: &Text) -> Result<(Statement, Bound), (Stage, cql_txn::Error)> {
        let statement = parse(&of.text).map_err(|error| (Stage::Parse, error))?;
        let prepared = prepare(&statement, &self.schema, Some(KEYSPACE)).map_err(|error| (Stage::Prepare, error))?;
        let bytes: Vec<Option<Vec<u8>>> = of
            .binds
            .iter()
            .map(|given| match given {
                Given::Value(value) => Some(value.encoded()),
                Given::Null | Given::NotSet => None,
            })
            .collect();
        let values: Vec<cql_txn::Value<'_>> = of
            .binds
            .iter()
            .zip(&bytes)
            .map(|(given, bytes)| match bytes {
                Some(bytes) => cql_txn::Value::Bytes(bytes),
                None if *given == Given::NotSet => cql_txn::Value::NotSet,
                None => cql_txn::Value::Null,
            })
            .collect();
        let bound = prepared.bind(&values, &self.schema).map_err(|error| (Stage::Bind, error))?;
        Ok((statement, bound))
    }
}

impl fmt::Debug for Cql {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tables.iter().try_for_each(|table| write!(f, "{}; ", table.ddl()))?;
        self.initial.iter().try_for_each(|sent| write!(f, "{}; ", sent.text))
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        if self.binds.is_empty() { Ok(()) } else { write!(f, " with {:?}", self.binds) }
    }
}

/// The language itself, or the language with a bug planted.
fn semantics(mutant: Option<Mutant>) -> Arc<dyn Semantics> {
    #[cfg(feature = "mutants")]
    if let Some(mutant) = mutant.filter(|mutant| mutant.is_of_language()) {
        return Arc::new(cql_txn::Planted(mutant));
    }
    let _ = mutant;
    Arc::new(CqlSemantics)
}

fn schema(tables: &[Table]) -> Schema {
    let keyspace = format!(
        "CREATE KEYSPACE {KEYSPACE} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {GROUP}}}"
    );
    let texts = std::iter::once(keyspace).chain(tables.iter().map(Table::ddl));
    texts.fold(Schema::new(GROUP), |schema, text| {
        let prepared = parse(&text).and_then(|statement| prepare(&statement, &schema, None));
        let prepared = prepared.unwrap_or_else(|error| panic!("{text}: {error:?}"));
        let Action::Ddl(ddl) = prepared.action() else { panic!("{text} changes no schema") };
        apply_ddl(&schema, ddl).unwrap_or_else(|error| panic!("{text}: {error:?}")).0
    })
}

/// Partitions that lie where the keys of `options` lie, each in a table of its own choice; sometimes the same key in a second table.
fn draw_places(rng: &mut Rng, options: &Options, tables: &[Table]) -> Vec<Place> {
    let mut places: Vec<Place> = Vec::new();
    for slot in (0..8).filter(|slot| options.keys >> slot & 1 == 1) {
        let first = rng.index(tables.len());
        places.push((first, draw_partition(rng, options, slot, &tables[first])));
        if tables.len() > 1 && rng.percent(15) && !options.has_island() {
            let second = (first + 1) % tables.len();
            places.push((second, draw_partition(rng, options, slot, &tables[second])));
        }
    }
    places
}

fn draw_partition(rng: &mut Rng, options: &Options, slot: u32, table: &Table) -> Vec<value::Value> {
    let quarter = |token: Token| token.0 >> 62;
    let wanted = quarter(options.token_of(slot));
    let start = rng.below(1000) as i64;
    let partition = |number: i64| -> Vec<value::Value> {
        let part = |at: usize| match table.columns[at].ty {
            value::Type::Text => value::Value::Text(format!("x{number}")),
            value::Type::Int => value::Value::Int(number as i32),
            _ => value::Value::Integer(number),
        };
        table.of_role(table::Role::Partition).map(part).collect()
    };
    let fits = |key: &Vec<value::Value>| quarter(Token(murmur3(&partition_bytes(key)))) == wanted;
    (start..).map(partition).find(fits).expect("a quarter of all numbers lies there")
}
