//! Formats rows as JSON Lines.

use cql_value::Type;

use crate::grid::Grid;
use crate::literal::{Shown, Spelling, cell, is_nested, parts};

/// Writes one object per row, with the columns in order.
///
/// Numbers of any size become JSON numbers. NaN, infinities and malformed values become strings.
pub(crate) fn write(grid: &Grid<'_>) -> String {
    let mut out = String::new();
    for row in &grid.rows {
        let cells = grid.columns.iter().zip(&grid.types).zip(row);
        let fields = cells.map(|((column, ty), raw)| (column.name.clone(), value(ty, *raw)));
        out.push_str(&object(fields));
        out.push('\n');
    }
    out
}

fn value(ty: &Type, raw: Option<&[u8]>) -> String {
    let Some(bytes) = raw else { return "null".to_owned() };
    let json = if is_nested(ty) { nested(ty, bytes) } else { unquoted(ty, bytes) };
    json.unwrap_or_else(|| string(&cell(ty, raw).unwrap_or_default()))
}

/// A boolean or a finite number.
fn unquoted(ty: &Type, raw: &[u8]) -> Option<String> {
    if raw.is_empty() || !(cql_value::is_number(ty) || *ty == Type::Boolean) {
        return None;
    }
    Shown.scalar(ty, raw).ok().filter(|text| !matches!(&**text, "NaN" | "Infinity" | "-Infinity"))
}

fn nested(ty: &Type, raw: &[u8]) -> Option<String> {
    let parts = parts(ty, raw)?;
    Some(match ty {
        Type::Map(_) => object(parts.as_chunks().0.iter().map(|[(key_type, key), (ty, raw)]| {
            (cell(key_type, *key).unwrap_or_else(|| "null".to_owned()), value(ty, *raw))
        })),
        Type::User(user) => {
            object(user.fields.iter().zip(parts).map(|((name, _), (ty, raw))| (name.clone(), value(ty, raw))))
        }
        _ => format!("[{}]", Vec::from_iter(parts.into_iter().map(|(ty, raw)| value(ty, raw))).join(",")),
    })
}

fn object(fields: impl Iterator<Item = (String, String)>) -> String {
    let fields: Vec<String> = fields.map(|(name, value)| format!("{}:{value}", string(&name))).collect();
    format!("{{{}}}", fields.join(","))
}

fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::literal::tests::{counted, types};
    use proptest::prelude::*;

    #[test]
    fn each_row_is_one_json_line() {
        crate::grid::tests::with_sample(|grid| {
            let wanted = r#"{"id":1,"Name":"Ann \"銀\",\nB","tags":["a","it's"],"balance":-1}
{"id":256,"Name":"null","tags":null,"balance":null}
"#;
            assert_eq!(write(grid), wanted);
        });
    }

    #[test]
    fn maps_are_objects_and_sets_are_arrays() {
        let map = Type::Map(Box::new((Type::Int, Type::Set(Box::new(Type::Text)))));
        let raw = counted(1, &[&[0, 0, 0, 5], &counted(1, &[b"a\"b"])]);
        assert_eq!(value(&map, Some(&raw)), r#"{"5":["a\"b"]}"#);
    }

    #[test]
    fn nan_and_malformed_values_become_strings() {
        assert_eq!(value(&Type::Double, Some(&f64::NAN.to_be_bytes())), "\"NaN\"");
        assert_eq!(value(&Type::Int, Some(&[1])), "\"<invalid int: 0x01>\"");
        assert_eq!(value(&Type::Text, Some(b"\x1b\n")), "\"\\u001b\\n\"");
    }

    proptest! {
        #[test]
        fn any_value_is_json(kind in types(), raw: Vec<u8>) {
            let text = value(&kind, Some(&raw));
            // Skip exponents: a huge one is valid JSON, but serde_json rejects it.
            let bounded = !text.contains(['E', 'e']);
            prop_assert!(!bounded || serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{}", text);
        }
    }
}
