//! Lets two nodes swap the identity records that replace those in their files.
//!
//! It must work while they disagree about their keys, so neither proves who it is. Each record has the administrator's
//! signature, and holds no secret. Integers are big-endian.
//!
//! ```text
//! dialler    "ACID" | cluster digest 8 | zeros up to the length of a hello | length u32 | records
//! acceptor   length u32 | records
//! ```

use crate::Endpoint;
use crate::hello::HELLO_LEN;
use auth::SUCCESSORS_BYTES_MAX;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::timeout;
use tracing::debug;

const MAGIC: &[u8; 4] = b"ACID";

/// Swaps records with the node whose peer port is at `address`, if it can be reached.
pub async fn swap_successors(endpoint: Arc<Endpoint>, address: String) {
    let (_link, task) = crate::link::unchecked_link(Arc::clone(&endpoint), 0, address);
    if let Ok(mut stream) = task.open_stream().await {
        offer(&mut stream, &endpoint).await;
    }
}

/// A failure is only logged: the handshake that follows shows whether the records were needed.
pub(crate) async fn offer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), endpoint: &Endpoint) {
    let mut head = [&MAGIC[..], &endpoint.ring.digest().0].concat();
    head.resize(HELLO_LEN, 0);
    let swap = async {
        send(stream, endpoint, &head).await?;
        receive(stream, endpoint).await
    };
    let outcome = timeout(endpoint.settings.handshake_timeout, swap).await;
    debug!(?outcome, "offered renewed identities to a peer");
}

/// Whether the first bytes of a connection begin an offer to this cluster.
pub(crate) fn is_offer(endpoint: &Endpoint, first: &[u8; HELLO_LEN]) -> bool {
    first.strip_prefix(MAGIC).is_some_and(|rest| rest.starts_with(&endpoint.ring.digest().0))
}

pub(crate) async fn answer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), endpoint: &Endpoint) -> io::Result<()> {
    receive(stream, endpoint).await?;
    send(stream, endpoint, &[]).await
}

async fn send(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), endpoint: &Endpoint, head: &[u8]) -> io::Result<()> {
    let records = endpoint.ring.successors();
    tls::send(stream, &[head, &(records.len() as u32).to_be_bytes(), &records].concat()).await
}

async fn receive(stream: &mut (impl AsyncRead + Unpin), endpoint: &Endpoint) -> io::Result<()> {
    let length = stream.read_u32().await? as usize;
    if length > SUCCESSORS_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut records = vec![0; length];
    stream.read_exact(&mut records).await?;
    endpoint.learn(&records);
    Ok(())
}
