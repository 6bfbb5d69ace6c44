//! Execution of ALTER TYPE. The error texts are part of the DDL format.
//!
//! Columns and other types hold copies of a user type, which all change with it. Stored values lack a new field, and
//! so have null there.

use super::alter::uses;
use super::v2::check_types_exist;
use super::{Change, ChangeKind, invalid};
use crate::{COLUMNS_MAX, Column, ColumnKind, Keyspace, Schema};
use cql_value::error::Error;
use cql_value::{DEPTH_MAX, EXPANDED_MAX, Type, UserType};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The change that an ALTER TYPE statement makes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TypeChange {
    /// ADD
    Add {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The name of the new field.
        name: String,
        /// Its type.
        ty: Type,
    },
    /// RENAME
    Rename {
        /// `IF EXISTS`
        if_exists: bool,
        /// The old and new name of each field.
        fields: Vec<(String, String)>,
    },
}

impl Schema {
    pub(super) fn alter_type(
        &mut self,
        keyspace: &str,
        name: &str,
        if_exists: bool,
        change: &TypeChange,
    ) -> Result<Change, Error> {
        let nothing = Ok(Change::of(ChangeKind::Nothing, keyspace, ""));
        let Some(old) = self.user_type(keyspace, name) else {
            return if if_exists { nothing } else { Err(invalid(format!("type {keyspace}.{name} does not exist"))) };
        };
        let new = changed(old, change)?;
        if new == *old {
            return nothing;
        }
        if let TypeChange::Add { ty, .. } = change {
            check_types_exist(self, ty)?;
            check_growth(&self.keyspaces[keyspace], name, ty)?;
        }
        let Some(of) = self.keyspaces.get_mut(keyspace) else { return nothing };
        let mut depth = 0;
        let mut replace_in = |ty: &mut Type| {
            replace(ty, &new);
            depth = depth.max(ty.depth());
        };
        for (type_name, user) in of.types.clone() {
            let mut ty = Type::User(user.into());
            replace_in(&mut ty);
            if let Type::User(changed) = ty {
                of.types.insert(type_name, Arc::unwrap_or_clone(changed));
            }
        }
        let users = of.tables.values().filter(|table| table.columns.iter().any(|column| uses(&column.ty, name)));
        for mut table in Vec::from_iter(users.cloned()) {
            let columns = table.columns.iter_mut().filter(|column| uses(&column.ty, name));
            let changed: Vec<u16> = columns
                .map(|column| {
                    replace_in(&mut column.ty);
                    column.id
                })
                .collect();
            let is_added = matches!(change, TypeChange::Add { .. });
            table.renew_indexes(&mut self.next_table, |index| is_added && changed.contains(&index.column));
            of.tables.insert(table.name.clone(), table);
        }
        if depth > DEPTH_MAX && matches!(change, TypeChange::Add { .. }) {
            return Err(invalid(format!("with the new field, a type would nest deeper than {DEPTH_MAX} levels")));
        }
        Ok(Change::of(ChangeKind::Updated, keyspace, ""))
    }
}

fn changed(old: &UserType, change: &TypeChange) -> Result<UserType, Error> {
    let mut new = old.clone();
    let position = |wanted: &str| old.fields.iter().position(|(name, _)| name == wanted);
    match change {
        TypeChange::Add { if_not_exists: true, name, .. } if position(name).is_some() => {}
        TypeChange::Add { ty, .. } if uses(ty, &old.name) => {
            return Err(invalid(format!("type {} cannot contain itself", old.name)));
        }
        TypeChange::Add { .. } if old.fields.len() >= COLUMNS_MAX => {
            return Err(invalid(format!("type {} has {COLUMNS_MAX} fields already", old.name)));
        }
        TypeChange::Add { name, ty, .. } => new.fields.push((name.clone(), ty.clone())),
        TypeChange::Rename { if_exists, fields } => {
            for (from, to) in fields {
                match position(from) {
                    Some(position) => new.fields[position].0.clone_from(to),
                    None if *if_exists => {}
                    None => return Err(invalid(format!("type {} has no field {from}", old.name))),
                }
            }
        }
    }
    let mut names: Vec<&String> = new.fields.iter().map(|(name, _)| name).collect();
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(invalid(format!("type {} has a field {} already", old.name, pair[0]))),
        None => Ok(new),
    }
}

/// Checks that the type `name` can get a field of type `field` wherever it is used.
fn check_growth(keyspace: &Keyspace, name: &str, field: &Type) -> Result<(), Error> {
    fn copies(ty: &Type, name: &str) -> usize {
        let own = usize::from(matches!(ty.unfrozen(), Type::User(user) if user.name == name));
        own + ty.components().into_iter().map(|inner| copies(inner, name)).sum::<usize>()
    }
    let columns = || keyspace.tables.values().flat_map(|table| table.columns.iter().map(move |column| (table, column)));
    if let Some((table, column)) = columns().find(|(_, column)| is_in_stored_key(column, name, field)) {
        return Err(invalid(format!(
            "type {name} cannot get this field, because column {} of table {} sorts by it",
            column.name, table.name
        )));
    }
    let fields = keyspace.types.values().flat_map(|user| &user.fields).map(|(_, ty)| ty);
    let count: usize = fields.chain(columns().map(|(_, column)| &column.ty)).map(|ty| copies(ty, name)).sum();
    if count.saturating_mul(field.size()) > EXPANDED_MAX {
        return Err(invalid(format!(
            "the new field expands to more than {EXPANDED_MAX} bytes in all uses of type {name}"
        )));
    }
    Ok(())
}

/// Whether the new field would change the keys or paths under which the column's values are stored, or give them no
/// order. The path of an element leaves out null fields at its very end.
pub(super) fn is_in_stored_key(column: &Column, name: &str, field: &Type) -> bool {
    let is_sorted = |ty: &Type| {
        ty.contained(true)
            .or(ty.contained(false).filter(|_| matches!(ty, Type::Set(_))))
            .is_some_and(|key| uses(key, name))
    };
    let key = match &column.ty {
        _ if matches!(column.kind, ColumnKind::PartitionKey | ColumnKind::Clustering) => return uses(&column.ty, name),
        _ if field.has_duration() && column.ty.has(&is_sorted) => return true,
        Type::Set(element) => &**element,
        Type::Map(entry) => &entry.0,
        _ => return false,
    };
    key.components().into_iter().any(|inner| uses(inner, name))
}

fn replace(ty: &mut Type, new: &UserType) {
    match ty {
        Type::User(user) if user.name == new.name => *user = Arc::new(new.clone()),
        Type::User(user) => Arc::make_mut(user).fields.iter_mut().for_each(|(_, field)| replace(field, new)),
        Type::List(of) | Type::Set(of) | Type::Frozen(of) | Type::Vector(of, _) => replace(of, new),
        Type::Map(of) => [&mut of.0, &mut of.1].into_iter().for_each(|of| replace(of, new)),
        Type::Tuple(of) => of.iter_mut().for_each(|of| replace(of, new)),
        _ => {}
    }
}
