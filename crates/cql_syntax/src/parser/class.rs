//! Parses a type that is given by the name of its Java class in Cassandra, as in `'ListType(Int32Type)'`.

use super::{DEPTH_MAX, Parser};
use crate::ast::{Name, TypeName};
use cql_value::error::{At, Error};
use cql_value::{CLASS_PACKAGE, Type};

/// The longest text of a class with its parameters, in bytes.
const CLASS_MAX: usize = 64 << 10;

/// The classes that take types as parameters, with their names in CQL.
const GENERIC: [(&str, &str); 6] = [
    ("FrozenType", "frozen"),
    ("ListType", "list"),
    ("MapType", "map"),
    ("SetType", "set"),
    ("TupleType", "tuple"),
    ("VectorType", "vector"),
];

impl Parser<'_> {
    /// Parses the current token, which is a string, into the CQL type of the same values.
    pub(super) fn quoted_class(&mut self) -> Result<TypeName, Error> {
        let at = self.token.at;
        let text = self.option_constant()?;
        if text.len() > CLASS_MAX {
            return Err(Error::syntax(at, format!("the class name of a type has more than {CLASS_MAX} bytes")));
        }
        let mut class = ClassText { rest: &text, at };
        let ty = class.type_name(self.depth)?;
        if class.rest.trim().is_empty() { Ok(ty) } else { Err(class.malformed()) }
    }
}

/// Unlike CQL, a class name need not say that a nested collection is frozen.
fn frozen_if_collection(ty: TypeName) -> TypeName {
    if !["list", "map", "set"].contains(&ty.name.text.as_str()) {
        return ty;
    }
    let name = Name { text: "frozen".to_owned(), at: ty.name.at };
    TypeName { keyspace: None, name, arguments: vec![ty], dimension: None }
}

/// The unread end of a class name.
struct ClassText<'t> {
    rest: &'t str,
    at: At,
}

impl<'t> ClassText<'t> {
    fn type_name(&mut self, depth: usize) -> Result<TypeName, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::syntax(self.at, format!("types nest deeper than {DEPTH_MAX} levels")));
        }
        let class = self.word();
        let class = class.strip_prefix(CLASS_PACKAGE).unwrap_or(class);
        let generic = GENERIC.iter().find(|(known, _)| *known == class).map(|(_, name)| (*name).to_owned());
        let is_generic = generic.is_some();
        // Cassandra reports its first class for timestamps as `timestamp` too.
        let class = if class == "DateType" { "TimestampType" } else { class };
        let name = generic.or_else(|| Some(Type::of_class(class)?.cql_name().into_owned()));
        let name = Name { text: name.ok_or_else(|| self.unknown(class))?, at: self.at };
        let mut ty = TypeName { keyspace: None, name, arguments: Vec::new(), dimension: None };
        if !self.accept('(') || self.accept(')') {
            return if is_generic { Err(self.malformed()) } else { Ok(ty) };
        }
        ty.arguments.push(self.type_name(depth + 1)?);
        while self.accept(',') {
            if ty.name.text == "vector" {
                let digits = self.word();
                ty.dimension = Some(digits.parse().map_err(|_| self.malformed())?);
                break;
            }
            ty.arguments.push(self.type_name(depth + 1)?);
        }
        if ty.name.text != "frozen" {
            ty.arguments = ty.arguments.into_iter().map(frozen_if_collection).collect();
        }
        if self.accept(')') { Ok(ty) } else { Err(self.malformed()) }
    }

    fn word(&mut self) -> &'t str {
        let text = self.rest.trim_start();
        let end = text.find(|letter: char| letter.is_whitespace() || "(),".contains(letter)).unwrap_or(text.len());
        self.rest = &text[end..];
        &text[..end]
    }

    fn accept(&mut self, symbol: char) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(symbol) else { return false };
        self.rest = rest;
        true
    }

    fn malformed(&self) -> Error {
        Error::syntax(self.at, "the class name of the type is malformed; write a CQL type such as map<text, int>")
    }

    fn unknown(&self, class: &str) -> Error {
        let instead = match class {
            "CompositeType" | "DynamicCompositeType" => "a tuple, or blob",
            "LexicalUUIDType" => "uuid",
            "ReversedType" => "the inner type, and CLUSTERING ORDER BY (column DESC)",
            "UserType" => "the name of the user type",
            _ => "a CQL type, such as blob",
        };
        Error::syntax(self.at, format!("type class '{class:.80}' is not supported; write {instead}"))
    }
}
