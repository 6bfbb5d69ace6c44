//! Connects the client port to the workers. Each worker serves some connections, and passes their transactions to the
//! workers of their keys.
//!
//! ```text
//! ClientPort ─ NodeProxy ─ Batcher<ToWorker> ──▶ Worker
//!                      ◀── Batcher<ToPort> ─────┘
//! ```

pub(super) mod answers;
pub(super) mod backend;
mod names;
mod proxy;
mod relay;
mod view;

pub(crate) use names::{Names, follow_names, resolve_names};
pub(crate) use proxy::ToPort;
pub(crate) use relay::relay;
pub(crate) use view::{ClusterView, PEER_WAIT};

use crate::workers::{Batcher, Parts};
use cql_server::{ClientPort, PortHandle};
use protocol::NodeId;
use proxy::NodeProxy;
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

/// The node's handle to all parts of its client port. Used on the first worker.
#[derive(Clone)]
pub(crate) struct Clients(pub(crate) Rc<Batcher<ToPort>>);

impl Clients {
    /// Sends schema change events to registered clients.
    pub(crate) fn schema_changed(&self) {
        self.0.put_all(|| ToPort::Run(PortHandle::schema_changed));
    }

    /// Sends registered clients an UP event if `peer` has reconnected or moved. DOWN events are never sent: drivers
    /// detect failures themselves, and a partitioned node must not steer them away from healthy nodes.
    pub(crate) fn peer_changed(&self, peer: NodeId) {
        self.0.put_all(|| ToPort::Linked(peer));
    }

    /// Sends registered clients an event for each node whose tokens differ from those in `old`.
    pub(crate) fn ring_changed(&self, old: &Arc<cluster::Cluster>) {
        self.0.put_all(|| ToPort::Ring(Arc::clone(old)));
    }

    /// Stops accepting connections and requests.
    pub(crate) fn stop(&self) {
        self.0.put_all(|| ToPort::Run(PortHandle::stop));
    }
}

/// Starts the part of the client port that the worker with this `index` serves. The first has the `listener`. `serving` is dropped once
/// the part has been stopped and has answered every client.
pub(crate) fn serve(
    parts: &Parts,
    index: usize,
    mut told: mpsc::UnboundedReceiver<Vec<ToPort>>,
    listener: Option<TcpListener>,
    serving: mpsc::Sender<()>,
) {
    let proxy = Rc::new(NodeProxy::new(parts, index));
    let port = ClientPort::in_group(Arc::clone(&parts.port), index, Rc::clone(&proxy) as _);
    let port = listener.into_iter().fold(port, ClientPort::with_listener);
    let port = port.with_tls(parts.view.tls.as_ref().and_then(|tls| tls.clients.clone()));
    let handle = port.handle();
    spawn_local(async move {
        while let Some(batch) = told.recv().await {
            for message in batch {
                proxy.take(message, &handle);
            }
        }
    });
    spawn_local(async move {
        tokio::select! {
            () = port.serve() => {}
            // The node was killed, or the drain timeout has expired.
            () = serving.closed() => {}
        }
    });
}
