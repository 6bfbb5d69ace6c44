//! Carries orders to the threads of this node and to the other nodes, and collects their reports. Nothing is resent.

use super::order::{Action, Message, Order, Reported, RequestReport};
use crate::clients::lock;
use crate::group::PortGroup;
use crate::server::Server;
use protocol::NodeId;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// How long to wait for reports. It is below the 2 s after which the Java driver abandons a request.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The most orders that wait for one thread.
const INBOX_MAX: usize = 256;

/// The most listings of the cluster that a node collects at once. Each holds the reports of all nodes.
const LISTINGS_MAX: usize = 4;

pub(super) enum Task {
    /// Perform the order on this thread.
    Perform(Order, oneshot::Sender<RequestReport>),
    /// Have all threads perform the order with this number, and report to the peer.
    Serve(NodeId, u64, Order),
}

pub(crate) struct Exchange {
    threads: Vec<mpsc::Sender<Task>>,
    inboxes: Mutex<Vec<Option<mpsc::Receiver<Task>>>>,
    awaited: Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<Reported>>>,
    next_number: AtomicU64,
    pub(crate) listings: Semaphore,
}

fn silent() -> String {
    format!("it has not answered within {REPORT_TIMEOUT:?}")
}

impl Exchange {
    pub(crate) fn new(count: usize) -> Self {
        let channels = (0..count).map(|_| mpsc::channel::<Task>(INBOX_MAX));
        let (threads, inboxes) = channels.map(|(sender, inbox)| (sender, Some(inbox))).unzip();
        // A report for the previous process of this node may still arrive.
        let first_number = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        Self {
            threads,
            inboxes: Mutex::new(inboxes),
            awaited: Mutex::default(),
            next_number: AtomicU64::new(first_number),
            listings: Semaphore::new(LISTINGS_MAX),
        }
    }

    pub(super) fn take_inbox(&self, member: usize) -> mpsc::Receiver<Task> {
        lock(&self.inboxes)[member].take().expect("each member serves once")
    }

    async fn ask_threads(&self, order: &Order) -> Reported {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let mut receivers = Vec::new();
        for thread in &self.threads {
            let (sender, receiver) = oneshot::channel();
            if thread.try_send(Task::Perform(order.clone(), sender)).is_err() {
                return Err("it is stopping, or has too many such requests".to_owned());
            }
            receivers.push(receiver);
        }
        let mut report = RequestReport::default();
        for receiver in receivers {
            report.merge(timeout_at(deadline, receiver).await.ok().and_then(Result::ok).ok_or_else(silent)?);
        }
        Ok(report)
    }
}

impl PortGroup {
    /// The running requests of this node, or why they cannot be listed.
    pub async fn requests(&self) -> Result<RequestReport, String> {
        self.exchange.ask_threads(&Order { action: Action::List, by: None, covers_all: true }).await
    }

    /// Takes a peer's message that starts with [`crate::PORT_PREFIX`].
    pub fn take_message(&self, from: NodeId, bytes: &[u8]) {
        match Message::decode(bytes) {
            Some(Message::Order(number, order)) => {
                // If the inbox is full, the peer reports this node as silent.
                let _ = self.exchange.threads[0].try_send(Task::Serve(from, number, order));
            }
            Some(Message::Report(number, reported)) => {
                if let Some(sender) = lock(&self.exchange.awaited).remove(&(from, number)) {
                    let _ = sender.send(reported);
                }
            }
            None => tracing::debug!(peer = from.0, "dropped a malformed message of a client port"),
        }
    }
}

/// Performs [`Task::Serve`].
pub(super) async fn serve(server: Rc<Server>, peer: NodeId, number: u64, order: Order) {
    let reported = if order.by.is_none() && server.security().access.is_some() {
        Err("it has logins on, and this node has not".to_owned())
    } else {
        server.group().exchange.ask_threads(&order).await
    };
    server.backend().peers().send_to_port(peer, &Message::Report(number, reported).encode());
}

/// Performs `order` on all nodes, or `only` on one.
pub(crate) async fn ask_nodes(server: &Server, order: &Order, only: Option<NodeId>) -> BTreeMap<NodeId, Reported> {
    let backend = server.backend();
    let exchange = &server.group().exchange;
    let local = backend.local_node();
    let is_asked = |node: NodeId| only.is_none_or(|only| only == node);
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let number = exchange.next_number.fetch_add(1, Relaxed);
    let message = Message::Order(number, order.clone()).encode();
    let mut pending = Vec::new();
    for peer in backend.nodes().into_iter().filter(|node| node.id != local && is_asked(node.id)) {
        let (sender, receiver) = oneshot::channel();
        lock(&exchange.awaited).insert((peer.id, number), sender);
        let asked = if peer.is_up && backend.peers().send_to_port(peer.id, &message) {
            Ok(receiver)
        } else {
            Err("it is not connected, or the queue to it is full")
        };
        pending.push((peer.id, asked));
    }
    let mut reports = BTreeMap::new();
    if is_asked(local) {
        reports.insert(local, exchange.ask_threads(order).await);
    }
    for (peer, asked) in pending {
        let reported = match asked {
            Ok(receiver) => timeout_at(deadline, receiver).await.ok().and_then(Result::ok),
            Err(why) => Some(Err(why.to_owned())),
        };
        lock(&exchange.awaited).remove(&(peer, number));
        reports.insert(peer, reported.unwrap_or_else(|| Err(silent())));
    }
    reports
}
