//! Starts the actors and tasks of one worker.

use super::switch::{SharedSwitch, Switch, SwitchContext, route_and_run};
use super::{Batcher, ClaimService, ToPort, ToWorker, Worker, Workers};
use crate::clock::Clock;
use crate::failpoint;
use crate::memory::RecentBlocks;
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::quorum_service::{QuorumService, Transactor};
use crate::storage::buffers::{Buffers, Fill};
use crate::storage::durability::Durability;
use crate::storage::layout::Layout;
use crate::storage::log::{NodeLog, StoreLog};
use crate::storage::row_limit::TRANSACTIONAL_TREE;
use crate::{Fatal, LANGUAGE};
use actix::dev::channel::AddressReceiver;
use actix::{Addr, Context};
use command_store::actor::{CommandStoreActor, Durable, StoreCallbacks, StoreRows, Watcher};
use command_store::{CommandStore, StoreInput};
use coordinator::Coordinator;
use coordinator::actor::{CoordinatorActor, CoordinatorCallbacks, RequestQueue};
use cql_server::PortGroup;
use protocol::{Key, NoHooks, NodeClock, Note, StoreId, Tell};
use row_store::Rows;
use row_store::disk::RowStore;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::task::spawn_local;

type StoreActor = CommandStoreActor<StoreLog>;

/// The receiving ends of one worker's addresses.
pub(crate) struct Mailboxes {
    pub(crate) index: usize,
    pub(super) coordinator: AddressReceiver<CoordinatorActor>,
    pub(super) stores: Vec<(StoreId, AddressReceiver<StoreActor>)>,
    pub(super) worker: UnboundedReceiver<Vec<ToWorker>>,
    pub(super) port: UnboundedReceiver<Vec<ToPort>>,
}

/// The parts of a node that all its workers use.
pub(crate) struct Parts {
    pub(crate) workers: Arc<Workers>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) claims: Arc<ClaimService>,
    pub(crate) clocks: Vec<Arc<NodeClock>>,
    pub(crate) time: Clock,
    pub(crate) layout: Layout,
    pub(crate) log: Arc<NodeLog>,
    pub(crate) durability: watch::Receiver<Durability>,
    pub(crate) rows: Arc<RowStore>,
    pub(crate) buffers: Arc<Buffers>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) port: Arc<PortGroup>,
}

/// A worker whose actors run, with the mailboxes that [`Worker::serve`] and its part of the client port read.
pub(crate) type Started = (Rc<Worker>, UnboundedReceiver<Vec<ToWorker>>, UnboundedReceiver<Vec<ToPort>>);

impl Parts {
    /// Starts a worker's actors on this thread. `stores` are its replayed stores in ascending order, and `watched` gives
    /// the keys whose writes one of them reports.
    pub(crate) fn start(
        &self,
        mailboxes: Mailboxes,
        stores: Vec<(CommandStore<NoHooks>, Rows)>,
        quorum: Rc<QuorumService>,
        watched: impl Fn() -> Vec<(Key, Watcher)>,
        fatal: &Fatal,
    ) -> Started {
        let index = mailboxes.index;
        let Self { workers, view, admission, time, .. } = self;
        let switch = Rc::new(RefCell::new(Switch::new(SwitchContext {
            node: view.node,
            index,
            workers: Arc::clone(workers),
            links: view.links.clone(),
            presence: view.presence.clone(),
            admission: Arc::clone(admission),
            port: Arc::clone(&self.port),
        })));
        let request_queue = Rc::new(RequestQueue::default());
        Context::with_receiver(mailboxes.coordinator).run(self.coordinator(index, &switch, &request_queue, fatal));
        let start = |((store, mailbox), (machine, rows)): (_, (_, Rows))| {
            let callbacks = StoreCallbacks { watched: watched(), ..self.store_callbacks(index, store, &switch, fatal) };
            let rows = rows.reporting_to(quorum.row_limit.rows.of_tree(TRANSACTIONAL_TREE));
            let rows = StoreRows::new(rows, Arc::clone(&self.rows) as _);
            let log = StoreLog::new(&self.log, self.layout.tags_of(store));
            let actor = StoreActor::new(store, machine, rows, log, Arc::clone(&self.clocks[index]), callbacks);
            let direct = actor.run_direct(Context::with_receiver(mailbox));
            let address = direct.address().clone();
            switch.borrow_mut().add_local(store, direct);
            address
        };
        let stores = Vec::from_iter(mailboxes.stores.into_iter().zip(stores).map(start));
        // An empty batch makes a store resume the work that the replay left pending.
        for store in &stores {
            store.do_send(Tell(Vec::<StoreInput>::new()));
        }
        spawn_local(forward_durability(self.durability.clone(), stores, Arc::clone(&self.buffers)));
        let worker = Worker {
            index,
            workers: Arc::clone(workers),
            view: Arc::clone(view),
            switch,
            quorum,
            claims: Arc::clone(&self.claims),
            routes: Default::default(),
            request_queue,
            to_ports: Batcher::start(workers.handles.iter().map(|worker| worker.to_port.clone())),
            log: Arc::clone(&self.log),
            admission: Arc::clone(admission),
            port: Arc::clone(&self.port),
            time: *time,
            _recent_blocks: RecentBlocks::keep(),
        };
        let worker = Rc::new(worker);
        worker.quorum.set_worker(&(Rc::clone(&worker) as Rc<dyn Transactor>));
        (worker, mailboxes.worker, mailboxes.port)
    }

