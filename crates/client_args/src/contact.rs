//! The address of a node's client port, as an option gives it.

use std::net::{IpAddr, SocketAddr};

const PORT: u16 = 9042;

/// Parses `HOST[:PORT]`, and adds the default port.
pub fn parse_contact(text: &str) -> Result<String, String> {
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, PORT).to_string());
    }
    match text.rsplit_once(':') {
        None if !text.is_empty() => Ok(format!("{text}:{PORT}")),
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err("expected HOST or HOST:PORT".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_the_default_port() {
        for (given, expected) in [("db", "db:9042"), ("db:1", "db:1"), ("::1", "[::1]:9042"), ("[::1]:7", "[::1]:7")] {
            assert_eq!(parse_contact(given).as_deref(), Ok(expected));
        }
        assert!(parse_contact("").is_err() && parse_contact("db:port").is_err());
    }
}
