//! The tasks that feed the failure detector, send its probes, and pass its verdicts to the actors.

use super::services::NodeServices;
use crate::links::Links;
use crate::links::forwarding::Forwarding;
use crate::peers::detection::Detection;
use crate::peers::{ClusterView, PEER_WAIT, Verdicts};
use crate::quorum_service::QuorumService;
use crate::workers::{Clients, Services as _, ToWorker};
use cluster::detector::{Local, Operations, Probe, TICK};
use journal::{Stopwatch, Timings};
use protocol::{Micros, NodeId, NodeSet, Suspicions};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tracing::debug;

/// The other workers are pinged at every so many ticks. The first shows its lag by a late tick.
const TICKS_PER_PING: usize = 4;

/// Runs until the task is cancelled.
pub(super) async fn run(services: Rc<NodeServices>) {
    let NodeServices { view, worker, quorum, .. } = &*services;
    let others = &worker.workers.handles[1..];
    let pings = Pings::new(others.len());
    let mut suspicions = Arc::new(Suspicions::default());
    let mut reported = None;
    let mut epoch = None;
    for phase in (0..TICKS_PER_PING).cycle() {
        let topology = Arc::clone(&view.cluster.load().topology);
        if epoch.replace(topology.epoch()) != epoch {
            view.detection.detector().set_non_neighbours(cluster::non_neighbours(&topology, view.node));
        }
        tick(&services, pings.timings());
        let latest = view.detection.detector().suspicions().clone();
        let has_changed = latest != *suspicions;
        if has_changed {
            debug!(suspicions = ?latest, "the suspicions have changed");
            suspicions = Arc::new(latest);
            worker.switch.borrow_mut().suspect(&suspicions);
            view.suspicions.store(Arc::clone(&suspicions));
            quorum.suspect(suspicions.slow_readers.clone());
            quorum.set_distances(suspicions.distances.clone());
        }
        if has_changed || phase == 0 {
            route_by_distance(view, &suspicions);
        }
        if phase == 0 {
            let complete = view.detection.detector().complete_distances().cloned();
            if let Some(distances) = complete.filter(|distances| reported.as_ref() != Some(distances)) {
                reported = Some(distances.clone());
                services.tell_agent(cluster::Input::Distances(distances));
            }
            pings.start(|nth, ping| {
                others[nth].send(ToWorker::Run(Box::new(move |_| ping.stop(1))));
            });
            try_disk(&services);
        }
        sleep(Duration::from_micros(TICK.0)).await;
    }
}

/// The same on a node that serves only hardened tables. `others` are the workers after the first.
pub(super) async fn run_hardened_only(
    service: Rc<QuorumService>,
    detection: Rc<Detection>,
    links: Links,
    others: Vec<Handle>,
) {
    let pings = Pings::new(others.len());
    // Nodes that run Accord exchange no probes with this one.
    let sends_probes = |link: &transport::Link| link.reaches_quorum_tables() && link.connected_to().is_none();
    let mut suspicions = Suspicions::default();
    for phase in (0..TICKS_PER_PING).cycle() {
        let peers: NodeSet = links.all().iter().filter(|(_, link)| sends_probes(link)).map(|(node, _)| *node).collect();
        let (syncs, reads) = service.disk_timings();
        let local = Local { syncs: operations(syncs), reads: operations(reads), workers: operations(pings.timings()) };
        let probes = detection.detector().tick(service.clock.now().mono, &peers, &peers, local);
        send(&links, probes);
        detection.publish_hang();
        let latest = detection.detector().suspicions().clone();
        if latest != suspicions {
            suspicions = latest;
            service.suspect(suspicions.slow_readers.clone());
            service.set_distances(suspicions.distances.clone());
        }
        if phase == 0 {
            pings.start(|nth, ping| drop(others[nth].spawn(async move { ping.stop(1) })));
            if detection.detector().wants_trial_reads() {
                service.start_trial_reads(crate::entropy::number().unwrap_or(0));
            }
        }
        sleep(Duration::from_micros(TICK.0)).await;
    }
}

/// Tells the links which peers are distant. The members and their links may have changed too.
fn route_by_distance(view: &ClusterView, suspicions: &Suspicions) {
    for (peer, link) in view.links.all().iter() {
        link.set_distant(suspicions.distances.to(*peer) > Micros(0));
    }
    view.links.set_forwarding(Forwarding::new(&view.endpoint, &view.cluster.load().metadata, suspicions));
}

fn send(links: &Links, probes: Vec<(NodeId, Probe)>) {
    for (peer, probe) in probes {
        // A queue that refuses new work still takes it. The next probe makes up for a lost one.
        links.with(peer, |link| link.send(&probe.encode()).is_ok());
    }
}

fn tick(services: &NodeServices, pings: Timings) {
    let NodeServices { view, admission, .. } = services;
    let cluster = view.cluster.load();
    let members = cluster.metadata.nodes().map(|(node, _)| node);
    let members: NodeSet = members.filter(|node| !admission.is_hardened_only(*node)).collect();
    let connected: NodeSet = members.iter().filter(|node| view.links.is_connected(*node)).collect();
    let (syncs, reads) = services.observer.sources.disk_timings();
    let local = Local { syncs: operations(syncs), reads: operations(reads), workers: operations(pings) };
    let probes = view.detection.detector().tick(services.view.time.now().mono, &members, &connected, local);
    send(&view.links, probes);
    publish(services, &connected);
}

fn publish(services: &NodeServices, connected: &NodeSet) {
    let NodeServices { view, admission, worker, .. } = services;
    view.detection.publish_hang();
    // The two directions of a link open one after the other, so a peer of a starting node may not have sent anything.
    let has_waited = view.began.elapsed() >= PEER_WAIT;
    let unresponsive = connected.iter().filter(|node| has_waited && !admission.is_responsive(*node)).collect();
    let hung = view.detection.detector().hung();
    let verdicts = Verdicts { silent: view.detection.silent(connected), hung, unresponsive };
    let Some(before) = view.presence.publish(&verdicts) else { return };
    services.quorum.cut_off(&verdicts.silent.union(&verdicts.hung));
    for peer in before.silent.union(&before.unresponsive).iter().filter(|peer| !view.presence.is_down(*peer)) {
        Clients(Rc::clone(&worker.to_ports)).peer_changed(peer);
    }
}

fn try_disk(services: &NodeServices) {
    if !services.view.detection.detector().wants_trial_reads() {
        return;
    }
    let random = crate::entropy::number().unwrap_or(0);
    services.observer.sources.rows.start_trial_read(random);
    services.quorum.start_trial_reads(random);
}

/// Measures how long a task waits for each worker after the first.
struct Pings(Vec<Arc<Stopwatch>>);

impl Pings {
    fn new(count: usize) -> Self {
        Self((0..count).map(|_| Arc::default()).collect())
    }

    fn timings(&self) -> Timings {
        self.0.iter().fold(Timings::default(), |sum, ping| sum + ping.timings())
    }

    /// Pings the workers that have answered. `stop_on` has the n-th of them stop its watch.
    fn start(&self, stop_on: impl Fn(usize, Arc<Stopwatch>)) {
        for (nth, ping) in self.0.iter().enumerate() {
            if ping.timings().oldest.is_none() {
                ping.start();
                stop_on(nth, Arc::clone(ping));
            }
        }
    }
}

fn operations(Timings { count, total, oldest }: Timings) -> Operations {
    Operations { count, total: crate::clock::micros(total), oldest: oldest.map_or(Micros(0), crate::clock::micros) }
}
