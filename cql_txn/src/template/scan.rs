//! The parts of a template that describe token bounds and row filters.

use super::source::Filled;
use super::{Choices, PartitionUse, ReturningUse, Source, TableUse, Template, Value};
use crate::plan::{Filter, FilterKind};
use cql_schema::index_terms::Definition;
use cql_syntax::ast::Comparison;
use cql_value::error::{At, Error};
use cql_value::{components, elements};
use protocol::{TableId, Token};
use std::borrow::Cow;

/// The token at which the ring both starts and ends, so that it bounds a range on neither side. No stored key has it.
/// Drivers end their last range with it, and it is the value of `token('')`.
pub(crate) const RING_END: Token = Token(i64::MIN);

/// The token bounds within which a scan lists partitions.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct ScanUse {
    pub(crate) bounds: Vec<(Comparison, TokenUse)>,
    pub(crate) indexes: Vec<IndexUse>,
}

/// An index that can narrow the listing of a scan, or the read of a partition.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct IndexUse {
    pub(crate) id: TableId,
    pub(crate) definition: Definition,
    /// The indices of the filters that it serves.
    pub(crate) filters: Vec<usize>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum TokenUse {
    Value(Source, At),
    /// The token of a partition key: `token(values)`.
    Of(PartitionUse),
}

/// A [`Filter`] whose values may be markers.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct FilterUse {
    pub(crate) column: usize,
    pub(crate) kind: FilterKind,
    pub(crate) is_negated: bool,
    pub(crate) choices: Choices,
    pub(crate) at: At,
}

impl Template {
    /// The statement's LIMIT, if any.
    pub(crate) fn limit(&self, values: &[Value<'_>]) -> Result<Option<u32>, Error> {
        let ReturningUse::Rows { read, limit, .. } = &self.returning else { return Ok(None) };
        let of_read = self.reads.get(*read).and_then(|read| read.limit.as_ref());
        limit.as_ref().or(of_read).map_or(Ok(None), |limit| limit.fill(values))
    }
}

impl TokenUse {
    pub(crate) fn token(&self, table: &TableUse, values: &[Value<'_>]) -> Result<Token, Error> {
        match self {
            Self::Of(key) => key.token(table, values),
            Self::Value(source, at) => match source.value(values, *at)? {
                Filled::Bytes(bytes) => {
                    (&*bytes).try_into().map(|bytes| Token(i64::from_be_bytes(bytes))).map_err(|_| no_token(*at))
                }
                Filled::Null | Filled::NotSet => Err(no_token(*at)),
            },
        }
    }
}

fn no_token(at: At) -> Error {
    Error::invalid(at, "a token bound must be a bigint that is not null or unset")
}

impl FilterUse {
    pub(super) fn fill<'v>(&'v self, values: &[Value<'v>]) -> Result<Filter<'v>, Error> {
        let value = |source: &'v Source| match source.value(values, self.at)? {
            Filled::Bytes(bytes) => Ok(bytes),
            Filled::Null | Filled::NotSet => Err(Error::invalid(self.at, "a value in WHERE must not be null or unset")),
        };
        let values: Vec<Cow<'v, [u8]>> = match &self.choices {
            Choices::One(source) => vec![value(source)?],
            Choices::Each(sources) => sources.iter().map(value).collect::<Result<_, Error>>()?,
            Choices::List(source) => {
                let list = value(source)?;
                let items =
                    elements(&list).ok_or_else(|| Error::invalid(self.at, "the list bound to IN is malformed"))?;
                items.into_iter().map(|item| Cow::Owned(item.to_vec())).collect()
            }
        };
        if let FilterKind::Tuple(_, width) = self.kind
            && values.iter().any(|tuple| components(tuple, width).is_none_or(|parts| parts.contains(&None)))
        {
            return Err(Error::invalid(
                self.at,
                "a tuple in WHERE needs a value for each column, and none may be null",
            ));
        }
        Ok(Filter { column: self.column, kind: self.kind, is_negated: self.is_negated, values })
    }
}
