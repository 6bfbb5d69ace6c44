//! What the workers and the services tell the client port.

use super::Batcher;
use cql_server::{Answer, PortConfig, PortHandle};
use protocol::{NodeId, TxnTrace};
use std::rc::Rc;
use std::sync::Arc;

/// A message from the node to the client port.
pub(crate) enum ToPort {
    /// The answer to the request with this number.
    Answer(u64, Answer, Option<Box<TxnTrace>>),
    /// The reply to the relayed request with this number.
    Relayed(u64, Vec<u8>),
    /// The request with this number was dropped without an answer.
    Nothing(u64),
    /// The link to a node, or its address, has changed.
    Linked(NodeId),
    /// This metadata was replaced.
    Ring(Arc<cluster::Cluster>),
    /// The configuration was reloaded.
    Reconfigure(&'static PortConfig),
    /// Any less frequent notification.
    Run(fn(&PortHandle)),
}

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

    pub(crate) fn reconfigure(&self, config: &'static PortConfig) {
        self.0.put_all(|| ToPort::Reconfigure(config));
    }

    /// Stops accepting connections and requests.
    pub(crate) fn stop(&self) {
        self.0.put_all(|| ToPort::Run(PortHandle::stop));
    }
}
