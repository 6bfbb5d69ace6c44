//! The reference interpreter's values. They share no types, ordering or encoding with `cql_txn`.

use super::edges::{Edge, Edges};
use cql_txn::ast::{Term, TermKind};
use std::collections::{BTreeMap, BTreeSet};

/// A column type in generated schemas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Type {
    BigInt,
    Int,
    Text,
    Boolean,
    List(Box<Self>),
    Set(Box<Self>),
    Map(Box<(Self, Self)>),
    Edges(&'static Edges),
}

/// A value that is not null, ordered as CQL orders values of one type.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Value {
    Integer(i64),
    Int(i32),
    Text(String),
    Boolean(bool),
    List(Vec<Self>),
    Set(BTreeSet<Self>),
    Map(BTreeMap<Self, Self>),
    Edge(Edge),
}

/// A bound value, or the value of a term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Given {
    Null,
    /// The column is left unchanged.
    NotSet,
    Value(Value),
}

impl Type {
    pub(crate) fn is_number(&self) -> bool {
        matches!(self, Self::BigInt | Self::Int)
    }

    pub(crate) fn is_collection(&self) -> bool {
        matches!(self, Self::List(_) | Self::Set(_) | Self::Map(_))
    }

    /// The type of `column[…]`, and the type of its index or key.
    pub(crate) fn element(&self) -> Option<(&Self, &Self)> {
        match self {
            Self::List(of) => Some((of, &Self::Int)),
            Self::Set(of) => Some((of, of)),
            Self::Map(of) => Some((&of.1, &of.0)),
            _ => None,
        }
    }

    /// The operand type of `-=`.
    pub(crate) fn subtracted(&self) -> Self {
        match self {
            Self::Map(of) => Self::Set(Box::new(of.0.clone())),
            other => other.clone(),
        }
    }

    /// The type's name in CQL.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::BigInt => "bigint".to_owned(),
            Self::Int => "int".to_owned(),
            Self::Text => "text".to_owned(),
            Self::Edges(edges) => edges.0.to_owned(),
            Self::Boolean => "boolean".to_owned(),
            Self::List(of) => format!("list<{}>", of.name()),
            Self::Set(of) => format!("set<{}>", of.name()),
            Self::Map(of) => format!("map<{}, {}>", of.0.name(), of.1.name()),
        }
    }
}

impl Value {
    /// The wire form of the native protocol.
    pub(crate) fn encoded(&self) -> Vec<u8> {
        match self {
            Self::Integer(number) => number.to_be_bytes().to_vec(),
            Self::Int(number) => number.to_be_bytes().to_vec(),
            Self::Text(text) => text.as_bytes().to_vec(),
            Self::Edge(edge) => edge.encoded(),
            Self::Boolean(truth) => vec![u8::from(*truth)],
            Self::List(items) => sequence(items.len(), items.iter()),
            Self::Set(items) => sequence(items.len(), items.iter()),
            Self::Map(entries) => sequence(entries.len(), entries.iter().flat_map(|(key, value)| [key, value])),
        }
    }

    /// The value as a CQL literal.
    pub(crate) fn literal(&self) -> String {
        match self {
            Self::Integer(number) => number.to_string(),
            Self::Int(number) => number.to_string(),
            Self::Text(text) => format!("'{}'", text.replace('\'', "''")),
            Self::Edge(edge) => edge.literal().to_owned(),
            Self::Boolean(truth) => truth.to_string(),
            Self::List(items) => format!("[{}]", items.iter().map(Self::literal).collect::<Vec<_>>().join(", ")),
            Self::Set(items) => format!("{{{}}}", items.iter().map(Self::literal).collect::<Vec<_>>().join(", ")),
            Self::Map(entries) => {
                let entry = |(key, value): (&Self, &Self)| format!("{}: {}", key.literal(), value.literal());
                format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
            }
        }
    }

    /// What is equal for the values that a unique index takes for the same.
    pub(crate) fn indexed(&self, ignores_case: bool) -> Self {
        match self {
            Self::Text(text) if ignores_case => Self::Text(text.to_lowercase()),
            Self::Edge(edge) => Self::Int(edge.rank),
            other => other.clone(),
        }
    }

