//! Sources of values (constants and bind markers) and their evaluation.

use super::Filling;
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::{Type, components, composite, elements};
use smallvec::SmallVec;
use std::borrow::Cow;

/// A bound value of the native protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Value<'a> {
    /// Null.
    Null,
    /// Unset: the column is left unchanged.
    NotSet,
    /// The serialized value.
    Bytes(&'a [u8]),
}

/// Where a value comes from.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Source {
    Null,
    Bytes(Vec<u8>),
    Marker {
        index: usize,
        ty: Type,
    },
    /// A collection, tuple or user type with markers in it.
    Composite {
        ty: Type,
        parts: Vec<Self>,
    },
    /// An expression on references in a key. The binder moves it into a [`super::DerivedUse`].
    Derived(Box<crate::expr::Expr>),
}

/// The restriction of one primary key column, or of a tuple of clustering columns. The name is kept for error messages.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct KeyPart {
    /// The allowed values.
    pub(crate) choices: Choices,
    pub(crate) ty: Type,
    pub(crate) descending: bool,
    /// For a tuple of columns, the type of each and whether it descends. Otherwise empty.
    pub(crate) tuple: Vec<(Type, bool)>,
    pub(crate) name: String,
    pub(crate) at: At,
}

/// The values that a column of the key may have.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Choices {
    /// Given by `=`.
    One(Source),
    /// Listed by `IN (…)`.
    Each(Vec<Source>),
    /// Bound as one list by `IN ?`.
    List(Source),
}

/// The values of a key column after binding.
pub(super) type Known<'v> = SmallVec<Cow<'v, [u8]>, 1>;

/// A value after binding.
pub(super) enum Filled<'v> {
    Null,
    NotSet,
    Bytes(Cow<'v, [u8]>),
}

/// The maximum size of a partition key or clustering value, in bytes.
pub(crate) const KEY_MAX: usize = 65_535;

impl Source {
    /// The serialized value; `None` is null. Fails if it is unset or invalid for its type.
    pub(crate) fn bytes(&self, values: &[Value<'_>], at: At) -> Result<Option<Vec<u8>>, Error> {
        match self.value(values, at)? {
            Filled::Bytes(bytes) => Ok(Some(bytes.into_owned())),
            Filled::Null => Ok(None),
            Filled::NotSet => Err(Error::invalid(at, "this value may not be unset")),
        }
    }

    /// The elements of the list bound to `IF column IN ?`. Unlike the elements of a stored list, they may be null.
    pub(super) fn nullable_elements<'v>(
        &self,
        values: &[Value<'v>],
        at: At,
    ) -> Result<Vec<Option<Cow<'v, [u8]>>>, Error> {
        let malformed = || Error::invalid(at, "the list bound to IN is malformed");
        let Self::Marker { index, ty: Type::List(ty) } = self else { return Err(malformed()) };
        let Some(Value::Bytes(list)) = values.get(*index) else {
            return Err(Error::invalid(at, "IN requires a list, got null or an unset value"));
        };
        let (mut from, mut items) = (Reader(list), Vec::new());
        for _ in 0..from.u32().ok_or_else(malformed)? {
            let length = usize::try_from(from.u32().ok_or_else(malformed)? as i32).ok();
            let item = length.map(|length| from.take(length).ok_or_else(malformed)).transpose()?;
            // The Python driver sends a null element as zero bytes.
            let item = item.filter(|item| !item.is_empty() || ty.check(item).is_ok());
            let item = item.map(|item| ty.canonical(item)).transpose();
            items.push(item.map_err(|why| Error::invalid(at, format!("bound value {}: {why}", index + 1)))?);
        }
        from.end(items).ok_or_else(malformed)
    }

    /// Like [`Self::value`] for a whole column, which may get an [empty value](Type::may_be_empty).
    pub(super) fn column_value<'v>(&'v self, filling: &Filling<'v>, at: At) -> Result<Filled<'v>, Error> {
        if let Self::Marker { index, ty } = self
            && filling.values.get(*index) == Some(&Value::Bytes(&[]))
            && filling.takes_empty
            && ty.may_be_empty()
        {
            return Ok(Filled::Bytes(Cow::Borrowed(&[])));
        }
        self.stored_value(filling, at)
    }

    /// Like [`Self::value`] outside the primary key, where elements and fields may be empty values too.
    pub(super) fn stored_value<'v>(&'v self, filling: &Filling<'v>, at: At) -> Result<Filled<'v>, Error> {
        self.checked_value(filling.values, at, filling.takes_empty)
    }

