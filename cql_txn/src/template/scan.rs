//! What a template of a scan has beside others: bounds of tokens, and filters of rows.

use super::source::Filled;
use super::{Choices, Filling, PartitionUse, ReturningUse, Source, TableUse, Template, Value};
use crate::ast::Comparison;
use crate::error::{At, Error};
use crate::plan::Filter;
use crate::value::elements;
use protocol::Token;
use std::borrow::Cow;

/// Where the partitions of a SELECT are looked for: within all of these bounds of their tokens.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct ScanUse {
    pub(crate) bounds: Vec<(Comparison, TokenUse)>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum TokenUse {
    Value(Source, At),
    /// That of a key.
    Of(PartitionUse),
}

/// What a column must be for its row to be shown.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct FilterUse {
    pub(crate) column: usize,
    pub(crate) comparison: Comparison,
    /// Any of these will do.
    pub(crate) choices: Choices,
    pub(crate) at: At,
}

impl Template {
    /// LIMIT of the rows that are returned.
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
    Error::invalid(at, "a token is a bigint, neither null nor unset")
}

impl FilterUse {
    pub(super) fn fill<'v>(&'v self, filling: &Filling<'v>) -> Result<Filter<'v>, Error> {
        let value = |source: &'v Source| match source.value(filling.values, self.at)? {
            Filled::Bytes(bytes) => Ok(bytes),
            Filled::Null | Filled::NotSet => {
                Err(Error::invalid(self.at, "a compared value may be neither null nor unset"))
            }
        };
        let values = match &self.choices {
            Choices::One(source) => vec![value(source)?],
            Choices::Each(sources) => sources.iter().map(value).collect::<Result<_, Error>>()?,
            Choices::List(source) => {
                let list = value(source)?;
                let items = elements(&list).ok_or_else(|| Error::invalid(self.at, "the list of IN is damaged"))?;
                items.into_iter().map(|item| Cow::Owned(item.to_vec())).collect()
            }
        };
        Ok(Filter { column: self.column, comparison: self.comparison, values })
    }
}