    fn coordinator(
        &self,
        index: usize,
        switch: &SharedSwitch,
        queue: &Rc<RequestQueue>,
        fatal: &Fatal,
    ) -> CoordinatorActor {
        let view = &self.view;
        let time = self.time;
        let config = view.config.coordinator_config(view.node, Arc::clone(&view.cluster.load().topology));
        let switch = Rc::clone(switch);
        let workers = Arc::clone(&self.workers);
        let callbacks = CoordinatorCallbacks {
            output: Box::new(move |output| route_and_run(&switch, |switch| switch.take_output(output))),
            // Only the coordinator calls this, once per turn, so the failpoint counts its turns.
            now: Rc::new(move || {
                failpoint::hit("coordinator");
                time.now()
            }),
            note: self.note(index),
            capacity: Box::new(move |places, why| {
                let refused = workers.handles[index].capacity.set(places, &why);
                if refused > 0 {
                    workers.handles[index].counters().ends.count_refused(refused, why, time.now().mono);
                }
            }),
            fatal: Rc::clone(fatal),
        };
        let machine = Coordinator::new(config, Arc::new(LANGUAGE), NoHooks);
        CoordinatorActor::new(machine, Rc::clone(queue), Arc::clone(&self.clocks[index]), callbacks)
    }

    fn store_callbacks(&self, index: usize, store: StoreId, switch: &SharedSwitch, fatal: &Fatal) -> StoreCallbacks {
        let replies = Rc::clone(switch);
        let checks = Rc::clone(switch);
        let buffers = Arc::clone(&self.buffers);
        let time = self.time;
        StoreCallbacks {
            replies: Box::new(move |batch| replies.borrow_mut().take_replies(batch)),
            progress_checks: Box::new(move |batch| checks.borrow_mut().take_checks(batch)),
            watched: Vec::new(),
            buffered: Box::new(move |usage| buffers.update(store.0.into(), usage)),
            now: Rc::new(move || time.now()),
            note: self.note(index),
            fatal: Rc::clone(fatal),
        }
    }

    fn note(&self, index: usize) -> Rc<dyn Fn(Note)> {
        let workers = Arc::clone(&self.workers);
        Rc::new(move |note| workers.handles[index].counters().note(note))
    }
}

/// Forwards the journal's durable position to the stores, until the journal closes. While the write buffers are full
/// the stores are not told, so their votes and with them all new writes wait.
async fn forward_durability(
    mut durability: watch::Receiver<Durability>,
    stores: Vec<Addr<StoreActor>>,
    buffers: Arc<Buffers>,
) {
    let mut fill = buffers.watch_fill();
    loop {
        tokio::select! {
            changed = durability.changed() => if changed.is_err() { return },
            _ = fill.changed() => {}
        }
        let upto = durability.borrow_and_update().upto;
        if buffers.fill() == Fill::Normal {
            for store in &stores {
                store.do_send(Tell(Durable(upto)));
            }
        }
    }
}
