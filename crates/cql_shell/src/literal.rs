//! Formats values as CQL literals, for the shell's output and for COPY. The text of a scalar is that of a node, unless a
//! [`Spelling`] has another.

use std::net::IpAddr;
use std::sync::Arc;

use client::ColumnType;
use cql_value::{Type, UserType, quote_name, quote_text};

use crate::escape::escape;

/// Far above the 8 KiB that a node stores, because it may compute longer numbers. Conversion takes superlinear time.
const NUMBER_BYTES_MAX: usize = 1 << 20;

/// An element, key, value or field of a composite value. `None` is null.
pub(crate) type Part<'a> = (&'a Type, Option<&'a [u8]>);

/// What differs between the readers of the text.
pub(crate) trait Spelling {
    /// The text of a value that is not [nested](is_nested), without quotes.
    fn scalar(&self, ty: &Type, value: &[u8]) -> Result<String, String>;

    /// A field of a user type, given its literal unless it is null. Returns `None` to leave the field out.
    fn field(&self, name: &str, literal: Option<String>) -> Option<String>;
}

/// The type of a result column; `None` for an unknown custom type.
pub(crate) fn value_type(kind: &ColumnType) -> Option<Type> {
    Some(match kind {
        ColumnType::List(of) => Type::List(Box::new(value_type(of)?)),
        ColumnType::Set(of) => Type::Set(Box::new(value_type(of)?)),
        ColumnType::Map(key, value) => Type::Map(Box::new((value_type(key)?, value_type(value)?))),
        ColumnType::Tuple(of) => Type::Tuple(of.iter().map(value_type).collect::<Option<_>>()?),
        ColumnType::Udt(keyspace, name, fields) => {
            let fields = fields.iter().map(|(name, kind)| Some((name.clone(), value_type(kind)?)));
            let fields = fields.collect::<Option<_>>()?;
            Type::User(Arc::new(UserType { keyspace: keyspace.clone(), name: name.clone(), fields }))
        }
        ColumnType::Custom(class) => Type::from_class_name(class)?,
        scalar => Type::named(&scalar.to_string())?,
    })
}

pub(crate) fn is_nested(ty: &Type) -> bool {
    matches!(ty, Type::List(_) | Type::Set(_) | Type::Map(_) | Type::Tuple(_) | Type::User(_) | Type::Vector(..))
}

/// The parts of a nested value, with a map's keys and values in turn; `None` if it is malformed.
pub(crate) fn parts<'a>(ty: &'a Type, value: &'a [u8]) -> Option<Vec<Part<'a>>> {
    let types = ty.components();
    let values = match ty {
        Type::Tuple(_) | Type::User(_) => cql_value::components(value, types.len())?,
        Type::Vector(of, dimension) => cql_value::vector_items(of, *dimension, value)?.into_iter().map(Some).collect(),
        // The list that `ttl()` returns may hold nulls.
        _ => {
            let (count, items) = value.split_first_chunk()?;
            let count = (u32::from_be_bytes(*count) as usize).checked_mul(types.len());
            cql_value::components(items, count.filter(|count| *count <= items.len() / 4)?)?
        }
    };
    Some(types.into_iter().map(Type::unfrozen).cycle().zip(values).collect())
}

/// A literal without its outer quotes.
pub(crate) fn text(ty: &Type, value: &[u8], spelling: &impl Spelling) -> Result<String, String> {
    if !is_nested(ty) {
        return spelling.scalar(ty, value);
    }
    let parts =
        parts(ty, value).ok_or_else(|| format!("the node sent no valid {}; was the type altered?", ty.cql_name()))?;
    let literals = parts.iter().map(|(ty, part)| literal(ty, *part, spelling)).collect::<Result<Vec<_>, _>>()?;
    let in_braces = |items: Vec<String>| format!("{{{}}}", items.join(", "));
    Ok(match ty {
        Type::Tuple(_) => format!("({})", literals.join(", ")),
        Type::Set(_) => in_braces(literals),
        Type::Map(_) => in_braces(literals.chunks(2).map(|entry| entry.join(": ")).collect()),
        Type::User(user) => {
            let present = literals.into_iter().zip(parts).map(|(literal, (_, part))| part.map(|_| literal));
            let fields = user.fields.iter().zip(present);
            in_braces(fields.filter_map(|((name, _), literal)| spelling.field(name, literal)).collect())
        }
        _ => format!("[{}]", literals.join(", ")),
    })
}

