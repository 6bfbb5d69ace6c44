//! The node as its client port sees it, from the port's own thread.

use super::courier::Courier;
use super::room::Room;
use super::view::ClusterView;
use crate::node::clients::backend::{NodeBackend, reason};
use cql_server::{
    Answer, Answered, Backend, Ending, Listed, NewTxn, NodeInfo, PortHandle, Reason, VirtualRow, VirtualTable,
};
use cql_txn::Schema;
use protocol::message::{ListKeys, TraceSession};
use protocol::{ClusterVersion, Journey, NodeId, TxnId};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// Something to be done with the node, on its thread.
type Errand = Box<dyn FnOnce(&Rc<NodeBackend>) + Send>;

/// What the client port wants of its node.
pub(super) enum Ask {
    /// To coordinate a transaction, and to answer under this number.
    Submit(u64, NewTxn),
    /// Anything rarer.
    Run(Errand),
}

/// What a node has for its client port.
pub(super) enum Told {
    /// What became of the transaction of this number.
    Answer(u64, Answer, Option<Box<Journey>>),
    /// Nobody will ever tell.
    Nothing(u64),
    /// The link to a node, or its address, has changed.
    Linked(NodeId),
    /// Anything rarer.
    Run(Box<dyn FnOnce(&PortHandle) + Send>),
}

/// Keeps the completions, which must not leave the thread of the port, and sends the rest across.
pub(super) struct FarNode {
    pub(super) view: Arc<ClusterView>,
    pub(super) asks: Rc<Courier<Ask>>,
    room: Arc<Room>,
    last: Cell<u64>,
    waiting: RefCell<FxHashMap<u64, Answered>>,
}

impl FarNode {
    pub(super) fn new(view: Arc<ClusterView>, room: Arc<Room>) -> Self {
        Self { view, room, asks: Courier::new(), last: Cell::new(0), waiting: RefCell::default() }
    }

    pub(super) fn take(&self, told: Told, port: &PortHandle) {
        match told {
            Told::Answer(number, answer, journey) => {
                let waiting = self.waiting.borrow_mut().remove(&number);
                if let Some(answered) = waiting {
                    answered(answer, journey);
                }
            }
            Told::Nothing(number) => {
                let waiting = self.waiting.borrow_mut().remove(&number);
                // to drop it is to say that nobody knows
                drop(waiting);
            }
            Told::Linked(node) => {
                let node = self.view.nodes().into_iter().find(|known| known.id == node);
                if let Some(node) = node.filter(|node| node.is_up && !node.address.is_unspecified()) {
                    port.status_changed((node.address, node.port).into(), true);
                }
            }
            Told::Run(errand) => errand(port),
        }
    }

    /// Runs `ask` with the node, and `answer` here with what that tells.
    fn ask<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Rc<NodeBackend>, Box<dyn FnOnce(T)>) + Send + 'static,
        answer: Box<dyn FnOnce(T)>,
    ) {
        let (tell, told) = oneshot::channel();
        // whoever asked may have gone
        self.asks.put(Ask::Run(Box::new(move |node| ask(node, Box::new(|told| drop(tell.send(told)))))));
        spawn_local(async move {
            if let Ok(told) = told.await {
                answer(told);
            }
        });
    }
}

impl Backend for FarNode {
    fn schema(&self) -> Arc<Schema> {
        self.view.schema.load_full()
    }

    fn cluster_version(&self) -> ClusterVersion {
        *self.view.cluster_version.borrow()
    }

    fn refuses_all(&self) -> Option<(Reason, String)> {
        let why = self.room.refusal()?;
        Some((reason(&why), why.to_string()))
    }

    fn submit(&self, txn: NewTxn, answer: Answered) {
        let number = self.last.get() + 1;
        self.last.set(number);
        self.room.take();
        self.waiting.borrow_mut().insert(number, answer);
        self.asks.put(Ask::Submit(number, txn));
    }

    fn find_out(&self, txn_id: TxnId, answer: Box<dyn FnOnce(Ending)>) {
        self.ask(move |node, tell| node.find_out(txn_id, tell), answer);
    }

    fn list_keys(&self, list: ListKeys, answer: Box<dyn FnOnce(Listed)>) {
        self.ask(move |node, tell| node.list_keys(list, tell), answer);
    }

    fn knows_schema(&self) -> bool {
        self.view.knows_schema()
    }

    fn renew_schema(&self, renewed: Box<dyn FnOnce(bool)>) {
        self.ask(|node, tell| node.schema.ask(Box::new(tell)), renewed);
    }

    fn when_schema_agreed(&self, version: u64, agreed: Box<dyn FnOnce()>) {
        self.ask(move |node, tell| node.schema.when_agreed(version, Box::new(|| tell(()))), Box::new(|()| agreed()));
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        self.view.nodes()
    }

    fn local_node(&self) -> NodeId {
        self.view.node
    }

    fn cluster_name(&self) -> String {
        self.view.config.cluster.name.clone()
    }

    fn look(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        self.ask(move |node, tell| node.look(table, tell), answer);
    }

    fn spread_trace(&self, session: &TraceSession) {
        self.view.spread_trace(session);
    }
}
