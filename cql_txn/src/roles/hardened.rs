//! Which grants cover hardened tables.
//!
//! Hardened tables share their names with ordinary ones, and a grant is on a name. The creator of an ordinary keyspace or
//! table gets all permissions on its name, and may pass them on. None of those may cover a hardened table, whenever that
//! is created.
//!
//! A creator's grant is stored like one by `GRANT ALL`. So a grant that looks like it covers no hardened table while the
//! ordinary object exists, and it is removed with that object. GRANT and REVOKE record in [`Role::hardened`] what a grant
//! covers, wherever that rule could be wrong.

use super::{Catalog, Need, Rights, Role};
use cql_schema::Schema;
use cql_syntax::roles::Permission::{Authorize, Unmask};
use cql_syntax::roles::{Permissions, Resource, RoleChange};
use cql_value::error::{At, Class, Error};
use std::collections::BTreeMap;

/// The part of a role's [`Rights`] that covers hardened tables.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct HardenedRights {
    certain: BTreeMap<Resource, Permissions>,
    /// These count only where the ordinary schema has no object of that name.
    unless_created: BTreeMap<Resource, Permissions>,
    /// The grants that are not all in `certain`, each with the role that has it.
    partial: Vec<(String, Resource, Permissions)>,
}

/// Whether a grant may be that of a creator. UNMASK has no effect, so it stays when others are revoked.
fn looks_created(resource: &Resource, granted: Permissions) -> bool {
    matches!(resource, Resource::Keyspace(_) | Resource::Table(..))
        && (granted.contains(Authorize) || granted.contains(Unmask))
}

/// Whether `resource` is a keyspace or a table of `schema`.
pub fn is_object_of(resource: &Resource, schema: &Schema) -> bool {
    match resource {
        Resource::Keyspace(keyspace) => schema.keyspaces.contains_key(keyspace),
        Resource::Table(keyspace, table) => schema.table(keyspace, table).is_some(),
        _ => false,
    }
}

impl HardenedRights {
    /// Adds the grants of one role.
    pub(super) fn add(&mut self, name: &str, role: &Role) {
        for (resource, granted) in &role.grants {
            if role.hardened.get(resource).map_or(looks_created(resource, *granted), |recorded| recorded != granted) {
                self.partial.push((name.to_owned(), resource.clone(), *granted));
            }
            let (rights, added) = match role.hardened.get(resource) {
                Some(recorded) => (&mut self.certain, *recorded & *granted),
                None if looks_created(resource, *granted) => (&mut self.unless_created, *granted),
                None => (&mut self.certain, *granted),
            };
            let all = rights.entry(resource.clone()).or_default();
            *all = *all | added;
        }
    }

    /// The statement that extends an existing grant to the hardened tables of `need`. It names the role that has the
    /// grant, so that a member still loses the permission with its membership.
    fn missing_grant(&self, need: &Need) -> Option<RoleChange> {
        let mut partial = self.partial.iter();
        let (role, resource, _) = partial
            .find(|(_, resource, granted)| need.chain.contains(resource) && granted.contains(need.permission))?;
        Some(RoleChange::Grant {
            permissions: Permissions::of(&[need.permission]),
            resource: resource.clone(),
            role: role.clone(),
        })
    }

    /// The permissions on exactly `resource`. `ordinary` is the schema without the hardened tables.
    fn on(&self, resource: &Resource, ordinary: &Schema) -> Permissions {
        let certain = self.certain.get(resource).copied().unwrap_or_default();
        match self.unless_created.get(resource) {
            Some(more) if !is_object_of(resource, ordinary) => certain | *more,
            _ => certain,
        }
    }
}

impl Rights {
    /// Like [`Self::check`], for hardened tables. `ordinary` is the schema without those.
    pub fn check_hardened(&self, need: &Need, ordinary: &Schema) -> Result<(), Error> {
        self.check_covered(need, ordinary).map_err(|mut error| {
            if let Some(statement) = self.hardened.missing_grant(need) {
                error.message += &format!(
". The same holds for a stored GRANT ALL that looks like a creator's grant. A superuser can run: {statement}"                    
                );
            }
            error
        })
    }

    /// Its error can be the outcome of a transaction, so the text must not change.
    fn check_covered(&self, need: &Need, ordinary: &Schema) -> Result<(), Error> {
        let is_granted = |resource| self.hardened.on(resource, ordinary).contains(need.permission);
        if self.is_superuser() || need.chain.iter().any(is_granted) {
            return Ok(());
        }
        self.check(need)?;
        let message = format!(
            "User {} has no {} permission on {} or any of its parents that covers hardened tables; the permissions of \
             the creator of an ordinary keyspace or table do not, so a superuser must GRANT it",
            self.actor().name,
            need.permission.name(),
            need.chain[0]
        );
        Err(Error::new(Class::Unauthorized, At::NOWHERE, message))
    }

    /// Fails unless the role may grant and revoke `permissions` for the hardened tables that `resource` names.
    pub fn check_hardened_delegation(
        &self,
        permissions: Permissions,
        resource: &Resource,
        ordinary: &Schema,
    ) -> Result<(), Error> {
        for permission in [Authorize].into_iter().chain(permissions.iter()) {
            self.check_covered(&Need::new(permission, resource), ordinary)?;
        }
        Ok(())
    }
}

impl Catalog {
    /// Like `apply` for GRANT and REVOKE, and records what the grant covers afterwards.
    pub(super) fn change_grant(
        &mut self,
        by: &Rights,
        change: &RoleChange,
        ordinary: &Schema,
        has_hardened_tables: bool,
    ) -> Result<Option<String>, Error> {
        let (RoleChange::Grant { permissions, resource, role } | RoleChange::Revoke { permissions, resource, role }) =
            change
        else {
            return Err(Error::server("the role command is malformed"));
        };
        let mut own = HardenedRights::default();
        if let Some(grantee) = self.role(role) {
            own.add(role, grantee);
        }
        let before = own.on(resource, ordinary);
        let authority = by.check_hardened_delegation(*permissions, resource, ordinary);
        let after = match change {
            RoleChange::Revoke { .. } => before - *permissions,
            _ if authority.is_ok() => before | *permissions,
            _ => before,
        };
        // The owner of an ordinary keyspace still decides who may use its ordinary tables.
        if has_hardened_tables && (after != before || matches!(resource, Resource::Table(..))) {
            authority?;
        }
        let warning = self.apply(by.actor(), change, (!has_hardened_tables).then_some(ordinary))?;
        let role = self.existing_mut(role)?;
        let granted = role.grants.get(resource).copied().unwrap_or_default();
        if after == granted && !looks_created(resource, granted) {
            role.hardened.remove(resource);
        } else {
            role.hardened.insert(resource.clone(), after);
        }
        // A role that had the permission only for the ordinary tables has gained something.
        let has_gained = has_hardened_tables && !(after - before).is_empty();
        Ok(warning.filter(|_| !has_gained))
    }
}
