//! The connection handshake: OPTIONS, STARTUP and optional password authentication.

use std::sync::atomic::{AtomicBool, Ordering};

use tls::Stream;
use tokio::io::AsyncReadExt;

use crate::connection::ConnectOptions;
use crate::error::Error;
use crate::frame::{Envelope, Version, opcode};
use crate::inbox::Inbox;
use crate::request;
use crate::response;
use crate::wire::Reader;
use cql_wire::segment;

/// A socket in the middle of its handshake.
#[derive(Debug)]
pub(crate) struct Handshake<'a> {
    address: &'a str,
    socket: Stream,
    inbox: Inbox,
    options: &'a ConnectOptions,
}

impl<'a> Handshake<'a> {
    pub(crate) fn new(address: &'a str, socket: Stream, options: &'a ConnectOptions) -> Self {
        Self { address, socket, inbox: Inbox::new(options.body_max), options }
    }

    /// Completes the handshake and returns the socket with its receive buffer. Sets `is_logging_in` once the server
    /// has asked for a login.
    ///
    /// Fails with [`Error::Auth`] for missing or rejected credentials, otherwise with [`Error::Handshake`].
    pub(crate) async fn run(mut self, is_keyed: bool, is_logging_in: &AtomicBool) -> Result<(Stream, Inbox), Error> {
        let version = self.options.version;
        self.send(&request::options(version)?).await?;
        let supported = self.receive().await?;
        let cql_version = self.cql_version(&supported)?;
        self.send(&request::startup(version, cql_version.as_deref(), &self.options.driver_name, is_keyed)?).await?;
        let first = self.receive().await?;
        if version == Version::V5 {
            self.inbox.expect_segments();
        }
        match first.opcode {
            opcode::READY => Ok((self.socket, self.inbox)),
            opcode::AUTHENTICATE => {
                is_logging_in.store(true, Ordering::Relaxed);
                self.log_in(&first).await
            }
            _ => Err(self.unexpected("READY or AUTHENTICATE", first.opcode)),
        }
    }

    async fn log_in(mut self, challenge: &Envelope) -> Result<(Stream, Inbox), Error> {
        let mechanism = Reader::new(&challenge.body).string("authenticator")?;
        let Some(login) = &self.options.credentials else {
            let reason = format!("the server requires authentication ({mechanism}); provide a user and password");
            return Err(Error::Auth { address: self.address.to_owned(), reason });
        };
        let version = self.options.version;
        let envelope = request::auth_response(version, &login.user, &login.password)?;
        match version {
            Version::V4 => self.send(&envelope).await?,
            Version::V5 => {
                let mut segments = Vec::new();
                segment::put_envelopes(&mut segments, &envelope);
                self.send(&segments).await?;
            }
        }
        match self.receive().await?.opcode {
            opcode::AUTH_SUCCESS => Ok((self.socket, self.inbox)),
            got => Err(self.unexpected("AUTH_SUCCESS", got)),
        }
    }

    /// Returns the first CQL version in SUPPORTED, for use in STARTUP.
    fn cql_version(&self, supported: &Envelope) -> Result<Option<String>, Error> {
        if supported.opcode != opcode::SUPPORTED {
            return Err(self.unexpected("SUPPORTED", supported.opcode));
        }
        let mut reader = Reader::new(&supported.body);
        for _ in 0..reader.u16("supported options")? {
            let key = reader.string("option")?;
            let values = reader.string_list("option values")?;
            if key == "CQL_VERSION" {
                return Ok(values.into_iter().next().map(str::to_owned));
            }
        }
        Ok(None)
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let written = tls::send(&mut self.socket, bytes).await;
        written.map_err(|error| Error::interrupted_handshake(self.address, &format!("write: {error}")))
    }

    /// Reads the next response, converting ERROR into `Err`.
    async fn receive(&mut self) -> Result<Envelope, Error> {
        loop {
            if self.inbox.starts_with(b"HTTP/") {
                let advice = "this is an HTTP port, such as that of the metrics; use the client port, by default 9042";
                return Err(self.broken(advice));
            }
            if let Some(envelope) = self.inbox.next().map_err(|error| self.broken(&error.to_string()))? {
                return if envelope.opcode == opcode::ERROR { Err(self.refused(&envelope)) } else { Ok(envelope) };
            }
            match self.socket.read_buf(self.inbox.buffer()).await {
                Ok(0) => return Err(Error::interrupted_handshake(self.address, "the server closed the connection")),
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                    return Err(Error::Tls { address: self.address.to_owned(), reason: error.to_string() });
                }
                Err(error) => return Err(Error::interrupted_handshake(self.address, &format!("read: {error}"))),
            }
        }
    }

    fn refused(&self, envelope: &Envelope) -> Error {
        let error = response::server_error(envelope).unwrap_or_else(|malformed| malformed);
        match &error {
            Error::Server(server) if server.code == crate::error::ErrorCode::BadCredentials => {
                Error::Auth { address: self.address.to_owned(), reason: server.message.clone() }
            }
            busy if crate::retry::is_transient(busy) => Error::interrupted_handshake(self.address, &busy.to_string()),
            other => self.broken(&other.to_string()),
        }
    }

    fn unexpected(&self, wanted: &str, got: u8) -> Error {
        self.broken(&format!("expected {wanted}, got opcode 0x{got:02x}"))
    }

    fn broken(&self, reason: &str) -> Error {
        Error::Handshake { address: self.address.to_owned(), reason: reason.to_owned() }
    }
}