pub(crate) fn literal(ty: &Type, value: Option<&[u8]>, spelling: &impl Spelling) -> Result<String, String> {
    let Some(value) = value else { return Ok("null".to_owned()) };
    let text = text(ty, value, spelling)?;
    let is_string = matches!(ty, Type::Text | Type::Ascii | Type::Inet | Type::Date | Type::Time | Type::Timestamp);
    Ok(if is_string || text.is_empty() { quote_text(&text) } else { text })
}

/// The spelling of the shell's output. It fails for a malformed value.
pub(crate) struct Shown;

impl Spelling for Shown {
    fn scalar(&self, ty: &Type, value: &[u8]) -> Result<String, String> {
        if value.is_empty() && ty.may_be_empty() {
            return Ok(String::new());
        }
        let is_long_number =
            matches!(ty, Type::VarInt | Type::Decimal) && (5..=NUMBER_BYTES_MAX).contains(&value.len());
        if !is_long_number {
            ty.check(value)?;
        }
        let finite = |digits: String| digits.replace("inf", "Infinity");
        let text = match ty {
            Type::Double => value.try_into().ok().map(|bytes| finite(format!("{:?}", f64::from_be_bytes(bytes)))),
            Type::Float => value.try_into().ok().map(|bytes| finite(format!("{:?}", f32::from_be_bytes(bytes)))),
            Type::Inet => <[u8; 16]>::try_from(value).ok().map(|bytes| IpAddr::from(bytes).to_string()),
            Type::Timestamp => Some(ty.text_of(value).trim_start_matches('+').replace('T', " ").replace('Z', "+0000")),
            Type::Duration if value == [0; 3] => Some("0s".to_owned()),
            _ => None,
        };
        Ok(text.unwrap_or_else(|| ty.text_of(value)))
    }

    fn field(&self, name: &str, literal: Option<String>) -> Option<String> {
        Some(format!("{}: {}", quote_name(name), literal.as_deref().unwrap_or("null")))
    }
}

