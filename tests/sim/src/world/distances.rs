//! The distances that the nodes believe in. They are advice, so the links need not match them.

use super::stream;
use crate::checker::Rng;
use crate::options::{Detection, Options};
use crate::regions::REGIONS;
use protocol::{Distances, Micros, NodeId};
use std::collections::BTreeMap;

/// The percentage of the runs with failure detectors that have distances.
const PERCENT: u32 = 50;

/// In milliseconds. The timers of a run are about ten times shorter than those of a real node.
const ROUND_TRIPS: [u64; 4] = [6, 6, 12, 24];

pub(super) fn of_run(seed: u64, options: &Options) -> BTreeMap<NodeId, Distances> {
    let mut rng = stream(seed, 971);
    let has_detectors = options.extremes.sizes != 0 && options.extremes.detection != Detection::Off;
    if has_detectors && rng.percent(PERCENT) { draw(&mut rng, &options.node_ids()) } else { BTreeMap::new() }
}

/// The nodes take the regions in turns.
pub(super) fn draw(rng: &mut Rng, nodes: &[NodeId]) -> BTreeMap<NodeId, Distances> {
    // The sum of two different regions' indexes names their link.
    let links = [0; 4].map(|_| Micros::from_millis(ROUND_TRIPS[rng.index(ROUND_TRIPS.len())]));
    let region = |node: &NodeId| (node.0 as usize - 1) % REGIONS.len();
    let of = |own: &NodeId| {
        let distant = nodes.iter().filter(|peer| region(peer) != region(own));
        (*own, Distances::new(distant.map(|peer| (*peer, links[region(own) + region(peer)]))))
    };
    nodes.iter().map(of).collect()
}
