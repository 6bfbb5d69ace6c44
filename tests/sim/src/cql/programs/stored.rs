//! Compares the rows that the committed writes make with those of the reference, by running SELECTs on both.

use super::{Catalog, KEYSPACE, Statement, Told};
use crate::cql::reference::Reference;
use crate::cql::value::Value;
use cql_txn::program::{Guesser, Verdict};
use cql_txn::{Bound, CqlSemantics, Schema, Table, prepare};
use protocol::{Blob, Key, MemoryPartition, Semantics, Timestamp, TxnId};
use std::collections::BTreeMap;

pub(crate) type Rows = BTreeMap<Key, MemoryPartition>;

/// A SELECT that is bound to one table id.
pub(super) struct Probe {
    statement: Statement,
    bound: Bound,
}

pub(crate) fn execute(bound: &Bound, rows: &Rows, at: Timestamp) -> Blob {
    let empty = MemoryPartition::default();
    let read = |key: &Key| CqlSemantics.read(&bound.body, key, &mut rows.get(key).unwrap_or(&empty), at);
    let data = Vec::from_iter(bound.keys.iter().map(|key| (key.clone(), read(key).into())));
    CqlSemantics.execute(&bound.body, TxnId::NONE, at, &data).result
}

impl Probe {
    /// The SELECTs that together read all of a base, view or unique index.
    pub(super) fn all(catalog: &Catalog, schema: &Schema, table: &Table) -> Vec<Self> {
        let probe = |text: String| {
            let statement = Statement::new(text);
            let bound =
                prepare(&statement.parsed, schema, Some(KEYSPACE)).and_then(|prepared| prepared.bind(&[], schema));
            Self { bound: bound.expect(&statement.text), statement }
        };
        if let Some(view) = table.view().filter(|view| view.is_unique()) {
            let index = catalog.index(view.base);
            let mut entries: Vec<Vec<String>> = vec![Vec::new()];
            for column in index.columns {
                for start in std::mem::take(&mut entries) {
                    entries.extend(
                        catalog.domain(column).values.iter().map(|value| [&start[..], &[value.literal()]].concat()),
                    );
                }
            }
            return entries
                .iter()
                .map(|terms| probe(format!("SELECT * FROM {} WHERE {}", view.base, index.lookup(terms))))
                .collect();
        }
        let keys = Vec::from_iter(catalog.keys.values.iter().map(Value::literal)).join(", ");
        let rest = catalog.all_of_q(&table.name);
        vec![probe(format!("SELECT * FROM {} WHERE {} IN ({keys}){rest}", table.name, table.columns[0].name))]
    }

    fn result(&self, rows: &Rows, at: Timestamp) -> Result<Blob, cql_txn::Error> {
        let Some(program) = &self.bound.program else { return Ok(execute(&self.bound, rows, at)) };
        let mut guesser = Guesser::new((**program).clone(), 0, usize::MAX);
        loop {
            let result = execute(&guesser.next_txn()?, rows, at);
            // The rows do not change here, so a second miss is a bug, which the comparison then reports.
            if guesser.on_result(&result)? == Verdict::Done || guesser.misses() > 1 {
                return Ok(result);
            }
        }
    }

    /// Describes how `rows` differ at `at` from the reference's `snapshot` of that time.
    pub(super) fn difference(&self, rows: &Rows, snapshot: &mut Reference<'_>, at: Timestamp) -> Option<String> {
        let Statement { text, parsed } = &self.statement;
        let expected = Told::Answer(snapshot.run(parsed, &[], 0).expect(text).answer, Vec::new());
        let found =
            self.result(rows, at).map_or_else(|error| Told::Unexpected(error.message), |result| Told::of(&result));
        (found != expected).then(|| format!("`{text}` gives {found}, expected {expected}"))
    }
}
