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

use crate::ast::Comparison;
use crate::encoding::{Reader, put_bytes};
use crate::plan::{Filter, FilterKind};
use crate::row::{Row, clustering_of, name_of, stored_values};
use crate::schema::{ColumnKind, Index, IndexTarget, Table, decode_exactly};
use crate::template::IndexUse;
use crate::value::{Analyzer, Type, partition_component};
use protocol::message::IndexLookup;
use protocol::{Blob, Bytes, Key, TableId};
use serde::{Deserialize, Serialize};

/// A term is cut off after this many bytes. Longer values with the same start share it.
const TERM_MAX: usize = 256;

/// The first byte of an encoded definition. It stands for the layout of the terms too.
const FORMAT: u8 = 1;

/// All that a replica needs to index a row without the schema.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Definition {
    location: Location,
    ty: Type,
    target: IndexTarget,
    #[serde(default, skip_serializing_if = "Analyzer::is_exact")]
    analyzer: Analyzer,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Location {
    /// The position of the column in the partition key, and the number of columns there.
    Partition(usize, usize),
    /// The types and directions of the earlier clustering columns, and the direction of this one.
    Clustering(Vec<(Type, bool)>, bool),
    /// The id of a static or regular column.
    Cell(u16),
}

impl Definition {
    /// Returns `None` for an index without entries.
    pub(crate) fn of(table: &Table, index: &Index) -> Option<Self> {
        let column = index.column_in(table).filter(|_| index.similarity(table).is_none())?;
        let earlier =
            table.columns.iter().take_while(|other| other.id != column.id).filter(|other| other.kind == column.kind);
        let location = match column.kind {
            ColumnKind::PartitionKey => Location::Partition(earlier.count(), table.partition_key().len()),
            ColumnKind::Clustering => {
                Location::Clustering(earlier.map(|of| (of.ty.clone(), of.descending)).collect(), column.descending)
            }
            ColumnKind::Static | ColumnKind::Regular => Location::Cell(column.id),
        };
        Some(Self { location, ty: column.ty.clone(), target: index.target, analyzer: index.analyzer() })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        rmp_serde::encode::write(&mut bytes, self).expect("encoding into a vector cannot fail");
        bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        decode_exactly(bytes.strip_prefix(&[FORMAT])?)
    }

    /// The terms of one entry of a partition.
    pub(crate) fn terms(&self, key: &Key, name: &[u8], value: &[u8]) -> Vec<Vec<u8>> {
        let Some(clustering) = clustering_of(name) else { return Vec::new() };
        match &self.location {
            Location::Partition(position, count) => partition_component(&key.partition, *position, *count)
                .map(|value| self.terms_of(&value))
                .unwrap_or_default(),
            Location::Clustering(earlier, descending) => {
                let mut from = Reader(clustering);
                let skipped = earlier.iter().try_for_each(|(ty, descending)| ty.skip_ordered(&mut from, *descending));
                let value = skipped.and_then(|()| self.ty.take_ordered(&mut from, *descending));
                value.map(|value| self.terms_of(&value)).unwrap_or_default()
            }
            Location::Cell(column) => stored_values(value, *column)
                .flat_map(|(is_element, value)| self.cell_terms(is_element, value))
                .collect(),
        }
    }

    fn cell_terms(&self, is_element: bool, value: &[u8]) -> Vec<Vec<u8>> {
        if is_element {
            Vec::from_iter(self.ty.unpack_element(value).map(|(key, value)| self.element_term(key, value)))
        } else {
            self.terms_of(value)
        }
    }

    fn terms_of(&self, whole: &[u8]) -> Vec<Vec<u8>> {
        match self.target {
            IndexTarget::Full => vec![self.element_term(whole, whole)],
            _ => self
                .ty
                .split(whole)
                .into_iter()
                .flatten()
                .map(|element| self.element_term(element.key, element.value))
                .collect(),
        }
    }

    fn element_term(&self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let (keys, values) = (self.ty.contained(true), self.ty.contained(false));
        match (self.target, self.ty.unfrozen()) {
            (IndexTarget::Full, _) => term([(Some(&self.ty), &self.analyzer.apply(value))]),
            (IndexTarget::Keys, _) => term([(keys, &self.analyzer.apply(key))]),
            (IndexTarget::Entries, _) => term([(keys, key), (values, value)]),
            (_, Type::Set(_)) => term([(values, &self.analyzer.apply(key))]),
            _ => term([(values, &self.analyzer.apply(value))]),
        }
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
        Blob { kind: crate::BLOB_INDEXED, version: plan.version, bytes: bytes.into() }
    }

    /// Splits a body of [`Self::attach`] into its term and its plan.
    pub(crate) fn open(kind: u8, body: &[u8]) -> Option<(Self, &[u8])> {
        if kind != crate::BLOB_INDEXED {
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
        let is_wanted = |term: &Vec<u8>| **term == *self.lookup.start;
        match self.definition.location {
            Location::Cell(column) => row.values(column).any(|cell| {
                self.definition.cell_terms(cell.path.is_some(), cell.value.unwrap_or_default()).iter().any(is_wanted)
            }),
            _ => self.definition.terms(key, &name_of(row.clustering), &[]).iter().any(is_wanted),
        }
    }
}

fn term<const N: usize>(values: [(Option<&Type>, &[u8]); N]) -> Vec<u8> {
    let mut term = Vec::new();
    for (ty, value) in values {
        // An empty value sorts first, and so does the empty term.
        if let Some(ty) = ty.filter(|ty| !(value.is_empty() && ty.may_be_empty())) {
            ty.put_ordered(&mut term, value, false);
        }
    }
    term.truncate(TERM_MAX);
    term
}

impl IndexTarget {
    /// Whether an index with this target finds the rows that pass a filter with one value.
    pub(crate) fn serves(self, kind: FilterKind) -> bool {
        match kind {
            FilterKind::Compare(comparison) => self == Self::Full && comparison != Comparison::Ne,
            FilterKind::Contains => self == Self::Values,
            FilterKind::ContainsKey => self == Self::Keys,
            FilterKind::Entry => self == Self::Entries,
            FilterKind::Analyzed(target, _) => self == target,
            FilterKind::Tuple(..) | FilterKind::Like => false,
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
