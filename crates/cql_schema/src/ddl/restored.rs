//! Fits the keyspaces and tables of a backup into a schema that has changed since.

use super::user_type::is_in_stored_key;
use super::{KEYSPACES_MAX, TABLES_MAX, invalid};
use crate::fence::REBUILT;
use crate::view::{BASE, index_table_name};
use crate::{Build, Column, Keyspace, Schema, Table};
use cql_value::error::Error;
use cql_value::{DEPTH_MAX, Type, UserType};
use protocol::{Hlc, TableId};

impl Schema {
    /// Whether a keyspace was created or staged after the schema `earlier`, even if it is gone again.
    pub fn has_added_keyspaces_since(&self, earlier: &Self) -> bool {
        self.next_keyspace != earlier.next_keyspace
    }

    /// Adds `keyspace` with new ids for itself, its tables and their indexes. It gets a replication group as a new keyspace
    /// does, unless it `keeps_group`.
    pub fn add_staged(&mut self, mut keyspace: Keyspace, keeps_group: bool) -> Result<(), Error> {
        if self.keyspaces.len() >= KEYSPACES_MAX || self.table_count() + keyspace.tables.len() > TABLES_MAX {
            let limits = format!("{KEYSPACES_MAX} keyspaces or {TABLES_MAX} tables");
            return Err(invalid(format!("the cluster would have more than {limits}; drop some first")));
        }
        if !keeps_group {
            keyspace.replication = self.placed(&keyspace.name, &keyspace.replication)?;
        }
        keyspace.id = self.next_keyspace;
        self.next_keyspace += 1;
        for (name, mut table) in std::mem::take(&mut keyspace.tables) {
            table.id = TableId(self.next_table);
            self.next_table += 1;
            table.renew_indexes(&mut self.next_table, |_| true);
            if table.is_marked_for_feed() {
                // Zero would mean that nothing is captured.
                self.feed.changed_at = self.feed.changed_at.max(Hlc(1));
            }
            keyspace.tables.insert(name, table);
        }
        self.keyspaces.insert(keyspace.name.clone(), keyspace);
        Ok(())
    }
}

impl Keyspace {
    /// Begins the build of the view in the table `name` again. The table must have no rows.
    pub fn restart_build(&mut self, name: &str) {
        let Some(base) = self.tables.get(name).and_then(Table::view).map(|view| view.base.to_owned()) else { return };
        let view = &mut self.tables[name];
        if view.is_hidden() && view.build() == Build::Done {
            view.options.insert(REBUILT.to_owned(), String::new());
        }
        view.set_build(&Build::Announced);
        if let Some(base) = self.tables.get_mut(&base) {
            base.raise_generation();
        }
    }

    /// This keyspace with only `base`, which is called `name`, and its views and unique indexes. If that name is new, it
    /// is put before theirs, because the originals may still exist.
    #[must_use]
    pub fn with_only(&self, base: &Table, name: &str) -> Self {
        let prefix = if base.name == name { String::new() } else { format!("{name}_") };
        let mut only = Self { tables: Default::default(), ..self.clone() };
        let mut names = Vec::new();
        for (table, view) in self.views_of(base) {
            let mut table = Table { name: format!("{prefix}{}", view.name), ..table.clone() };
            if view.is_unique() {
                table.name = index_table_name(&table.name);
            }
            table.options.insert(BASE.to_owned(), name.to_owned());
            names.push(table.name.clone());
            only.tables.insert(table.name.clone(), table);
        }
        let mut base = Table { name: name.to_owned(), ..base.clone() };
        base.set_view_names((!names.is_empty() || base.is_being_checked()).then_some(names));
        only.tables.insert(name.to_owned(), base);
        only
    }

    /// This keyspace, with its user types and all their uses moved to the keyspace called `name`.
    #[must_use]
    pub fn with_types_in(&self, name: &str) -> Self {
        let mut moved = self.clone();
        for ty in self.types.keys() {
            move_type(&mut moved.types[ty], name);
        }
        for table in self.tables.keys() {
            for user in moved.tables[table].columns.iter_mut().flat_map(|column| named_types(&mut column.ty)) {
                move_type(user, name);
            }
        }
        moved
    }
}

impl Table {
    /// This table with the user types that `keyspace` has under the same names.
    ///
    /// *Errors*: the name of a type that is missing there, or that would not read the stored values.
    pub fn with_types_of(&self, keyspace: &Keyspace) -> Result<Self, String> {
        let mut fitted = self.clone();
        for (new, old) in fitted.columns.iter_mut().zip(&self.columns) {
            for user in named_types(&mut new.ty) {
                adopt(user, keyspace, old)?;
            }
            if new.ty.depth() > DEPTH_MAX.max(old.ty.depth()) {
                return Err(old.ty.cql_name().into_owned());
            }
        }
        Ok(fitted)
    }
}

/// Like [`Type::named_user_types`].
fn named_types(ty: &mut Type) -> Vec<&mut UserType> {
    match ty {
        Type::User(user) => vec![std::sync::Arc::make_mut(user)],
        Type::List(of) | Type::Set(of) | Type::Frozen(of) | Type::Vector(of, _) => named_types(of),
        Type::Map(of) => [&mut of.0, &mut of.1].into_iter().flat_map(named_types).collect(),
        Type::Tuple(of) => of.iter_mut().flat_map(named_types).collect(),
        _ => Vec::new(),
    }
}

fn move_type(user: &mut UserType, keyspace: &str) {
    keyspace.clone_into(&mut user.keyspace);
    for inner in user.fields.iter_mut().flat_map(|(_, field)| named_types(field)) {
        move_type(inner, keyspace);
    }
}

/// Replaces `old`, which `column` uses, by its namesake in `keyspace`, if ALTER TYPE could have made that change.
fn adopt(old: &mut UserType, keyspace: &Keyspace, column: &Column) -> Result<(), String> {
    for inner in old.fields.iter_mut().flat_map(|(_, field)| named_types(field)) {
        adopt(inner, keyspace, column)?;
    }
    let reads_values = |new: &&UserType| {
        let Some((kept, added)) = new.fields.split_at_checked(old.fields.len()) else { return false };
        // In another keyspace, a field with another name is not the result of a RENAME.
        let may_rename = new.keyspace == old.keyspace;
        kept.iter().zip(&old.fields).all(|(now, was)| now.1 == was.1 && (may_rename || now.0 == was.0))
            && !added.iter().any(|(_, field)| is_in_stored_key(column, &old.name, field))
    };
    *old = keyspace.types.get(&old.name).filter(reads_values).ok_or_else(|| old.name.clone())?.clone();
    Ok(())
}
