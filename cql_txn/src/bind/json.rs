//! INSERT JSON: converts a JSON object to column values.

use super::prepared::{Extra, Given};
use super::{Binder, ColumnSpec};
use crate::ast::{Json, Name, Operand, Term, TermKind};
use crate::encoding::unhex;
use crate::error::{At, Error};
use crate::schema::Schema;
use crate::template::{Source, Value as Bind};
use crate::value::Type;
use serde_json::{Map, Value};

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
        for (key, value) in &fields {
            let name = Name { text: column_name(key), at };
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
        let mut fields = object(&String::from_utf8_lossy(&text), self.at)?;
        let mut binder = Binder::new(schema, None, &[]);
        let mut found = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            let key = fields.keys().find(|key| column_name(key) == column.name).cloned();
            let Some(value) = key.and_then(|key| fields.remove(&key)) else {
                found.push(if self.keeps_others { Given::NotSet } else { Given::Null });
                continue;
            };
            let kind =
                term(&column.ty, &value, self.at).map_err(|why| wrong(format!("column {}: {why}", column.name)))?;
            let term = Term { kind, at: self.at };
            found.push(binder.source_of(column.clone(), &term)?.bytes(&[], self.at)?.map_or(Given::Null, Given::Bytes));
        }
        match fields.keys().next() {
            None => Ok(found),
            Some(field) => {
                Err(wrong(format!("column {} in the JSON object is unknown or occurs twice", column_name(field))))
            }
        }
    }
}

fn object(text: &str, at: At) -> Result<Map<String, Value>, Error> {
    let wrong = |why: String| Error::invalid(at, why);
    match serde_json::from_str(text).map_err(|why| wrong(format!("this is no JSON: {why}")))? {
        Value::Object(fields) => Ok(fields),
        _ => Err(wrong("INSERT JSON takes an object with a field for each column".to_owned())),
    }
}

/// A field's name as a column's: folded unless it is quoted inside.
fn column_name(key: &str) -> String {
    match key.strip_prefix('"').and_then(|key| key.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None => key.to_ascii_lowercase(),
    }
}

fn term(ty: &Type, value: &Value, at: At) -> Result<TermKind, String> {
    let of = |ty: &Type, value: &Value| term(ty, value, at).map(|kind| Term { kind, at });
    Ok(match (ty.thawed(), value) {
        (_, Value::Null) => TermKind::Null,
        (_, Value::Bool(value)) => TermKind::Boolean(*value),
        (_, Value::Number(number)) => match number.to_string() {
            digits if digits.contains(['.', 'e', 'E']) => TermKind::Float(digits),
            digits => TermKind::Integer(digits),
        },
        (Type::Uuid | Type::TimeUuid, Value::String(text)) => TermKind::Uuid(text.clone()),
        (Type::Blob, Value::String(text)) => {
            let bytes = text.strip_prefix("0x").and_then(unhex);
            TermKind::Blob(bytes.ok_or_else(|| "a blob is written 0x and two digits for each byte".to_owned())?)
        }
        (Type::Text | Type::Ascii | Type::Inet | Type::Timestamp | Type::Date | Type::Time, Value::String(text)) => {
            TermKind::Text(text.clone())
        }
        (Type::Boolean, Value::String(text)) if text == "true" || text == "false" => TermKind::Boolean(text == "true"),
        (_, Value::String(text)) if text.contains(['.', 'e', 'E']) => TermKind::Float(text.clone()),
        (_, Value::String(text)) => TermKind::Integer(text.clone()),
        (Type::List(item), Value::Array(items)) => {
            TermKind::List(items.iter().map(|value| of(item, value)).collect::<Result<_, _>>()?)
        }
        (Type::Set(item), Value::Array(items)) => {
            TermKind::Set(items.iter().map(|value| of(item, value)).collect::<Result<_, _>>()?)
        }
        (Type::Tuple(types), Value::Array(items)) if types.len() == items.len() => {
            let items = types.iter().zip(items).map(|(ty, value)| of(ty, value));
            TermKind::Tuple(items.collect::<Result<_, _>>()?)
        }
        (Type::Map(entry), Value::Object(fields)) => {
            let entries = fields
                .iter()
                .map(|(key, value)| Ok((of(&entry.0, &Value::String(key.clone()))?, of(&entry.1, value)?)));
            TermKind::Map(entries.collect::<Result<_, String>>()?)
        }
        (Type::User(user), Value::Object(fields)) => {
            let fields = fields.iter().map(|(key, value)| {
                let known = user.fields.iter().find(|(name, _)| *name == column_name(key));
                let (name, ty) = known.ok_or_else(|| format!("type {} has no field {key}", user.name))?;
                Ok((Name { text: name.clone(), at }, of(ty, value)?))
            });
            TermKind::Fields(fields.collect::<Result<_, String>>()?)
        }
        (ty, _) => return Err(format!("a value of type {} expected", ty.cql_name())),
    })
}
