//! INSERT JSON and `fromJson()`: converts JSON text to values.

use super::prepared::{Extra, Given};
use super::{Binder, ColumnSpec};
use crate::template::{Source, Value as Bind};
use cql_schema::Schema;
use cql_syntax::ast::{Json, Name, Operand, Term, TermKind};
use cql_value::error::{At, Class, Error};
use cql_value::{Type, is_same_number};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

impl Binder<'_> {
    /// The columns of `table` with their values from the JSON text. Omitted columns are null, unless DEFAULT UNSET is
    /// given.
    pub(super) fn json_values(&mut self, table: usize, json: &Json) -> Result<Vec<(Name, Operand)>, Error> {
        let Json { text: Term { kind, .. }, keeps_others, at } = json;
        let (at, keeps_others) = (*at, *keeps_others);
        let wrong = |why: String| Error::invalid(at, why);
        let TermKind::Text(text) = kind else { return self.bound_json(table, json) };
        let fields = object(text, at)?;
        let mut values = Vec::with_capacity(fields.len());
        for (key, value) in fields {
            let name = Name { text: key, at };
            let column = self.column(table, &name)?;
            let column = self.column_at(table, column);
            let kind = term(&column.ty, value, at).map_err(|why| wrong(format!("column {}: {why}", column.name)))?;
            values.push((name, Operand::Term(Term { kind, at })));
        }
        if !keeps_others {
            for column in &self.tables[table].table.columns {
                if values.iter().all(|(name, _)| name.text != column.name) {
                    let null = Term { kind: TermKind::Null, at };
                    values.push((Name { text: column.name.clone(), at }, Operand::Term(null)));
                }
            }
        }
        Ok(values)
    }
}

/// The JSON text of `INSERT JSON ?`, which is parsed at bind time.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct JsonRow {
    source: Source,
    columns: Vec<ColumnSpec>,
    keeps_others: bool,
    at: At,
}

impl Binder<'_> {
    /// Gives each column of `table` a hidden marker, which receives its value when the JSON text is bound.
    fn bound_json(&mut self, table: usize, json: &Json) -> Result<Vec<(Name, Operand)>, Error> {
        let key = self.tables[table].spec(self.column_at(table, 0));
        let spec = ColumnSpec { name: "[json]".to_owned(), ty: Type::Text, ..key };
        let (source, at) = (self.source_of(spec, &json.text)?, json.at);
        let known = &self.tables[table];
        let columns: Vec<ColumnSpec> = known.table.columns.iter().map(|column| known.spec(column)).collect();
        let names: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
        if columns.iter().any(has_address) {
            self.template.caveats.json_with_addresses.push(source.clone());
        }
        let row = JsonRow { source, columns, keeps_others: json.keeps_others, at };
        let first = self.hide(names.len(), Extra::Json(row), at)?;
        let hidden = (first..).zip(names).map(|(index, text)| {
            let term = Term { kind: TermKind::Marker(index), at };
            (Name { text, at }, Operand::Term(term))
        });
        Ok(hidden.collect())
    }
}

impl JsonRow {
    /// The values of all columns.
    pub(super) fn values(&self, values: &[Bind<'_>], schema: &Schema) -> Result<Vec<Given>, Error> {
        let wrong = |why: String| Error::invalid(self.at, why);
        let text = self
            .source
            .bytes(values, self.at)?
            .ok_or_else(|| wrong("INSERT JSON requires a string, got null".into()))?;
        let text = String::from_utf8_lossy(&text);
        let mut fields = object(&text, self.at)?;

        let mut found = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            let Some(value) = fields.remove(&column.name) else {
                found.push(if self.keeps_others { Given::NotSet } else { Given::Null });
                continue;
            };
            found.push(value_of(column, value, schema, self.at)?);
        }
        match fields.keys().next() {
            None => Ok(found),
            Some(field) => Err(wrong(format!("unknown column {field} in the JSON object"))),
        }
    }
}

/// The argument of `fromJson()`, which is parsed at bind time.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct JsonValue {
    source: Source,
    spec: ColumnSpec,
    /// The spelling of the function in the statement.
    function: String,
    at: At,
}

impl Binder<'_> {
    /// Binds `fromJson(text)` as a value for `spec`.
    pub(super) fn json_value(&mut self, spec: &ColumnSpec, name: &Name, text: &Term) -> Result<Source, Error> {
        let argument = ColumnSpec { name: format!("arg0(system.{})", name.text), ty: Type::Text, ..spec.clone() };
        let source = self.source_of(argument, text)?;
        if has_address(spec) {
            self.template.caveats.json_with_addresses.push(source.clone());
        }
        let value = JsonValue { source, spec: spec.clone(), function: name.text.clone(), at: name.at };
        Ok(Source::Marker { index: self.hide(1, Extra::FromJson(value), name.at)?, ty: spec.ty.clone() })
    }
}

