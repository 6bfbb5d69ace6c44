//! The figures that tell a sick node from its peers: the times of syncs, reads and votes, CPU, memory and free disk space.

use super::exposition::{Kind, List};
use super::observer::Snapshot;
use super::sources::Sources;
use crate::clock::micros;
use coordinator::CoordinatorSnapshot;
use journal::{Disk, RealDisk};
use nix::time::{ClockId, clock_gettime};
use protocol::{Micros, NodeId};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The means cover this many samples, which are a second apart.
const SAMPLES_MAX: usize = 10;

/// A number of operations, and the sum of their durations.
type Sum = (u64, Micros);

/// The counters at one moment.
#[derive(Clone, Debug, Default)]
struct Sample {
    at: Micros,
    cpu: Micros,
    syncs: Sum,
    reads: Sum,
    /// The age of the oldest sync in flight.
    running_sync: Option<u64>,
    votes: BTreeMap<NodeId, Sum>,
}

impl Sample {
    fn of(sources: &Sources, coordinator: &CoordinatorSnapshot) -> Self {
        let (syncs, reads) = sources.disk_timings();
        let cluster = sources.view.cluster.load();
        let votes_of = |node| coordinator.votes.get(&node).copied().unwrap_or_default();
        Self {
            at: sources.time.now().mono,
            cpu: cpu_time().unwrap_or_default(),
            syncs: (syncs.count, micros(syncs.total)),
            reads: (reads.count, micros(reads.total)),
            running_sync: syncs.oldest.map(|age| micros(age).0),
            votes: cluster.metadata.nodes().map(|(node, _)| (node, votes_of(node))).collect(),
        }
    }
}

/// The last samples, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Sample>);

impl Samples {
    fn push(&mut self, sample: Sample) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    fn means(&self, now: &Sample) -> Vitals {
        let then = self.0.front().unwrap_or(now);
        let mean = |now: Sum, then: Sum| (now.1 - then.1).0.checked_div(now.0.saturating_sub(then.0));
        let vote = |(node, sum): (&NodeId, &Sum)| Some((node.0, mean(*sum, *then.votes.get(node)?)?));
        Vitals {
            sync_us: mean(now.syncs, then.syncs).max(now.running_sync),
            read_us: mean(now.reads, then.reads),
            vote_us: now.votes.iter().filter_map(vote).collect(),
            cpu_us_per_second: (now.cpu - then.cpu).0.saturating_mul(1_000_000).checked_div((now.at - then.at).0),
            ..Vitals::default()
        }
    }
}

/// The recent figures of a node. A time is absent if there was no such operation. `types.d.ts` declares the same fields.
#[derive(Debug, Default, Serialize)]
pub(super) struct Vitals {
    sync_us: Option<u64>,
    read_us: Option<u64>,
    vote_us: BTreeMap<u32, u64>,
    cpu_us_per_second: Option<u64>,
    memory_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
}

impl Vitals {
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        Self {
            memory_bytes: crate::memory::host::resident(),
            disk_free_bytes: RealDisk.free(&snapshot.sources.quorum.data_dir).ok(),
            ..snapshot.sources.samples.borrow().means(&Sample::of(&snapshot.sources, &snapshot.coordinator))
        }
    }
}

/// Takes the samples, until the task is cancelled.
pub(crate) async fn keep_samples(sources: Rc<Sources>) {
    while let Some(coordinator) = sources.worker.workers.coordinators(0).await {
        sources.samples.borrow_mut().push(Sample::of(&sources, &coordinator));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The CPU time of all threads, if the operating system reports it.
pub(super) fn cpu_time() -> Option<Micros> {
    clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).ok().map(|time| micros(time.into()))
}

/// Adds the space of the file system that holds `data_dir`.
pub(super) fn add_disk_space(list: &mut List, data_dir: &Path) {
    if let Ok(found) = nix::sys::statvfs::statvfs(data_dir) {
        let bytes = |blocks| u128::from(blocks) * u128::from(found.fragment_size());
        let help = "free space of the data directory's file system";
        list.add(Kind::Gauge, "accordd_disk_free_bytes", &[], bytes(found.blocks_available()), help);
        let help = "size of the data directory's file system";
        list.add(Kind::Gauge, "accordd_disk_size_bytes", &[], bytes(found.blocks()), help);
    }
}

pub(super) fn add_samples(list: &mut List, snapshot: &Snapshot) {
    let now = Sample::of(&snapshot.sources, &snapshot.coordinator);
    list.counter("accordd_disk_syncs_total", now.syncs.0, "syncs of the journals of all kinds of table");
    list.counter("accordd_disk_sync_microseconds_total", now.syncs.1.0, "time of those syncs");
    list.counter(
        "accordd_disk_reads_total",
        now.reads.0,
        "partition reads from row files; a large one counts as several",
    );
    list.counter("accordd_disk_read_microseconds_total", now.reads.1.0, "time of those reads");
    for (node, (count, total)) in &now.votes {
        let help = "votes of each replica that this node has received as a coordinator";
        list.add(Kind::Counter, "accordd_votes_total", &[("peer", &node.0)], *count, help);
        let help = "time from the start of a transaction to each of those votes";
        list.add(Kind::Counter, "accordd_vote_microseconds_total", &[("peer", &node.0)], total.0, help);
    }
    let recent = snapshot.sources.samples.borrow().means(&now);
    let gauges = [
        ("sync", recent.sync_us, "mean time of a sync in the last 10 s, or the age of a longer one in flight"),
        ("read", recent.read_us, "mean time of a read from row files in the last 10 s"),
        ("cpu", recent.cpu_us_per_second, "CPU time per second in the last 10 s"),
    ];
    for (name, value, help) in gauges {
        list.gauge(&format!("accordd_recent_{name}_microseconds"), value.unwrap_or(0), help);
    }
    for node in now.votes.keys() {
        let mean = recent.vote_us.get(&node.0).copied().unwrap_or(0);
        let help = "mean time of the replica's votes in the last 10 s, or 0 without any";
        list.add(Kind::Gauge, "accordd_recent_vote_microseconds", &[("peer", &node.0)], mean, help);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_means_cover_only_the_last_samples_and_a_sync_that_hangs() {
        let at = |second: u64| Sample {
            at: Micros::from_secs(second),
            cpu: Micros::from_millis(250 * second),
            syncs: (second, Micros(second * second)),
            votes: BTreeMap::from([(NodeId(1), (2 * second, Micros(14 * second))), (NodeId(2), (5, Micros(5)))]),
            ..Sample::default()
        };
        let mut samples = Samples::default();
        for second in 0..30 {
            samples.push(at(second));
        }
        let means = samples.means(&at(30));
        assert_eq!((means.sync_us, means.read_us, means.cpu_us_per_second), (Some(50), None, Some(250_000)));
        assert_eq!(means.vote_us, BTreeMap::from([(1, 7)]));
        assert_eq!(samples.means(&Sample { running_sync: Some(900), ..at(30) }).sync_us, Some(900));
    }
}
