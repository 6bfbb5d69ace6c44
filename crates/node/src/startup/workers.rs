//! Gives the recovered stores and the client port to the node's workers.

use super::base::NodeBase;
use super::ports::Port;
use super::security;
use crate::Error;
use crate::Fatal;
use crate::clients;
use crate::links::Dialler;
use crate::peers::detection::Detection;
use crate::peers::{ClusterView, Names, Presence};
use crate::quorum_service::{QuorumService, QuorumWorker};
use crate::storage::durability::Durability;
use crate::workers::{ClaimService, Mailboxes, Parts, Services, Threads, ToWorker, Worker, Workers};
use cluster::{Input, Register};
use command_store::CommandStore;
use command_store::actor::Watcher;
use cql_server::PortGroup;
use cql_txn::roles::roles_key;
use protocol::{Key, NoHooks, StoreId};
use row_store::Rows;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;

type Stores = Vec<(CommandStore<NoHooks>, Rows)>;

impl NodeBase {
    pub(super) fn parts(
        &self,
        Dialler { links, endpoint, .. }: &Dialler,
        quorum: &QuorumService,
        durability: watch::Receiver<Durability>,
    ) -> (Parts, Vec<Mailboxes>) {
        let view = ClusterView {
            node: self.id,
            config: Arc::clone(&self.config),
            reloaded: Arc::clone(&self.config).into(),
            cluster: Arc::clone(&self.topology.current),
            links: links.clone(),
            endpoint: Arc::clone(endpoint),
            suspicions: Default::default(),
            moments: snapshot::Moments::new(protocol::message::PERIOD).into(),
            presence: Presence::new(self.id, links.clone()),
            detection: Detection::new(self.id),
            time: self.time,
            schema: self.schema.shared(),
            hardened: quorum.hardened_schema(),
            staleness: self.schema.staleness(),
            security: self.security.clone(),
            client_address: OnceLock::new(),
            names: Names::default(),
            tls: self.tls.clone(),
            cluster_version: self.admission.cluster_version(),
            began: std::time::Instant::now(),
            is_unadmitted: AtomicBool::new(false),
        };
        let (workers, mailboxes) =
            Workers::new(self.clocks.len(), self.layout.slices(), Arc::clone(&self.cluster.topology));
        let view = Arc::new(view);
        let parts = Parts {
            claims: ClaimService::new(Arc::clone(&view), Arc::clone(&workers), Arc::clone(&self.admission)),
            workers,
            view,
            clocks: self.clocks.clone(),
            time: self.time,
            layout: self.layout.clone(),
            log: Arc::clone(&self.log),
            durability,
            rows: Arc::clone(&self.rows),
            buffers: Arc::clone(&self.buffers),
            admission: Arc::clone(&self.admission),
            port: PortGroup::new(self.config.port_config(), self.clocks.len()),
        };
        (parts, mailboxes)
    }

    /// Binds the client port.
    pub(super) async fn client_port(&self, view: &ClusterView) -> Result<TcpListener, Error> {
        let listen = Port::Client.resolve(&self.config, self.id).await?;
        let bound = TcpListener::bind(listen).await.and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) =
            bound.map_err(|error| Port::Client.bind_error(&format!("cannot listen on {listen}: {error}")))?;
        view.client_address.get_or_init(|| address);
        Ok(listener)
    }

    /// Starts the worker of this thread. Returns it with a function that starts the others, and has all serve requests.
    pub(super) fn start_first_worker(
        &self,
        parts: Parts,
        mut mailboxes: Vec<Mailboxes>,
        stores: Stores,
        (quorum, quorum_workers): (Rc<QuorumService>, Vec<QuorumWorker>),
        listener: TcpListener,
        served: mpsc::Sender<()>,
    ) -> (Rc<Worker>, impl FnOnce(&Threads, Rc<dyn Services>) + use<>) {
        let mut shares = Vec::from_iter(mailboxes.iter().map(|_| Stores::new()));
        for (store, id) in stores.into_iter().zip(0..) {
            shares[parts.workers.worker_of(StoreId(id))].push(store);
        }
        let (worker, inbox, told) =
            parts.start(mailboxes.remove(0), shares.remove(0), quorum, || self.watched(), &self.fatal);
        let first = Rc::clone(&worker);
        let parts = Arc::new(parts);
        let serve = move |threads: &Threads, services: Rc<dyn Services>| {
            spawn_local(first.serve(inbox, Some(services)));
            clients::serve(&parts, 0, told, Some(listener), served.clone());
            for ((mailboxes, stores), quorum) in mailboxes.into_iter().zip(shares).zip(quorum_workers) {
                let parts = Arc::clone(&parts);
                let served = served.clone();
                threads.run(mailboxes.index, move || start_worker(&parts, mailboxes, stores, quorum, served));
            }
        };
        (worker, serve)
    }

    fn watched(&self) -> Vec<(Key, Watcher)> {
        let group = self.cluster.metadata.group;
        let security = self.security.clone();
        let register = |register: Register| -> (_, Watcher) {
            let topology = Rc::clone(&self.topology);
            (register.key(group), Box::new(move |value| topology.give(Input::Written(register, value.clone()))))
        };
        vec![
            // The roles come first, so that no client sees a new table with the grants of a dropped one.
            (roles_key(group), Box::new(move |rows| security::roles_written(&security, rows))),
            register(Register::Schema),
            register(Register::Metadata),
        ]
    }
}

fn start_worker(parts: &Parts, mailboxes: Mailboxes, stores: Stores, quorum: QuorumWorker, served: mpsc::Sender<()>) {
    let index = mailboxes.index;
    let workers = Arc::clone(&parts.workers);
    let fatal: Fatal = Rc::new(move |why| workers.handles[0].send(ToWorker::Node(Box::new(|node| node.fail(why)))));
    let (worker, inbox, told) = parts.start(mailboxes, stores, quorum.start(), Vec::new, &fatal);
    spawn_local(worker.serve(inbox, None));
    clients::serve(parts, index, told, None, served);
}
