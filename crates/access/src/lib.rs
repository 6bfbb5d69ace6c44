//! A node's access control: password checks, caches of role data, and the audit log.
//!
//! `cql_txn::roles` defines the roles and what they may do. This crate holds the node's copy of them, so that neither a
//! login nor a request reads storage. It can be used from any thread.
#![deny(missing_docs)]

mod anonymous;
mod audit;
mod audit_file;
mod counter;
mod login;
#[cfg(test)]
mod login_tests;
pub mod password;
mod rate;
mod role_cache;
mod throttle;

pub use anonymous::{AnonymousGate, AnonymousVerdict, ClusterRoles, LOGINS_ARE_MISSING};
pub use audit::{AuditLog, Event, Record};
pub use counter::CacheStats;
pub use login::{Authenticator, LoginCounts, LoginError};
pub use role_cache::{Lapse, RoleCache, User};

use cql_txn::roles::{Catalog, Secret};
use std::io;
use std::time::Duration;

/// The settings of logins.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How long role data is used after a quorum last confirmed it.
    pub max_staleness: Duration,
    /// Whether role data is also used after that time.
    pub serves_unconfirmed: bool,
    /// The bcrypt cost of new password hashes.
    pub hash_cost: u32,
    /// Maximum number of login passwords that are hashed at once.
    pub hash_threads: usize,
    /// The password that the role `admin` gets if the cluster has no roles yet.
    pub admin_password: Option<Secret>,
    /// Whether `admin` gets that password even if roles exist.
    pub resets_admin: bool,
}

/// The state of a node that requires logins.
pub struct Access {
    /// The settings.
    pub settings: Settings,
    /// The node's copy of the roles.
    pub roles: RoleCache,
    /// Checks and hashes passwords.
    pub authenticator: Authenticator,
}

impl Access {
    /// Starts with unconfirmed role data. Fails if the operating system provides no random bytes.
    pub fn new(settings: Settings) -> io::Result<Self> {
        let authenticator = Authenticator::new(settings.hash_cost, settings.hash_threads)?;
        let roles = RoleCache::new(settings.max_staleness, settings.serves_unconfirmed);
        Ok(Self { roles, authenticator, settings })
    }

    /// Replaces the role data if `catalog` is newer, and invalidates the cache entries derived from the old data.
    pub fn install(&self, catalog: Catalog) {
        self.roles.install(catalog);
        self.authenticator.evict_dropped(&self.roles.catalog());
    }

    /// The statistics of the credentials, permissions and roles caches.
    pub fn cache_stats(&self) -> [CacheStats; 3] {
        let [permissions, roles] = self.roles.stats();
        [self.authenticator.cache_stats(), permissions, roles]
    }
}
