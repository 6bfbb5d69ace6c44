//! CQL types and values: names, serialization, ordering, arithmetic and the sortable encoding of clustering keys.
//!
//! It also has what the other crates of the language share: errors, keywords and the fields of stored formats.
#![deny(missing_docs)]

mod analyzer;
pub mod arithmetic;
pub mod calendar;
mod class;
mod code;
mod collection;
mod declaration;
mod duration;
mod element;
pub mod encoding;
pub mod error;
mod float_total;
mod form;
pub mod keyword;
pub mod logarithm;
mod number;
mod order;
pub mod overflow;
mod quote;
mod scalar;
mod similarity;
mod text;
mod vector;
mod vint;
mod widening;
mod zone;

pub use analyzer::Analyzer;
pub use class::CLASS_PACKAGE;
pub use code::DEPTH_MAX;
pub use collection::{components, composite, element, elements, entries, field, nullable_list, parts};
pub use duration::Duration;
pub use element::ListPath;
pub use float_total::FloatTotal;
pub use number::{Average, add, average, integer, is_number, is_same_number, zero};
pub use quote::{quote_name, quote_text};
pub use scalar::{ScalarText, from_text};
pub use similarity::{Similarity, is_finite_vector};
pub use text::{put_json_object, put_string};
pub use vector::{DIMENSION_MAX, items as vector_items};

use crate::encoding::Reader;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Limit on the user type definitions that one statement copies, in bytes.
///
/// Every use of a user type embeds its definition, so nesting could otherwise grow a short statement exponentially.
pub const EXPANDED_MAX: usize = 2 << 20;

/// The type of a column.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Type {
    /// Signed, 8 bytes big-endian.
    BigInt,
    /// Signed, 4 bytes big-endian.
    Int,
    /// UTF-8.
    Text,
    /// One byte; any value but zero is true.
    Boolean,
    /// Seven-bit text.
    Ascii,
    /// Any bytes.
    Blob,
    /// A `bigint` that can only be incremented or deleted.
    Counter,
    /// Days, unsigned, 2^31 is 1970-01-01.
    Date,
    /// Scale (4 bytes) and unscaled two's complement.
    Decimal,
    /// IEEE 754, 8 bytes.
    Double,
    /// IEEE 754, 4 bytes.
    Float,
    /// An address of 4 or 16 bytes.
    Inet,
    /// Signed, 2 bytes.
    SmallInt,
    /// Nanoseconds since midnight, 8 bytes.
    Time,
    /// Milliseconds since 1970, signed, 8 bytes.
    Timestamp,
    /// A version 1 UUID. Values with the same timestamp sort by their last 8 bytes, unsigned.
    TimeUuid,
    /// Signed, 1 byte.
    TinyInt,
    /// 16 bytes.
    Uuid,
    /// Two's complement in as few bytes as possible.
    VarInt,
    /// Elements in the order given.
    List(Box<Self>),
    /// Sorted, distinct elements.
    Set(Box<Self>),
    /// Entries sorted by distinct keys.
    Map(Box<(Self, Self)>),
    /// A fixed number of nullable components.
    Tuple(Vec<Self>),
    /// Named, nullable fields. They are shared, because a statement may copy a type of megabytes for each of its values.
    User(std::sync::Arc<UserType>),
    /// A value that can only be replaced as a whole.
    Frozen(Box<Self>),
    /// A timeuuid whose last 8 bytes sort as signed bytes, as in Cassandra.
    ///
    /// The order is part of stored keys, so columns that were created as [`Self::TimeUuid`] keep that type.
    SignedTimeUuid,
    /// Months, days and nanoseconds.
    Duration,
    /// A fixed number of elements, none of them null.
    Vector(Box<Self>, u16),
}

/// A user-defined type.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserType {
    /// The keyspace that defines the type.
    pub keyspace: String,
    /// The name of the type.
    pub name: String,
    /// Names and types of the fields, in definition order.
    pub fields: Vec<(String, Type)>,
}

impl Type {
    /// The scalar type with this lower-case CQL name.
    pub fn named(name: &str) -> Option<Self> {
        SIMPLE.iter().find(|(_, known, _)| *known == name).map(|(ty, _, _)| ty.clone()).or(match name {
            "varchar" => Some(Self::Text),
            _ => None,
        })
    }

