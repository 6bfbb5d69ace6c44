//! The login exchange of Cassandra's PasswordAuthenticator, and the check that a login is still valid.

use crate::error::Error;
use crate::server::Server;
use access::{Access, Event, Lapse, LoginError, Record, User};
use cql_txn::roles::{ADMIN, Actor};
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// Drivers choose their login method by this name.
pub(crate) const AUTHENTICATOR: &str = "org.apache.cassandra.auth.PasswordAuthenticator";

/// Begins the refusal of a login by a node that does not run Accord.
pub const CANNOT_CHECK_LOGINS: &str = "this node serves only hardened tables and cannot check logins";

/// A login whose password is being checked.
pub(crate) type PendingLogin = Pin<Box<dyn Future<Output = Result<User, Error>>>>;

/// Checks the token of an AUTH_RESPONSE and audits the outcome.
pub(crate) async fn log_in(
    server: Rc<Server>,
    access: Arc<Access>,
    client: IpAddr,
    token: Vec<u8>,
) -> Result<User, Error> {
    let credentials = split(&token);
    let user = match credentials {
        Some(credentials) => check(&server, &access, client, credentials).await,
        None => Err(Error::BadCredentials("the login token is not a SASL PLAIN user name and password".into())),
    };
    // An unknown name is not recorded, because it is often a password typed into the wrong field.
    let role = credentials.map(|(name, _)| name).filter(|name| access.roles.catalog().role(name).is_some());
    let error = user.as_ref().err().map(Error::to_string);
    let event = if user.is_ok() { Event::Login } else { Event::LoginFailed };
    server.security().record(&Record { error: error.as_deref(), ..Record::new(event, role, Some(client)) });
    user
}

/// Splits a SASL PLAIN token (RFC 4616) into the user name and password. The authorisation identity is ignored.
fn split(token: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = token.split(|byte| *byte == 0).skip(1);
    let credentials = (str::from_utf8(parts.next()?).ok()?, parts.next()?);
    parts.next().is_none().then_some(credentials)
}

async fn check(
    server: &Server,
    access: &Access,
    client: IpAddr,
    (name, password): (&str, &[u8]),
) -> Result<User, Error> {
    if !server.backend().stores_roles() && name != ADMIN {
        // A driver then tries another node.
        return Err(Error::Overloaded(format!(
            "{CANNOT_CHECK_LOGINS} except as {ADMIN}; use a client key or another node"
        )));
    }
    server.renewals().await_lease(access).await;
    if !access.roles.is_usable() {
        return Err(server.renewals().expired());
    }
    let checked = access.roles.catalog();
    let actor = access.authenticator.log_in(&checked, client, name, password).await?;
    // The password may have been changed while the attempt waited for a hashing thread.
    let current = access.roles.catalog();
    let is_current = current.role(name).map(|role| &role.hash) == checked.role(name).map(|role| &role.hash);
    access.roles.user(&actor).ok().filter(|_| is_current).ok_or_else(|| LoginError::BadCredentials.into())
}

/// The error for a request of `actor` after its login has lapsed.
pub(crate) fn lapsed(server: &Server, actor: &Actor, lapse: Lapse) -> Error {
    match lapse {
        Lapse::Stale => server.renewals().expired(),
        Lapse::Revoked | Lapse::Replaced => actor.revoked().into(),
    }
}

impl From<LoginError> for Error {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::BadCredentials => Self::BadCredentials(error.to_string()),
            LoginError::Throttled | LoginError::Busy => Self::Overloaded(error.to_string()),
        }
    }
}
