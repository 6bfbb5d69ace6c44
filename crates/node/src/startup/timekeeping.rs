//! The task that keeps the cluster time.

use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use protocol::NodeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

/// The interval between ticks, and the shorter one while clients wait for the time.
const TICK: Duration = Duration::from_millis(50);
const STARTING_TICK: Duration = Duration::from_millis(5);

/// Ticks the node's timekeeper, sends its probes, and logs its problems.
pub(crate) async fn keep_time(view: Arc<ClusterView>, admission: Arc<Admission>) {
    let time = view.time;
    let mut had_problem = false;
    loop {
        if admission.is_admitted() {
            let topology = Arc::clone(&view.cluster.load().topology);
            let voters = topology.nodes().iter().map(|(node, _)| *node).collect();
            let mut left_out = NodeSet::new();
            let probe = time.step(|keeper, system, clock| {
                let probe = keeper.tick(system, clock, &voters)?;
                if keeper.probes_only_neighbours() {
                    left_out = cluster::non_neighbours(&topology, view.node);
                }
                Some(probe)
            });
            if let Some(probe) = probe {
                for (peer, link) in view.links.all().iter() {
                    if link.connected_to().is_some() && !left_out.contains(*peer) {
                        // A lost probe is repeated.
                        let _ = link.try_send(&probe);
                    }
                }
            }
        }
        if time.status().is_waiting {
            sleep(STARTING_TICK).await;
            continue;
        }
        let problem = time.objection().or_else(|| time.warning());
        match &problem {
            Some(problem) if !had_problem => warn!("{problem}"),
            None if had_problem => info!("the clocks agree again"),
            _ => {}
        }
        had_problem = problem.is_some();
        sleep(TICK).await;
    }
}