/// A cell of a table or of CSV; `None` for null. Text is not escaped. A malformed value is shown in hexadecimal.
pub(crate) fn cell(ty: &Type, value: Option<&[u8]>) -> Option<String> {
    let value = value?;
    let invalid = |_| format!("<invalid {}: {}>", escape(&ty.cql_name()), Type::Blob.text_of(value));
    Some(text(ty, value, &Shown).unwrap_or_else(invalid))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;

    fn put(out: &mut Vec<u8>, part: &[u8]) {
        out.extend((part.len() as i32).to_be_bytes());
        out.extend(part);
    }

    pub(crate) fn counted(count: i32, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = count.to_be_bytes().to_vec();
        parts.iter().for_each(|part| put(&mut out, part));
        out
    }

    fn shown(ty: &Type, value: &[u8]) -> String {
        cell(ty, Some(value)).unwrap()
    }

    fn user_type(fields: Vec<(String, Type)>) -> Type {
        Type::User(Arc::new(UserType { keyspace: "k".to_owned(), name: "t".to_owned(), fields }))
    }

    #[test]
    fn every_scalar_type_is_shown() {
        let uuid: [u8; 16] = std::array::from_fn(|at| at as u8 * 0x11);
        let cases: [(Type, &[u8], &str); 21] = [
            (Type::Text, "é".as_bytes(), "é"),
            (Type::BigInt, &[255; 8], "-1"),
            (Type::Int, &[], ""),
            (Type::TinyInt, &[255], "-1"),
            (Type::VarInt, &[0x80, 0], "-32768"),
            (Type::Decimal, &[0, 0, 0, 5, 0xff], "-0.00001"),
            (Type::Decimal, &[0x7f, 0xff, 0xff, 0xff, 2], "2E-2147483647"),
            (Type::Double, &1e300f64.to_be_bytes(), "1e300"),
            (Type::Double, &f64::NEG_INFINITY.to_be_bytes(), "-Infinity"),
            (Type::Float, &0.1f32.to_be_bytes(), "0.1"),
            (Type::Float, &f32::NAN.to_be_bytes(), "NaN"),
            (Type::Boolean, &[1], "true"),
            (Type::Timestamp, &[255; 8], "1969-12-31 23:59:59.999+0000"),
            (Type::Date, &[0; 4], "-5877641-06-23"),
            (Type::Time, &[0; 8], "00:00:00.000000000"),
            (Type::Inet, &[127, 0, 0, 1], "127.0.0.1"),
            (Type::Inet, &[0; 16], "::"),
            (Type::Uuid, &uuid, "00112233-4455-6677-8899-aabbccddeeff"),
            (Type::Duration, &[2, 4, 6], "1mo2d3ns"),
            (Type::Duration, &[0; 3], "0s"),
            (Type::Blob, &[0xab, 1], "0xab01"),
        ];
        for (ty, value, expected) in cases {
            assert_eq!(shown(&ty, value), expected, "{ty:?}");
        }
    }

    #[test]
    fn a_computed_number_may_be_longer_than_a_stored_one() {
        assert_eq!(shown(&Type::VarInt, &[1; 9000]).len(), 21_672);
        assert!(shown(&Type::VarInt, &vec![1; NUMBER_BYTES_MAX + 1]).starts_with("<invalid varint"));
    }

    #[test]
    fn text_is_quoted_only_inside_collections() {
        assert_eq!(shown(&Type::Text, b"it's"), "it's");
        let list = Type::List(Box::new(Type::Ascii));
        assert_eq!(shown(&list, &counted(2, &[b"a", b"b'"])), "['a', 'b''']");
        assert_eq!(cell(&list, None), None);
    }

    #[test]
    fn collections_print_as_literals() {
        let set = Type::Set(Box::new(Type::TinyInt));
        assert_eq!(shown(&set, &counted(2, &[&[1], &[2]])), "{1, 2}");
        let map = Type::Map(Box::new((Type::Text, set)));
        assert_eq!(shown(&map, &counted(1, &[b"k", &counted(1, &[&[3]])])), "{'k': {3}}");
        assert_eq!(shown(&map, &counted(0, &[])), "{}");
        assert_eq!(shown(&Type::List(Box::new(Type::Int)), &[0, 0, 0, 1, 255, 255, 255, 255]), "[null]");
        assert_eq!(shown(&Type::Vector(Box::new(Type::Float), 2), &[1.5f32.to_be_bytes(); 2].concat()), "[1.5, 1.5]");
    }

    #[test]
    fn tuples_and_user_types_show_nulls() {
        let mut raw = Vec::new();
        put(&mut raw, &[7]);
        assert_eq!(shown(&Type::Tuple(vec![Type::TinyInt, Type::Inet]), &raw), "(7, null)");
        let fields = vec![("a".to_owned(), Type::TinyInt), ("order".to_owned(), Type::Text)];
        assert_eq!(shown(&user_type(fields), &raw), "{a: 7, \"order\": null}");
    }

    #[test]
    fn malformed_values_are_shown_in_hexadecimal() {
        assert_eq!(shown(&Type::Int, &[1]), "<invalid int: 0x01>");
        assert_eq!(shown(&Type::Text, &[0xff]), "<invalid text: 0xff>");
        assert_eq!(shown(&Type::List(Box::new(Type::Int)), &[0, 0, 0, 9]), "<invalid list<int>: 0x00000009>");
    }

    /// Generates column types, including nested ones.
    pub(crate) fn types() -> impl Strategy<Value = Type> {
        let names = "ascii bigint blob boolean counter decimal double float int timestamp uuid text varint timeuuid \
                     inet date time smallint tinyint duration";
        let leaf = prop::sample::select(Vec::from_iter(names.split(' ').map(|name| Type::named(name).unwrap())));
        leaf.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                inner.clone().prop_map(|of| Type::List(Box::new(of))),
                inner.clone().prop_map(|of| Type::Set(Box::new(of))),
                inner.clone().prop_map(|of| Type::Vector(Box::new(of), 2)),
                (inner.clone(), inner.clone()).prop_map(|entry| Type::Map(Box::new(entry))),
                proptest::collection::vec(inner.clone(), 0..3).prop_map(Type::Tuple),
                proptest::collection::vec(("[a-c]", inner), 0..3).prop_map(user_type),
            ]
        })
    }

    proptest! {
        #[test]
        fn any_bytes_give_a_cell(ty in types(), raw: Vec<u8>) {
            prop_assert!(cell(&ty, Some(&raw)).is_some());
        }
    }
}
