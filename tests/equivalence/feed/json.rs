//! Decodes the events of the feed. Values stay unparsed until their type is known, so that numbers keep all digits.

use cql_value::{ScalarText, Type, composite, from_text};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

pub(super) type Members = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Event {
    pub(super) time: Option<i64>,
    pub(super) snapshot: bool,
    pub(super) changes: Vec<Change>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Change {
    pub(super) op: String,
    pub(super) key: Members,
    pub(super) values: Members,
    pub(super) edits: BTreeMap<String, Edits>,
    pub(super) positions: BTreeMap<String, Vec<String>>,
    /// By column, a number or an array with an item for each element. So is `expires`.
    pub(super) writetime: BTreeMap<String, serde_json::Value>,
    pub(super) expires: BTreeMap<String, serde_json::Value>,
    pub(super) row_writetime: Option<i64>,
    pub(super) row_expires: Option<i64>,
    pub(super) up_to_writetime: Option<i64>,
    pub(super) from: Option<Bound>,
    pub(super) to: Option<Bound>,
    pub(super) before: Option<Members>,
    pub(super) after: Option<Members>,
}

#[derive(Deserialize)]
pub(super) struct Edits {
    pub(super) put: Vec<Box<RawValue>>,
    pub(super) remove: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
pub(super) struct Bound {
    pub(super) key: Members,
    pub(super) inclusive: bool,
}

pub(super) fn parse<'j, T: Deserialize<'j>>(json: &'j str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| format!("{json}: {error}"))
}

/// Serializes a value that must not be null.
pub(super) fn bytes(ty: &Type, json: &str) -> Result<Vec<u8>, String> {
    nullable(ty, json)?.ok_or_else(|| format!("a {} is null", ty.cql_name()))
}

pub(super) fn nullable(ty: &Type, json: &str) -> Result<Option<Vec<u8>>, String> {
    if json == "null" {
        return Ok(None);
    }
    let mut parts = Vec::new();
    match ty.unfrozen() {
        Type::List(of) | Type::Set(of) | Type::Vector(of, _) => {
            for item in parse::<Vec<&RawValue>>(json)? {
                parts.push(nullable(of, item.get())?);
            }
        }
        Type::Tuple(types) => {
            for (of, item) in types.iter().zip(parse::<Vec<&RawValue>>(json)?) {
                parts.push(nullable(of, item.get())?);
            }
        }
        Type::Map(of) => {
            for (key, value) in parse::<Members>(json)? {
                // A key is a string, which holds the JSON of a composite.
                let is_composite = !of.0.components().is_empty();
                parts.push(Some(if is_composite { bytes(&of.0, &key)? } else { scalar(&of.0, &key)? }));
                parts.push(nullable(&of.1, value.get())?);
            }
        }
        Type::User(user) => {
            let members = parse::<Members>(json)?;
            for (name, of) in &user.fields {
                parts.push(nullable(of, members.get(name).map_or("null", |value| value.get()))?);
            }
        }
        _ if json.starts_with('"') => return scalar(ty, &parse::<String>(json)?).map(Some),
        _ => return scalar(ty, json).map(Some),
    }
    composite(ty, parts.into_iter().map(|part| part.map(Cow::Owned)).collect()).map(Some)
}

fn scalar(ty: &Type, text: &str) -> Result<Vec<u8>, String> {
    let literal = match ty {
        _ if text.is_empty() && ty.may_be_empty() => return Ok(Vec::new()),
        Type::Blob => return hex::decode(text.trim_start_matches("0x")).map_err(|error| error.to_string()),
        Type::Boolean => ScalarText::Boolean(text == "true"),
        Type::Uuid | Type::TimeUuid | Type::SignedTimeUuid => ScalarText::Uuid(text),
        Type::Duration => ScalarText::Duration(text),
        Type::Float | Type::Double | Type::Decimal => ScalarText::Float(text),
        Type::Text | Type::Ascii | Type::Inet | Type::Timestamp | Type::Date | Type::Time => ScalarText::Text(text),
        _ => ScalarText::Integer(text),
    };
    from_text(ty, literal)
}
