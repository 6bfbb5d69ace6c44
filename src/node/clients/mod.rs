//! The client port beside the node. It may have a thread of its own: reading requests and writing answers is a third of the work of a node.
//!
//! ```text
//! ClientPort ─ FarNode ─ Courier<Ask> ──▶ NodeBackend
//!                    ◀── Courier<Told> ─ Clients
//! ```

pub(super) mod backend;
mod courier;
mod far;
mod names;
mod room;
mod view;

pub(crate) use names::{Names, follow_name, look_names_up};
pub(crate) use room::Room;
pub(crate) use view::{ClusterView, MEETING_TIME};

use crate::node::clients::backend::NodeBackend;
use courier::Courier;
use cql_server::{Answer, ClientPort, PortConfig, PortHandle};
use far::{Ask, FarNode, Told};
use protocol::message::TraceSession;
use protocol::{Journey, NodeId};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};

/// What the node may do with its client port; lives on the thread of the node.
#[derive(Clone)]
pub(crate) struct Clients {
    tells: Rc<Courier<Told>>,
}

impl Clients {
    /// The node has a new schema: registered clients are told what changed.
    pub(crate) fn schema_changed(&self) {
        self.with_port(PortHandle::schema_changed);
    }

    /// `peer` is linked again, or has moved: registered clients are told that it is up. That one is gone they notice by themselves, and a
    /// node that is cut off from the others must not talk its clients out of theirs.
    pub(crate) fn peer_changed(&self, peer: NodeId) {
        self.tells.put(Told::Linked(peer));
    }

    /// Another node served a request that was traced.
    pub(crate) fn traced_elsewhere(&self, session: TraceSession) {
        self.with_port(|port| port.traced_elsewhere(session));
    }

    /// Takes no new connection and no new request.
    pub(crate) fn stop(&self) {
        self.with_port(PortHandle::stop);
    }

    fn with_port(&self, errand: impl FnOnce(&PortHandle) + Send + 'static) {
        self.tells.put(Told::Run(Box::new(errand)));
    }
}

/// A client port at work. Dropping it closes the port, and with a thread of its own every connection.
pub(crate) struct Serving {
    pub(crate) clients: Clients,
    /// Ends when every client is answered after [`Clients::stop`].
    pub(crate) served: oneshot::Receiver<()>,
    end: Option<oneshot::Sender<()>>,
    /// Its own thread, if it has one.
    thread: Option<JoinHandle<()>>,
}

impl Serving {
    /// Binds `address` and serves clients of `node`, on this thread or on one of its own.
    ///
    /// *Errors*: those of binding, or of starting a thread.
    pub(crate) async fn start(
        node: &Rc<NodeBackend>,
        has_thread: bool,
        address: SocketAddr,
        config: PortConfig,
    ) -> Result<Self, io::Error> {
        let (asks, mut asked) = mpsc::unbounded_channel();
        let (tells, told) = mpsc::unbounded_channel();
        let (ready, bound) = oneshot::channel();
        let (done, served) = oneshot::channel();
        let (end, ended) = oneshot::channel::<()>();
        let far = (Arc::clone(&node.view), Arc::clone(&node.room));
        let port = move || async move {
            tokio::select! {
                // whoever stops the node may have lost patience
                () = serve(far, (address, config), (asks, told), ready) => drop(done.send(())),
                // the node has gone, in order or not
                _ = ended => {}
            }
        };
        let thread = if has_thread {
            let thread = std::thread::Builder::new().name(format!("node-{}-clients", node.view.node.0));
            Some(thread.spawn(move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => LocalSet::new().block_on(&runtime, port()),
                Err(error) => tracing::error!(%error, "no event loop for the client port"),
            })?)
        } else {
            spawn_local(port());
            None
        };
        let clients = Clients { tells: Courier::new() };
        spawn_local(Rc::clone(&clients.tells).run(tells));
        let this = Self { clients: clients.clone(), served, end: Some(end), thread };
        bound.await.unwrap_or_else(|_| Err(io::Error::other("its thread ended")))?;
        let node = Rc::clone(node);
        spawn_local(async move {
            while let Some(batch) = asked.recv().await {
                batch.into_iter().for_each(|ask| do_for(&node, &clients, ask));
            }
        });
        Ok(this)
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            // a panic there has ended the process, or is told by the test that had it
            let _ = thread.join();
        }
    }
}

/// The whole life of the port: until it has stopped and every client is answered.
async fn serve(
    (view, room): (Arc<ClusterView>, Arc<Room>),
    (address, config): (SocketAddr, PortConfig),
    (asks, mut told): (mpsc::UnboundedSender<Vec<Ask>>, mpsc::UnboundedReceiver<Vec<Told>>),
    ready: oneshot::Sender<Result<(), io::Error>>,
) {
    let far = Rc::new(FarNode::new(view, room));
    spawn_local(Rc::clone(&far.asks).run(asks));
    let port = ClientPort::bind(address, config, Rc::clone(&far) as _).await;
    let port = port.and_then(|port| {
        // set once, here
        let _ = far.view.client_address.set(port.local_addr()?);
        Ok(port)
    });
    let port = match port {
        Ok(port) => port,
        // the node waits for it, or has gone
        Err(error) => return drop(ready.send(Err(error))),
    };
    let _ = ready.send(Ok(()));
    let handle = port.handle();
    spawn_local(async move {
        while let Some(batch) = told.recv().await {
            batch.into_iter().for_each(|told| far.take(told, &handle));
        }
    });
    port.serve().await;
}

/// Does on the thread of the node what its clients want.
fn do_for(node: &Rc<NodeBackend>, clients: &Clients, ask: Ask) {
    match ask {
        Ask::Submit(number, txn) => {
            let promise = Promise { number, tells: Some(Rc::clone(&clients.tells)) };
            node.submit(txn, move |answer, journey| promise.keep(answer, journey));
        }
        Ask::Run(errand) => errand(node),
    }
}

/// The answer that a client waits for; dropped, it tells that there will be none.
struct Promise {
    number: u64,
    tells: Option<Rc<Courier<Told>>>,
}

impl Promise {
    fn keep(mut self, answer: Answer, journey: Option<Box<Journey>>) {
        if let Some(tells) = self.tells.take() {
            tells.put(Told::Answer(self.number, answer, journey));
        }
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        if let Some(tells) = self.tells.take() {
            tells.put(Told::Nothing(self.number));
        }
    }
}
