//! The `[tls]` section.

use super::problem::Problem;
use super::units::duration;
use super::{Config, with_id};
use crate::Error;
use protocol::NodeId;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use tls::NodeTls;

/// Whether TLS, or a client certificate, is unused, accepted or demanded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsMode {
    Off,
    Optional,
    Required,
}

impl From<TlsMode> for tls::Mode {
    fn from(mode: TlsMode) -> Self {
        match mode {
            TlsMode::Off => Self::Off,
            TlsMode::Optional => Self::Optional,
            TlsMode::Required => Self::Required,
        }
    }
}

/// `[tls]`: encryption of the client and peer ports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsSection {
    pub clients: TlsMode,
    pub peers: TlsMode,
    pub client_certificates: TlsMode,
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
    pub ca_file: PathBuf,
    pub client_ca_file: Option<PathBuf>,
    pub extra_names: Vec<String>,
    #[serde(with = "duration")]
    pub reload_period: Duration,
}

impl Default for TlsSection {
    fn default() -> Self {
        Self {
            clients: TlsMode::Off,
            peers: TlsMode::Off,
            client_certificates: TlsMode::Off,
            cert_file: "keys/node-{id}.tls.crt".into(),
            key_file: "keys/node-{id}.tls.key".into(),
            ca_file: "keys/ca.crt".into(),
            client_ca_file: None,
            extra_names: Vec::new(),
            reload_period: Duration::from_secs(5),
        }
    }
}

impl TlsSection {
    /// Whether either port uses TLS.
    pub fn is_on(&self) -> bool {
        self.clients != TlsMode::Off || self.peers != TlsMode::Off
    }

    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.cert_file, &mut self.key_file, &mut self.ca_file].into_iter().chain(&mut self.client_ca_file)
    }

    /// `extra_names` with `{id}` replaced.
    pub fn extra_names_of(&self, node: NodeId) -> impl Iterator<Item = String> {
        self.extra_names.iter().map(move |name| name.replace("{id}", &node.0.to_string()))
    }

    pub(super) fn validate(&self) -> Result<(), Problem> {
        if self.client_certificates == TlsMode::Required && self.clients != TlsMode::Required {
            let text = "a client could avoid the check by connecting without TLS; set clients = \"required\"";
            return Err(Problem::new("tls", "client_certificates", text));
        }
        for name in self.extra_names_of(NodeId(1)) {
            if name.parse::<IpAddr>().is_err() && !super::address::is_name(name.strip_prefix("*.").unwrap_or(&name)) {
                let text = format!("{name:?} is invalid; give a host name or an IP address, without a port");
                return Err(Problem::new("tls", "extra_names", text));
            }
        }
        Ok(())
    }
}

impl Config {
    /// The TLS settings of `node`, with `{id}` replaced in the paths.
    pub fn tls_settings(&self, node: NodeId) -> tls::Settings {
        let section = &self.tls;
        tls::Settings {
            clients: section.clients.into(),
            peers: section.peers.into(),
            client_certificates: section.client_certificates.into(),
            cert_file: with_id(&section.cert_file, node),
            key_file: with_id(&section.key_file, node),
            ca_file: with_id(&section.ca_file, node),
            client_ca_file: with_id(section.client_ca_file.as_ref().unwrap_or(&section.ca_file), node),
            peer_address: self.entry(node).map(|entry| entry.peer_addr.to_string()).unwrap_or_default(),
        }
    }

    /// Loads and checks the TLS files of `node`. Returns `None` if TLS is off.
    pub fn load_tls(&self, node: NodeId) -> Result<Option<NodeTls>, Error> {
        let settings = self.tls_settings(node);
        let loaded = self.tls.is_on().then(|| NodeTls::load(settings.clone())).transpose();
        loaded.map_err(|error| {
            let remedy = "; create it with `accordd keygen --config FILE --tls` or correct the path";
            // A file in a directory that this user may not enter is not known to be missing.
            let is_missing = settings.cert_file.try_exists().is_ok_and(|exists| !exists);
            Error(format!("[tls] {error}{}", if is_missing { remedy } else { "" }))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(keys: &str) -> Result<Config, Error> {
        Config::from_text("a", &format!("{}\n[tls]\n{keys}", include_str!("../../../config/three-node.toml")))
    }

    #[test]
    fn invalid_settings_are_refused() {
        for (keys, expected) in [
            ("clients = 'optional'\nclient_certificates = 'required'", "set clients = \"required\""),
            ("peers = 'on'", "expected one of `off`, `optional`, `required`"),
            ("extra_names = ['db:9042']", "without a port"),
        ] {
            let error = with(keys).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(with("extra_names = ['db-{id}.example', '*.example', '10.0.0.{id}', '::1']").is_ok());
    }
}
