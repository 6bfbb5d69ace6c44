//! The last handshake message, in which the acceptor admits or refuses an authenticated dialler.
//!
//! It consists of a code byte, a u16 length, a body and a MAC. The body holds the acceptor's [`Versions`], or the reason
//! for a refusal as UTF-8.

use auth::Session;
use auth::frame::MAC_LEN;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::{Endpoint, HandshakeFailure, Refusal, RefusalKind, Versions};

const ADMITTED: u8 = 1;

/// Adds the verdict to the session's transcript, so that the handshake MAC of the result covers it.
fn with_verdict(session: &Session, verdict: &[u8]) -> Session {
    Session { transcript: Session::transcript_of(&session.transcript, verdict), ..*session }
}

fn encode(refusal: Option<&Refusal>, own: Versions) -> Vec<u8> {
    let versions = own.encode();
    let (code, body) = match refusal {
        Some(refusal) => (refusal.kind as u8, refusal.reason.as_bytes()),
        None => (ADMITTED, &versions[..]),
    };
    let len = u16::try_from(body.len()).unwrap_or(u16::MAX);
    [&[code][..], &len.to_be_bytes(), &body[..usize::from(len)]].concat()
}

pub(crate) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    endpoint: &Endpoint,
    session: &Session,
    refusal: Option<&Refusal>,
) -> Result<(), HandshakeFailure> {
    let mut bytes = encode(refusal, endpoint.versions());
    let mac = endpoint.ring.handshake_mac(&with_verdict(session, &bytes));
    bytes.extend(mac.map_err(|problem| HandshakeFailure::NoKey { node: session.from.node, problem })?);
    Ok(tls::send(stream, &bytes).await?)
}

/// Returns the acceptor's versions if it admitted this node.
pub(crate) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    endpoint: &Endpoint,
    session: &Session,
) -> Result<Versions, HandshakeFailure> {
    let node = session.to.node;
    let code = stream.read_u8().await?;
    let len = stream.read_u16().await?;
    let mut bytes = [&[code][..], &len.to_be_bytes()].concat();
    bytes.resize(3 + usize::from(len), 0);
    stream.read_exact(&mut bytes[3..]).await?;
    let mut mac = [0; MAC_LEN];
    stream.read_exact(&mut mac).await?;
    let is_authentic = endpoint.ring.check_handshake_mac(&with_verdict(session, &bytes), &mac);
    if !is_authentic.map_err(|problem| HandshakeFailure::NoKey { node, problem })? {
        return Err(HandshakeFailure::WrongKey(node));
    }
    let body = &bytes[3..];
    if code == ADMITTED {
        return body.try_into().map(Versions::decode).map_err(|_| HandshakeFailure::NotAPeer);
    }
    let kinds = [RefusalKind::Journal, RefusalKind::Placement, RefusalKind::Duplicate];
    let kind = kinds.into_iter().find(|kind| *kind as u8 == code).unwrap_or(RefusalKind::Unavailable);
    Err(HandshakeFailure::RefusedByPeer(Refusal { kind, reason: String::from_utf8_lossy(body).into_owned() }))
}
