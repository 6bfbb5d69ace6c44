//! The start of a connection: OPTIONS, STARTUP and the login.

use super::retry::Deferral;
use super::stamps::Stamper;
use super::{Attempt, Halt, Session, Step};
use crate::envelope::{Prefix, VERSION_MAX, VERSION_MIN, opcode};
use crate::error::Error;
use crate::security::login::{self, AUTHENTICATOR, CANNOT_CHECK_LOGINS, PendingLogin};
use crate::system::CQL_VERSION;
use crate::wire::Put;
use access::{AnonymousVerdict, LOGINS_ARE_MISSING};
use cql_wire::compression::Compression;
use cql_wire::envelope::KEYED_OPTION;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

/// How far a connection's handshake has come.
pub(super) enum Stage {
    AwaitingStartup,
    AwaitingCredentials,
    /// The credentials that arrived on this stream are being checked.
    Checking(i16, PendingLogin),
    Open,
    /// Open without a login, for the requests of a verifying client only. The flag is set once a replica has accepted
    /// one of its MACs, or at once if logins are off.
    Keyed(Rc<Cell<bool>>),
}

impl Session {
    /// Whether the handshake is done.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open | Stage::Keyed(_))
    }

    /// Whether the connection is open only because the client has claimed to have a key.
    pub(crate) fn is_unproven(&self) -> bool {
        matches!(&self.stage, Stage::Keyed(is_proven) if !is_proven.get())
    }

    /// Whether a password is being checked. Further requests stay in the socket meanwhile.
    pub(crate) fn is_logging_in(&self) -> bool {
        matches!(self.stage, Stage::Checking(..))
    }

    /// Handles STARTUP.
    pub(super) fn start(&mut self, stream: i16, options: &[(&str, &str)]) -> Result<Step, Error> {
        if !matches!(self.stage, Stage::AwaitingStartup) {
            return Err(Error::Protocol("STARTUP was already sent on this connection".into()));
        }
        let option = |name| options.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        if option("CQL_VERSION").is_none() {
            return Err(Error::Protocol("STARTUP lacks CQL_VERSION".into()));
        }
        if let Some(name) = option("COMPRESSION").filter(|name| !name.is_empty()) {
            let is_allowed = |compression: &Compression| *compression == Compression::Lz4 || self.outbox.version() < 5;
            let unknown = || {
                Error::Protocol(format!(
                    "COMPRESSION {name:?} is not supported: use lz4, or snappy with protocol version 4"
                ))
            };
            self.compression = Some(Compression::named(name).filter(is_allowed).ok_or_else(unknown)?);
        }
        self.throws_on_overload = option("THROW_ON_OVERLOAD").is_some_and(|value| matches!(value, "1" | "true"));
        let now = protocol::Micros(self.server.backend().clock().now_us());
        self.stamper = Some(Stamper::new(self.outbox.client(), now, options));
        let is_keyed = option(KEYED_OPTION).is_some();
        if self.server.config().takes_only_keys && !is_keyed {
            return Err(Error::Overloaded(format!(
                "{CANNOT_CHECK_LOGINS}; its log says why; use a client key or another node"
            )));
        }
        let anonymous = self.server.security().anonymous.verdict();
        if anonymous == AnonymousVerdict::Refuse && !is_keyed {
            return Err(Error::Unauthorized(LOGINS_ARE_MISSING.into()));
        }
        if self.server.security().access.is_some() && !is_keyed {
            self.stage = Stage::AwaitingCredentials;
            self.outbox.send(stream, opcode::AUTHENTICATE, Prefix::NONE, |body| body.put_string(AUTHENTICATOR));
        } else {
            let needs_proof = self.server.security().access.is_some()
                || self.server.config().takes_only_keys
                || anonymous == AnonymousVerdict::Refuse;
            self.stage = if is_keyed { Stage::Keyed(Rc::new(Cell::new(!needs_proof))) } else { Stage::Open };
            self.outbox.send(stream, opcode::READY, Prefix::NONE, |_| {});
        }
        if self.outbox.version() >= 5 {
            self.outbox.use_segments();
        }
        self.outbox.with_output(|output| output.set_compression(self.compression));
        self.client.record_startup(self.outbox.version(), options, self.is_open());
        Ok(if self.is_open() { Step::Opened } else { Step::Challenged })
    }

    /// Handles AUTH_RESPONSE.
    pub(super) fn begin_login(&mut self, stream: i16, token: &[u8]) -> Result<(), Error> {
        let (Stage::AwaitingCredentials, Some(access)) = (&self.stage, &self.server.security().access) else {
            return Err(Error::Protocol("unexpected AUTH_RESPONSE: this server has not asked for credentials".into()));
        };
        let login = login::log_in(Rc::clone(&self.server), Arc::clone(access), self.outbox.client(), token.to_vec());
        self.stage = Stage::Checking(stream, Box::pin(login));
        Ok(())
    }

    /// Answers a pending login if its check has finished. Otherwise `cx` is woken when it does.
    pub(crate) fn poll_login(&mut self, cx: &mut Context<'_>) -> Step {
        let Stage::Checking(stream, login) = &mut self.stage else { return Step::Continue };
        let (stream, Poll::Ready(user)) = (*stream, login.as_mut().poll(cx)) else { return Step::Continue };
        self.stage = Stage::AwaitingCredentials;
        let opened = user.map(|user| {
            let mut state = self.client.state();
            state.is_open = true;
            state.role = Some(user.rights().actor().name.to_string());
            drop(state);
            self.outbox.set_actor(user.rights().actor().clone());
            self.outbox.send(stream, opcode::AUTH_SUCCESS, Prefix::NONE, |body| body.put_bytes(None));
            (self.stage, self.user) = (Stage::Open, Some(user));
            Step::Opened
        });
        self.conclude(stream, 0, opened, |_, _| Prefix::NONE)
    }

    /// The error for a request that arrives before the handshake is done.
    pub(super) fn too_early(&self) -> Error {
        Error::Protocol(match self.stage {
            Stage::AwaitingStartup => "the first request must be STARTUP or OPTIONS".into(),
            _ => "this server requires a login: connect with a user name and password".into(),
        })
    }
}

