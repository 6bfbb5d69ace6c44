//! Types as the schema declares them: their text, and which user types they depend on.

use super::{Type, UserType, quote_name};

impl Type {
    /// The text that DESCRIBE and `system_schema` show, which is valid in DDL.
    ///
    /// Names of user types are quoted where necessary, and everything inside a frozen type is written as frozen.
    pub fn declaration(&self) -> String {
        self.declared(false)
    }

    fn declared(&self, is_nested: bool) -> String {
        let parts = || self.components().iter().map(|part| part.declared(true)).collect::<Vec<_>>().join(", ");
        let text = match self.unfrozen() {
            Self::List(_) => format!("list<{}>", parts()),
            Self::Set(_) => format!("set<{}>", parts()),
            Self::Map(_) => format!("map<{}>", parts()),
            Self::Tuple(_) => format!("tuple<{}>", parts()),
            Self::User(user) => quote_name(&user.name),
            Self::Vector(of, dimension) => return format!("vector<{}, {dimension}>", of.declared(is_nested)),
            scalar => return scalar.cql_name().into_owned(),
        };
        if is_nested || !self.is_open() { format!("frozen<{text}>") } else { text }
    }

    /// The element, key, value or field types directly inside this type.
    pub fn components(&self) -> Vec<&Self> {
        match self.unfrozen() {
            Self::List(element) | Self::Set(element) | Self::Vector(element, _) => vec![element],
            Self::Map(entry) => vec![&entry.0, &entry.1],
            Self::Tuple(fields) => fields.iter().collect(),
            Self::User(user) => user.fields.iter().map(|(_, ty)| ty).collect(),
            _ => Vec::new(),
        }
    }

    /// The user types that the declaration names; their own fields are not searched.
    pub fn named_user_types(&self) -> Vec<&UserType> {
        match self.unfrozen() {
            Self::User(user) => vec![user],
            _ => self.components().into_iter().flat_map(Self::named_user_types).collect(),
        }
    }
}

impl UserType {
    /// The name and declaration of each field. A field that is itself a user type is always written as frozen.
    pub fn field_declarations(&self) -> impl ExactSizeIterator<Item = (&str, String)> {
        self.fields.iter().map(|(name, ty)| (name.as_str(), ty.declared(matches!(ty, Type::User(_)))))
    }
}
