//! The client side of a TLS handshake.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::pem::PemFile;
use crate::stream::{UNSENT_MAX, buffered};
use crate::{Error, HandshakeError, Stream};

/// Where operating systems keep their trusted CAs.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Opens TLS connections. It always verifies the server's certificate and name.
#[derive(Clone, Debug)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Trusts the CAs in `ca_file`, or else the system's. `identity` is a client certificate file and its key file.
    pub fn from_files(ca_file: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Self, Error> {
        let ca_file = ca_file.map(Path::to_owned).or_else(system_ca_file);
        let ca_file = ca_file.ok_or_else(|| Error("this system has no trusted CAs; give a CA file".into()))?;
        let (roots, _) = PemFile::read(&ca_file)?.roots()?;
        let identity = identity.map(|(cert, key)| PemFile::read(cert)?.certified_key(&PemFile::read(key)?));
        Self::new(roots, identity.transpose()?.map(|(key, _)| key))
    }

    /// Refuses every server. It suits a library that needs a configuration although it speaks only in the clear.
    pub fn without_roots() -> Result<Self, Error> {
        Self::new(Arc::new(RootCertStore::empty()), None)
    }

    /// The configuration, for a library that opens its own connections.
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.0)
    }

    pub(crate) fn new(roots: Arc<RootCertStore>, identity: Option<Arc<CertifiedKey>>) -> Result<Self, Error> {
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| Error(error.to_string()))?.with_root_certificates(roots);
        let mut config = match identity {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Self(Arc::new(config)))
    }

    /// Runs the handshake, without a timeout. The certificate must name `host`, which may include a port.
    pub async fn connect(&self, socket: TcpStream, host: &str) -> Result<Stream, HandshakeError> {
        let name = server_name(host).map_err(|error| HandshakeError::Failed(error.0))?;
        let connector = TlsConnector::from(Arc::clone(&self.0));
        let mut stream = Box::pin(connector.connect(name, buffered(socket))).await?;
        stream.get_mut().1.set_buffer_limit(Some(UNSENT_MAX));
        Ok(Stream::encrypted(stream))
    }
}

/// The algorithms of `ring`, with the cheapest cipher first. Naming the provider keeps the client usable in programs
/// that link another one.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds much faster than aws-lc")]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

fn system_ca_file() -> Option<PathBuf> {
    let installed = || SYSTEM_CA_FILES.iter().map(PathBuf::from).find(|path| path.exists());
    std::env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(installed)
}

/// Extracts the name to verify from `host` or `host:port`.
pub(crate) fn server_name(address: &str) -> Result<ServerName<'static>, Error> {
    let host = match (address.strip_prefix('['), address.split_once(':')) {
        (Some(ipv6), _) => ipv6.split([']', '%']).next().unwrap_or(ipv6),
        (None, Some((host, port))) if !port.contains(':') => host,
        _ => address,
    };
    ServerName::try_from(host.trim_end_matches('.').to_owned())
        .map_err(|_| Error(format!("{address:?} is not a valid host name or IP address")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_name_is_the_host_of_an_address() {
        for (address, host) in [
            ("db.example:9042", "db.example"),
            ("db_1.example.:9042", "db_1.example"),
            ("db", "db"),
            ("10.0.0.1:9042", "10.0.0.1"),
            ("[fe80::1%3]:7000", "fe80::1"),
            ("::1", "::1"),
        ] {
            assert_eq!(server_name(address).unwrap().to_str(), host);
        }
        assert!(server_name("a b").is_err() && server_name("").is_err());
    }
}