    /// How CQL and the schema tables write it.
    pub fn cql_name(&self) -> Cow<'static, str> {
        if let Some((_, name, _)) = SIMPLE.iter().find(|(ty, _, _)| ty == self) {
            return Cow::Borrowed(name);
        }
        Cow::Owned(match self {
            Self::List(of) => format!("list<{}>", of.cql_name()),
            Self::Set(of) => format!("set<{}>", of.cql_name()),
            Self::Map(of) => format!("map<{}, {}>", of.0.cql_name(), of.1.cql_name()),
            Self::Tuple(of) => {
                format!("tuple<{}>", of.iter().map(|ty| ty.cql_name()).collect::<Vec<_>>().join(", "))
            }
            Self::User(of) => of.name.clone(),
            Self::Vector(of, dimension) => format!("vector<{}, {dimension}>", of.cql_name()),
            Self::Frozen(of) => format!("frozen<{}>", of.cql_name()),
            _ => String::new(),
        })
    }

    /// The type's option id in the native protocol.
    pub fn option_id(&self) -> u16 {
        match self.unfrozen() {
            Self::List(_) => 0x20,
            Self::Map(_) => 0x21,
            Self::Set(_) => 0x22,
            Self::User(_) => 0x30,
            Self::Tuple(_) => 0x31,
            simple => SIMPLE.iter().find(|(ty, _, _)| ty == simple).map_or(0, |(_, _, id)| *id),
        }
    }

    /// The type without its outer `frozen<>`.
    pub fn unfrozen(&self) -> &Self {
        match self {
            Self::Frozen(of) => of.unfrozen(),
            ty => ty,
        }
    }

    /// The type that a new column or field gets. A user type keeps the fields it was created with.
    #[must_use]
    pub fn with_v2_order(self) -> Self {
        match self {
            Self::TimeUuid => Self::SignedTimeUuid,
            Self::List(of) => Self::List(Box::new(of.with_v2_order())),
            Self::Set(of) => Self::Set(Box::new(of.with_v2_order())),
            Self::Map(of) => Self::Map(Box::new((of.0.with_v2_order(), of.1.with_v2_order()))),
            Self::Tuple(of) => Self::Tuple(of.into_iter().map(Self::with_v2_order).collect()),
            Self::Frozen(of) => Self::Frozen(Box::new(of.with_v2_order())),
            Self::Vector(of, dimension) => Self::Vector(Box::new(of.with_v2_order()), dimension),
            other => other,
        }
    }

    /// Whether this is a non-frozen collection or user type, whose elements or fields can be updated individually.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::List(_) | Self::Set(_) | Self::Map(_) | Self::User(_))
    }

    /// Whether this is a non-frozen list, set or map. An empty value of such a type reads as null.
    pub fn is_multi_cell_collection(&self) -> bool {
        matches!(self, Self::List(_) | Self::Set(_) | Self::Map(_))
    }

    /// The levels of nesting; a scalar has one.
    pub fn depth(&self) -> usize {
        1 + self.components().into_iter().map(Self::depth).max().unwrap_or_default()
    }

    /// A lower bound of the type's size in an encoded schema, in bytes.
    pub fn size(&self) -> usize {
        let names = match self.unfrozen() {
            Self::User(user) => user.name.len() + user.fields.iter().map(|(name, _)| name.len()).sum::<usize>(),
            _ => 0,
        };
        4 + names + self.components().into_iter().map(Self::size).sum::<usize>()
    }

    /// Whether `wanted` holds for this type or for one inside it.
    pub fn has(&self, wanted: &impl Fn(&Self) -> bool) -> bool {
        wanted(self.unfrozen()) || self.components().into_iter().any(|inner| inner.has(wanted))
    }

    /// Whether the type is or contains `duration`, whose values have no order.
    pub fn has_duration(&self) -> bool {
        self.has(&|ty| *ty == Self::Duration)
    }

    /// Whether a value of type `from` may be assigned to a column of this type.
    pub fn accepts(&self, from: &Self) -> bool {
        match (self.unfrozen(), from.unfrozen()) {
            (Self::List(to), Self::List(from)) | (Self::Set(to), Self::Set(from)) => to.accepts(from),
            (Self::Map(to), Self::Map(from)) => to.0.accepts(&from.0) && to.1.accepts(&from.1),
            (Self::Tuple(to), Self::Tuple(from)) => {
                to.len() == from.len() && to.iter().zip(from).all(|(to, from)| to.accepts(from))
            }
            (Self::Uuid | Self::TimeUuid | Self::SignedTimeUuid, Self::TimeUuid | Self::SignedTimeUuid)
            | (Self::Text, Self::Ascii)
            | (Self::BigInt, Self::Counter)
            | (Self::Counter, Self::BigInt) => true,
            (Self::Vector(to, wanted), Self::Vector(from, found)) => wanted == found && to.accepts(from),
            (to, from) => to == from,
        }
    }
}

/// Types without parameters, their names and option ids.
const SIMPLE: [(Type, &str, u16); 21] = [
    (Type::BigInt, "bigint", 0x2),
    (Type::Int, "int", 0x9),
    (Type::Text, "text", 0xd),
    (Type::Boolean, "boolean", 0x4),
    (Type::Ascii, "ascii", 0x1),
    (Type::Blob, "blob", 0x3),
    (Type::Counter, "counter", 0x5),
    (Type::Date, "date", 0x11),
    (Type::Decimal, "decimal", 0x6),
    (Type::Double, "double", 0x7),
    (Type::Duration, "duration", 0x15),
    (Type::Float, "float", 0x8),
    (Type::Inet, "inet", 0x10),
    (Type::SmallInt, "smallint", 0x13),
    (Type::Time, "time", 0x12),
    (Type::Timestamp, "timestamp", 0xb),
    (Type::TimeUuid, "timeuuid", 0xf),
    (Type::SignedTimeUuid, "timeuuid", 0xf),
    (Type::TinyInt, "tinyint", 0x14),
    (Type::Uuid, "uuid", 0xc),
    (Type::VarInt, "varint", 0xe),
];

/// Component `position` of a serialized partition key that has `count` columns.
///
/// A single-column key is just the value. In a composite key each component is a 2-byte length, the value and a zero
/// byte, which is also the input of the token hash.
pub fn partition_component(partition: &[u8], position: usize, count: usize) -> Option<Cow<'_, [u8]>> {
    if count == 1 {
        return Some(Cow::Borrowed(partition));
    }
    let mut reader = Reader(partition);
    for _ in 0..position {
        let length = reader.u16()?;
        reader.take(usize::from(length) + 1)?;
    }
    let length = reader.u16()?;
    reader.take(usize::from(length)).map(Cow::Borrowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_of_a_composite_key_are_found() {
        let key = [0, 4, 0, 0, 0, 1, 0, 0, 1, b'x', 0];
        assert_eq!(partition_component(&key, 0, 2).as_deref(), Some(&[0, 0, 0, 1][..]));
        assert_eq!(partition_component(&key, 1, 2).as_deref(), Some(&b"x"[..]));
        assert_eq!(partition_component(&key, 2, 3), None);
    }
}
