//! The terms under which a secondary index lists a row, and the terms that a query looks up.
//!
//! Each replica indexes its own rows, and an index only narrows the listing of a scan. The scan reads and filters the
//! partitions that are listed, so an index may list too many, such as those of deleted rows, but never too few.
//!
//! From cluster version 3, the read of a partition with many rows carries the term too, and returns only the rows that
//! have it. That result does not depend on whether the replica has used its index.
//!
//! ```text
//! body   index id u32 | definition | term | plan          kind 6, with the version of the plan
//! ```

use crate::BodyKind;
use crate::plan::{Filter, FilterKind};
use crate::row::{Row, clustering_of, name_of, stored_values};
use crate::template::IndexUse;
use cql_schema::index_terms::{Definition, Location, TERM_MAX, term};
use cql_syntax::ast::{Comparison, IndexTarget};
use cql_value::encoding::{Reader, put_bytes};
use cql_value::{components, partition_component};
use protocol::message::IndexLookup;
use protocol::{Blob, Bytes, Key, TableId};

/// The first `most` terms of one entry of a partition.
pub(crate) fn terms(definition: &Definition, key: &Key, name: &[u8], value: &[u8], most: usize) -> Vec<Vec<u8>> {
    let Some(clustering) = clustering_of(name) else { return Vec::new() };
    match &definition.location {
        Location::Partition(position, count) => partition_component(&key.partition, *position, *count)
            .map(|value| definition.cell_terms(false, &value).take(most).collect())
            .unwrap_or_default(),
        Location::Clustering(earlier, descending) => {
            let mut from = Reader(clustering);
            let skipped = earlier.iter().try_for_each(|(ty, descending)| ty.skip_ordered(&mut from, *descending));
            let value = skipped.and_then(|()| definition.ty.take_ordered(&mut from, *descending));
            value.map(|value| definition.cell_terms(false, &value).take(most).collect()).unwrap_or_default()
        }
        Location::Cell(column) => stored_values(value, *column)
            .flat_map(|(is_element, value)| definition.cell_terms(is_element, value))
            .take(most)
            .collect(),
    }
}

/// The term that every row of a read must have.
pub(crate) struct RowTerm {
    pub(crate) lookup: IndexLookup,
    definition: Definition,
}

impl RowTerm {
    /// `plan` with the term of `lookup`, or unchanged if that has several terms.
    pub(crate) fn attach(lookup: &IndexLookup, plan: Blob) -> Blob {
        if lookup.end.as_ref().is_none_or(|end| end.strip_suffix(&[0]) != Some(&lookup.start)) {
            return plan;
        }
        let mut bytes = lookup.id.0.to_be_bytes().to_vec();
        put_bytes(&mut bytes, &lookup.definition);
        put_bytes(&mut bytes, &lookup.start);
        bytes.extend_from_slice(&plan.bytes);
        Blob { kind: BodyKind::Indexed.tag(), version: plan.version, bytes: bytes.into() }
    }

    /// Splits a body of [`Self::attach`] into its term and its plan.
    pub(crate) fn open(kind: u8, body: &[u8]) -> Option<(Self, &[u8])> {
        if kind != BodyKind::Indexed.tag() {
            return None;
        }
        let mut from = Reader(body);
        let id = TableId(from.u32()?);
        let definition = Bytes::copy_of(from.bytes()?);
        let start = Bytes::copy_of(from.bytes()?);
        let end = Some([&start[..], &[0]].concat().into());
        let lookup = IndexLookup { id, definition, start, end };
        Some((Self { definition: Definition::decode(&lookup.definition)?, lookup }, from.0))
    }

    /// Whether a row of the partition `key` has the term. Deleted and expired values do not count.
    pub(crate) fn is_in(&self, key: &Key, row: &Row<'_>) -> bool {
        let is_wanted = |term: Vec<u8>| *term == *self.lookup.start;
        match self.definition.location {
            Location::Cell(column) => row.values(column).any(|cell| {
                self.definition.cell_terms(cell.path.is_some(), cell.value.unwrap_or_default()).any(is_wanted)
            }),
            _ => terms(&self.definition, key, &name_of(row.clustering), &[], usize::MAX).into_iter().any(is_wanted),
        }
    }
}

impl IndexUse {
    /// The range of terms outside of which no row passes `filters`.
    pub(crate) fn lookup(&self, filters: &[Filter<'_>]) -> IndexLookup {
        let (definition, mut first, mut last) = (&self.definition, Vec::new(), None::<Vec<u8>>);
        for Filter { kind, values, .. } in self.filters.iter().map(|index| &filters[*index]) {
            let (comparison, term) = match (kind, &values[..]) {
                (FilterKind::Compare(comparison), [value]) => (*comparison, term([(Some(&definition.ty), value)])),
                (FilterKind::Tuple(comparison, _), [tuple]) => match components(tuple, 1).as_deref() {
                    Some([Some(value)]) => (*comparison, term([(Some(&definition.ty), *value)])),
                    _ => continue,
                },
                (_, [value]) => (Comparison::Eq, definition.element_term(value, value)),
                (_, [key, value]) => (Comparison::Eq, definition.element_term(key, value)),
                _ => continue,
            };
            // Only a term that is not cut off stands for one value, which a strict bound can leave out.
            let is_strict = matches!(comparison, Comparison::Gt | Comparison::Lt) && term.len() < TERM_MAX;
            if !matches!(comparison, Comparison::Lt | Comparison::Le) {
                first = first.max(if is_strict { [&term[..], &[0]].concat() } else { term.clone() });
            }
            if !matches!(comparison, Comparison::Gt | Comparison::Ge) {
                last = last.into_iter().chain([if is_strict { term } else { [&term[..], &[0]].concat() }]).min();
            }
        }
        IndexLookup { id: self.id, definition: definition.encode(), start: first.into(), end: last.map(Bytes::from) }
    }
}

impl FilterKind {
    /// Whether an index with this target finds the rows that pass this filter with one value.
    pub(crate) fn is_served_by(self, target: IndexTarget) -> bool {
        match self {
            Self::Compare(comparison) | Self::Tuple(comparison, 1) => {
                target == IndexTarget::Full && comparison != Comparison::Ne
            }
            Self::Contains => target == IndexTarget::Values,
            Self::ContainsKey => target == IndexTarget::Keys,
            Self::Entry => target == IndexTarget::Entries,
            Self::Analyzed(analyzed, _) => target == analyzed,
            Self::Tuple(..) | Self::Like => false,
        }
    }
}
