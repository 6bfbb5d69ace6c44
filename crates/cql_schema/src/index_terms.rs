//! The terms under which a secondary index lists a value.

use super::{ColumnKind, Index, Table, decode_exactly};
use cql_syntax::ast::IndexTarget;
use cql_value::{Analyzer, Type};
use protocol::Bytes;
use serde::{Deserialize, Serialize};

/// A term is cut off after this many bytes. Longer values with the same start share it.
pub const TERM_MAX: usize = 256;

/// The first byte of an encoded definition. It stands for the layout of the terms too.
const FORMAT: u8 = 1;

/// All that a replica needs to index a row without the schema.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Definition {
    /// Where a row has the indexed value.
    pub location: Location,
    /// The type of the indexed column.
    pub ty: Type,
    target: IndexTarget,
    #[serde(default, skip_serializing_if = "Analyzer::is_exact")]
    analyzer: Analyzer,
}

/// The place of a column in a stored row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Location {
    /// The position of the column in the partition key, and the number of columns there.
    Partition(usize, usize),
    /// The types and directions of the earlier clustering columns, and the direction of this one.
    Clustering(Vec<(Type, bool)>, bool),
    /// The id of a static or regular column.
    Cell(u16),
}

impl Definition {
    /// Returns `None` for an index without entries.
    pub fn of(table: &Table, index: &Index) -> Option<Self> {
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

    /// The form that replicas store and that lookups carry.
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        rmp_serde::encode::write(&mut bytes, self).expect("encoding into a vector cannot fail");
        bytes.into()
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode_exactly(bytes.strip_prefix(&[FORMAT])?)
    }

    /// The terms of one cell, which holds either an element of a collection or a whole value.
    pub fn cell_terms(&self, is_element: bool, value: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let (only, elements) = match self.target {
            _ if is_element => (self.ty.unpack_element(value), None),
            IndexTarget::Full => (Some((value, value)), None),
            _ => (None, self.ty.split(value)),
        };
        let elements = elements.into_iter().flatten().map(|element| (element.key, element.value));
        elements.chain(only).map(|(key, value)| self.element_term(key, value))
    }

    /// The term of one element. For an index on the whole value, both arguments are that value.
    pub fn element_term(&self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let keys = self.ty.contained(true);
        let values = self.ty.contained(false);
        match (self.target, self.ty.unfrozen()) {
            (IndexTarget::Full, _) => term([(Some(&self.ty), &self.analyzer.apply(&self.ty.widened(value)))]),
            (IndexTarget::Keys, _) => term([(keys, &self.analyzer.apply(key))]),
            (IndexTarget::Entries, _) => term([(keys, key), (values, value)]),
            (_, Type::Set(_)) => term([(values, &self.analyzer.apply(key))]),
            _ => term([(values, &self.analyzer.apply(value))]),
        }
    }
}

/// Joins the sortable encodings of `values`, and cuts the result off at [`TERM_MAX`].
pub fn term<const N: usize>(values: [(Option<&Type>, &[u8]); N]) -> Vec<u8> {
    let mut term = Vec::new();
    for (ty, value) in values {
        if let Some(ty) = ty {
            ty.put_ordered(&mut term, value, false);
        }
    }
    term.truncate(TERM_MAX);
    term
}
