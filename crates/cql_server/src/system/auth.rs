//! The `system_auth` tables and the results of LIST, in Cassandra's layout.

use super::tables::{self, Source, SystemColumn, SystemTable, clustering, partition, regular};
use crate::error::Error;
use crate::response::ColumnSpec;
use crate::wire_type::{Cell, WireType, boolean, text, text_map, text_set};
use cql_txn::roles::{Catalog, Listing, Resource, Rights};
use cql_txn::{Schema, is_system_keyspace};

pub(super) const KEYSPACE: &str = "system_auth";

const T: WireType = WireType::TEXT;
const B: WireType = WireType::BOOLEAN;

type Rows = Vec<Vec<Cell>>;

const fn table(
    name: &'static str,
    columns: &'static [SystemColumn],
    rows: fn(&Catalog, &Rights) -> Rows,
) -> SystemTable {
    SystemTable { keyspace: KEYSPACE, name, columns, comment: "", source: Source::Roles(rows) }
}

pub(super) static TABLES: &[SystemTable] = &[
    // The misspelling is Cassandra's.
    table("resource_role_permissons_index", &[partition("resource", T), clustering("role", T)], grantees),
    table("role_members", &[partition("role", T), clustering("member", T)], members),
    table("role_permissions", GRANTS, grants),
    table("roles", ROLES, roles),
];

const GRANTS: &[SystemColumn] =
    &[partition("role", T), clustering("resource", T), regular("permissions", WireType::TEXT_SET)];

const ROLES: &[SystemColumn] = &[
    partition("role", T),
    regular("can_login", B),
    regular("is_superuser", B),
    regular("member_of", WireType::TEXT_SET),
    regular("salted_hash", T),
];

fn roles(catalog: &Catalog, reader: &Rights) -> Rows {
    let rows = catalog.roles().iter().map(|(name, role)| {
        let member_of = text_set(role.member_of.iter().cloned().collect()).filter(|_| !role.member_of.is_empty());
        // A hash allows guessing the password offline, so SELECT on the table is not enough to see it.
        let hash = role.hash.as_ref().filter(|_| reader.is_superuser()).and_then(|hash| text(&hash.0));
        vec![text(name), boolean(role.can_login), boolean(role.is_superuser), member_of, hash]
    });
    rows.collect()
}

fn members(catalog: &Catalog, _: &Rights) -> Rows {
    let groups = catalog.members().into_iter();
    groups.flat_map(|(role, members)| members.into_iter().map(move |member| vec![text(role), text(member)])).collect()
}

fn grants(catalog: &Catalog, _: &Rights) -> Rows {
    let mut rows = Rows::new();
    for (name, role) in catalog.roles() {
        for (resource, permissions) in &role.grants {
            let permissions = permissions.iter().map(|permission| permission.name().to_owned()).collect();
            rows.push(vec![text(name), text(resource.path()), text_set(permissions)]);
        }
    }
    rows.sort_unstable();
    rows
}

fn grantees(catalog: &Catalog, reader: &Rights) -> Rows {
    let mut rows: Rows =
        grants(catalog, reader).into_iter().map(|row| row.into_iter().take(2).rev().collect()).collect();
    rows.sort_unstable();
    rows
}

/// Fails if `resource` is a table of a system keyspace that does not exist.
pub(crate) fn check_system_table(resource: &Resource) -> Result<(), Error> {
    match resource {
        Resource::Table(keyspace, name) if is_system_keyspace(keyspace) && tables::find(keyspace, name).is_none() => {
            Err(Error::Invalid(format!("{resource} does not exist")))
        }
        _ => Ok(()),
    }
}

/// The result columns of a LIST statement.
pub(crate) fn list_columns(listing: &Listing) -> Vec<ColumnSpec<'static>> {
    let (table, columns): (_, &[_]) = match listing {
        Listing::Roles { .. } => {
            ("roles", &[("role", T), ("super", B), ("login", B), ("options", WireType::TEXT_MAP), ("datacenters", T)])
        }
        Listing::Users => ("users", &[("name", T), ("super", B), ("datacenters", T)]),
        Listing::Superusers => ("roles", &[("role", T)]),
        Listing::Permissions(_) => ("permissions", &[("role", T), ("username", T), ("resource", T), ("permission", T)]),
    };
    columns.iter().map(|&(name, ty)| ColumnSpec { keyspace: KEYSPACE, table, name, ty: ty.into() }).collect()
}

/// The rows that a LIST statement shows to `by`.
pub(crate) fn list(listing: &Listing, catalog: &Catalog, by: &Rights, schema: &Schema) -> Result<Rows, Error> {
    Ok(match listing {
        Listing::Roles { of, is_recursive } => {
            let roles = catalog.list_roles(by, of.as_deref(), *is_recursive)?.into_iter();
            let rows = roles.map(|(name, role)| {
                let limits = role.limits.options();
                let options = Vec::from_iter(limits.iter().map(|(limit, value)| (*limit, value.as_str())));
                vec![text(name), boolean(role.is_superuser), boolean(role.can_login), text_map(&options), text("ALL")]
            });
            rows.collect()
        }
        Listing::Users => {
            let superusers = catalog.superusers();
            let users = catalog.list_roles(by, None, true)?.into_iter().filter(|(_, role)| role.can_login);
            users.map(|(name, _)| vec![text(name), boolean(superusers.contains(name)), text("ALL")]).collect()
        }
        Listing::Superusers => catalog.list_superusers(by)?.into_iter().map(|name| vec![text(name)]).collect(),
        Listing::Permissions(filter) => {
            let grants = catalog.list_grants(by, filter, schema)?.into_iter();
            let rows = grants.map(|(role, resource, permission)| {
                vec![text(role), text(role), text(resource.to_string()), text(permission.name())]
            });
            rows.collect()
        }
    })
}
