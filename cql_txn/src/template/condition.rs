//! Binds values to conditions, and builds the result of a statement or batch with IF.

use super::source::Filled;
use super::{Fetch, Filling, ReferenceUse, Source};
use crate::plan::{ColumnRef, Columns, Read, ReadMode, Returning, Slice, Test};
use cql_syntax::ast::Comparison;
use cql_value::error::{At, Error};
use std::borrow::Cow;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ConditionUse {
    pub(crate) column: ReferenceUse,
    pub(crate) test: TestUse,
    pub(crate) at: At,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum TestUse {
    Null,
    NotNull,
    /// Any fetched column has a value.
    AnyValue,
    Compare(Comparison, Source),
    /// A comparison in a statement's own IF, where `= null` and `!= null` test for null.
    CompareOrNull(Comparison, Source),
    /// Like [`Self::CompareOrNull`] for a non-frozen collection, where an empty value also means null.
    CompareCollection(Comparison, Source),
    /// `IN (…)`. A null in the list matches a null column, and unset values are skipped.
    In(Vec<Source>),
    /// `IN ?`, with the list bound as one value.
    InList(Source),
    Contains(Source),
    ContainsKey(Source),
}

/// The kind of IF clause that tests a row. A batch must use one kind per row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Expectation {
    Exists,
    NotExists,
    Values,
}

/// The result of a statement or batch with IF: `[applied]`, followed by the tested rows if it is false.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct AppliedUse {
    /// The reads that the conditions test, each of one row or of the static columns.
    pub(crate) tested: Vec<(usize, Expectation, At)>,
    pub(crate) mode: ReadMode,
    pub(crate) fetched: Fetch,
    /// Without static columns, [`ReadMode::Tested`] finds the same row as the read of a condition.
    pub(crate) fetches_statics: bool,
    /// The result columns after `[applied]`. A non-key column that is not fetched is returned as null.
    pub(crate) columns: Columns<'static>,
}

impl AppliedUse {
    /// Appends the read of the rows to return to `reads`.
    pub(super) fn fill<'v>(&'v self, filling: &Filling<'v>, reads: &mut Vec<Read<'v>>) -> Result<Returning<'v>, Error> {
        let mut rows = BTreeMap::new();
        for (read, expectation, at) in &self.tested {
            for slice in &reads[filling.first_reads[*read]].slices {
                if rows.insert(slice.clone(), expectation).is_some_and(|other| other != expectation) {
                    let message = "a batch cannot mix IF EXISTS, IF NOT EXISTS and column conditions on the same row";
                    return Err(Error::invalid(*at, message));
                }
            }
        }
        // The static columns come with the tested rows or, if no row is tested, with the partition's first row.
        if rows.len() > 1 {
            rows.remove(&Slice::Prefix(Cow::Borrowed(&[])));
        }
        if rows.len() > 1 && !filling.is_v2 {
            // A version 1 plan cannot return several rows.
            return Ok(Returning::Applied { read: None, columns: Columns::of(&[]) });
        }
        let returned = Read {
            // A statement with IF tests one partition. Another key may be that of a unique index.
            key: self.tested.first().map_or(0, |(read, ..)| reads[filling.first_reads[*read]].key),
            limit: Some(rows.len() as u32),
            slices: rows.into_keys().collect(),
            backwards: false,
            mode: if filling.is_v2 { self.mode } else { ReadMode::Select },
            budget: None,
            columns: self.fetched.fill(filling),
        };
        let read = self.same_read(filling, reads, &returned).unwrap_or_else(|| {
            reads.push(returned);
            reads.len() - 1
        });
        let columns = self.columns.borrowed();
        Ok(match filling.is_v2 {
            true => Returning::Conditional { read, columns },
            false => Returning::Applied { read: Some(read), columns },
        })
    }

    /// The conditions' read, if it finds what `returned` would. A large value then counts once against the limit on reads.
    fn same_read(&self, filling: &Filling<'_>, reads: &[Read<'_>], returned: &Read<'_>) -> Option<usize> {
        let [(tested, Expectation::Values, _)] = self.tested[..] else { return None };
        let index = filling.first_reads[tested];
        let is_same = returned.mode == ReadMode::Tested
            && !self.fetches_statics
            && reads[index].slices == returned.slices
            && reads[index].columns.iter().eq(returned.columns.iter());
        is_same.then_some(index)
    }
}

impl ConditionUse {
    pub(super) fn fill<'v>(&'v self, filling: &Filling<'v>) -> Result<(ColumnRef<'v>, Test<'v>), Error> {
        let test = match &self.test {
            TestUse::Null => Test::Null,
            TestUse::NotNull => Test::NotNull,
            TestUse::AnyValue => Test::AnyValue,
            TestUse::Contains(source) => Test::Contains(self.required(source, filling)?),
            TestUse::ContainsKey(source) => Test::ContainsKey(self.required(source, filling)?),
            TestUse::In(sources) => {
                let mut values = Vec::with_capacity(sources.len());
                for source in sources {
                    match source.value(filling.values, self.at)? {
                        Filled::Bytes(bytes) => values.push(Some(bytes)),
                        Filled::Null => values.push(None),
                        Filled::NotSet => {}
                    }
                }
                Test::In(values)
            }
            TestUse::InList(source) => Test::In(source.nullable_elements(filling.values, self.at)?),
            TestUse::Compare(comparison, source)
            | TestUse::CompareOrNull(comparison, source)
            | TestUse::CompareCollection(comparison, source) => self.comparison(*comparison, source, filling)?,
        };
        Ok((self.column.fill(filling)?, test))
    }

    fn comparison<'v>(
        &self,
        comparison: Comparison,
        source: &'v Source,
        filling: &Filling<'v>,
    ) -> Result<Test<'v>, Error> {
        let value = self.nullable(source, filling)?;
        let means_null = match &value {
            Some(bytes) => matches!(self.test, TestUse::CompareCollection(..)) && **bytes == [0; 4],
            None => !matches!(self.test, TestUse::Compare(..)),
        };
        match (value, comparison) {
            (_, Comparison::Eq) if means_null => Ok(Test::Null),
            (_, Comparison::Ne) if means_null => Ok(Test::NotNull),
            (Some(_), _) if means_null => {
                Err(Error::invalid(self.at, "an empty collection can only be compared with '=' or '!='"))
            }
            (Some(bytes), _) => Ok(Test::Compare(comparison, bytes)),
            (None, _) => Err(compared_with_null(self.at)),
        }
    }

    fn nullable<'v>(&self, source: &'v Source, filling: &Filling<'v>) -> Result<Option<Cow<'v, [u8]>>, Error> {
        match source.column_value(filling, self.at)? {
            Filled::Bytes(bytes) => Ok(Some(bytes)),
            Filled::Null => Ok(None),
            Filled::NotSet => Err(Error::invalid(self.at, "a value in a condition must not be unset")),
        }
    }

    fn required<'v>(&self, source: &'v Source, filling: &Filling<'v>) -> Result<Cow<'v, [u8]>, Error> {
        self.nullable(source, filling)?
            .ok_or_else(|| Error::invalid(self.at, "this condition requires a value, got null"))
    }
}

pub(crate) fn compared_with_null(at: At) -> Error {
    let message = "invalid comparison with null; use IS NULL or IS NOT NULL in a transaction, '=' or '!=' elsewhere";
    Error::invalid(at, message)
}
