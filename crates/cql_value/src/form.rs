//! Validation of serialized values, and their canonical form.

use super::collection::{self, entries};
use super::{Duration, Type, calendar, vector};
use std::borrow::Cow;

impl Type {
    /// Checks that `bytes` is a valid value of this type.
    pub fn check(&self, bytes: &[u8]) -> Result<(), String> {
        self.canonical(bytes).map(|_| ())
    }

    /// Whether Cassandra accepts zero bytes for this type, although they are no value of it. Such an empty value sorts
    /// first. The primary key cannot hold one, because keys have no encoding for it.
    pub fn may_be_empty(&self) -> bool {
        let is_number =
            matches!(self, Self::Int | Self::BigInt | Self::VarInt | Self::Decimal | Self::Float | Self::Double);
        let is_uuid = matches!(self, Self::Uuid | Self::TimeUuid | Self::SignedTimeUuid);
        is_number || is_uuid || matches!(self, Self::Boolean | Self::Timestamp | Self::Inet)
    }

    /// The canonical form of `bytes`: sets and maps sorted, tuples padded with nulls, varints without padding.
    ///
    /// *Errors*: `bytes` is not a valid value of this type.
    pub fn canonical<'v>(&self, bytes: &'v [u8]) -> Result<Cow<'v, [u8]>, String> {
        self.canonical_form(bytes, false)
    }

    /// Like [`Self::canonical`], but the value, its elements and its fields may be [empty](Self::may_be_empty). The
    /// elements of a vector may not, and neither may the parts of a set element or map key.
    pub fn canonical_or_empty<'v>(&self, bytes: &'v [u8]) -> Result<Cow<'v, [u8]>, String> {
        self.canonical_form(bytes, true)
    }

    /// Whether `value` has an [empty value](Self::may_be_empty) as an element or field, at any depth.
    pub(super) fn has_empty_part(&self, value: &[u8]) -> bool {
        let is_or_has = |ty: &Self, part: &[u8]| part.is_empty() && ty.may_be_empty() || ty.has_empty_part(part);
        let items = |width| entries(value, width).unwrap_or_default();
        match self.unfrozen() {
            Self::List(of) | Self::Set(of) => items(1).iter().any(|item| is_or_has(of, item)),
            Self::Map(of) => items(2).chunks(2).any(|pair| is_or_has(&of.0, pair[0]) || is_or_has(&of.1, pair[1])),
            Self::Tuple(_) | Self::User(_) => {
                let types = collection::parts(self);
                let fields = collection::components(value, types.len()).unwrap_or_default();
                types.iter().zip(fields).any(|(ty, field)| field.is_some_and(|field| is_or_has(ty, field)))
            }
            _ => false,
        }
    }

    /// The canonical form of a set element or map key. Its path can stand for an empty value, but not for one with an
    /// empty part.
    fn canonical_key<'v>(&self, bytes: &'v [u8], takes_empty: bool) -> Result<Cow<'v, [u8]>, String> {
        self.canonical_form(bytes, takes_empty && bytes.is_empty())
    }

    fn canonical_form<'v>(&self, bytes: &'v [u8], takes_empty: bool) -> Result<Cow<'v, [u8]>, String> {
        match self.unfrozen() {
            _ if takes_empty && bytes.is_empty() && self.may_be_empty() => Ok(Cow::Borrowed(bytes)),
            Self::List(of) => {
                let items = entries(bytes, 1).ok_or_else(|| self.malformed())?;
                let items =
                    items.iter().map(|item| of.canonical_form(item, takes_empty)).collect::<Result<Vec<_>, _>>()?;
                Ok(borrow_if_equal(bytes, collection::build(&items, 1)))
            }
            Self::Set(of) => {
                let items = entries(bytes, 1).ok_or_else(|| self.malformed())?;
                let items =
                    items.iter().map(|item| of.canonical_key(item, takes_empty)).collect::<Result<Vec<_>, _>>()?;
                Ok(borrow_if_equal(bytes, collection::sorted_set(of, items)))
            }
            Self::Map(of) => {
                let items = entries(bytes, 2).ok_or_else(|| self.malformed())?;
                let mut pairs = Vec::with_capacity(items.len() / 2);
                for pair in items.as_chunks::<2>().0 {
                    pairs.push((of.0.canonical_key(pair[0], takes_empty)?, of.1.canonical_form(pair[1], takes_empty)?));
                }
                Ok(borrow_if_equal(bytes, collection::sorted_map(&of.0, pairs)))
            }
            Self::Vector(of, dimension) => {
                let items = vector::items(of, *dimension, bytes).ok_or_else(|| self.malformed())?;
                let items = items.iter().map(|item| of.canonical(item)).collect::<Result<Vec<_>, _>>()?;
                Ok(borrow_if_equal(bytes, vector::build(of, &items)))
            }
            Self::Duration => match Duration::decode(bytes) {
                Some(duration) => Ok(borrow_if_equal(bytes, duration.encode())),
                None => Err("a duration must consist of months, days and nanoseconds with the same sign".to_owned()),
            },
            Self::Tuple(of) => components(self, of.iter(), bytes, takes_empty),
            Self::User(of) => components(self, of.fields.iter().map(|(_, ty)| ty), bytes, takes_empty),
            Self::VarInt => Self::VarInt.check_scalar(bytes).map(|()| Cow::Borrowed(without_padding(bytes))),
            Self::Decimal => {
                Self::Decimal.check_scalar(bytes)?;
                let (scale, unscaled) = bytes.split_at(4);
                Ok(borrow_if_equal(bytes, [scale, without_padding(unscaled)].concat()))
            }
            scalar => scalar.check_scalar(bytes).map(|()| Cow::Borrowed(bytes)),
        }
    }

    /// Checks that `bytes` is a valid value of this scalar type.
    pub(super) fn check_scalar(&self, bytes: &[u8]) -> Result<(), String> {
        let width = match self {
            Self::BigInt | Self::Counter | Self::Double | Self::Timestamp | Self::Time => 8,
            Self::Int | Self::Float | Self::Date => 4,
            Self::SmallInt => 2,
            Self::Boolean | Self::TinyInt => 1,
            Self::Uuid | Self::TimeUuid | Self::SignedTimeUuid => 16,
            Self::Text if std::str::from_utf8(bytes).is_ok() => return Ok(()),
            Self::Text => return Err("text must be valid UTF-8".to_owned()),
            Self::Ascii if bytes.is_ascii() => return Ok(()),
            Self::Ascii => return Err("an ascii value must contain only 7-bit characters".to_owned()),
            Self::Inet if matches!(bytes.len(), 4 | 16) => return Ok(()),
            Self::Inet => return Err(format!("an inet value must have 4 or 16 bytes, got {}", bytes.len())),
            Self::VarInt | Self::Decimal if bytes.len() > NUMBER_MAX => {
                return Err(format!("a value of type {} has at most {NUMBER_MAX} bytes", self.cql_name()));
            }
            Self::VarInt if !bytes.is_empty() => return Ok(()),
            Self::Decimal if bytes.len() > 4 => return Ok(()),
            Self::VarInt | Self::Decimal => return Err(self.malformed()),
            _ => return Ok(()),
        };
        if bytes.len() != width {
            return Err(format!("a value of type {} must have {width} bytes, got {}", self.cql_name(), bytes.len()));
        }
        match self {
            Self::Time if !calendar::is_time_of_day(bytes) => {
                Err("a time must be between 00:00:00 and 23:59:59.999999999".to_owned())
            }
            Self::TimeUuid | Self::SignedTimeUuid if bytes[6] >> 4 != 1 => {
                Err("a timeuuid must be a version 1 UUID".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn malformed(&self) -> String {
        format!("malformed value of type {}: a length is wrong or a collection element is null", self.cql_name())
    }
}

/// Maximum size of a varint or decimal in bytes. It bounds the cost of arithmetic.
const NUMBER_MAX: usize = 8192;

/// Borrows `old` if `new` is equal to it.
fn borrow_if_equal(old: &[u8], new: Vec<u8>) -> Cow<'_, [u8]> {
    if *old == *new { Cow::Borrowed(old) } else { Cow::Owned(new) }
}

fn components<'v, 't>(
    ty: &Type,
    of: impl ExactSizeIterator<Item = &'t Type>,
    bytes: &'v [u8],
    takes_empty: bool,
) -> Result<Cow<'v, [u8]>, String> {
    let count = of.len();
    let found = collection::components(bytes, count).ok_or_else(|| ty.malformed())?;
    let mut checked = Vec::with_capacity(count);
    for (ty, value) in of.zip(found) {
        checked.push(match value {
            Some(value) => Some(ty.canonical_form(value, takes_empty)?),
            None => None,
        });
    }
    Ok(borrow_if_equal(bytes, collection::build_components(&checked)))
}

/// Removes redundant leading sign bytes from a two's complement number. The sortable encoding depends on its length.
fn without_padding(mut bytes: &[u8]) -> &[u8] {
    while let [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn widths_and_utf8_are_checked() {
        assert!(Type::BigInt.check(&[0; 8]).is_ok() && Type::BigInt.check(&[]).is_err());
        assert!(Type::Int.check(&[0; 8]).is_err() && Type::Text.check(&[0xff]).is_err());
        assert!(Type::TimeUuid.check(&[0; 16]).is_err() && Type::Time.check(&[0xff; 8]).is_err());
        assert!(Type::VarInt.check(&[]).is_err() && Type::Decimal.check(&[0; 4]).is_err());
        assert!(Type::Ascii.check(&[0x80]).is_err() && Type::Inet.check(&[0; 5]).is_err());
    }

    #[test]
    fn redundant_sign_bytes_are_removed() {
        assert_eq!(*Type::VarInt.canonical(&[0, 0, 0x80]).unwrap(), [0, 0x80]);
        assert_eq!(*Type::Decimal.canonical(&[0, 0, 0, 1, 0xff, 0xff, 0x80]).unwrap(), [0, 0, 0, 1, 0x80]);
    }

    #[test]
    fn sets_are_sorted_and_deduplicated() {
        let set = Type::Set(Box::new(Type::TinyInt));
        let bytes = [0, 0, 0, 3, 0, 0, 0, 1, 2, 0, 0, 0, 1, 0xff, 0, 0, 0, 1, 2];
        assert_eq!(*set.canonical(&bytes).unwrap(), [0, 0, 0, 2, 0, 0, 0, 1, 0xff, 0, 0, 0, 1, 2]);
        assert!(set.canonical(&bytes[..18]).is_err() && set.canonical(&[0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff]).is_err());
        assert!(set.canonical(&[0x7f, 0xff, 0xff, 0xff]).is_err());
    }

    #[test]
    fn a_short_tuple_is_filled_with_nulls() {
        let tuple = Type::Tuple(vec![Type::TinyInt, Type::TinyInt]);
        assert_eq!(*tuple.canonical(&[0, 0, 0, 1, 5]).unwrap(), [0, 0, 0, 1, 5, 0xff, 0xff, 0xff, 0xff]);
    }
}
