//! LIST ROLES, USERS, SUPERUSERS and PERMISSIONS.

use super::{Catalog, Rights, Role};
use cql_schema::Schema;
use cql_syntax::roles::Permission::{self, Describe};
use cql_syntax::roles::{GrantFilter, Resource};
use cql_value::error::Error;
use std::collections::{BTreeMap, BTreeSet};

impl Catalog {
    /// The result of LIST ROLES. Without DESCRIBE on all roles, `by` sees only the roles that it holds.
    pub fn list_roles(
        &self,
        by: &Rights,
        of: Option<&str>,
        is_recursive: bool,
    ) -> Result<BTreeMap<&str, &Role>, Error> {
        let may_see_all = by.require(Describe, &Resource::AllRoles);
        if of.is_none() && may_see_all.is_ok() {
            return Ok(self.all());
        }
        let name = of.unwrap_or(&by.actor().name);
        let role = self.existing(name)?;
        if !by.holds(name) {
            may_see_all?;
        }
        let mut held = self.held_by(name);
        held.retain(|held, _| is_recursive || *held == name || role.member_of.contains(*held));
        Ok(held)
    }

    /// The result of LIST SUPERUSERS.
    pub fn list_superusers(&self, by: &Rights) -> Result<BTreeSet<&str>, Error> {
        by.require(Describe, &Resource::AllRoles).map(|()| self.superusers())
    }

    /// The result of LIST PERMISSIONS, sorted by role, resource path and permission.
    pub fn list_grants(
        &self,
        by: &Rights,
        filter: &GrantFilter,
        schema: &Schema,
    ) -> Result<Vec<(&str, &Resource, Permission)>, Error> {
        filter.on.iter().try_for_each(|resource| self.check_exists(resource, schema))?;
        let roles = match &filter.of {
            Some(name) => {
                self.existing(name)?;
                if !by.holds(name) {
                    by.require(Describe, &Resource::Role(name.clone()))?;
                }
                self.held_by(name)
            }
            None => by.require(Describe, &Resource::AllRoles).map(|()| self.all())?,
        };
        let wanted = filter.on.as_ref().map(|on| if filter.is_recursive { on.chain() } else { vec![on.clone()] });
        let mut listed = Vec::new();
        for (name, role) in roles {
            let mut grants: Vec<_> = role.grants.iter().collect();
            grants.retain(|(resource, _)| wanted.as_ref().is_none_or(|wanted| wanted.contains(resource)));
            grants.sort_by_cached_key(|(resource, _)| resource.path());
            for (resource, permissions) in grants {
                listed
                    .extend((*permissions & filter.permissions).iter().map(|permission| (name, resource, permission)));
            }
        }
        Ok(listed)
    }

    fn all(&self) -> BTreeMap<&str, &Role> {
        self.roles.iter().map(|(name, role)| (name.as_str(), role)).collect()
    }
}
