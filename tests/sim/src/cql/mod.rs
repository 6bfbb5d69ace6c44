//! The simulator's CQL workload: random schemas and statements, executed by `cql_txn` and checked against a reference
//! interpreter.

mod draw;
mod edges;
pub(crate) mod indexes;
pub(crate) mod oracle;
pub(crate) mod programs;
mod reference;
mod request;
mod table;
mod value;
mod views_and_indexes;
mod wrong;

use crate::checker::Rng;
use crate::options::Options;
use crate::report::Counters;
use cql_txn::ast::Statement;
use cql_txn::{Action, Bound, CqlSemantics, Once, Schema, apply_ddl, parse, prepare};
use protocol::{
    Bytes, Epoch, Hlc, Key, MemoryPartition, Mutant, NodeId, Semantics, Timestamp, Token, TxnId, TxnKind, murmur3,
};
use reference::PartitionId;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use table::{KEYSPACE, Table, partition_bytes};
use value::Given;

/// The replication group of every key. Simulated topologies have only one.
const GROUP: u8 = 1;

/// The first second of 1990, which is the earliest expiry. A run with bundles starts some time after it.
pub(crate) const EXPIRY_START: u64 = 631_152_000;

/// Counters that must be non-zero after a run of many seeds.
pub(crate) const COUNTED: [&str; 17] = [
    "cql seeds",
    "cql transactions replayed",
    "cql condition true",
    "cql condition false",
    "cql increment of null",
    "cql value wrapped",
    "cql refused by a strict table",
    "cql inequality of null",
    "cql counters written",
    "cql refused by the grammar",
    "cql refused by its meaning",
    "cql refused by its values",
    "cql refused in execution",
    "cql partitions compared",
    "cql request sent again",
    "cql index found a partition",
    "cql index left out a partition",
];

/// The CQL state of one run.
pub(crate) struct Cql {
    tables: Vec<Table>,
    schema: Schema,
    /// The same tables with their indexes.
    indexed: Schema,
    /// The partitions that transactions touch.
    places: Vec<PartitionId>,
    keys: Vec<Key>,
    /// The rows that every replica starts with. `initial` holds the statements that wrote them.
    initial_rows: BTreeMap<Key, MemoryPartition>,
    initial: Vec<Sent>,
    semantics: Arc<dyn Semantics>,
    has_request_ids: bool,
}

/// A statement and its bound values.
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
    /// The execution time. Set only for the statements that create the initial rows.
    time: i64,
    /// The request id, if any.
    once: Option<Once>,
    /// Whether it runs as a read. A transaction whose writes select no row does, and evaluates no condition.
    is_read: bool,
}

impl Sent {
    fn of(text: Text, statement: Statement, bound: &Bound) -> Self {
        Self { text, statement, keys: bound.keys.clone(), time: 0, once: None, is_read: bound.kind == TxnKind::Read }
    }
}

/// The stage that refuses a statement.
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

pub(crate) fn apply(partitions: &mut BTreeMap<Key, MemoryPartition>, at: Timestamp, writes: &[(Key, Bytes)]) {
    for (key, write) in writes {
        partitions.entry(key.clone()).or_default().apply(&CqlSemantics, key.table, at, write).expect("a known format");
    }
}