impl JsonValue {
    pub(super) fn value(&self, values: &[Bind<'_>], schema: &Schema) -> Result<Given, Error> {
        let Some(text) = self.source.bytes(values, self.at)? else { return Ok(Given::Null) };
        let text = String::from_utf8_lossy(&text);
        let json = parse(&text).map_err(|why| Error::invalid(self.at, why));
        json.and_then(|json| value_of(&self.spec, json, schema, self.at)).map_err(|error| {
            let class = Class::FunctionFailure { function: self.function.clone(), arguments: vec!["text".to_owned()] };
            Error { class, ..error }
        })
    }
}

fn has_address(spec: &ColumnSpec) -> bool {
    spec.ty.has(&|ty| *ty == Type::Inet)
}

fn value_of(spec: &ColumnSpec, value: &RawValue, schema: &Schema, at: At) -> Result<Given, Error> {
    let kind = term(&spec.ty, value, at).map_err(|why| Error::invalid(at, format!("column {}: {why}", spec.name)))?;
    let source = Binder::new(schema, None, &[]).source_of(spec.clone(), &Term { kind, at })?;
    Ok(source.bytes(&[], at)?.map_or(Given::Null, Given::Bytes))
}

/// Members stay unparsed until their CQL type is known, so that numbers do not lose digits in an `f64`.
type Object<'j> = BTreeMap<String, &'j RawValue>;

/// The members of a row's JSON object by column name.
fn object(text: &str, at: At) -> Result<Object<'_>, Error> {
    let members: Object<'_> =
        parse(text).map_err(|why| Error::invalid(at, format!("INSERT JSON requires an object; {why}")))?;
    let mut columns = Object::new();
    for (key, value) in members {
        if columns.insert(column_name(&key), value).is_some() {
            return Err(Error::invalid(at, format!("column {key} occurs twice in the JSON object")));
        }
    }
    Ok(columns)
}

fn parse<'j, T: Deserialize<'j>>(text: &'j str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|why| format!("cannot decode JSON: {why}"))
}

/// The column or field that a JSON key names. Keys are case-insensitive unless they contain double quotes.
fn column_name(key: &str) -> String {
    match key.strip_prefix('"').and_then(|key| key.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => key.to_ascii_lowercase(),
    }
}

/// Converts a JSON value to the equivalent CQL literal of type `ty`.
fn term(ty: &Type, value: &RawValue, at: At) -> Result<TermKind, String> {
    match value.get() {
        "null" => Ok(TermKind::Null),
        "true" => Ok(TermKind::Boolean(true)),
        "false" => Ok(TermKind::Boolean(false)),
        "-0" => Ok(number("0")),
        text if text.starts_with('"') => string(ty, parse(text)?, at),
        text if text.starts_with(['[', '{']) => composite(ty, text, at),
        // Cassandra reads a fraction as a double, so 1.50 becomes the decimal 1.5. Do the same unless digits are lost.
        text if *ty == Type::Decimal && text.contains(['.', 'e', 'E']) => {
            let short = text.parse().ok().and_then(serde_json::Number::from_f64).map(|double| double.to_string());
            Ok(number(short.as_deref().filter(|short| is_same_number(short, text)).unwrap_or(text)))
        }
        text => Ok(number(text)),
    }
}

fn number(text: &str) -> TermKind {
    if text.contains(['.', 'e', 'E']) { TermKind::Float(text.to_owned()) } else { TermKind::Integer(text.to_owned()) }
}

/// A value of any type can be given as a JSON string. Map keys always are.
fn string(ty: &Type, text: String, at: At) -> Result<TermKind, String> {
    Ok(match ty.unfrozen() {
        Type::Timestamp if text.eq_ignore_ascii_case("now") => {
            return Err("\"now\" is not supported in JSON; give an explicit timestamp".to_owned());
        }
        Type::Text | Type::Ascii | Type::Inet | Type::Timestamp | Type::Date | Type::Time => TermKind::Text(text),
        Type::Uuid | Type::TimeUuid | Type::SignedTimeUuid => TermKind::Uuid(text),
        Type::Blob => {
            let bytes = text.strip_prefix("0x").and_then(|digits| hex::decode(digits).ok());
            TermKind::Blob(bytes.ok_or("a blob must be 0x followed by an even number of hex digits")?)
        }
        Type::Boolean => text.to_ascii_lowercase().parse().map_or(TermKind::Text(text), TermKind::Boolean),
        Type::List(_) | Type::Set(_) | Type::Map(_) | Type::Tuple(_) | Type::User(_) | Type::Vector(..) => {
            composite(ty, &text, at)?
        }
        Type::Duration => TermKind::Duration(text),
        _ => number(&text),
    })
}

fn composite(ty: &Type, text: &str, at: At) -> Result<TermKind, String> {
    let of = |ty: &Type, value: &RawValue| term(ty, value, at).map(|kind| Term { kind, at });
    let items = || parse::<Vec<&RawValue>>(text).map(Vec::into_iter);
    let members = || parse::<Object<'_>>(text).map(Object::into_iter);
    Ok(match ty.unfrozen() {
        Type::List(item) | Type::Vector(item, _) => {
            TermKind::List(items()?.map(|value| of(item, value)).collect::<Result<_, _>>()?)
        }
        Type::Set(item) => TermKind::Set(items()?.map(|value| of(item, value)).collect::<Result<_, _>>()?),
        Type::Tuple(types) => {
            let items = items()?;
            if items.len() != types.len() {
                return Err(format!("expected a tuple with {} components, found {}", types.len(), items.len()));
            }
            TermKind::Tuple(types.iter().zip(items).map(|(ty, value)| of(ty, value)).collect::<Result<_, _>>()?)
        }
        Type::Map(types) => {
            let entry = |(key, value)| Ok((Term { kind: string(&types.0, key, at)?, at }, of(&types.1, value)?));
            TermKind::Map(members()?.map(entry).collect::<Result<_, String>>()?)
        }
        Type::User(user) => {
            let fields = members()?.map(|(key, value)| {
                let text = column_name(&key);
                let known = user.fields.iter().find(|(name, _)| *name == text);
                let (_, ty) = known.ok_or_else(|| format!("type {} has no field {key}", user.name))?;
                Ok((Name { text, at }, of(ty, value)?))
            });
            TermKind::Fields(fields.collect::<Result<_, String>>()?)
        }
        ty => return Err(format!("expected a value of type {}, found a JSON array or object", ty.cql_name())),
    })
}