    /// Whether this is an empty collection, which is stored as null.
    pub(crate) fn is_empty_collection(&self) -> bool {
        match self {
            Self::List(items) => items.is_empty(),
            Self::Set(items) => items.is_empty(),
            Self::Map(entries) => entries.is_empty(),
            _ => false,
        }
    }

    /// `value[key]`: an element of a list by its index, of a set by itself, of a map by its key.
    pub(crate) fn element(&self, key: &Self) -> Option<Self> {
        match (self, key) {
            (Self::List(items), Self::Int(at)) => items.get(usize::try_from(*at).ok()?).cloned(),
            (Self::Set(items), key) => items.get(key).cloned(),
            (Self::Map(entries), key) => entries.get(key).cloned(),
            _ => None,
        }
    }
}

fn sequence<'v>(count: usize, values: impl Iterator<Item = &'v Value>) -> Vec<u8> {
    let mut out = (count as i32).to_be_bytes().to_vec();
    for value in values {
        let value = value.encoded();
        out.extend((value.len() as i32).to_be_bytes());
        out.extend(value);
    }
    out
}

/// Evaluates `term` as a value of `ty`, taking markers from `binds`.
pub(crate) fn given(term: &Term, ty: &Type, binds: &[Given]) -> Given {
    let items =
        |terms: &[Term], of: &Type| terms.iter().filter_map(|term| value_of(term, of, binds)).collect::<Vec<_>>();
    Given::Value(match (&term.kind, ty) {
        (TermKind::Marker(index), _) => return binds.get(*index).cloned().unwrap_or(Given::NotSet),
        (_, Type::Edges(edges)) => return edges.value_of(term).map_or(Given::Null, Given::Value),
        (TermKind::Integer(digits), Type::Int) => Value::Int(digits.parse().unwrap_or_default()),
        (TermKind::Integer(digits), _) => Value::Integer(digits.parse().unwrap_or_default()),
        (TermKind::Text(text), _) => Value::Text(text.clone()),
        (TermKind::Boolean(truth), _) => Value::Boolean(*truth),
        (TermKind::List(terms), Type::List(of)) => Value::List(items(terms, of)),
        (TermKind::Set(terms), Type::Set(of)) => Value::Set(items(terms, of).into_iter().collect()),
        // The parser reads `{}` as a set.
        (TermKind::Set(_), Type::Map(_)) => Value::Map(BTreeMap::new()),
        (TermKind::Map(entries), Type::Map(of)) => {
            let entry =
                |(key, value): &(Term, Term)| Some((value_of(key, &of.0, binds)?, value_of(value, &of.1, binds)?));
            Value::Map(entries.iter().filter_map(entry).collect())
        }
        _ => return Given::Null,
    })
}

/// Like [`given`], but null and unset give `None`.
pub(crate) fn value_of(term: &Term, ty: &Type, binds: &[Given]) -> Option<Value> {
    match given(term, ty, binds) {
        Given::Value(value) => Some(value),
        Given::Null | Given::NotSet => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wire_forms_are_those_of_the_native_protocol() {
        assert_eq!(Value::Integer(-1).encoded(), [0xff; 8]);
        assert_eq!(Value::Text("a".into()).encoded(), b"a");
        assert_eq!(Value::Boolean(true).encoded(), [1]);
        let list = Value::List(vec![Value::Text("ab".into()), Value::Text(String::new())]);
        assert_eq!(list.encoded(), [0, 0, 0, 2, 0, 0, 0, 2, b'a', b'b', 0, 0, 0, 0]);
        let map = Value::Map([(Value::Int(1), Value::Boolean(false))].into());
        assert_eq!(map.encoded(), [0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 1, 0, 0, 0, 1, 0]);
    }

    #[test]
    fn lists_are_ordered_element_by_element_and_then_by_length() {
        let list = |items: &[i64]| Value::List(items.iter().copied().map(Value::Integer).collect());
        assert!(list(&[1]) < list(&[1, 0]) && list(&[1, 9]) < list(&[2]) && list(&[-1]) < list(&[0]));
    }
}
