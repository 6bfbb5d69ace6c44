//! Connects the client port to the node. The port can run on its own thread, because reading requests and writing
//! responses is about a third of a node's work.
//!
//! ```text
//! ClientPort ─ NodeProxy ─ Batcher<ToNode> ──▶ NodeBackend
//!                      ◀── Batcher<ToPort> ─ Clients
//! ```

pub(super) mod backend;
mod batcher;
mod capacity;
mod names;
mod proxy;
mod view;

pub(crate) use capacity::Capacity;
pub(crate) use names::{Names, follow_names, resolve_names};
pub(crate) use view::{ClusterView, PEER_WAIT};

use crate::node::clients::backend::NodeBackend;
use batcher::Batcher;
use cql_server::{Answer, ClientPort, NewTxn, PortConfig, PortHandle};
use protocol::message::TraceSession;
use protocol::{NodeId, TableId, TxnTrace};
use proxy::{NodeProxy, ToNode, ToPort};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};

/// The node's handle to its client port. Used on the node's thread.
#[derive(Clone)]
pub(crate) struct Clients {
    to_port: Rc<Batcher<ToPort>>,
}

impl Clients {
    /// Sends schema change events to registered clients.
    pub(crate) fn schema_changed(&self) {
        self.with_port(PortHandle::schema_changed);
    }

    /// Sends registered clients an UP event if `peer` has reconnected or moved. DOWN events are never sent: drivers
    /// detect failures themselves, and a partitioned node must not steer them away from healthy nodes.
    pub(crate) fn peer_changed(&self, peer: NodeId) {
        self.to_port.put(ToPort::Linked(peer));
    }

    /// Sends registered clients an event for each node whose tokens differ from those in `old`.
    pub(crate) fn ring_changed(&self, old: Arc<cluster::Cluster>) {
        self.to_port.put(ToPort::Ring(old));
    }

    /// Stores the trace of a request that another node served.
    pub(crate) fn add_remote_trace(&self, session: TraceSession) {
        self.with_port(|port| port.add_remote_trace(session));
    }

    /// Stops accepting connections and requests.
    pub(crate) fn stop(&self) {
        self.with_port(PortHandle::stop);
    }

    fn with_port(&self, task: impl FnOnce(&PortHandle) + Send + 'static) {
        self.to_port.put(ToPort::Run(Box::new(task)));
    }
}

/// A running client port. Dropping it closes the port and, if the port has its own thread, all connections.
pub(crate) struct Serving {
    pub(crate) clients: Clients,
    /// Resolves once every client has been answered after [`Clients::stop`].
    pub(crate) served: oneshot::Receiver<()>,
    end: Option<oneshot::Sender<()>>,
    /// The port's dedicated thread, if configured.
    thread: Option<JoinHandle<()>>,
}

impl Serving {
    /// Binds `address` and serves the clients of `node`, on a new thread if `has_thread`. Fails if binding or spawning
    /// fails.
    pub(crate) async fn start(
        node: &Rc<NodeBackend>,
        has_thread: bool,
        address: SocketAddr,
        config: PortConfig,
    ) -> Result<Self, io::Error> {
        let (to_node, mut asked) = mpsc::unbounded_channel();
        let (to_port, told) = mpsc::unbounded_channel();
        let (ready, bound) = oneshot::channel();
        let (done, served) = oneshot::channel();
        let (end, ended) = oneshot::channel::<()>();
        let proxy = (Arc::clone(&node.view), Arc::clone(&node.capacity));
        let port = move || async move {
            tokio::select! {
                // Sending fails if the drain timeout has already expired.
                () = serve(proxy, (address, config), (to_node, told), ready) => drop(done.send(())),
                // The node was stopped or killed.
                _ = ended => {}
            }
        };
        let thread = if has_thread {
            let thread = std::thread::Builder::new().name(format!("node-{}-clients", node.view.node.0));
            Some(thread.spawn(move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => LocalSet::new().block_on(&runtime, port()),
                Err(error) => tracing::error!(%error, "cannot create the runtime for the client port"),
            })?)
        } else {
            spawn_local(port());
            None
        };
        let clients = Clients { to_port: Batcher::new() };
        spawn_local(Rc::clone(&clients.to_port).run(to_port));
        let this = Self { clients: clients.clone(), served, end: Some(end), thread };
        bound.await.unwrap_or_else(|_| Err(io::Error::other("the client port thread exited")))?;
        let node = Rc::clone(node);
        spawn_local(async move {
            while let Some(batch) = asked.recv().await {
                batch.into_iter().for_each(|ask| handle_request(&node, &clients, ask));
            }
        });
        Ok(this)
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported any panic on that thread.
            let _ = thread.join();
        }
    }
}

