//! Opens the stores and starts the actors.

use super::actor::QuorumActor;
use super::conditions::ConditionHost;
use super::first::FirstWorker;
use super::inbox::Inboxes;
use super::roots::SharedRoots;
use super::store::{DIRS, Stores};
use super::{QuorumService, QuorumSetup, micros, policy_file};
use crate::links::Links;
use crate::{Error, Fatal};
use actix::dev::channel::{AddressReceiver, channel};
use actix::{Addr, Context};
use arc_swap::ArcSwap;
use cql_txn::Schema;
use protocol::Topology;
use quorum::conditions::Conditions;
use quorum::statement::StatementClock;
use quorum::{Input, Node, RowPool};
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;

/// What all workers' parts of the service share.
#[derive(Clone)]
struct Shared {
    stores: Arc<Stores>,
    inboxes: Arc<Inboxes>,
    links: Links,
    schema: Option<Arc<ArcSwap<Schema>>>,
    statement_clock: Arc<StatementClock>,
    row_pool: Arc<RowPool>,
}

/// One worker's part of the service, before it runs. Its jobs wait meanwhile.
pub(crate) struct QuorumWorker {
    shared: Shared,
    slice: usize,
    machine: Node,
    mailbox: AddressReceiver<QuorumActor>,
}

/// The state machine, with the `stored` policy. Fails if that is not valid.
fn new_machine(
    setup: &QuorumSetup,
    topology: &Arc<Topology>,
    is_incomplete: [bool; 2],
    stored: Option<&[u8]>,
) -> Result<Node, Error> {
    let config = setup.machine_config(Arc::clone(topology), is_incomplete)?;
    Node::new(config, stored).map_err(|why| Error::Failed(why.to_owned()))
}

impl QuorumService {
    /// Opens the stores that exist and starts the first of `workers` on this thread. Returns it with the others. Without
    /// `schema`, the service has only hardened tables.
    pub(crate) fn start(
        setup: QuorumSetup,
        links: &Links,
        (schema, cluster): (Option<Arc<ArcSwap<Schema>>>, &cluster::Cluster),
        workers: usize,
        fatal: Fatal,
    ) -> Result<(Rc<Self>, Vec<QuorumWorker>), Error> {
        // The actors get only messages without a reply, which ignore the size of a mailbox.
        let (senders, mailboxes): (Vec<_>, Vec<_>) = (0..workers).map(|_| channel(1)).unzip();
        let inboxes = Arc::new(Inboxes::new(senders.into_iter().map(Addr::new).collect()));
        let path = policy_file::path(&setup.data_dir);
        let stored = policy_file::read(&setup.data_dir);
        let stored = stored.map_err(|error| Error::Failed(format!("{}: {error}", path.display())))?;
        // The replay of the journal verifies and merges by the policy.
        let policy = match new_machine(&setup, &cluster.topology, [false; 2], stored.as_deref()) {
            Ok(machine) => machine.policy().cloned(),
            Err(why) => {
                warn!("{}: {why}; this node serves no hardened table until it has a valid policy", path.display());
                None
            }
        };
        let stores = Arc::new(Stores::new(setup, inboxes.slices, policy.as_ref()));
        for index in usize::from(schema.is_none())..DIRS.len() {
            let advice = "if it is damaged, move it away and start the node, which refills it from the other replicas";
            let failed = |why| Error::Failed(format!("{}: {why}; {advice}", stores.dir(index).display()));
            stores.open_existing(index).map_err(failed)?;
        }
        // Only an open store shows that it is an old copy.
        let is_incomplete = [0, 1].map(|index| stores.is_incomplete(index));
        let signed = policy.as_ref().map(|policy| &**policy.signed());
        let machine = new_machine(&stores.setup, &cluster.topology, is_incomplete, signed)?;
        let machines = machine.split(inboxes.slices, Some(Arc::new(SharedRoots::default())));
        let may_have_batches = stores.get(0).is_some();
        let row_pool = RowPool::of_node(stores.setup.config.planned_memory());
        let shared =
            Shared { stores, inboxes, links: links.clone(), schema, statement_clock: Arc::default(), row_pool };
        let mut others = Vec::new();
        for (machine, mailbox) in machines.into_iter().zip(mailboxes) {
            others.push(QuorumWorker { shared: shared.clone(), slice: others.len(), machine, mailbox });
        }
        let service = others.remove(0).run(Some(fatal));
        service.adopt(cluster);
        if may_have_batches {
            service.push(Input::ReplayBatchLog);
        }
        Ok((service, others))
    }
}

impl QuorumWorker {
    /// Starts the actor on this thread.
    pub(crate) fn start(self) -> Rc<QuorumService> {
        self.run(None)
    }

    /// Only the first worker has `fatal`.
    fn run(self, fatal: Option<Fatal>) -> Rc<QuorumService> {
        let Shared { stores, inboxes, links, schema, statement_clock, row_pool } = self.shared;
        let conditions =
            Conditions::new(stores.setup.id, micros(stores.setup.config.quorum.timeout)).within(Arc::clone(&row_pool));
        let service = Rc::new(QuorumService {
            identities: Arc::clone(&stores.setup.identities),
            row_limit: Arc::clone(&stores.setup.row_limit),
            id: stores.setup.id,
            clock: stores.setup.clock,
            data_dir: stores.setup.data_dir.clone(),
            stores: Arc::downgrade(&stores),
            links,
            slice: self.slice,
            inboxes,
            unhandled: Cell::new(0),
            oversized: Cell::new(0),
            waiting: RefCell::default(),
            last_number: Cell::new(0),
            statement_clock,
            row_pool,
            computing: Default::default(),
            worker: OnceCell::new(),
            conditions: RefCell::new(ConditionHost::new(conditions)),
            hardened: Arc::clone(&stores.setup.hardened),
            on_new_policy: OnceCell::new(),
            status: RefCell::default(),
            policy_members: RefCell::default(),
            file_state: RefCell::default(),
            streamed: Cell::default(),
            version: Cell::new(None),
            refill_wait: RefCell::default(),
            move_wait: RefCell::default(),
            evidence: RefCell::default(),
        });
        let first =
            fatal.map(|fatal| FirstWorker::new(Rc::clone(&service), Arc::clone(&stores), schema.clone(), fatal));
        let actor = QuorumActor::new(Rc::clone(&service), stores, self.machine, schema, first);
        Context::with_receiver(self.mailbox).run(actor);
        service
    }
}
