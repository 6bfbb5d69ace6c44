//! Who may see the console. It shows partition keys and statements, so it is as private as the rows.

use crate::observability::http::{Response, plain};
use access::{Access, AnonymousVerdict, Event, LOGINS_ARE_MISSING, LoginError, Record};
use base64::prelude::{BASE64_STANDARD, Engine};
use cql_server::Security;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, WWW_AUTHENTICATE};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, StatusCode};
use std::net::IpAddr;

const REMEDY: &str = "use an SSH tunnel, `kubectl port-forward`, or a TLS proxy on the node's machine";

/// The response to a client that is not let in. With `is_shared`, its machine does not matter.
pub(super) async fn refusal(
    security: &Security,
    is_shared: bool,
    headers: &HeaderMap,
    client: IpAddr,
) -> Option<Response> {
    // An operator who has opened the port for Prometheus has not thereby published partition keys.
    if !is_shared && !client.to_canonical().is_loopback() {
        let text = format!("this port has no TLS, so only the node's own machine may see the console; {REMEDY}");
        return Some(plain(StatusCode::FORBIDDEN, &text));
    }
    let Some(access) = &security.access else {
        if security.anonymous.verdict() == AnonymousVerdict::Refuse {
            return Some(plain(StatusCode::FORBIDDEN, LOGINS_ARE_MISSING));
        }
        let text = "without logins, open the console by an IP address or as localhost";
        return (!names_no_domain(headers)).then(|| plain(StatusCode::FORBIDDEN, text));
    };
    let Some((name, password)) = credentials(headers) else { return Some(challenge("log in as a superuser")) };
    let (status, why) = log_in(access, client, &name, &password).await.err()?;
    if let Some(audit) = &security.audit {
        // An unknown name is often a password typed into the wrong field.
        let role = Some(name.as_str()).filter(|name| access.roles.catalog().role(name).is_some());
        audit.record(&Record {
            error: Some(&format!("console: {why}")),
            ..Record::new(Event::LoginFailed, role, Some(client))
        });
    }
    Some(if status == StatusCode::UNAUTHORIZED { challenge(&why) } else { plain(status, &why) })
}

/// A foreign web page could read the console by pointing its own domain at the node's address.
fn names_no_domain(headers: &HeaderMap) -> bool {
    let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    authority.is_some_and(|of| of.host() == "localhost" || of.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

/// The user name and password of HTTP's Basic scheme.
fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let mut name = BASE64_STANDARD.decode(token.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let password = name.split_off(name.iter().position(|byte| *byte == b':')?)[1..].to_vec();
    Some((String::from_utf8(name).ok()?, password))
}

async fn log_in(access: &Access, client: IpAddr, name: &str, password: &[u8]) -> Result<(), (StatusCode, String)> {
    if !access.roles.is_usable() {
        return Err((StatusCode::SERVICE_UNAVAILABLE, "the node has not confirmed its roles with a quorum".to_owned()));
    }
    let actor =
        access.authenticator.log_in(&access.roles.catalog(), client, name, password).await.map_err(|error| {
            let is_wrong = error == LoginError::BadCredentials;
            (if is_wrong { StatusCode::UNAUTHORIZED } else { StatusCode::TOO_MANY_REQUESTS }, error.to_string())
        })?;
    let is_superuser = access.roles.user(&actor).is_ok_and(|user| user.rights().is_superuser());
    is_superuser
        .then_some(())
        .ok_or_else(|| (StatusCode::UNAUTHORIZED, "only a superuser may see the console".to_owned()))
}

fn challenge(why: &str) -> Response {
    let mut response = plain(StatusCode::UNAUTHORIZED, why);
    response
        .headers_mut()
        .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"accordd\", charset=\"UTF-8\""));
    response
}
