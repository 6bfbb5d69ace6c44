//! Applies an authorised change to the catalog. The caller has already raised its version.

use super::{Actor, Catalog, Role};
use cql_schema::Schema;
use cql_schema::ddl::{Change, ChangeKind};
use cql_syntax::roles::{Permissions, Resource, RoleChange, RoleOptions};
use cql_value::error::{At, Error};

impl Catalog {
    /// Returns a warning if part of the change was already in effect. Without `schema`, any resource exists.
    pub(super) fn apply(
        &mut self,
        by: &Actor,
        change: &RoleChange,
        schema: Option<&Schema>,
    ) -> Result<Option<String>, Error> {
        match change {
            RoleChange::Create { name, if_not_exists: true, .. } if self.roles.contains_key(name) => {}
            RoleChange::Alter { name, if_exists: true, .. } | RoleChange::Drop { name, if_exists: true }
                if !self.roles.contains_key(name) => {}
            RoleChange::Create { name, options, .. } => self.create(by, name, options)?,
            RoleChange::Alter { name, options, .. } => self.existing_mut(name)?.set_options(options),
            RoleChange::Drop { name, .. } => self.drop_role(by, name)?,
            RoleChange::GrantRole { role, member } => self.add_member(role, member)?,
            RoleChange::RevokeRole { role, member } => {
                self.existing(role)?;
                // As in Cassandra, revoking a role from itself succeeds and changes nothing.
                if !self.existing_mut(member)?.member_of.remove(role) && role != member {
                    return Err(invalid(format!("role {member} is not a direct member of {role}")));
                }
            }
            RoleChange::Grant { permissions, resource, role } => {
                if let Some(schema) = schema {
                    self.check_exists(resource, schema)?;
                }
                let held = *permissions & self.existing_mut(role)?.edit_grant(resource, |old| old | *permissions);
                return Ok((!held.is_empty()).then(|| format!("role {role} already had {held} on {resource}")));
            }
            RoleChange::Revoke { permissions, resource, role } => {
                // A grant outlives the hardened table that it is on.
                let is_held = self.roles.get(role).is_some_and(|role| role.grants.contains_key(resource));
                if let Some(schema) = schema.filter(|_| !is_held) {
                    self.check_exists(resource, schema)?;
                }
                let absent = *permissions - self.existing_mut(role)?.edit_grant(resource, |old| old - *permissions);
                return Ok((!absent.is_empty()).then(|| format!("role {role} had no grant of {absent} on {resource}")));
            }
        }
        Ok(None)
    }

    /// Gives a new keyspace or table to its creator, or removes the grants on a dropped one.
    pub(super) fn follow_schema(&mut self, by: Option<&Actor>, change: &Change) {
        let Change { kind, keyspace, table } = change.clone();
        let resource = if table.is_empty() { Resource::Keyspace(keyspace) } else { Resource::Table(keyspace, table) };
        match (kind, by) {
            (ChangeKind::Created, Some(by)) => self.grant_to_creator(by, &resource),
            (ChangeKind::Dropped, _) => {
                let is_gone = |other: &Resource| {
                    *other == resource || (change.table.is_empty() && other.keyspace() == Some(&change.keyspace))
                };
                for role in self.roles.values_mut() {
                    role.grants.retain(|other, _| !is_gone(other));
                    role.hardened.retain(|other, _| !is_gone(other));
                }
            }
            _ => {}
        }
    }

    /// Moves the grants on a table to its new name.
    pub(super) fn follow_rename(&mut self, keyspace: &str, from: String, to: String) {
        let [from, to] = [from, to].map(|name| Resource::Table(keyspace.to_owned(), name));
        for role in self.roles.values_mut() {
            // A grant may have outlived a hardened table of the new name.
            role.grants.remove(&to);
            if let Some(permissions) = role.grants.remove(&from) {
                role.grants.insert(to.clone(), permissions);
            }
        }
    }

    fn create(&mut self, by: &Actor, name: &str, options: &RoleOptions) -> Result<(), Error> {
        if self.roles.contains_key(name) {
            return Err(invalid(format!("role {name} already exists")));
        }
        let mut role = Role { id: self.version, ..Role::default() };
        role.set_options(options);
        self.roles.insert(name.to_owned(), role);
        self.grant_to_creator(by, &Resource::Role(name.to_owned()));
        Ok(())
    }

    fn grant_to_creator(&mut self, by: &Actor, resource: &Resource) {
        if let Some(creator) = self.roles.get_mut(&by.name).filter(|role| role.id == by.id) {
            creator.grants.insert(resource.clone(), resource.applicable());
        }
    }

    fn drop_role(&mut self, by: &Actor, name: &str) -> Result<(), Error> {
        self.existing(name)?;
        if name == by.name {
            return Err(invalid(format!("role {name} cannot drop itself; log in as another role")));
        }
        self.roles.remove(name);
        let resource = Resource::Role(name.to_owned());
        for role in self.roles.values_mut() {
            role.member_of.remove(name);
            role.grants.remove(&resource);
        }
        Ok(())
    }

    fn add_member(&mut self, role: &str, member: &str) -> Result<(), Error> {
        self.existing(role)?;
        if self.held_by(role).contains_key(member) {
            return Err(invalid(format!("granting role {role} to {member} would create a cycle")));
        }
        if self.held_by(member).contains_key(role) {
            return Err(invalid(format!("role {member} is already a member of {role}")));
        }
        self.existing_mut(member)?.member_of.insert(role.to_owned());
        Ok(())
    }
}

impl Role {
    fn set_options(&mut self, options: &RoleOptions) {
        self.can_login = options.login.unwrap_or(self.can_login);
        self.is_superuser = options.superuser.unwrap_or(self.is_superuser);
        self.hash = options.hash.clone().or(self.hash.take());
        self.limits = options.limits.unwrap_or(self.limits);
    }

    /// Replaces the permissions on `resource` and returns the old ones.
    fn edit_grant(&mut self, resource: &Resource, edit: impl FnOnce(Permissions) -> Permissions) -> Permissions {
        let old = self.grants.remove(resource).unwrap_or_default();
        let new = edit(old);
        if !new.is_empty() {
            self.grants.insert(resource.clone(), new);
        }
        old
    }
}

fn invalid(message: String) -> Error {
    Error::invalid(At::NOWHERE, message)
}
