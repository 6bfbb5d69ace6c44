//! The stored roles with their memberships and grants.

use cql_schema::{Schema, decode_versioned, encode_versioned};
use cql_syntax::roles::{Permissions, Resource, RoleLimits, Secret};
use cql_value::error::{At, Error};
use cql_value::keyword::is_system_keyspace;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// The superuser that a cluster creates when logins are first enabled.
pub const ADMIN: &str = "admin";

/// The role as which a client has logged in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Actor {
    /// The role's name.
    pub name: String,
    /// Distinguishes the role from a later one of the same name.
    pub id: u64,
}

/// A user or a group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Role {
    /// The catalog version that created the role.
    pub(super) id: u64,
    /// The LOGIN option, which members do not inherit.
    pub can_login: bool,
    /// The SUPERUSER option, which members inherit.
    pub is_superuser: bool,
    /// The bcrypt hash of the password.
    pub hash: Option<Secret>,
    /// The roles granted directly to this one.
    pub member_of: BTreeSet<String>,
    /// The permissions granted directly to this role. No set is empty.
    pub grants: BTreeMap<Resource, Permissions>,
    /// For some of those grants, the part that covers hardened tables.
    #[serde(default)]
    pub hardened: BTreeMap<Resource, Permissions>,
    /// The limits set on this role, which members inherit.
    #[serde(default)]
    pub limits: RoleLimits,
}

/// Fields are decoded by position. Empty ones at the end are left out, so that older builds can read the role.
impl Serialize for Role {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { id, can_login, is_superuser, hash, member_of, grants, hardened, limits } = self;
        if !limits.is_empty() {
            (id, can_login, is_superuser, hash, member_of, grants, hardened, limits).serialize(to)
        } else if !hardened.is_empty() {
            (id, can_login, is_superuser, hash, member_of, grants, hardened).serialize(to)
        } else {
            (id, can_login, is_superuser, hash, member_of, grants).serialize(to)
        }
    }
}

/// All roles at one version.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Catalog {
    pub(super) version: u64,
    pub(super) roles: BTreeMap<String, Role>,
}

impl Catalog {
    /// The number of transactions that have changed the roles.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The roles by name.
    pub fn roles(&self) -> &BTreeMap<String, Role> {
        &self.roles
    }

    /// The role called `name`.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// Fails if the object does not exist. System tables differ between builds, so the client port checks those.
    pub(super) fn check_exists(&self, resource: &Resource, schema: &Schema) -> Result<(), Error> {
        let exists = match resource {
            _ if resource.keyspace().is_some_and(is_system_keyspace) => true,
            Resource::AllKeyspaces | Resource::AllRoles => true,
            Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => schema.keyspaces.contains_key(keyspace),
            Resource::Table(keyspace, table) => schema.table(keyspace, table).is_some(),
            Resource::Role(name) => self.role(name).is_some(),
        };
        if exists { Ok(()) } else { Err(Error::invalid(At::NOWHERE, format!("{resource} does not exist"))) }
    }

    /// The identity of the role called `name`.
    pub fn actor(&self, name: &str) -> Option<Actor> {
        self.role(name).map(|role| Actor { name: name.to_owned(), id: role.id })
    }

    pub(super) fn existing(&self, name: &str) -> Result<&Role, Error> {
        self.role(name).ok_or_else(|| missing(name))
    }

    pub(super) fn existing_mut(&mut self, name: &str) -> Result<&mut Role, Error> {
        self.roles.get_mut(name).ok_or_else(|| missing(name))
    }

    /// The role `name` and every role that it inherits from.
    pub(super) fn held_by(&self, name: &str) -> BTreeMap<&str, &Role> {
        let (mut held, mut pending) = (BTreeMap::new(), vec![name]);
        while let Some(name) = pending.pop() {
            if let Some((name, role)) = self.roles.get_key_value(name)
                && held.insert(name.as_str(), role).is_none()
            {
                pending.extend(role.member_of.iter().map(String::as_str));
            }
        }
        held
    }

    /// The direct members of each role that has any, sorted by name.
    pub fn members(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut members = BTreeMap::<&str, Vec<&str>>::new();
        for (name, role) in &self.roles {
            role.member_of.iter().for_each(|group| members.entry(group).or_default().push(name));
        }
        members
    }

    /// The roles that are superusers, directly or by inheritance.
    pub fn superusers(&self) -> BTreeSet<&str> {
        let direct = self.roles.iter().filter(|(_, role)| role.is_superuser);
        let mut pending: Vec<&str> = direct.map(|(name, _)| name.as_str()).collect();
        let (mut members, mut found) = (self.members(), BTreeSet::new());
        while let Some(name) = pending.pop() {
            found.insert(name);
            pending.extend(members.remove(name).unwrap_or_default());
        }
        found
    }

    /// The next version, in which [`ADMIN`] is a superuser that can log in with the password of `hash`.
    pub fn with_admin(mut self, hash: Secret) -> Self {
        self.version += 1;
        let admin = self.roles.entry(ADMIN.to_owned()).or_insert(Role { id: self.version, ..Role::default() });
        (admin.can_login, admin.is_superuser, admin.hash) = (true, true, Some(hash));
        self
    }

    /// These roles as the successor of an unrelated catalog with this version. No role has the id of one in that catalog,
    /// so no login outlasts the change.
    pub fn replacing(mut self, version: u64) -> Self {
        self.version = self.version.saturating_add(version);
        self.roles.values_mut().for_each(|role| role.id = role.id.saturating_add(version));
        self
    }

    /// Encodes the catalog with the same header as the schema.
    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self.version, &self.roles)
    }

    /// Decodes the stored form. Fails with [`cql_value::error::Class::Server`] if it is malformed or of an unknown format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let catalog = decode_versioned(bytes).map(|(version, roles)| Self { version, roles });
        catalog.ok_or_else(|| Error::server(format!("the stored roles of {} bytes cannot be read", bytes.len())))
    }
}

fn missing(name: &str) -> Error {
    Error::invalid(At::NOWHERE, format!("role {name} does not exist"))
}
