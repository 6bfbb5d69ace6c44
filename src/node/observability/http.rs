//! A minimal HTTP/1.1 server for `/metrics`, `/health/live` and `/health/ready`.
//!
//! It serves one GET or HEAD request per connection and reads no body. Request size, connection count and time are
//! bounded.

use super::metrics::exposition;
use super::observer::Observer;
use crate::node::quorum_service::QuorumService;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

/// Maximum concurrent connections. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 16;

/// Maximum size of the request line and headers, in bytes.
const HEAD_MAX: usize = 8 << 10;

/// Time limit for reading a request and writing its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Back-off after a failed accept, for example when file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const TEXT: &str = "text/plain; charset=utf-8";
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// What the port reports on.
#[derive(Clone)]
pub(crate) enum Observed {
    Node(Rc<Observer>),
    /// A node that serves only hardened tables, with the reason unless it was configured so.
    HardenedOnly(Rc<QuorumService>, Option<String>),
}

/// The bound metrics listener.
pub(crate) struct MetricsPort {
    listener: TcpListener,
    observer: Observed,
}

/// An HTTP response.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Response {
    status: &'static str,
    kind: &'static str,
    body: String,
}

/// A parsed HTTP request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Request<'a> {
    path: &'a str,
    is_head: bool,
}

impl MetricsPort {
    /// Binds the port. On failure, logs a warning and returns `None`, and the node runs without it.
    pub(crate) async fn bind(address: SocketAddr, observer: Observed) -> Option<(Self, SocketAddr)> {
        let bound = TcpListener::bind(address).await.and_then(|listener| Ok((listener.local_addr()?, listener)));
        match bound {
            Ok((address, listener)) => Some((Self { listener, observer }, address)),
            Err(error) => {
                warn!("metrics port disabled: cannot listen on {address}: {error}; change [metrics] address or port");
                None
            }
        }
    }

    pub(crate) async fn run(self) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            // The semaphore is never closed.
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    let observer = self.observer.clone();
                    spawn_local(async move {
                        if timeout(REQUEST_TIMEOUT, serve(stream, &observer)).await.is_err() {
                            debug!("metrics port: request timed out");
                        }
                        drop(permit);
                    });
                }
                Err(error) => {
                    debug!("metrics port: accept failed: {error}");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

async fn serve(mut stream: TcpStream, observer: &Observed) {
    let mut head = Vec::with_capacity(512);
    let (answer, is_head) = match read_head(&mut stream, &mut head).await {
        Ok(true) => match parse(&head) {
            Ok(request) => (answer(request.path, observer).await, request.is_head),
            Err(refused) => (refused, false),
        },
        Ok(false) => (plain("431 Request Header Fields Too Large", "the request is too long\n"), false),
        // The client disconnected.
        Err(_) => return,
    };
    let bytes = answer.to_bytes(is_head);
    if let Err(error) = stream.write_all(&bytes).await {
        debug!("metrics port: cannot send the response: {error}");
    }
    // Shut down writing first: closing with unread input resets the connection and can discard the response.
    let _ = stream.shutdown().await;
}

/// Reads up to the blank line that ends the headers. Returns false if they exceed [`HEAD_MAX`].
async fn read_head(stream: &mut TcpStream, head: &mut Vec<u8>) -> std::io::Result<bool> {
    let mut chunk = [0; 1024];
    while head.len() < HEAD_MAX {
        let count = stream.read(&mut chunk).await?;
        if count == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        head.extend_from_slice(&chunk[..count]);
        if head.windows(4).any(|end| end == b"\r\n\r\n") {
            return Ok(true);
        }
    }
    Ok(false)
}

fn parse(head: &[u8]) -> Result<Request<'_>, Response> {
    let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let words: Vec<&str> = std::str::from_utf8(line).unwrap_or_default().split(' ').collect();
    let [method, target, version] = words[..] else {
        return Err(plain("400 Bad Request", "malformed HTTP request line\n"));
    };
    if !version.starts_with("HTTP/1.") || !target.starts_with('/') {
        return Err(plain("400 Bad Request", "expected an HTTP/1.x request with an absolute path\n"));
    }
    let path = target.split('?').next().unwrap_or_default();
    match method {
        "GET" => Ok(Request { path, is_head: false }),
        "HEAD" => Ok(Request { path, is_head: true }),
        _ => Err(plain("405 Method Not Allowed", "only GET and HEAD are supported\n")),
    }
}

