//! The `hardened_options` of a table.

use serde::{Deserialize, Serialize};
use std::fmt;

/// How clients and replicas authenticate what they send.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Mode {
    /// Replicas verify the client's signature, and sign their statements.
    PublicKey,
    /// Replicas verify the client's signature, and put a MAC on their statements.
    HalfSym,
    /// Replicas accept a write by the client's MAC. Signatures are verified only when replicas disagree.
    FullSym,
}

/// Who merges differing answers and writes the result back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Resolver {
    /// The proxy tries first.
    Proxy,
    /// The client.
    Client,
}

/// What one signed write covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Unit {
    /// All columns that a statement writes in one row.
    Row,
    /// One column.
    Column,
}

/// The signature algorithm. Builds without the feature `bench` accept no signature of the last two.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Scheme {
    /// ECDSA with P-256 and SHA-256.
    Ecdsa,
    /// RSA-2048, with one key for all parties.
    Rsa,
    /// One constant byte.
    Unsigned,
}

/// The variant of the protocol that a table uses. It cannot change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Options {
    /// `mode`
    pub mode: Mode,
    /// `proxy = 'verify'`: the proxy counts only statements with a valid signature.
    pub proxy_verifies: bool,
    /// `resolve`
    pub resolver: Resolver,
    /// `sign`
    pub unit: Unit,
    /// `signature`
    pub scheme: Scheme,
    /// `max_future_skew_ms`: how far a timestamp may be ahead of a replica's clock.
    pub skew_ms: u32,
    /// `serial`. The policy has it in the table's definition.
    #[serde(skip)]
    pub is_serial: bool,
}

const MODES: [(&str, Mode); 3] = [("full_sym", Mode::FullSym), ("half_sym", Mode::HalfSym), ("pk", Mode::PublicKey)];
const PROXIES: [(&str, bool); 2] = [("no_verify", false), ("verify", true)];
const RESOLVERS: [(&str, Resolver); 2] = [("proxy", Resolver::Proxy), ("client", Resolver::Client)];
const UNITS: [(&str, Unit); 2] = [("row", Unit::Row), ("column", Unit::Column)];
const SCHEMES: [(&str, Scheme); 3] = [("ecdsa", Scheme::Ecdsa), ("rsa", Scheme::Rsa), ("none", Scheme::Unsigned)];
const FLAGS: [(&str, bool); 2] = [("false", false), ("true", true)];
const SKEW_MAX_MS: u32 = 3_600_000;

impl Default for Options {
    fn default() -> Self {
        let mode = Mode::FullSym;
        let resolver = Resolver::Proxy;
        let unit = Unit::Row;
        let scheme = Scheme::Ecdsa;
        Self { mode, proxy_verifies: false, resolver, unit, scheme, skew_ms: 5000, is_serial: false }
    }
}

fn choose<T: Copy>(key: &str, value: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        format!("hardened option {key} must be one of {}, not {value:?}", names.join(", "))
    })
}

fn name_of<T: PartialEq>(value: &T, choices: &[(&'static str, T)]) -> &'static str {
    choices.iter().find(|(_, choice)| choice == value).map_or("", |(name, _)| name)
}

impl Options {
    /// Reads the entries of the option's map.
    pub fn parse(entries: &[(String, String)]) -> Result<Self, String> {
        let mut options = Self::default();
        for (key, value) in entries {
            match &**key {
                "mode" => options.mode = choose(key, value, &MODES)?,
                "proxy" => options.proxy_verifies = choose(key, value, &PROXIES)?,
                "resolve" => options.resolver = choose(key, value, &RESOLVERS)?,
                "sign" => options.unit = choose(key, value, &UNITS)?,
                "serial" => options.is_serial = choose(key, value, &FLAGS)?,
                "signature" if cfg!(feature = "bench") => options.scheme = choose(key, value, &SCHEMES)?,
                "max_future_skew_ms" => {
                    let skew = value.parse().ok().filter(|skew| (1..=SKEW_MAX_MS).contains(skew));
                    options.skew_ms = skew.ok_or_else(|| format!("{key} must be between 1 and {SKEW_MAX_MS}"))?;
                }
                _ => {
                    let known = "mode, proxy, resolve, sign, serial and max_future_skew_ms";
                    return Err(format!("unknown hardened option {key:?}; the options are {known}"));
                }
            }
        }
        if options.proxy_verifies && options.mode != Mode::PublicKey {
            return Err("proxy = 'verify' needs mode = 'pk', because a proxy cannot verify a MAC".to_owned());
        }
        Ok(options)
    }
}

/// Writes the map literal.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = name_of(&self.mode, &MODES);
        let proxy = name_of(&self.proxy_verifies, &PROXIES);
        let resolve = name_of(&self.resolver, &RESOLVERS);
        let sign = name_of(&self.unit, &UNITS);
        write!(f, "{{'mode': '{mode}', 'proxy': '{proxy}', 'resolve': '{resolve}', 'sign': '{sign}', ")?;
        if self.is_serial {
            write!(f, "'serial': 'true', ")?;
        }
        write!(f, "'max_future_skew_ms': '{}'}}", self.skew_ms)
    }
}
