//! The type of a column, and the values that clients give it.

use crate::checker::Rng;
use crate::cql::edges::EDGES;
use crate::cql::value::{Type, Value};

#[derive(Clone, Debug)]
pub(super) struct Domain {
    pub(super) ty: Type,
    pub(super) values: Vec<Value>,
}

impl Domain {
    /// The numbers below `count`.
    pub(super) fn numbers(count: i64) -> Self {
        Self { ty: Type::BigInt, values: (0..count).map(Value::Integer).collect() }
    }

    pub(super) fn texts() -> Self {
        let texts = ["a", "A", "", "a\0", "é", "É", &"z".repeat(300)].map(str::to_owned);
        Self { ty: Type::Text, values: texts.map(Value::Text).into() }
    }

    /// The edge values of any type. They start at a random one, because clients prefer the first.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut domain = match EDGES.get(rng.index(EDGES.len() + 2)) {
            Some(edges) => Self { ty: Type::Edges(edges), values: edges.values().map(Value::Edge).collect() },
            None => Self::texts(),
        };
        let first = rng.index(domain.values.len());
        domain.values.rotate_left(first);
        domain
    }

    /// Keeps one spelling of each value, because the reference would take another for another row.
    pub(super) fn for_clustering(mut self) -> Self {
        let mut seen = std::collections::BTreeSet::new();
        self.values.retain(|value| seen.insert(value.indexed(false)));
        self
    }

    /// A partition key cannot be empty either.
    pub(super) fn for_partitions(mut self) -> Self {
        self.values.retain(|value| !value.encoded().is_empty());
        self.for_clustering()
    }

    pub(super) fn any(&self, rng: &mut Rng) -> &Value {
        &self.values[rng.index(self.values.len())]
    }

    /// The literal of the value at `index`, which wraps around.
    pub(super) fn literal(&self, index: usize) -> String {
        self.values[index % self.values.len()].literal()
    }
}
