//! Starts the connections of a port that has TLS turned on.

use crate::connection::Connection;
use crate::limits::admission::ConnectionSlot;
use crate::port::LogThrottle;
use crate::server::Server;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tls::PortTls;
use tokio::net::TcpStream;
use tokio::sync::Notify;

/// Runs TLS handshakes. Each holds a connection slot, so the connection limits also bound them.
pub(crate) struct Negotiator {
    tls: Arc<PortTls>,
    failures: RefCell<LogThrottle>,
    closing: Notify,
}

impl Negotiator {
    pub(crate) fn new(tls: Arc<PortTls>) -> Rc<Self> {
        Rc::new(Self { tls, failures: RefCell::default(), closing: Notify::new() })
    }

    /// Serves a new connection until it closes.
    pub(crate) async fn serve(self: Rc<Self>, socket: TcpStream, slot: ConnectionSlot, server: Rc<Server>) {
        let accepted = tokio::select! {
            accepted = self.tls.accept(socket, server.config().login_timeout) => accepted,
            () = self.closed(&server) => Ok(None),
        };
        match accepted {
            Ok(Some(stream)) if self.tls.allows(&stream) => Connection::new(stream, slot, server).await,
            Ok(Some(stream)) => {
                self.log(&slot, "it connected without TLS, but [tls] clients is \"required\"");
                Connection::new(stream, slot, server).lacking_tls().await;
            }
            Ok(None) => {}
            Err(error) => self.log(&slot, &format!("TLS handshake failed: {error}")),
        }
    }

    /// Ends the unfinished handshakes. Call it after [`Server::close`].
    pub(crate) fn close(&self) {
        self.closing.notify_waiters();
    }

    async fn closed(&self, server: &Server) {
        if !server.is_closing() {
            self.closing.notified().await;
        }
    }

    fn log(&self, slot: &ConnectionSlot, reason: &str) {
        if let Some(times) = self.failures.borrow_mut().is_due() {
            tracing::warn!(address = %slot.address(), times, "refused a client: {reason}");
        }
    }
}
