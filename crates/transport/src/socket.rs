use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Idle time before TCP keepalive probes start, which detect a failed host.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Time limit of a DNS lookup. A resolver waits 5 s for each of up to three servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// How many addresses of one name are tried.
const ADDRESSES_MAX: usize = 8;

pub(crate) fn timed_out(doing: &str, limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{doing} took longer than {limit:?}"))
}

/// Resolves `host:port` and connects. `limit` applies to each IP address, because a name may still list a dead one.
pub(crate) async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host(address)).await;
    let found = found.map_err(|_| timed_out("looking up the name", LOOKUP_TIMEOUT))??;
    let found: Vec<SocketAddr> = found.take(ADDRESSES_MAX).collect();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in found {
        failure = match timeout(limit, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(_) => timed_out("connecting", limit),
        };
    }
    Err(failure)
}

/// Fails the connection once sent data has been unacknowledged for `limit`.
///
/// An address that has vanished sends no reset. Heartbeats neither fill the send buffer nor leave the connection idle
/// for keepalive, so the kernel would retransmit them for a quarter of an hour.
#[cfg(target_os = "linux")]
pub(crate) fn limit_retransmission(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    const LIMIT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
    // A link has few packets in flight, so two losses in a row would stall it for 600 ms. Some sandboxes lack the option.
    let _ = SockRef::from(stream).set_tcp_thin_linear_timeouts(true);
    SockRef::from(stream).set_tcp_user_timeout(Some(limit.min(LIMIT_MAX)))
}

/// Enables `TCP_NODELAY` and TCP keepalive.
pub(crate) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 3);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}
