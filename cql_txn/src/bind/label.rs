//! The names of result columns that have no alias. They are not CQL: quotes are not escaped, and every marker is `?`.

use cql_syntax::ast::{Function, Term, TermKind, TypeName};

/// What depends on the place of a name.
#[derive(Clone, Copy)]
struct Spelling {
    /// The prefix of functions.
    keyspace: &'static str,
    null: &'static str,
}

/// A term as it appears inside the name of a column.
pub(super) fn label(term: &Term) -> String {
    written(term, Spelling { keyspace: "", null: "NULL" })
}

/// The name of a selector, in which functions have their keyspace.
pub(super) fn selector_label(term: &Term) -> String {
    written(term, Spelling { keyspace: "system.", null: "NULL" })
}

/// The key of an element in a condition or filter. Cassandra prints its value there, in which null is in lower case.
pub(super) fn key_label(term: &Term) -> String {
    written(term, Spelling { keyspace: "", null: "null" })
}

fn written(term: &Term, spelling: Spelling) -> String {
    fn list<T>(items: &[T], label: impl Fn(&T) -> String) -> String {
        items.iter().map(label).collect::<Vec<_>>().join(", ")
    }
    let inner = |term: &Term| written(term, spelling);
    match &term.kind {
        TermKind::Null => spelling.null.to_owned(),
        TermKind::Marker(_) => "?".to_owned(),
        TermKind::Float(text) => text.replace("nan", "NaN").replace("infinity", "Infinity"),
        TermKind::Integer(text) | TermKind::Uuid(text) | TermKind::Duration(text) => text.clone(),
        TermKind::Text(text) => format!("'{text}'"),
        TermKind::Boolean(value) => value.to_string(),
        TermKind::Blob(bytes) => format!("0x{}", hex::encode(bytes)),
        TermKind::List(terms) => format!("[{}]", list(terms, inner)),
        TermKind::Set(terms) => format!("{{{}}}", list(terms, inner)),

        TermKind::Tuple(terms) => format!("({})", list(terms, inner)),
        TermKind::Map(entries) => {
            format!("{{{}}}", list(entries, |(key, value)| format!("{}: {}", inner(key), inner(value))))
        }
        TermKind::Fields(fields) => {
            format!("{{{}}}", list(fields, |(name, value)| format!("{}: {}", name.text, inner(value))))
        }
        TermKind::Call(name, arguments) => {
            let is_time = Function::named(&name.text).is_some_and(Function::is_time);
            let keyspace = if is_time { "" } else { spelling.keyspace };
            format!("{keyspace}{}({})", name.text, list(arguments, inner))
        }
        TermKind::Cast(ty, term) => format!("({}){}", type_label(ty), inner(term)),
        TermKind::Convert(term, ty) => format!("cast({} as {})", inner(term), ty.text),
        TermKind::Arithmetic(left, operator, right) => {
            format!("{} {} {}", inner(left), operator.symbol(), inner(right))
        }
        TermKind::Negate(term) => format!("-{}", inner(term)),
        TermKind::Column(name) => name.text.clone(),
        TermKind::Field(term, name) => format!("{}.{}", inner(term), name.text),
        TermKind::Element(term, key) => format!("{}[{}]", inner(term), label(key)),
        TermKind::Slice(term, low, high) => {
            let [low, high] = [low, high].map(|bound| bound.as_deref().map(label).unwrap_or_default());
            format!("{}[{low}..{high}]", inner(term))
        }
        TermKind::CountRows => "count".to_owned(),
    }
}

fn type_label(ty: &TypeName) -> String {
    let arguments: Vec<String> =
        ty.arguments.iter().map(type_label).chain(ty.dimension.map(|of| of.to_string())).collect();
    if arguments.is_empty() { ty.name.text.clone() } else { format!("{}<{}>", ty.name.text, arguments.join(", ")) }
}
