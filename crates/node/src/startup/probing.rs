//! The task that feeds the failure detector, sends its probes, and passes its verdicts to the actors.

use super::services::NodeServices;
use crate::workers::{ToWorker, Workers};
use cluster::detector::{Local, Operations, TICK};
use journal::{Stopwatch, Timings};
use protocol::{Micros, NodeSet, Suspicions};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::debug;

/// The other workers are pinged at every so many ticks. The first shows its lag by a late tick.
const TICKS_PER_PING: usize = 4;

/// Runs until the task is cancelled.
pub(super) async fn run(services: Rc<NodeServices>) {
    let NodeServices { view, worker, quorum, .. } = &*services;
    let pings = Vec::from_iter(worker.workers.handles.iter().skip(1).map(|_| Arc::new(Stopwatch::default())));
    let mut suspicions = Arc::new(Suspicions::default());
    for phase in (0..TICKS_PER_PING).cycle() {
        tick(&services, pings.iter().fold(Timings::default(), |sum, ping| sum + ping.timings()));
        let latest = view.detection.detector().suspicions().clone();
        if latest != *suspicions {
            debug!(suspicions = ?latest, "the suspicions have changed");
            suspicions = Arc::new(latest);
            worker.switch.borrow_mut().suspect(&suspicions);
            quorum.suspect(suspicions.slow_readers.clone());
        }
        if phase == 0 {
            ping(&worker.workers, &pings);
            try_disk(&services);
        }
        sleep(Duration::from_micros(TICK.0)).await;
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
    let version = *view.cluster_version.borrow();
    let probes = view.detection.detector().tick(services.view.time.now().mono, version, &members, &connected, local);
    for (peer, probe) in probes {
        // A queue that refuses new work still takes it. The next probe makes up for a lost one.
        view.links.with(peer, |link| link.send(&probe.encode()).is_ok());
    }
    if let Some(peers) = view.detection.publish(&members, &connected) {
        services.quorum.cut_off(&peers);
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

/// Pings each worker after the first, unless it has yet to answer.
fn ping(workers: &Workers, pings: &[Arc<Stopwatch>]) {
    for (worker, ping) in workers.handles[1..].iter().zip(pings) {
        if ping.timings().oldest.is_none() {
            ping.start();
            let ping = Arc::clone(ping);
            worker.send(ToWorker::Run(Box::new(move |_| ping.stop(1))));
        }
    }
}

fn operations(Timings { count, total, oldest }: Timings) -> Operations {
    Operations { count, total: crate::clock::micros(total), oldest: oldest.map_or(Micros(0), crate::clock::micros) }
}
