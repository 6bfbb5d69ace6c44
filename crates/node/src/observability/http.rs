//! The HTTP port for metrics, health checks and the console.
//!
//! It serves one GET or HEAD request per connection and reads no body. Request size, connection count and time are
//! bounded.

use super::console::Console;
use super::exposition::List;
use super::observer::Observer;
use super::quorum::HardenedSources;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue, LOCATION, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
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

const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) type Response = hyper::Response<String>;

/// What the port reports on.
pub(crate) enum Observed {
    Node(Rc<Observer>, Rc<Console>),
    /// A node that serves only hardened tables.
    HardenedOnly(HardenedSources),
}

/// The bound listener.
pub(crate) struct MetricsPort {
    listener: TcpListener,
    routes: Rc<Routes>,
}

struct Routes {
    observed: Observed,
}

impl MetricsPort {
    /// Binds the port. On failure, logs a warning and returns `None`, and the node runs without it.
    pub(crate) async fn bind(address: SocketAddr, observed: Observed) -> Option<(Self, SocketAddr)> {
        let bound = TcpListener::bind(address).await.and_then(|listener| Ok((listener.local_addr()?, listener)));
        match bound {
            Ok((address, listener)) => Some((Self { listener, routes: Rc::new(Routes { observed }) }, address)),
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
                Ok((stream, client)) => {
                    let routes = Rc::clone(&self.routes);
                    spawn_local(async move {
                        match timeout(REQUEST_TIMEOUT, routes.serve(stream, client.ip())).await {
                            Ok(Ok(())) => {}
                            Ok(Err(error)) => debug!("metrics port: {error}"),
                            Err(_) => debug!("metrics port: request timed out"),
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

impl Routes {
    async fn serve(&self, stream: TcpStream, client: IpAddr) -> hyper::Result<()> {
        let service = service_fn(|request| async move { Ok::<_, Infallible>(self.answer(&request, client).await) });
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).half_close(true).title_case_headers(true).max_buf_size(HEAD_MAX);
        builder.serve_connection(TokioIo::new(stream), service).await
    }

    async fn answer(&self, request: &Request<Incoming>, client: IpAddr) -> Response {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        match (request.uri().path(), &self.observed) {
            ("/metrics", ..) => typed(EXPOSITION, self.samples().await.encode()),
            ("/metrics/prometheus", ..) => typed(EXPOSITION, self.samples().await.conventional().encode()),
            ("/health/live", Observed::Node(observer, _)) => health(observer.sources.health.fatal()),
            ("/health/ready", Observed::Node(observer, _)) => health(observer.sources.not_ready()),
            ("/health/live", Observed::HardenedOnly(..)) => health(None),
            ("/health/ready", Observed::HardenedOnly(sources)) => health(super::quorum::not_ready(sources)),
            ("/" | "/console/", Observed::Node(..)) => to_console(),
            (path, Observed::Node(_, console)) if path.starts_with("/console") => console.answer(request, client).await,
            _ => not_found(),
        }
    }

    async fn samples(&self) -> List {
        match &self.observed {
            Observed::Node(observer, _) => observer.samples().await,
            Observed::HardenedOnly(sources) => super::quorum::samples(sources),
        }
    }
}

fn health(trouble: Option<String>) -> Response {
    trouble.map_or_else(|| plain(StatusCode::OK, "ok"), |why| plain(StatusCode::SERVICE_UNAVAILABLE, &why))
}

fn to_console() -> Response {
    let mut response = plain(StatusCode::FOUND, "the console is at /console");
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("/console"));
    response
}

pub(super) fn not_found() -> Response {
    plain(
        StatusCode::NOT_FOUND,
        "unknown path; use /console, /metrics, /metrics/prometheus, /health/live or /health/ready",
    )
}

/// A response of one line.
pub(super) fn plain(status: StatusCode, line: &str) -> Response {
    let mut response = typed("text/plain; charset=utf-8", format!("{line}\n"));
    *response.status_mut() = status;
    response
}

pub(super) fn typed(kind: &'static str, body: String) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
