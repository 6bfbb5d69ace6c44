//! The CQL statements of the workload, on a table `(p, c, a, b, m, s)` with the primary key `(p, c)`.

use super::tables::SECOND;
use crate::checker::Rng;
use cql_txn::{Bound, Page, Paging, Prepared, Scan, ScanStep, Scanned, Schema, Value};
use protocol::{ClusterVersion, Epoch, Hlc, Micros, NodeId, Timestamp};
use quorum::Run;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of rows in a partition.
pub(super) const ROWS: i32 = 8;

/// The values of a row: `a`, `b`, and from [`FIRST_ELEMENT`] on those of the keys 0 and 1 in the map `m`.
pub(super) const COLUMNS: usize = 4;
pub(super) const FIRST_ELEMENT: usize = 2;

/// A statement on one partition, or a scan. Each written value is unique.
///
/// The static column 0 is `s`. The others are the column `x`, which gets a new number each time that it is added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Statement {
    Insert {
        row: i32,
        value: i64,
    },
    /// An INSERT whose values expire at this second since 1970.
    Expiring {
        row: i32,
        value: i64,
        expiry: u64,
    },
    Update {
        row: i32,
        column: usize,
        value: i64,
    },
    /// Replaces the map with one of a single key.
    Assign {
        row: i32,
        key: usize,
        value: i64,
    },
    SetStatic {
        column: usize,
        value: i64,
    },
    DeleteCell {
        row: i32,
        column: usize,
    },
    DeleteRow {
        row: i32,
    },
    DeleteRange {
        first: i32,
        last: i32,
    },
    DeletePartition,
    Point {
        row: i32,
    },
    Slice {
        first: i32,
        last: i32,
        limit: i32,
        is_reversed: bool,
    },
    Static {
        column: usize,
    },
    /// The partitions whose tokens are above `after`, up to `last`.
    Scan {
        after: i64,
        last: i64,
        page_size: u32,
    },
}

impl Statement {
    pub(super) const ALL_ROWS: Self = Self::Slice { first: 0, last: ROWS - 1, limit: ROWS + 1, is_reversed: false };

    /// Any statement but a scan. `added` is the static column `x`, if the client knows it.
    pub(super) fn draw(rng: &mut Rng, value: i64, wall: Micros, added: Option<usize>) -> Self {
        let row = rng.below(ROWS as u64) as i32;
        let column = rng.index(COLUMNS);
        let static_column = added.filter(|_| rng.percent(70)).unwrap_or(0);
        match rng.below(100) {
            0..11 => Self::Insert { row, value },
            11..14 => Self::Expiring { row, value, expiry: wall.0 / SECOND + 1 },
            14..25 => Self::Update { row, column, value },
            25..28 => Self::Assign { row, key: column % 2, value },
            28..31 => Self::SetStatic { column: static_column, value },
            31..34 => Self::DeleteCell { row, column },
            34..39 => Self::DeleteRow { row },
            39..42 => Self::DeleteRange { first: row / 2, last: row },
            42..43 => Self::DeletePartition,
            43..47 => Self::Static { column: static_column },
            47..75 => Self::Point { row },
            75..80 => Self::ALL_ROWS,
            _ => {
                let (first, last) = (row / 2, row + rng.below((ROWS - row) as u64) as i32);
                Self::Slice { first, last, limit: 1 + rng.below(3) as i32, is_reversed: rng.percent(40) }
            }
        }
    }

    pub(super) fn is_read(self) -> bool {
        matches!(self, Self::Point { .. } | Self::Slice { .. } | Self::Static { .. } | Self::Scan { .. })
    }

