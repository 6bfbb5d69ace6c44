//! Node addresses: an IP address or host name, with a port.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::str::FromStr;

/// A `host:port` value from the configuration.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Address {
    /// An IP address and port.
    Ip(SocketAddr),
    /// A lower-case host name and port. The name is resolved on every use, because its address may change.
    Name(String, u16),
}

impl Address {
    /// The TCP port.
    pub fn port(&self) -> u16 {
        match self {
            Self::Ip(address) => address.port(),
            Self::Name(_, port) => *port,
        }
    }

    /// The same host with another port.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        match self {
            Self::Ip(address) => Self::Ip(SocketAddr::new(address.ip(), port)),
            Self::Name(name, _) => Self::Name(name.clone(), port),
        }
    }

    /// Whether the address has port 0 or a wildcard IP, so that a peer cannot connect to it.
    pub(super) fn is_unconnectable(&self) -> bool {
        self.port() == 0 || matches!(self, Self::Ip(address) if address.ip().is_unspecified())
    }

    /// Resolves the address. IPv4 results come first, and within each family loopback addresses come last.
    pub async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        match self {
            Self::Ip(address) => Ok(vec![*address]),
            Self::Name(name, port) => {
                let mut found: Vec<_> = tokio::net::lookup_host((name.as_str(), *port)).await?.collect();
                found.sort_by_key(|address| (address.is_ipv6(), address.ip().is_loopback()));
                Ok(found)
            }
        }
    }

    /// Returns the first result of [`Address::look_up`].
    pub async fn resolve(&self) -> io::Result<SocketAddr> {
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        self.look_up().await?.first().copied().ok_or_else(unknown)
    }

    /// Whether both addresses have the same host, without resolving names.
    pub(super) fn has_same_host(&self, other: &Self) -> bool {
        self.with_port(0) == other.with_port(0)
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let named = text.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse().ok()?)));
        match named {
            Some((name, port)) if is_name(name) => Ok(Self::Name(name.to_ascii_lowercase(), port)),
            _ => Err("expected host:port, such as \"10.0.0.1:7000\" or \"node-1.example:7000\"".to_owned()),
        }
    }
}

/// Whether `text` is a valid host name. A numeric last label indicates a mistyped IP address.
pub(super) fn is_name(text: &str) -> bool {
    let is_part = |part: &str| {
        let fits = part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
        fits && (1..=63).contains(&part.len()) && !part.starts_with('-')
    };
    // A trailing dot marks a fully qualified name.
    let text = text.strip_suffix('.').unwrap_or(text);
    let ends_in_number = text.rsplit('.').next().is_some_and(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= 253 && text.split('.').all(is_part) && !ends_in_number
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_addresses_and_names_round_trip() {
        for text in ["10.0.0.1:7000", "[fe80::1%3]:7000", "node-1:7000", "node_1.example.org:9042", "node-1.local.:1"] {
            assert_eq!(text.parse::<Address>().expect("an address").to_string(), text);
        }
        assert_eq!("Node-1:7000".parse(), "node-1:7000".parse::<Address>());
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for text in
            ["", "10.0.0.1", "node-1", ":7000", "10.0.0.300:7000", "a b:7000", "node-1:70000", "-a:7000", "a..b:1"]
        {
            assert!(text.parse::<Address>().expect_err(text).starts_with("expected host:port"));
        }
    }

    #[tokio::test]
    async fn only_names_need_resolving() {
        let resolve = async |text: &str| text.parse::<Address>().expect("an address").resolve().await;
        assert!(resolve("localhost:7000").await.expect("known everywhere").ip().is_loopback());
        assert_eq!(resolve("192.0.2.1:7000").await.expect("a number").to_string(), "192.0.2.1:7000");
        assert!(resolve("nowhere.invalid:7000").await.is_err());
    }
}
