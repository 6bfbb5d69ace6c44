//! Decides what a logged-in role may do.

use super::hardened::HardenedRights;
use super::{Actor, Catalog, Need};
use cql_syntax::roles::Permission::{self, Alter, Authorize, Create, Drop, Select};
use cql_syntax::roles::{Permissions, Resource, RoleChange, RoleLimits, RoleOptions};
use cql_value::error::{At, Class, Error};
use cql_value::keyword::is_system_keyspace;
use std::collections::{BTreeMap, BTreeSet};

/// The effective permissions of one role, including the inherited ones.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rights {
    actor: Actor,
    is_superuser: bool,
    limits: RoleLimits,
    held: BTreeSet<String>,
    grants: BTreeMap<Resource, Permissions>,
    pub(super) hardened: HardenedRights,
}

impl Catalog {
    /// The rights of `actor`; `None` if the role was dropped or may no longer log in.
    pub fn rights(&self, actor: &Actor) -> Option<Rights> {
        self.role(&actor.name).filter(|role| role.id == actor.id && role.can_login)?;
        let held = self.held_by(&actor.name);
        let mut grants = BTreeMap::<Resource, Permissions>::new();
        for (resource, permissions) in held.values().flat_map(|role| &role.grants) {
            let all = grants.entry(resource.clone()).or_default();
            *all = *all | *permissions;
        }
        let mut hardened = HardenedRights::default();
        for (name, role) in &held {
            hardened.add(name, role);
        }
        Some(Rights {
            actor: actor.clone(),
            is_superuser: held.values().any(|role| role.is_superuser),
            limits: held.values().map(|role| role.limits).fold(RoleLimits::default(), RoleLimits::strictest),
            held: held.into_keys().map(str::to_owned).collect(),
            grants,
            hardened,
        })
    }
}

impl Actor {
    /// The error for a request of a role that has no [`Rights`] any more.
    pub fn revoked(&self) -> Error {
        unauthorized(format!("role {} was dropped or may no longer log in", self.name))
    }
}

impl Rights {
    /// The role that has these rights.
    pub fn actor(&self) -> &Actor {
        &self.actor
    }

    /// Whether the role is a superuser or inherits from one.
    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    /// The strictest limits of the role and of those that it inherits from.
    pub fn limits(&self) -> RoleLimits {
        self.limits
    }

    /// Whether the role is `name` or inherits from it.
    pub(super) fn holds(&self, name: &str) -> bool {
        self.held.contains(name)
    }

    /// Whether the role has the permission.
    pub fn has(&self, need: &Need) -> bool {
        let is_granted = |resource| self.grants.get(resource).is_some_and(|all| all.contains(need.permission));
        self.is_superuser || need.chain.iter().any(is_granted)
    }

    /// Fails with [`Class::Unauthorized`] unless the role has the permission.
    pub fn check(&self, need: &Need) -> Result<(), Error> {
        if self.has(need) {
            return Ok(());
        }
        // Do not reword: tools written for Cassandra match this text.
        let (name, permission, resource) = (&self.actor.name, need.permission.name(), &need.chain[0]);
        Err(unauthorized(format!("User {name} has no {permission} permission on {resource} or any of its parents")))
    }

    pub(super) fn require(&self, permission: Permission, resource: &Resource) -> Result<(), Error> {
        self.check(&Need::new(permission, resource))
    }

    /// Fails with [`Class::Unauthorized`] unless the role may make `change`.
    pub fn check_change(&self, change: &RoleChange, catalog: &Catalog) -> Result<(), Error> {
        match change {
            RoleChange::Create { options, .. } => {
                self.require(Create, &Resource::AllRoles)?;
                self.require_superuser_if(options.superuser == Some(true), "create a superuser")
            }
            RoleChange::Alter { name, options, .. } => self.check_alter(name, options, catalog),
            RoleChange::Drop { name, .. } => self.check_on_role(Drop, name, catalog),
            RoleChange::GrantRole { role, .. } | RoleChange::RevokeRole { role, .. } => {
                self.check_on_role(Authorize, role, catalog)
            }
            RoleChange::Grant { permissions, resource, .. } => {
                self.check_delegation(*permissions, resource)?;
                let excess = *permissions - Permissions::of(&[Select, Alter]);
                if resource.keyspace().is_some_and(is_system_keyspace) && !excess.is_empty() {
                    return Err(unauthorized(format!("{excess} cannot be granted on {resource}, which is read-only")));
                }
                Ok(())
            }
            RoleChange::Revoke { permissions, resource, .. } => self.check_delegation(*permissions, resource),
        }
    }

    fn check_delegation(&self, permissions: Permissions, resource: &Resource) -> Result<(), Error> {
        [Authorize].into_iter().chain(permissions.iter()).try_for_each(|permission| self.require(permission, resource))
    }

    fn check_alter(&self, name: &str, options: &RoleOptions, catalog: &Catalog) -> Result<(), Error> {
        self.require_superuser_if(options.superuser.is_some(), "set SUPERUSER")?;
        if options.superuser.is_some() && self.holds(name) {
            return Err(unauthorized("a role cannot set SUPERUSER on itself or on a role granted to it".to_owned()));
        }
        self.require_superuser_if(options.limits.is_some() && self.holds(name), "change the limits that apply to it")?;
        if name == self.actor.name {
            return self.require_superuser_if(options.login.is_some(), "set LOGIN on its own role");
        }
        self.check_on_role(Alter, name, catalog)
    }

    /// A permission on a superuser is not enough: setting its password or granting it would make the caller one too.
    fn check_on_role(&self, permission: Permission, name: &str, catalog: &Catalog) -> Result<(), Error> {
        self.require(permission, &Resource::Role(name.to_owned()))?;
        let is_superuser = catalog.held_by(name).values().any(|role| role.is_superuser);
        self.require_superuser_if(is_superuser, "alter, drop, grant or revoke a superuser role")
    }

    fn require_superuser_if(&self, is_needed: bool, action: &str) -> Result<(), Error> {
        if is_needed && !self.is_superuser {
            Err(unauthorized(format!("only a superuser can {action}")))
        } else {
            Ok(())
        }
    }
}

fn unauthorized(message: String) -> Error {
    Error::new(Class::Unauthorized, At::NOWHERE, message)
}