    /// The text and the bound values.
    fn cql(self, partition: i32, wall: Micros) -> (&'static str, Vec<Vec<u8>>) {
        let (int, bigint) = (|of: i32| of.to_be_bytes().to_vec(), |of: i64| of.to_be_bytes().to_vec());
        let p = int(partition);
        match self {
            Self::Insert { row, value } => {
                ("INSERT INTO t (p, c, a, b) VALUES (?, ?, ?, ?)", vec![p, int(row), bigint(value), bigint(value)])
            }
            Self::Expiring { row, value, expiry } => (
                "INSERT INTO t (p, c, a, b) VALUES (?, ?, ?, ?) USING TTL ?",
                vec![p, int(row), bigint(value), bigint(value), int((expiry - wall.0 / SECOND) as i32)],
            ),
            Self::Update { row, column, value } => {
                let texts = [
                    "UPDATE t SET a = ? WHERE p = ? AND c = ?",
                    "UPDATE t SET b = ? WHERE p = ? AND c = ?",
                    "UPDATE t SET m[0] = ? WHERE p = ? AND c = ?",
                    "UPDATE t SET m = m + {1: ?} WHERE p = ? AND c = ?",
                ];
                (texts[column], vec![bigint(value), p, int(row)])
            }
            Self::Assign { row, key, value } => {
                ("UPDATE t SET m = {?: ?} WHERE p = ? AND c = ?", vec![int(key as i32), bigint(value), p, int(row)])
            }
            Self::SetStatic { column: 0, value } => ("UPDATE t SET s = ? WHERE p = ?", vec![bigint(value), p]),
            Self::SetStatic { value, .. } => ("UPDATE t SET x = ? WHERE p = ?", vec![bigint(value), p]),
            Self::Static { column: 0 } => ("SELECT s FROM t WHERE p = ? LIMIT 1", vec![p]),
            Self::Static { .. } => ("SELECT x FROM t WHERE p = ? LIMIT 1", vec![p]),
            Self::DeleteCell { row, column } => {
                let texts = [
                    "DELETE a FROM t WHERE p = ? AND c = ?",
                    "DELETE b FROM t WHERE p = ? AND c = ?",
                    "DELETE m[0] FROM t WHERE p = ? AND c = ?",
                    "UPDATE t SET m = m - {1} WHERE p = ? AND c = ?",
                ];
                (texts[column], vec![p, int(row)])
            }
            Self::DeleteRange { first: 0, last } => ("DELETE FROM t WHERE p = ? AND c <= ?", vec![p, int(last)]),
            Self::DeleteRange { first, last } if last == ROWS - 1 => {
                ("DELETE FROM t WHERE p = ? AND c > ?", vec![p, int(first - 1)])
            }
            Self::DeleteRange { first, last } => {
                ("DELETE FROM t WHERE p = ? AND c >= ? AND c < ?", vec![p, int(first), int(last + 1)])
            }
            Self::Scan { after, last, .. } => {
                ("SELECT p, c, a, b, m FROM t WHERE token(p) > ? AND token(p) <= ?", vec![bigint(after), bigint(last)])
            }
            Self::DeleteRow { row } => ("DELETE FROM t WHERE p = ? AND c = ?", vec![p, int(row)]),
            Self::DeletePartition => ("DELETE FROM t WHERE p = ?", vec![p]),
            Self::Point { row } => ("SELECT c, a, b, m FROM t WHERE p = ? AND c = ?", vec![p, int(row)]),
            Self::ALL_ROWS => ("SELECT c, a, b, m FROM t WHERE p = ?", vec![p]),
            Self::Slice { first, last, limit, is_reversed } => {
                let texts = [
                    "SELECT c, a, b, m FROM t WHERE p = ? AND c >= ? AND c <= ? LIMIT ?",
                    "SELECT c, a, b, m FROM t WHERE p = ? AND c >= ? AND c <= ? ORDER BY c DESC LIMIT ?",
                ];
                (texts[usize::from(is_reversed)], vec![p, int(first), int(last), int(limit)])
            }
        }
    }
}

/// Prepares and binds statements on the table `t` of one keyspace.
pub(super) struct Planner {
    /// By static column: the first schema, and each that has added `x`.
    schemas: Vec<Arc<Schema>>,
    keyspace: &'static str,
    prepared: BTreeMap<(usize, &'static str), Prepared>,
}

pub(super) fn run_of(bound: Bound, wall: Micros, timestamp: u64) -> Run {
    let at = Timestamp::new(Epoch(0), Hlc(wall.0), 0, NodeId(0));
    Run::new(bound.body, bound.keys, at, timestamp.cast_signed())
}

impl Planner {
    pub(super) fn new(schema: &Arc<Schema>, keyspace: &'static str) -> Self {
        Self { schemas: vec![Arc::clone(schema)], keyspace, prepared: BTreeMap::new() }
    }

    /// Takes a schema that has just added `x`.
    pub(super) fn on_added(&mut self, schema: &Arc<Schema>) {
        self.schemas.push(Arc::clone(schema));
    }

    /// The number of `x` in `schema`, if that has the column.
    pub(super) fn added_in(&self, schema: &Schema) -> Option<usize> {
        schema.table(self.keyspace, "t")?.columns.iter().find(|column| column.name == "x")?;
        self.schemas.iter().rposition(|adding| adding.version <= schema.version)
    }

    fn prepared(&mut self, statement: Statement, text: &'static str) -> (&Prepared, &Schema) {
        let index = match statement {
            Statement::SetStatic { column, .. } | Statement::Static { column } => column,
            _ => 0,
        };
        let schema = &self.schemas[index];
        let prepare = || cql_txn::prepare(&cql_txn::parse(text).expect(text), schema, Some(self.keyspace)).expect(text);
        (self.prepared.entry((index, text)).or_insert_with(prepare), schema)
    }

    pub(super) fn run(&mut self, partition: i32, statement: Statement, wall: Micros, timestamp: u64) -> Run {
        let (text, values) = statement.cql(partition, wall);
        let values: Vec<Value<'_>> = values.iter().map(|value| Value::Bytes(value)).collect();
        let (prepared, schema) = self.prepared(statement, text);
        run_of(prepared.bind(&values, schema).expect(text), wall, timestamp)
    }

    /// Starts the page of a scan that follows the paging `state`.
    pub(super) fn page(&mut self, scan: Statement, state: Option<&[u8]>) -> Scan {
        let Statement::Scan { page_size, .. } = scan else { unreachable!("only a scan has pages") };
        let (text, values) = scan.cql(0, Micros(0));
        let values: Vec<Value<'_>> = values.iter().map(|value| Value::Bytes(value)).collect();
        let paging = Paging { page: Page { size: Some(page_size), state }, text, bytes_max: usize::MAX };
        let (prepared, schema) = self.prepared(scan, text);
        prepared.scan(&values, None, schema, paging, ClusterVersion::LATEST).expect(text).expect("a scan has pages")
    }

    pub(super) fn step(&mut self, scan: Statement, page: &mut Scan) -> Result<ScanStep, cql_txn::Error> {
        let (prepared, schema) = self.prepared(scan, scan.cql(0, Micros(0)).0);
        page.step(prepared, schema)
    }

    pub(super) fn finish(&mut self, scan: Statement, page: Scan) -> Scanned {
        let (text, _) = scan.cql(0, Micros(0));
        page.finish(self.prepared(scan, text).0, text)
    }
}
