//! Lets the replicas of a quorum table leave out the rows and the columns that a SELECT does not need.
//!
//! What one replica leaves out may overrule what another returns. A narrowed row is therefore used only if all replicas of
//! the read have returned the same. The coordinator reads any other row again, whole.

use crate::index::RowTerms;
use crate::plan::Plan;
use crate::row::{has_lasting_value, only_columns};
use cql_schema::index_terms::Definition;
use protocol::message::IndexLookup;
use protocol::{Blob, Bytes, Size};
use serde::{Deserialize, Serialize};

/// A smaller row is returned with all its columns.
const SIEVED_BYTES_MIN: Size = Size::new("row without its unused columns", 4 << 10, 16);

/// The ways in which the reads of a plan can be narrowed.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// Each row that the plan selects has a term of each of these.
    pub lookups: Vec<IndexLookup>,
    /// The sorted ids of the columns that the plan uses, if it omits a collection.
    pub columns: Option<Vec<u16>>,
}

/// What a replica leaves out of one answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Narrowing {
    /// The rows without a term of this lookup.
    pub lookup: Option<IndexLookup>,
    /// The other columns of a large row.
    pub columns: Option<Vec<u16>>,
}

/// A [`Narrowing`] at a replica.
pub struct Sieve<'n> {
    lookup: Option<(&'n IndexLookup, Definition)>,
    columns: Option<&'n [u16]>,
}

impl Wanted {
    /// Also returns `body` as a plain plan. Its filters reject the rows without the terms.
    #[inline]
    pub fn of(body: Blob) -> (Self, Blob) {
        let (lookups, body) = RowTerms::detach(body);
        let plan =
            Plan::omits_columns(&body.bytes, body.version).then(|| Plan::decode_reads(&body.bytes, body.version));
        let columns = plan.flatten().map(|plan| {
            let mut ids = Vec::from_iter(plan.tables.iter().flat_map(|table| &table.columns).map(|column| column.id));
            ids.sort_unstable();
            ids
        });
        (Self { lookups, columns }, body)
    }
}

impl Narrowing {
    /// Returns `None` if the index has an unknown definition.
    pub fn sieve(&self) -> Option<Sieve<'_>> {
        let lookup = match &self.lookup {
            Some(lookup) => Some((lookup, Definition::decode(&lookup.definition)?)),
            None => None,
        };
        Some(Sieve { lookup, columns: self.columns.as_deref() })
    }
}

impl Sieve<'_> {
    /// What the answer has of a row. `purge` returns what remains of a value of its entry.
    pub fn pass(&self, name: &[u8], value: &Bytes, purge: impl Fn(&Bytes) -> Option<Bytes>) -> Option<Bytes> {
        let columns = self.columns.filter(|_| value.len() >= SIEVED_BYTES_MIN.get());
        let narrowed = columns.and_then(|columns| purge(&only_columns(value, columns)?));
        // Otherwise the other columns decide whether the row exists.
        let row = narrowed.filter(|row| has_lasting_value(row)).or_else(|| purge(value))?;
        let Some((lookup, definition)) = &self.lookup else { return Some(row) };
        let terms = crate::index::row_terms(definition, name, &row, usize::MAX);
        terms.iter().any(|term| lookup.terms().contains(term)).then_some(row)
    }
}