async fn answer(path: &str, observer: &Observed) -> Response {
    let metrics = |samples: &[_]| Response { status: "200 OK", kind: EXPOSITION, body: exposition(samples) };
    match (path, observer) {
        ("/metrics", Observed::Node(observer)) => metrics(&observer.samples().await),
        ("/health/live", Observed::Node(observer)) => health(observer.fatal()),
        ("/health/ready", Observed::Node(observer)) => health(observer.not_ready()),
        ("/metrics", Observed::HardenedOnly(service, _)) => metrics(&super::quorum::samples(service)),
        ("/health/live", Observed::HardenedOnly(..)) => health(None),
        ("/health/ready", Observed::HardenedOnly(_, trouble)) => health(trouble.clone()),
        _ => plain("404 Not Found", "unknown path; use /metrics, /health/live or /health/ready\n"),
    }
}

fn health(trouble: Option<String>) -> Response {
    match trouble {
        None => plain("200 OK", "ok\n"),
        Some(why) => plain("503 Service Unavailable", &format!("{why}\n")),
    }
}

fn plain(status: &'static str, body: &str) -> Response {
    Response { status, kind: TEXT, body: body.to_owned() }
}

impl Response {
    fn to_bytes(&self, is_head: bool) -> Vec<u8> {
        let Self { status, kind, body } = self;
        let allow = if status.starts_with("405") { "Allow: GET, HEAD\r\n" } else { "" };
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n{allow}Connection: close\r\n\r\n"
        );
        let mut bytes = head.into_bytes();
        if !is_head {
            bytes.extend_from_slice(body.as_bytes());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_string_is_ignored() {
        let request = parse(b"GET /metrics?x=1 HTTP/1.1\r\nHost: a\r\n\r\n").expect("a request");
        assert_eq!(request, Request { path: "/metrics", is_head: false });
        assert!(parse(b"HEAD / HTTP/1.0\r\n\r\n").expect("a request").is_head);
    }

    #[test]
    fn invalid_requests_are_rejected() {
        for (head, status) in [
            (&b"POST /metrics HTTP/1.1\r\n\r\n"[..], "405"),
            (b"GET /metrics\r\n\r\n", "400"),
            (b"GET metrics HTTP/1.1\r\n\r\n", "400"),
            (b"GET / HTTP/2\r\n\r\n", "400"),
            (b"\xff\xfe\r\n\r\n", "400"),
            (b"", "400"),
        ] {
            let refused = parse(head).expect_err("refused");
            assert!(refused.status.starts_with(status), "{head:?}: {}", refused.status);
        }
    }

    #[test]
    fn response_has_content_length_and_head_omits_the_body() {
        let answer = health(Some("the node is stopping".to_owned()));
        let text = String::from_utf8(answer.to_bytes(false)).expect("text");
        assert!(
            text.starts_with("HTTP/1.1 503 Service Unavailable\r\n")
                && text.ends_with("\r\n\r\nthe node is stopping\n")
        );
        assert!(text.contains("Content-Length: 21\r\n"), "{text}");
        let head = String::from_utf8(answer.to_bytes(true)).expect("text");
        assert!(text.starts_with(&head) && head.ends_with("\r\n\r\n"), "{head}");
    }

    #[tokio::test]
    async fn unterminated_request_is_read_only_up_to_the_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("known");
        let sending = tokio::spawn(async move {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            let _ = stream.write_all(&[b'a'; 3 * HEAD_MAX]).await;
            stream
        });
        let (mut stream, _) = listener.accept().await.expect("accepted");
        let mut head = Vec::new();
        assert!(!read_head(&mut stream, &mut head).await.expect("bytes"));
        assert!(head.len() < HEAD_MAX + 1024, "{}", head.len());
        drop(sending.await);
    }
}
