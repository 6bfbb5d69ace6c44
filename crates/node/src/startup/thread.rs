//! Runs a node on its own thread, so that one process can host several nodes.

use crate::Error;
use crate::{Node, NodeSetup, ProtocolCounts, stop_process};
use std::net::SocketAddr;
use std::rc::Rc;
use std::thread::JoinHandle;
use tokio::sync::{mpsc, oneshot};

/// A status snapshot of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeReport {
    /// The address of the client port.
    pub client_address: SocketAddr,
    /// The address of the metrics and health endpoint, if it is enabled.
    pub metrics_address: Option<SocketAddr>,
    /// Whether the node serves all statements.
    pub is_ready: bool,
    /// See [`Node::clock_refusal`].
    pub clock_refusal: Option<String>,
    /// Number of connected peers.
    pub connected_count: usize,
    /// The node's transaction counters.
    pub figures: ProtocolCounts,
}

enum Order {
    Report(oneshot::Sender<NodeReport>),
    Stop,
    Kill,
}

/// The handle of a node that runs on its own thread; dropping it kills the node. A removed node stops by itself.
#[derive(Debug)]
pub struct NodeThread {
    orders: mpsc::UnboundedSender<Order>,
    thread: Option<JoinHandle<Result<bool, Error>>>,
    client_address: SocketAddr,
}

impl NodeThread {
    /// Starts a node and waits until its ports are open. Fails like [`Node::start`], or if the thread cannot be
    /// spawned.
    pub async fn start(setup: NodeSetup) -> Result<Self, Error> {
        let (orders, inbox) = mpsc::unbounded_channel();
        let (ready, started) = oneshot::channel();
        let name = format!("node-{}", setup.id.0);
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || actix::System::new().block_on(live(setup, inbox, ready)));
        let thread = thread.map_err(|error| Error::Failed(format!("cannot start a thread for a node: {error}")))?;
        match started.await {
            Ok(client_address) => Ok(Self { orders, thread: Some(thread), client_address }),
            Err(_) => match join(thread) {
                Err(error) => Err(error),
                Ok(_) => Err(Error::Failed("the node stopped during startup".to_owned())),
            },
        }
    }

    /// The address of the client port.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Returns the node's status, or `None` if it has stopped.
    pub async fn report(&self) -> Option<NodeReport> {
        let (tell, told) = oneshot::channel();
        self.orders.send(Order::Report(tell)).ok()?;
        told.await.ok()
    }

    /// Runs [`Node::stop`] and blocks the calling thread until it returns.
    pub fn stop(mut self) -> Result<bool, Error> {
        self.end(Order::Stop)
    }

    /// Stops all nodes of a cluster, blocking the calling thread. Returns true if all requests drained in time, or the
    /// first error once every node has stopped.
    pub fn stop_all(nodes: Vec<Self>) -> Result<bool, Error> {
        crate::logging::expect_link_failures(true);
        // Stop in parallel: otherwise the last nodes would wait for replies from nodes that have already stopped.
        for node in &nodes {
            let _ = node.orders.send(Order::Stop);
        }
        let ended: Vec<Result<bool, Error>> = nodes.into_iter().map(Self::stop).collect();
        ended.into_iter().try_fold(true, |all, one| Ok(one? && all))
    }

    /// Stops the node without draining or answering clients. Blocks until its threads have released the data directory.
    /// As in a real crash, records already passed to the journal may still reach the disk.
    pub fn kill(mut self) {
        // The result of a killed node is irrelevant.
        let _ = self.end(Order::Kill);
    }

    fn end(&mut self, order: Order) -> Result<bool, Error> {
        // Sending fails if the node has already stopped.
        let _ = self.orders.send(order);
        self.thread.take().map_or(Ok(true), join)
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        let _ = self.end(Order::Kill);
    }
}

fn join(thread: JoinHandle<Result<bool, Error>>) -> Result<bool, Error> {
    thread.join().unwrap_or_else(|_| Err(Error::Failed("the thread of a node panicked".to_owned())))
}

async fn live(
    setup: NodeSetup,
    mut orders: mpsc::UnboundedReceiver<Order>,
    ready: oneshot::Sender<SocketAddr>,
) -> Result<bool, Error> {
    let id = setup.id.0;
    let node = Node::start(setup, Rc::new(|why| stop_process(&why))).await?;
    if ready.send(node.client_address()).is_err() {
        return node.stop().await;
    }
    loop {
        let order = tokio::select! {
            order = orders.recv() => order,
            () = node.removed() => {
                tracing::warn!("node {id} was removed from the cluster, and stops; its data directory can be deleted");
                Some(Order::Stop)
            }
        };
        match order {
            Some(Order::Report(to)) => {
                let report = NodeReport {
                    client_address: node.client_address(),
                    metrics_address: node.metrics_address(),
                    is_ready: node.is_ready(),
                    clock_refusal: node.clock_refusal(),
                    connected_count: node.connected_count(),
                    figures: node.figures(),
                };
                // The caller may have stopped waiting.
                let _ = to.send(report);
            }
            Some(Order::Stop) => return node.stop().await,
            Some(Order::Kill) | None => return Ok(true),
        }
    }
}
