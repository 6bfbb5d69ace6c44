//! Sets up a node's logins and audit log from `[auth]`.

use super::ports::Port;
use crate::Error;
use crate::setup::NodeSetup;
use access::{Access, AnonymousGate, AuditLog, ClusterRoles, Settings, password};
use cql_server::Security;
use cql_txn::roles::{Catalog, Secret};
use settings::{AuthSection, Config, UnconfirmedRoles};
use std::sync::Arc;
use tracing::{error, warn};

/// The audit log's default name in the data directory.
const AUDIT_FILE: &str = "audit.jsonl";

/// Opens the audit log and prepares the caches. `has_roles` tells that the first role needs no creating. With
/// `expects_roles`, a node without logins asks a quorum before it serves a client.
pub(super) fn open(setup: &NodeSetup, has_roles: bool, expects_roles: bool) -> Result<Security, Error> {
    let auth = &setup.config.auth;
    if auth.resets_admin && !auth.enabled {
        return Err(Error::Config("--reset-admin-password requires [auth] enabled = true".to_owned()));
    }
    let access = auth.enabled.then(|| open_access(auth, has_roles)).transpose()?;
    let path = setup.config.audit_file(setup.id).or_else(|| auth.enabled.then(|| setup.data_dir.join(AUDIT_FILE)));
    let audit = path.map(|path| {
        AuditLog::open(&path, auth.audit_max, setup.id.0).map_err(|error| {
            Error::Config(format!("{}: cannot open the audit log: {error}; check [auth] audit_file", path.display()))
        })
    });
    let roles = if expects_roles && !auth.enabled { ClusterRoles::Unknown } else { ClusterRoles::Absent };
    let anonymous = Arc::new(AnonymousGate::new(roles, auth.ignore_roles));
    Ok(Security { access: access.map(Arc::new), anonymous, audit: audit.transpose()?.map(Arc::new) })
}

/// A node that serves only hardened tables knows one role, `admin`, whose password is in the file. If the node `has_run_accord`,
/// that password may have been changed since, and counts only after `--reset-admin-password`.
pub(super) fn open_hardened_only(setup: &NodeSetup, has_run_accord: bool) -> Security {
    let Config { auth, quorum, .. } = &*setup.config;
    if !auth.enabled || !quorum.hardened_only {
        return Security::default();
    }
    if has_run_accord && !auth.resets_admin {
        warn!("no role can log in, because the node has run without hardened_only; pass --reset-admin-password");
        return Security::default();
    }
    // Verifying clients need no login.
    open(setup, false, false).inspect_err(|error| warn!("no role can log in: {error}")).unwrap_or_default()
}

fn open_access(auth: &AuthSection, has_roles: bool) -> Result<Access, Error> {
    let settings = Settings {
        max_staleness: auth.max_staleness,
        serves_unconfirmed: auth.unconfirmed_roles == UnconfirmedRoles::Serve,
        hash_cost: auth.hash_cost,
        hash_threads: auth.hash_threads,
        // Once roles exist the file is not read, so an operator can delete it.
        admin_password: (auth.resets_admin || !has_roles).then(|| admin_password(auth)).transpose()?,
        resets_admin: auth.resets_admin,
    };
    Access::new(settings).map_err(|error| Error::Failed(format!("cannot get random bytes for logins: {error}")))
}

fn admin_password(auth: &AuthSection) -> Result<Secret, Error> {
    let problem = |text: String| Error::Config(format!("[auth] superuser_password_file: {text}"));
    let path = auth.superuser_password_file.as_ref().ok_or_else(|| {
        problem("missing; there is no default password, so name a file that holds one for the role admin".to_owned())
    })?;
    let password = client_args::read_password_file(path).map_err(|error| problem(error.to_string()))?;
    password::check_new(&password).map_err(|error| problem(format!("{}: {error}", path.display())))?;
    if crate::setup::is_shared(path) {
        warn!("{}: other users can read this password: chmod 600 it", path.display());
    }
    Ok(Secret(password))
}

/// Updates the caches after a write to the roles key.
pub(super) fn roles_written(security: &Security, stored: &[u8]) {
    let Some(access) = &security.access else {
        if !stored.is_empty() {
            security.anonymous.learn(ClusterRoles::Present);
        }
        return;
    };
    match Catalog::decode(stored) {
        Ok(catalog) => access.install(catalog),
        // Renewals fail for the same reason, so the old roles expire.
        Err(error) => error!("{error}; start a newer accordd"),
    }
}

/// Refuses an exposed client port before a new node waits to be added. [`Port::resolve`] checks again, because a name may
/// not resolve yet.
pub(super) async fn check_exposure_early(setup: &NodeSetup) -> Result<(), Error> {
    match Port::Client.resolve(&setup.config, setup.id).await {
        Err(error @ Error::Config(_)) => Err(error),
        _ => Ok(()),
    }
}
