//! Orders the user types of a keyspace by their dependencies.

use super::Keyspace;
use cql_value::UserType;
use std::collections::BTreeSet;

impl Keyspace {
    /// Every user type, each after the types that it uses.
    ///
    /// Version 1 DDL can drop a type that is still in use. Such a type is listed too, because a driver discards the
    /// whole schema if it cannot resolve one name.
    pub fn types_in_dependency_order(&self) -> Vec<&UserType> {
        let columns = self.tables.values().flat_map(|table| &table.columns);
        let mut seen = BTreeSet::new();
        let mut ordered = Vec::new();
        for user in self.types.values().chain(columns.flat_map(|column| column.ty.named_user_types())) {
            self.visit(user, &mut seen, &mut ordered);
        }
        ordered
    }

    fn visit<'a>(&'a self, user: &'a UserType, seen: &mut BTreeSet<&'a str>, ordered: &mut Vec<&'a UserType>) {
        if !seen.insert(&user.name) {
            return;
        }
        let user = self.types.get(&user.name).unwrap_or(user);
        for used in user.fields.iter().flat_map(|(_, ty)| ty.named_user_types()) {
            self.visit(used, seen, ordered);
        }
        ordered.push(user);
    }
}
