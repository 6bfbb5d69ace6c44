//! Plans the roles, memberships and grants. No role gets more access at the target than it has at the source.

use super::{Plan, Wishes};
use crate::catalog::{Catalog, Role, is_system, quoted};
use cql_txn::{Schema, quote_text};
use std::collections::{BTreeMap, BTreeSet};

/// `created` is the part of the source's schema that the target will have.
pub(super) fn plan(plan: &mut Plan, source: &Catalog, target: &Catalog, created: &Schema, wishes: &Wishes) {
    if source.login.is_none() {
        return plan.note("roles", "none are copied, because the import has no login at the source");
    }
    for (side, catalog) in [("source", source), ("target", target)] {
        if let Some(why) = &catalog.roles_error {
            return plan.loss("roles", &format!("none are copied, because those of the {side} cannot be read: {why}"));
        }
    }
    let mut copied = BTreeMap::new();
    for (name, role) in &source.roles {
        match create(plan, name, role, target.roles.get(name)) {
            Ok(()) => drop(copied.insert(name.as_str(), role)),
            Err(why) => {
                plan.loss(&format!("role {name}"), &format!("neither it nor its grants and members are copied: {why}"))
            }
        }
    }
    memberships(plan, &copied, target);
    let mut without_object = BTreeSet::new();
    for (name, role) in &copied {
        for (path, permissions) in &role.grants {
            let held = target.roles.get(*name).and_then(|known| known.grants.get(path));
            let missing = permissions.iter().filter(|permission| held.is_none_or(|held| !held.contains(*permission)));
            let missing = missing.cloned().collect::<Vec<_>>().join(", ");
            let resource = match resource(path, &copied, target, created, wishes) {
                Resource::Named(resource) if !missing.is_empty() => resource,
                Resource::Named(_) | Resource::LeftOut => continue,
                Resource::Missing => {
                    without_object.insert(path.as_str());
                    continue;
                }
            };
            let what = format!("the grant of {missing} on {path} to {name}");
            match checked(format!("GRANT {missing} ON {resource} TO {}", quote_text(name))) {
                Ok(text) => plan.step(what, text),
                Err(why) => plan.loss(&what, &why),
            }
        }
    }
    if !without_object.is_empty() {
        let paths = Vec::from_iter(without_object).join(", ");
        plan.note("grants", &format!("those on objects that the target does not have are left out: {paths}"));
    }
    let is_ordinary = |role: &Role| role.can_login && !role.is_superuser;
    if source.roles.values().all(|role| role.grants.is_empty()) && source.roles.values().any(is_ordinary) {
        plan.note(
            "grants",
            "the source has none, so it may not check permissions; accordd does, so grant what each role needs",
        );
    }
}

fn checked(text: String) -> Result<String, String> {
    match cql_txn::roles::parse(&text, None) {
        Some(Err(error)) => Err(error.message),
        _ => Ok(text),
    }
}

/// Fails if the role cannot be the same at the target.
fn create(plan: &mut Plan, name: &str, role: &Role, known: Option<&Role>) -> Result<(), String> {
    let subject = format!("role {name}");
    let can_login = role.can_login && !role.is_restricted;
    let unusable = role.hash.as_deref().and_then(|hash| access::password::check_imported(hash).err());
    let hash = role.hash.as_ref().filter(|_| unusable.is_none());
    if let Some(known) = known {
        if known.can_login && role.is_restricted {
            let why = "the source restricts it to data centres or networks, but the target has a role of this name \
                       that can log in from anywhere";
            return Err(why.to_owned());
        }
        // Its members would get the rights of a different role, such as the target's own superuser.
        if (known.can_login, known.is_superuser, known.hash.as_ref()) != (can_login, role.is_superuser, hash) {
            return Err("the target has a role of this name with another password or other options".to_owned());
        }
    } else {
        let mut text = format!(
            "CREATE ROLE IF NOT EXISTS {} WITH LOGIN = {can_login} AND SUPERUSER = {}",
            quote_text(name),
            role.is_superuser
        );
        if let Some(hash) = hash {
            text += &format!(" AND HASHED PASSWORD = {}", quote_text(hash));
        }
        plan.step(subject.clone(), checked(text)?);
    }
    if let Some(why) = unusable {
        plan.loss(&subject, &format!("it gets no password: {why}"));
    }
    if can_login != role.can_login {
        plan.loss(&subject, "it gets LOGIN = false, because accordd cannot restrict it to data centres or networks");
    }
    if role.has_identity {
        plan.loss(&subject, "a client certificate does not log it in at the target; it needs a password");
    }
    if name == "cassandra" && can_login {
        plan.note(&subject, "it can log in at the target too; make sure that it does not have the default password");
    }
    Ok(())
}