/// Runs the client port until it has been stopped and has answered every client.
async fn serve(
    (view, capacity): (Arc<ClusterView>, Arc<Capacity>),
    (address, config): (SocketAddr, PortConfig),
    (to_node, mut told): (mpsc::UnboundedSender<Vec<ToNode>>, mpsc::UnboundedReceiver<Vec<ToPort>>),
    ready: oneshot::Sender<Result<(), io::Error>>,
) {
    let proxy = Rc::new(NodeProxy::new(view, capacity));
    spawn_local(Rc::clone(&proxy.to_node).run(to_node));
    let port = ClientPort::bind(address, config, Rc::clone(&proxy) as _).await;
    let port = port.and_then(|port| {
        // This is the only call that sets the cell, so it cannot fail.
        let _ = proxy.view.client_address.set(port.local_addr()?);
        Ok(port)
    });
    let port = match port {
        Ok(port) => port.with_tls(proxy.view.tls.as_ref().and_then(|tls| tls.clients.clone())),
        // Sending fails only if startup was cancelled.
        Err(error) => return drop(ready.send(Err(error))),
    };
    let _ = ready.send(Ok(()));
    let handle = port.handle();
    spawn_local(async move {
        while let Some(batch) = told.recv().await {
            batch.into_iter().for_each(|told| proxy.take(told, &handle));
        }
    });
    port.serve().await;
}

/// Handles one request from the client port on the node's thread.
fn handle_request(node: &Rc<NodeBackend>, clients: &Clients, ask: ToNode) {
    match ask {
        ToNode::Submit(number, txn) => {
            let pending = PendingAnswer { number, to_port: Some(Rc::clone(&clients.to_port)) };
            match (txn.quorum, txn.leaves_quorum) {
                (Some(options), _) => {
                    node.quorum.run(txn, options, |result| pending.send(Answer::Quorum(result), None))
                }
                (None, Some(table)) => drop(spawn_local(alter_mode(Rc::clone(node), table, txn, pending))),
                (None, None) => node.submit(txn, move |answer, txn_trace| pending.send(answer, txn_trace)),
            }
        }
        ToNode::Relay(number, request, is_operator) => {
            let to_port = Rc::clone(&clients.to_port);
            let answer = move |reply| to_port.put(ToPort::Relayed(number, reply));
            if request.first() == cluster::PREFIX.first() {
                node.topology.relay(&request, is_operator, answer);
            } else {
                node.quorum.relay(request, is_operator, answer);
            }
        }
        ToNode::Run(task) => task(node),
    }
}

/// Runs the DDL that makes a quorum table transactional, once that table is known to be and to stay empty.
async fn alter_mode(node: Rc<NodeBackend>, table: (TableId, u8), txn: NewTxn, pending: PendingAnswer) {
    match node.quorum.fence_if_empty(table).await {
        Ok(()) => node.submit(txn, move |answer, txn_trace| pending.send(answer, txn_trace)),
        Err(error) => {
            node.capacity.release();
            pending.send(Answer::Quorum(Err(error)), None);
        }
    }
}

/// A pending answer. Dropping it tells the client port that no answer will come.
struct PendingAnswer {
    number: u64,
    to_port: Option<Rc<Batcher<ToPort>>>,
}

impl PendingAnswer {
    fn send(mut self, answer: Answer, txn_trace: Option<Box<TxnTrace>>) {
        if let Some(to_port) = self.to_port.take() {
            to_port.put(ToPort::Answer(self.number, answer, txn_trace));
        }
    }
}

impl Drop for PendingAnswer {
    fn drop(&mut self) {
        if let Some(to_port) = self.to_port.take() {
            to_port.put(ToPort::Nothing(self.number));
        }
    }
}
