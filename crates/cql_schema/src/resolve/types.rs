//! Resolves type names to types.

use crate::Schema;
use cql_syntax::ast::TypeName;
use cql_value::error::Error;
use cql_value::{DEPTH_MAX, DIMENSION_MAX, EXPANDED_MAX, Type};

/// Resolves a single type, which may use the user types of `keyspace`.
pub fn resolve(name: &TypeName, schema: &Schema, keyspace: &str) -> Result<Type, Error> {
    Resolver::new(schema, keyspace).resolve(name)
}

/// Resolves the types of one statement.
pub(super) struct Resolver<'a> {
    schema: &'a Schema,
    keyspace: &'a str,
    expanded: usize,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(schema: &'a Schema, keyspace: &'a str) -> Self {
        Self { schema, keyspace, expanded: 0 }
    }

    pub(super) fn resolve(&mut self, name: &TypeName) -> Result<Type, Error> {
        let ty = self.expand(name)?;
        if ty.depth() > DEPTH_MAX {
            let message = format!(
                "the type nests deeper than {DEPTH_MAX} levels, of which each collection, tuple and user type is one; flatten it"
            );
            return Err(Error::invalid(name.name.at, message));
        }
        if let Some(inner) = ty.components().into_iter().find(|inner| ty.is_open() && inner.is_open()) {
            let (outer, inner) = (ty.cql_name(), inner.cql_name());
            let message =
                format!("{outer} contains the non-frozen type {inner}; use frozen<{inner}> or frozen<{outer}>");
            return Err(Error::invalid(name.name.at, message));
        }
        Ok(ty)
    }

    fn expand(&mut self, name: &TypeName) -> Result<Type, Error> {
        let arguments = name.arguments.iter().map(|argument| self.expand(argument)).collect::<Result<Vec<_>, _>>()?;
        let (text, at) = (&*name.name.text, name.name.at);
        match (text, &arguments[..]) {
            // As in Cassandra, a duration inside another type sorts by its bytes.
            ("set", [key]) | ("map", [key, _]) if *key.unfrozen() == Type::Duration => {
                Err(Error::invalid(at, "durations have no order, so they cannot be set elements or map keys"))
            }
            ("vector", [element]) => match name.dimension.and_then(|dimension| u16::try_from(dimension).ok()) {
                Some(dimension @ 1..=DIMENSION_MAX) => Ok(Type::Vector(Box::new(element.clone()), dimension)),
                _ => Err(Error::invalid(at, format!("the dimension of a vector must be from 1 to {DIMENSION_MAX}"))),
            },
            ("frozen", [vector @ Type::Vector(..)]) => Ok(vector.clone()),
            ("list", [element]) => Ok(Type::List(Box::new(element.clone()))),
            ("set", [element]) => Ok(Type::Set(Box::new(element.clone()))),
            ("map", [key, value]) => Ok(Type::Map(Box::new((key.clone(), value.clone())))),
            ("tuple", [_, ..]) => Ok(Type::Frozen(Box::new(Type::Tuple(arguments)))),
            ("frozen", [inner]) => Ok(Type::Frozen(Box::new(inner.unfrozen().clone()))),
            // The first release had no duration type, so a user type may have that name.
            ("duration", []) if self.schema.user_type(self.keyspace, text).is_some() => self.user_type(name),
            (_, []) => Type::named(text).filter(|_| name.keyspace.is_none()).map_or_else(|| self.user_type(name), Ok),
            _ => Err(Error::syntax(name.name.at, format!("wrong number of type parameters for {text}"))),
        }
    }

    fn user_type(&mut self, name: &TypeName) -> Result<Type, Error> {
        let (keyspace, text, at) = (self.keyspace, &name.name.text, name.name.at);
        if let Some(other) = name.keyspace.as_ref().filter(|given| given.text != keyspace) {
            let message =
                format!("type {}.{text} cannot be used in keyspace {keyspace}; create it there too", other.text);
            return Err(Error::invalid(other.at, message));
        }
        let user = self.schema.user_type(keyspace, text);
        let user = user.ok_or_else(|| Error::missing(at, format!("unknown type {text} in keyspace {keyspace}")))?;
        let ty = Type::User(user.clone().into());
        self.expanded += ty.size();
        if self.expanded > EXPANDED_MAX {
            let message = format!("the statement's user types expand to more than {EXPANDED_MAX} bytes; use fewer");
            return Err(Error::invalid(at, message));
        }
        Ok(ty)
    }
}