impl Cql {
    /// Generates the schema, partitions and initial rows for a run.
    pub(crate) fn draw(rng: &mut Rng, options: &Options) -> Self {
        let mut tables = Table::draw_all(rng);
        let mut places = draw_places(rng, options, &tables);
        if options.has_counters {
            let table = Table::draw_counters(rng);
            for slot in (0..8).filter(|slot| options.keys >> slot & 1 == 1).take(2) {
                places.push((tables.len(), draw_partition(rng, options, slot, &table)));
            }
            tables.push(table);
        }
        Table::draw_strictness(rng, &mut tables);
        let schema = schema(&tables);
        let mut cql = Self {
            places,
            indexed: indexes::indexed(&schema, &tables),
            tables,
            schema,
            keys: Vec::new(),
            initial_rows: BTreeMap::new(),
            initial: Vec::new(),
            semantics: semantics(options.mutant),
            // Request ids hash to any token, but an island scenario needs its keys in fixed ranges.
            has_request_ids: request::forked(rng).percent(30) && !options.has_island(),
        };
        cql.keys = cql.places.iter().map(|place| cql.key(place)).collect();
        for text in draw::first_rows(rng, &cql) {
            let time = 1 + cql.initial.len() as i64;
            let (statement, bound) = cql.compile(&text).expect("first rows are plain writes");
            cql.keep(&bound, time);
            cql.initial.push(Sent { time, ..Sent::of(text, statement, &bound) });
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

    /// The partitions that exist at the start of the run.
    pub(crate) fn initial_rows(&self) -> &BTreeMap<Key, MemoryPartition> {
        &self.initial_rows
    }

    /// Whether `key` is a partition of counters.
    fn has_counters(&self, key: &Key) -> bool {
        self.places.iter().zip(&self.keys).any(|(place, known)| known == key && self.tables[place.0].has_counters)
    }

    fn key(&self, place: &PartitionId) -> Key {
        let table = self.schema.table(KEYSPACE, &self.tables[place.0].name).expect("a table of this schema");
        Key::new(GROUP, table.id, &partition_bytes(&place.1))
    }

    fn keep(&mut self, bound: &Bound, time: i64) {
        let at = Timestamp::new(Epoch(1), Hlc(time as u64), 0, NodeId(1));
        let empty = MemoryPartition::default();
        let read =
            |key: &Key| CqlSemantics.read(&bound.body, key, &mut self.initial_rows.get(key).unwrap_or(&empty), at);
        let data: Vec<(Key, Bytes)> = bound.keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, at, &data);
        apply(&mut self.initial_rows, at, &execution.writes);
    }

    /// Generates a client's next valid statement, sometimes after checking that an invalid one is refused.
    ///
    /// Fails if `cql_txn` refuses a valid statement or accepts an invalid one.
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
                    return Ok((Sent::of(text, statement, &bound), bound));
                }
                Err((stage, _)) if parse(&text.text).is_ok_and(|statement| refuses(&statement)) => {
                    counters.add(stage.counter(), 1)
                }
                Err((stage, error)) => return Err(format!("`{text}` is refused at {stage:?}: {error}")),
            }
        }
    }

    /// A read of the whole partition with this index.
    pub(crate) fn closing_read(&self, number: usize) -> (Sent, Bound) {
        let text = draw::whole(self, &self.places[number]);
        let (statement, bound) = self.compile(&text).expect("a read of a partition");
        (Sent::of(text, statement, &bound), bound)
    }

    /// Parses, prepares and binds a statement, as the CQL server does.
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

/// The real semantics, or a mutant of them.
fn semantics(mutant: Option<Mutant>) -> Arc<dyn Semantics> {
    #[cfg(feature = "mutants")]
    if let Some(mutant) = mutant.filter(|mutant| mutant.is_of_language()) {
        return Arc::new(cql_txn::MutantSemantics(mutant));
    }
    let _ = mutant;
    Arc::new(CqlSemantics)
}

fn schema(tables: &[Table]) -> Schema {
    let keyspace = format!(
        "CREATE KEYSPACE {KEYSPACE} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {GROUP}}}"
    );
    with_ddl(Schema::new(GROUP), std::iter::once(keyspace).chain(tables.iter().map(Table::ddl)))
}

fn with_ddl(schema: Schema, texts: impl Iterator<Item = String>) -> Schema {
    texts.fold(schema, |schema, text| {
        let prepared = parse(&text).and_then(|statement| prepare(&statement, &schema, None));
        let prepared = prepared.unwrap_or_else(|error| panic!("{text}: {error:?}"));
        let Action::Ddl(ddl) = prepared.action() else { panic!("{text} changes no schema") };
        apply_ddl(&schema, ddl).unwrap_or_else(|error| panic!("{text}: {error:?}")).0
    })
}

/// Picks a partition of a random table for each key slot of `options`, sometimes with a second one in another table.
fn draw_places(rng: &mut Rng, options: &Options, tables: &[Table]) -> Vec<PartitionId> {
    let mut places: Vec<PartitionId> = Vec::new();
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
    (start..).map(partition).find(fits).expect("a quarter of all keys hash to the wanted range")
}
