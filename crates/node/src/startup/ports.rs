//! Resolves and checks the addresses that a node listens on.

use crate::Error;
use crate::links::Dialler;
use protocol::NodeId;
use settings::Config;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpSocket;
use transport::Listener;

/// A listening port without which a node cannot start.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Port {
    Peer,
    Client,
}

impl Port {
    /// Resolves this port's listen address for node `id`.
    pub(crate) async fn resolve(self, config: &Config, id: NodeId) -> Result<SocketAddr, Error> {
        let listen = match self {
            Self::Peer => config.peer_listen(id),
            Self::Client => config.client_listen(id),
        };
        let listen = listen.ok_or_else(|| Error::Config(format!("node {} is not among [cluster] nodes", id.0)))?;
        let remedy = format!("set [{}] listen, for example to \"0.0.0.0:{}\"", self.section(), listen.port());
        let unknown = |error| Error::Failed(format!("cannot look up {listen}: {error}; {remedy}"));
        let found = listen.resolve().await.map_err(unknown)?;
        if config.is_found_by_itself_only(&listen, found) {
            let text = format!("{listen} resolves to {}, which other machines cannot reach; {remedy}", found.ip());
            return Err(Error::Failed(text));
        }
        if matches!(self, Self::Client) {
            config.check_exposure(&found.into())?;
        }
        Ok(found)
    }

    /// Binds the port briefly without listening, so that a conflict is reported before the data directory is modified.
    pub(crate) async fn check_available(self, config: &Config, id: NodeId) -> Result<(), Error> {
        let address = self.resolve(config, id).await?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let bound = socket.and_then(|socket| socket.set_reuseaddr(true).and_then(|()| socket.bind(address)));
        bound.map_err(|error| self.bind_error(&format!("cannot listen on {address}: {error}")))
    }

    /// Adds the remedy to the error of a failed bind.
    pub(crate) fn bind_error(self, error: &dyn std::fmt::Display) -> Error {
        Error::Failed(format!("{error}; stop the process that uses the port, or change [{}] listen", self.section()))
    }

    fn section(self) -> &'static str {
        match self {
            Self::Peer => "peer_port",
            Self::Client => "client_port",
        }
    }
}

/// The bound peer port, and the links to the peers.
pub(crate) struct Peers {
    pub(crate) listener: Listener,
    pub(crate) address: SocketAddr,
    pub(crate) dialler: Rc<Dialler>,
}

impl Peers {
    /// Binds the peer port. The caller must introduce the node to the endpoint before it lets the dialler open links.
    pub(crate) async fn open(config: &Config, dialler: Dialler) -> Result<Self, Error> {
        let listen = Port::Peer.resolve(config, NodeId(dialler.endpoint.own())).await?;
        let listener = Listener::bind(Arc::clone(&dialler.endpoint), &listen.to_string()).await;
        let listener = listener.map_err(|error| Port::Peer.bind_error(&error))?;
        let address = listener.local_addr().map_err(|error| Port::Peer.bind_error(&error))?;
        Ok(Self { listener, address, dialler: Rc::new(dialler) })
    }
}
