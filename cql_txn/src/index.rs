//! The terms under which a secondary index lists a row, and the terms that a query looks up.
//!
//! Each replica indexes its own rows, and an index only narrows the listing of a scan. The scan reads and filters the
//! partitions that are listed, so an index may list too many, such as those of deleted rows, but never too few.
//!
//! The read of a partition with many rows carries the terms of all indexed conditions, also ranges, and returns only the
//! rows that have them. The replica chooses an index. The result does not depend on whether it has used one.
//!
//! ```text
//! body   index id u32 | definition | term | plan          kind 6, with the version of the plan
//!        0xffffffff | lookups in MessagePack | plan       the same, unless there is only one term
//! ```

use crate::BodyKind;
use crate::plan::{Filter, FilterKind};
use crate::row::{Row, clustering_of, name_of, stored_values};
use crate::template::IndexUse;
use cql_schema::decode_exactly;
use cql_schema::index_terms::{Definition, Location, TERM_MAX, term};
use cql_syntax::ast::{Comparison, IndexTarget};
use cql_value::encoding::{Reader, put_bytes};
use cql_value::{components, partition_component};
use protocol::message::IndexLookup;
use protocol::{Blob, Bytes, Key, TableId};

/// The first `most` terms of one entry of a partition.
pub(crate) fn terms(definition: &Definition, key: &Key, name: &[u8], value: &[u8], most: usize) -> Vec<Vec<u8>> {
    match &definition.location {
        Location::Partition(position, count) if clustering_of(name).is_some() => {
            partition_component(&key.partition, *position, *count)
                .map(|value| definition.cell_terms(false, &value).take(most).collect())
                .unwrap_or_default()
        }
        _ => row_terms(definition, name, value, most),
    }
}

/// Like [`terms`], for an index that tells the rows of a partition apart.
pub(crate) fn row_terms(definition: &Definition, name: &[u8], value: &[u8], most: usize) -> Vec<Vec<u8>> {
    let Some(clustering) = clustering_of(name) else { return Vec::new() };
    match &definition.location {
        Location::Partition(..) => Vec::new(),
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

/// The most indexes that one query tries.
pub(crate) const LOOKUPS_MAX: usize = 8;

/// No index has this id.
const SEVERAL: u32 = u32::MAX;

/// The terms that every row of a read must have: one of each lookup.
pub(crate) struct RowTerms {
    pub(crate) lookups: Vec<IndexLookup>,
    definitions: Vec<Definition>,
}

impl RowTerms {
    /// `plan` with the `lookups` that find its rows.
    pub(crate) fn attach(lookups: &[IndexLookup], plan: Blob) -> Blob {
        let Some(first) = lookups.first() else { return plan };
        let mut bytes = Vec::new();
        if first.is_one_term() && lookups.len() == 1 {
            bytes.extend(first.id.0.to_be_bytes());
            put_bytes(&mut bytes, &first.definition);
            put_bytes(&mut bytes, &first.start);
        } else {
            bytes.extend(SEVERAL.to_be_bytes());
            put_bytes(&mut bytes, &rmp_serde::to_vec(lookups).expect("encoding into a vector cannot fail"));
        }
        bytes.extend_from_slice(&plan.bytes);
        Blob { kind: BodyKind::Indexed.tag(), version: plan.version, bytes: bytes.into() }
    }

    /// Splits a body of [`Self::attach`] into its terms and its plan.
    pub(crate) fn open(kind: u8, body: &[u8]) -> Option<(Self, &[u8])> {
        if kind != BodyKind::Indexed.tag() {
            return None;
        }
        let mut from = Reader(body);
        let lookups: Vec<IndexLookup> = match from.u32()? {
            SEVERAL => decode_exactly(from.bytes()?)?,
            id => {
                let definition = Bytes::copy_of(from.bytes()?);
                let start = Bytes::copy_of(from.bytes()?);
                let end = Some([&start[..], &[0]].concat().into());
                vec![IndexLookup { id: TableId(id), definition, start, end }]
            }
        };
        let definitions = lookups.iter().map(|lookup| Definition::decode(&lookup.definition)).collect::<Option<_>>()?;
        (lookups.len() <= LOOKUPS_MAX).then_some((Self { lookups, definitions }, from.0))
    }

    /// Splits any body into its lookups and the body without them.
    pub(crate) fn detach(body: Blob) -> (Vec<IndexLookup>, Blob) {
        match Self::open(body.kind, &body.bytes) {
            Some((terms, plan)) => {
                (terms.lookups, Blob { kind: BodyKind::Plan.tag(), version: body.version, bytes: Bytes::copy_of(plan) })
            }
            None => (Vec::new(), body),
        }
    }

    /// Whether a row of the partition `key` has the terms. Deleted and expired values do not count.
    pub(crate) fn are_in(&self, key: &Key, row: &Row<'_>) -> bool {
        self.lookups.iter().zip(&self.definitions).all(|(lookup, definition)| {
            let is_wanted =
                |term: Vec<u8>| *lookup.start <= *term && lookup.end.as_deref().is_none_or(|end| *term < *end);
            match definition.location {
                Location::Cell(column) => row.values(column).any(|cell| {
                    definition.cell_terms(cell.path.is_some(), cell.value.unwrap_or_default()).any(is_wanted)
                }),
                _ => terms(definition, key, &name_of(row.clustering), &[], usize::MAX).into_iter().any(is_wanted),
            }
        })
    }
}

/// The lookups of a query, in an order that does not depend on that of its conditions. Single terms come first.
pub(crate) fn lookups(indexes: &[IndexUse], filters: &[Filter<'_>]) -> Vec<IndexLookup> {
    let mut lookups = Vec::from_iter(indexes.iter().map(|index| index.lookup(filters)));
    lookups.sort_by_key(|lookup| (!lookup.is_one_term(), lookup.id, lookup.start.clone()));
    lookups.dedup();
    lookups.truncate(LOOKUPS_MAX);
    lookups
}

impl IndexUse {
    /// The range of terms outside of which no row passes `filters`.
    fn lookup(&self, filters: &[Filter<'_>]) -> IndexLookup {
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
            Self::Tuple(..) | Self::Like | Self::IsNull => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_terms_is_pinned() {
        let range =
            IndexLookup { id: TableId(5), definition: Bytes::copy_of(b"d"), start: Bytes::copy_of(b"a"), end: None };
        let plan = Blob { kind: BodyKind::Plan.tag(), version: 2, bytes: Bytes::copy_of(b"plan") };
        assert_eq!(
            &*RowTerms::attach(&[range], plan).bytes,
            b"\xff\xff\xff\xff\x0a\x91\x94\x05\xc4\x01d\xc4\x01a\xc0plan"
        );
    }
}