/// A role cannot be granted to one that holds it through another, so the roles that hold the fewest levels come first.
fn memberships(plan: &mut Plan, copied: &BTreeMap<&str, &Role>, target: &Catalog) {
    let mut waiting = copied.clone();
    while !waiting.is_empty() {
        let is_ready = |role: &Role| role.member_of.iter().all(|held| !waiting.contains_key(held.as_str()));
        let ready: BTreeSet<&str> = waiting.iter().filter(|(_, role)| is_ready(role)).map(|(name, _)| *name).collect();
        if ready.is_empty() {
            let names = Vec::from_iter(waiting.into_keys()).join(", ");
            return plan.loss(
                "roles",
                &format!("the members of {names} are not copied, because their memberships form a cycle"),
            );
        }
        for (member, role) in copied {
            let known = target.roles.get(*member);
            for held in role.member_of.iter().filter(|held| ready.contains(held.as_str())) {
                if known.is_none_or(|known| !known.member_of.contains(held)) {
                    let text = format!("GRANT {} TO {}", quote_text(held), quote_text(member));
                    let what = format!("the grant of role {held} to {member}");
                    plan.steps.push(super::Step { what, text, membership: Some((member.to_string(), held.clone())) });
                }
            }
        }
        waiting.retain(|name, _| !ready.contains(name));
    }
}

enum Resource {
    /// As GRANT spells it.
    Named(String),
    /// The operator has left it out.
    LeftOut,
    Missing,
}

fn resource(
    path: &str,
    copied: &BTreeMap<&str, &Role>,
    target: &Catalog,
    created: &Schema,
    wishes: &Wishes,
) -> Resource {
    let named_if = |exists: bool, text: String| if exists { Resource::Named(text) } else { Resource::Missing };
    // The name of a role may contain a slash.
    if let Some(role) = path.strip_prefix("roles/") {
        return named_if(copied.contains_key(role), format!("ROLE {}", quote_text(role)));
    }
    let has_keyspace =
        |name: &str| created.keyspaces.contains_key(name) || is_system(name) && target.keyspaces.contains_key(name);
    match path.split('/').collect::<Vec<_>>()[..] {
        ["roles"] => Resource::Named("ALL ROLES".to_owned()),
        ["data"] => Resource::Named("ALL KEYSPACES".to_owned()),
        ["data", keyspace, ..] if !is_system(keyspace) && !wishes.takes_keyspace(keyspace) => Resource::LeftOut,
        ["data", keyspace] => named_if(has_keyspace(keyspace), format!("KEYSPACE {}", quoted(keyspace))),
        ["data", keyspace, "*"] => {
            named_if(has_keyspace(keyspace), format!("ALL TABLES IN KEYSPACE {}", quoted(keyspace)))
        }
        ["data", keyspace, table] if !is_system(keyspace) && !wishes.takes_table(keyspace, table) => Resource::LeftOut,
        ["data", keyspace, table] => {
            let exists = created.table(keyspace, table).is_some()
                || is_system(keyspace) && target.table(keyspace, table).is_some();
            named_if(exists, format!("TABLE {}.{}", quoted(keyspace), quoted(table)))
        }
        _ => Resource::Missing,
    }
}