    pub(super) fn value<'v>(&'v self, values: &[Value<'v>], at: At) -> Result<Filled<'v>, Error> {
        self.checked_value(values, at, false)
    }

    fn checked_value<'v>(&'v self, values: &[Value<'v>], at: At, takes_empty: bool) -> Result<Filled<'v>, Error> {
        match self {
            Self::Null => Ok(Filled::Null),
            Self::Derived(_) => Err(Error::invalid(at, "a reference is not allowed here")),
            Self::Bytes(bytes) => Ok(Filled::Bytes(Cow::Borrowed(bytes))),
            Self::Marker { index, ty } => match values.get(*index).copied().unwrap_or(Value::NotSet) {
                Value::Null => Ok(Filled::Null),
                Value::NotSet => Ok(Filled::NotSet),
                Value::Bytes(bytes) => {
                    let place = *index + 1;
                    let value = if takes_empty { ty.canonical_or_empty(bytes) } else { ty.canonical(bytes) };
                    value.map(Filled::Bytes).map_err(|why| Error::invalid(at, format!("bound value {place}: {why}")))
                }
            },
            Self::Composite { ty, parts } => {
                let mut filled = Vec::with_capacity(parts.len());
                for part in parts {
                    filled.push(match part.checked_value(values, at, takes_empty)? {
                        Filled::Bytes(bytes) => Some(bytes),
                        Filled::Null => None,
                        Filled::NotSet => {
                            return Err(Error::invalid(at, "an element or field of a value must not be unset"));
                        }
                    });
                }
                let value = composite(ty, filled).map_err(|why| Error::invalid(at, why))?;
                Ok(Filled::Bytes(Cow::Owned(value)))
            }
        }
    }
}

impl KeyPart {
    /// The number of columns.
    pub(crate) fn width(&self) -> usize {
        self.tuple.len().max(1)
    }

    /// Splits one of the allowed values into the type, direction and value of each column.
    pub(super) fn columns<'v>(&self, value: &'v [u8]) -> SmallVec<(&Type, bool, &'v [u8]), 1> {
        if self.tuple.is_empty() {
            return [(&self.ty, self.descending, value)].into();
        }
        let values = components(value, self.tuple.len()).unwrap_or_default().into_iter().flatten();
        self.tuple.iter().zip(values).map(|((ty, descending), value)| (ty, *descending, value)).collect()
    }

    /// The column's value, if it is a single constant.
    pub(crate) fn constant(&self) -> Option<&[u8]> {
        match &self.choices {
            Choices::One(Source::Bytes(bytes)) => Some(bytes),
            Choices::Each(sources) => match &sources[..] {
                [Source::Bytes(bytes)] => Some(bytes),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether the column has exactly one value, by `=` or by an IN list of one.
    pub(crate) fn is_one(&self) -> bool {
        match &self.choices {
            Choices::One(_) => true,
            Choices::Each(sources) => sources.len() == 1,
            Choices::List(_) => false,
        }
    }

    /// The marker's index, if the column's value is a single marker.
    pub(crate) fn only_marker(&self) -> Option<usize> {
        match &self.choices {
            Choices::One(Source::Marker { index, .. }) => Some(*index),
            Choices::Each(sources) => match &sources[..] {
                [Source::Marker { index, .. }] => Some(*index),
                _ => None,
            },
            _ => None,
        }
    }

    /// The column's values in the order given.
    pub(super) fn values<'v>(&'v self, values: &[Value<'v>]) -> Result<Known<'v>, Error> {
        match &self.choices {
            Choices::One(source) => Ok([self.value(source, values)?].into()),
            Choices::Each(sources) => sources.iter().map(|source| self.value(source, values)).collect(),
            Choices::List(source) => {
                let list = match source.value(values, self.at)? {
                    Filled::Bytes(list) => list,
                    Filled::Null => return Err(self.invalid("IN requires a list, got null")),
                    Filled::NotSet => return Err(self.invalid("IN requires a list, got an unset value")),
                };
                let items = elements(&list).ok_or_else(|| self.invalid("the list bound to IN is malformed"))?;
                items.into_iter().map(|item| self.checked(Cow::Owned(item.to_vec()))).collect()
            }
        }
    }

    fn value<'v>(&'v self, source: &'v Source, values: &[Value<'v>]) -> Result<Cow<'v, [u8]>, Error> {
        match source.value(values, self.at)? {
            Filled::Bytes(bytes) => self.checked(bytes),
            Filled::Null => Err(Error::invalid(self.at, format!("key column {} may not be null", self.name))),
            Filled::NotSet => Err(Error::invalid(self.at, format!("key column {} may not be unset", self.name))),
        }
    }

    fn checked<'v>(&self, value: Cow<'v, [u8]>) -> Result<Cow<'v, [u8]>, Error> {
        let columns = self.columns(&value).into_iter().map(|(.., value)| value.len());
        let (count, longest) = columns.fold((0, 0), |(count, longest), length| (count + 1, length.max(longest)));
        if count < self.width() {
            return Err(self.invalid("the tuple needs a value for each column, and none may be null"));
        }
        if longest <= KEY_MAX {
            return Ok(value);
        }
        let message = format!("the value of key column {} has more than {KEY_MAX} bytes", self.name);
        Err(Error::invalid(self.at, message))
    }

    fn invalid(&self, why: &str) -> Error {
        Error::invalid(self.at, format!("key column {}: {why}", self.name))
    }
}