impl Attempt<'_> {
    /// Fails if the client has not logged in although the cluster may have roles. The first role can appear at any time,
    /// so every request of an open connection passes here.
    pub(super) fn admit_anonymous(&self) -> Result<(), Halt> {
        if !matches!(self.session.stage, Stage::Open) {
            return Ok(());
        }
        let unknown =
            "this node has no logins, and cannot confirm that the cluster has none; retry or use another node";
        match self.server.security().anonymous.verdict() {
            AnonymousVerdict::Serve => Ok(()),
            AnonymousVerdict::Refuse => Err(Error::Unauthorized(LOGINS_ARE_MISSING.into()).into()),
            // A refresh of the schema also reads the roles.
            AnonymousVerdict::Ask if self.history.renewed.is_none() => Err(Halt::Waits(Deferral::Schema)),
            // The node has nothing to protect, and `accordd status` must be able to ask it why it reaches no quorum.
            AnonymousVerdict::Ask if self.server.backend().schema().keyspaces.is_empty() => Ok(()),
            AnonymousVerdict::Ask => Err(Error::Unavailable { message: unknown.into(), required: 1, alive: 0 }.into()),
        }
    }
}

/// Writes the answer to OPTIONS.
pub(super) fn put_supported(body: &mut Vec<u8>) {
    let versions: Vec<String> = (VERSION_MIN..=VERSION_MAX).map(|version| format!("{version}/v{version}")).collect();
    let versions: Vec<&str> = versions.iter().map(String::as_str).collect();

    let options: [(&str, &[&str]); 3] =
        [("CQL_VERSION", &[CQL_VERSION]), ("COMPRESSION", &["snappy", "lz4"]), ("PROTOCOL_VERSIONS", &versions)];
    body.put_u16(options.len() as u16);
    for (name, values) in options {
        body.put_string(name);
        body.put_string_list(values.iter().copied());
    }
}
