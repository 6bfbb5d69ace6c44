//! A node's workers. Each is a thread with a coordinator, command stores, a switch, and a share of the connections.
//!
//! The first worker is the thread that starts the node. It also runs the node's other tasks, and has the store of the
//! schema, the roles and the metadata.

mod actors;
pub(crate) mod answers;
mod batcher;
mod capacity;
mod claims;
mod homes;
mod ports;
mod programs;
mod routing;
mod services;
mod store_inboxes;
pub(crate) mod switch;
mod threads;
mod worker;

pub(crate) use actors::{Mailboxes, Parts};
pub(crate) use batcher::Batcher;
pub(crate) use claims::ClaimService;
pub(crate) use ports::{Clients, ToPort};
pub(crate) use services::Services;
pub(crate) use threads::Threads;
pub(crate) use worker::{Requester, ToWorker, Worker};

use crate::counters::Counters;
use crate::lock::lock;
use crate::storage::log::StoreLog;
use actix::Addr;
use actix::dev::channel::channel;
use capacity::Capacity;
use cluster::Gate;
use command_store::actor::{CommandStoreActor, QueuedBatches};
use command_store::{Slices, StoreInput};
use coordinator::CoordinatorSnapshot;
use coordinator::actor::{CoordinatorActor, CountCoordinations, GetSnapshot};
use homes::Gathering;
use protocol::message::Message;
use protocol::{Inbox, Key, NodeId, StoreId, Tell, Topology};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// The requests that may wait for an actor's reply. Messages without a reply are bounded by their senders.
const MAILBOX_SIZE: usize = 16;

/// The addresses of all workers, usable on any thread.
pub(crate) struct Workers {
    pub(crate) handles: Vec<WorkerHandle>,
    pub(crate) stores: Vec<Addr<CommandStoreActor<StoreLog>>>,
    /// The switches' batches in each store's mailbox.
    pub(crate) queued: Vec<QueuedBatches>,
    pub(crate) slices: Slices,
    pub(crate) gathering: Gathering,
    /// The topology that is in the mailbox of every store and coordinator.
    pub(crate) topology: RwLock<Arc<Topology>>,
    /// The frames of later epochs.
    pub(crate) gate: Mutex<Gate<(NodeId, Vec<Message>)>>,
    pub(crate) is_stopping: AtomicBool,
}

/// The addresses and counters of one worker.
#[repr(align(128))]
pub(crate) struct WorkerHandle {
    pub(crate) coordinator: Addr<CoordinatorActor>,
    pub(crate) to_worker: UnboundedSender<Vec<ToWorker>>,
    pub(crate) to_port: UnboundedSender<Vec<ToPort>>,
    pub(crate) capacity: Capacity,
    counters: Mutex<Counters>,
}

impl WorkerHandle {
    pub(crate) fn send(&self, message: ToWorker) {
        // Sending fails if the node is stopping.
        let _ = self.to_worker.send(vec![message]);
    }

    pub(crate) fn counters(&self) -> MutexGuard<'_, Counters> {
        lock(&self.counters)
    }
}

impl Workers {
    /// Creates the addresses of `count` workers, and the mailboxes that each must be started with.
    pub(crate) fn new(count: usize, slices: Slices, topology: Arc<Topology>) -> (Arc<Self>, Vec<Mailboxes>) {
        let mut handles = Vec::new();
        let mut mailboxes = Vec::new();
        for index in 0..count {
            let (to_worker, worker) = unbounded_channel();
            let (to_port, port) = unbounded_channel();
            let (to_coordinator, coordinator) = channel(MAILBOX_SIZE);
            handles.push(WorkerHandle {
                coordinator: Addr::new(to_coordinator),
                to_worker,
                to_port,
                capacity: Capacity::default(),
                counters: Mutex::default(),
            });
            mailboxes.push(Mailboxes { index, coordinator, stores: Vec::new(), worker, port });
        }
        let gate = Mutex::new(Gate::new(topology.epoch()));
        let is_stopping = AtomicBool::new(false);
        let mut workers = Self {
            handles,
            stores: Vec::new(),
            queued: Vec::new(),
            slices,
            gathering: Gathering::new(count),
            topology: RwLock::new(topology),
            gate,
            is_stopping,
        };
        for store in (0..slices.count()).map(StoreId) {
            let (sender, receiver) = channel(MAILBOX_SIZE);
            workers.stores.push(Addr::new(sender));
            workers.queued.push(QueuedBatches::default());
            mailboxes[workers.worker_of(store)].stores.push((store, receiver));
        }
        (Arc::new(workers), mailboxes)
    }

    /// The worker that runs `store`.
    pub(crate) fn worker_of(&self, store: StoreId) -> usize {
        self.slices.worker_of(store, self.handles.len())
    }

    /// The worker that coordinates a transaction on `keys`, unless that is gathered.
    pub(crate) fn home_of(&self, keys: &[Key]) -> usize {
        homes::leading_key(keys).map_or(0, |key| self.slices.home_of(std::slice::from_ref(key), self.handles.len()))
    }

    /// Waits until the stores and coordinators have handled all that is in their mailboxes now.
    pub(crate) async fn processed(&self) {
        let stores = Vec::from_iter(self.stores.iter().map(|store| store.send(Tell(Inbox::<StoreInput>::new()))));
        let coordinators = Vec::from_iter(self.handles.iter().map(|of| of.coordinator.send(CountCoordinations)));
        // A request fails if the node is stopping.
        for request in stores {
            let _ = request.await;
        }
        for request in coordinators {
            let _ = request.await;
        }
    }

    /// The joint snapshot of all coordinators, with at most `most` coordinations. `None` during shutdown.
    pub(crate) async fn coordinators(&self, most: usize) -> Option<CoordinatorSnapshot> {
        let mut snapshots = Vec::new();
        for worker in &self.handles {
            snapshots.push(worker.coordinator.send(GetSnapshot { most }).await.ok()?);
        }
        snapshots.into_iter().reduce(|one, other| one.join(other, most))
    }

    /// The sum of the workers' counters.
    pub(crate) fn counters(&self) -> Counters {
        let sum = Counters::default();
        for worker in &self.handles {
            sum.add(&worker.counters());
        }
        sum
    }
}
