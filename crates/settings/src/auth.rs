//! The `[auth]` section: logins and the audit log.

use super::problem::Problem;
use super::units::{duration, size};
use super::{Address, Config, Error, TlsMode};
use access::password::COSTS;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// What a node does once no quorum has confirmed its roles for `max_staleness`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnconfirmedRoles {
    /// The node refuses logins and requests, so a revocation applies everywhere within `max_staleness`.
    Refuse,
    /// The node serves with the roles that it has.
    Serve,
}

/// `[auth]`: logins, permissions and the audit log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuthSection {
    pub enabled: bool,
    pub allow_anonymous: bool,
    pub allow_cleartext: bool,
    pub ignore_roles: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superuser_password_file: Option<PathBuf>,
    #[serde(with = "duration")]
    pub max_staleness: Duration,
    pub unconfirmed_roles: UnconfirmedRoles,
    pub hash_cost: u32,
    pub hash_threads: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_file: Option<PathBuf>,
    #[serde(with = "size")]
    pub audit_max: u64,
    /// Set by `serve --reset-admin-password`. It is not a key, because a key would reset the password at every start.
    #[serde(skip)]
    pub resets_admin: bool,
    /// Set by `dev --listen`: the console treats other machines like the node's own.
    #[serde(skip)]
    pub shares_console: bool,
}

impl Default for AuthSection {
    fn default() -> Self {
        Self {
            enabled: false,
            allow_anonymous: false,
            allow_cleartext: false,
            ignore_roles: false,
            superuser_password_file: None,
            max_staleness: Duration::from_secs(30),
            unconfirmed_roles: UnconfirmedRoles::Refuse,
            hash_cost: 10,
            hash_threads: 1,
            audit_file: None,
            audit_max: 256 << 20,
            resets_admin: false,
            shares_console: false,
        }
    }
}

impl Config {
    /// Fails if other hosts could use a client port at `listen` without a login, or could read passwords on the network,
    /// unless the operator has allowed that.
    pub fn check_exposure(&self, listen: &Address) -> Result<(), Error> {
        let is_loopback = match listen {
            Address::Ip(address) => address.ip().to_canonical().is_loopback(),
            Address::Name(name, _) => name == "localhost",
        };
        if is_loopback {
            return Ok(());
        }
        if !self.auth.enabled && !self.auth.allow_anonymous {
            return Err(Error(format!(
                "the client port {listen} has no logins, so any host that reaches it could read and drop all data; set \
                 [auth] enabled = true, or listen on loopback, or set [auth] allow_anonymous = true"
            )));
        }
        let has_peers = self.cluster.nodes.len() > 1;
        let is_cleartext = self.tls.clients == TlsMode::Off || (has_peers && self.tls.peers == TlsMode::Off);
        if self.auth.enabled && is_cleartext && !self.auth.allow_cleartext {
            return Err(Error(format!(
                "the client port {listen} has logins, but passwords, their hashes and rows would cross the network \
                 unencrypted; set [tls] clients and peers to \"required\", or set [auth] allow_cleartext = true"
            )));
        }
        Ok(())
    }
}

impl AuthSection {
    pub(super) fn validate(&self) -> Result<(), Problem> {
        let require = |holds, key, range: &str| match holds {
            true => Ok(()),
            false => Err(Problem::new("auth", key, format!("must be {range}"))),
        };
        require((1..=24 * 3600).contains(&self.max_staleness.as_secs()), "max_staleness", "between 1s and 24h")?;
        require(
            COSTS.contains(&self.hash_cost),
            "hash_cost",
            &format!("between {} and {}", COSTS.start(), COSTS.end()),
        )?;
        require((1..=64).contains(&self.hash_threads), "hash_threads", "between 1 and 64")?;
        require(self.audit_max >= 1 << 20, "audit_max", "at least 1MiB")
    }
}
