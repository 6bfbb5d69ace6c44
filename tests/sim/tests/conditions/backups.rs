//! Schedules of logged batches beside a backup.

use super::{A, assert_only_the_mutant_fails, is_message, nodes};
use protocol::{Micros, NodeId, NodeSet};
use quorum::hardened::Mutant;
use quorum::{Consistency, Counts, Outcome};
use sim::conditions::BackupStep::{Pin, Record, Seal, Stop};
use sim::conditions::{BackupStep, Cluster, Event, Layout, Reply, Restored};
use std::collections::BTreeSet;

const WHOLE: [usize; 4] = [1; 4];
const ABSENT: [usize; 4] = [0; 4];

fn cluster(is_continuous: bool, mutant: Option<Mutant>) -> Cluster {
    let layout = Layout { data_centres: vec![6], replicas: [nodes(&[0, 1, 2]), nodes(&[3, 4, 5])] };
    let mut cluster = Cluster::new(&layout, mutant);
    cluster.prepare_backup(is_continuous);
    cluster
}

/// Starts the batch with this `number`. It writes two partitions of each kind of table, which share no replica.
fn begin(cluster: &mut Cluster, node: NodeId, number: i32) {
    let writes = |p| {
        format!("INSERT INTO b (p, c) VALUES ({p}, {number}); UPDATE lists SET log = log + [{number}] WHERE p = {p};")
    };
    cluster.write(node, &format!("BEGIN BATCH {} {} APPLY BATCH", writes(1), writes(3)), Consistency::QUORUM);
}

/// How often each write of a batch has taken effect.
fn effects(cluster: &Cluster, restored: &mut Restored, number: i32) -> [usize; 4] {
    let rows = [1, 3].map(|p| usize::from(restored.has_row(cluster, p, number)));
    let lists = [1, 3].map(|p| restored.list(cluster, p).iter().filter(|element| **element == number).count());
    [rows[0], rows[1], lists[0], lists[1]]
}

fn take(cluster: &mut Cluster, steps: &[BackupStep]) {
    for step in steps {
        for node in cluster.nodes().iter() {
            cluster.step_backup(node, *step);
        }
    }
}

/// Starts a batch, and runs it but for its last transaction.
fn run_in_part(cluster: &mut Cluster) {
    begin(cluster, A, 7);
    let last = cluster.key("lists", 3);
    cluster.deliver(|event| !matches!(event, Event::BatchTransaction { keys, .. } if keys.contains(&last)));
}

fn restored_at(cluster: &Cluster, point: usize, moment: usize) -> [usize; 4] {
    effects(cluster, &mut cluster.restore(point, moment), 7)
}

#[test]
fn a_batch_in_the_logs_is_completed_once_without_its_coordinator() {
    assert_only_the_mutant_fails(Mutant::RestoreIgnoresReceipts, |mutant| {
        let cluster = &mut cluster(false, mutant);
        run_in_part(cluster);
        cluster.lose(A);
        take(cluster, &[Record, Pin, Seal, Stop]);
        restored_at(cluster, cluster.point(), cluster.point()) != WHOLE
    });
}

/// Runs a batch to its end while node 3 is the only replica of one partition that is up.
fn write_beside_sole_replica(cluster: &mut Cluster) {
    cluster.connect(&nodes(&[4, 5]));
    let batch = "BEGIN BATCH INSERT INTO b (p, c) VALUES (1, 7); INSERT INTO b (p, c) VALUES (3, 7); APPLY BATCH";
    let number = cluster.write(A, batch, Consistency::ONE);
    cluster.settle(10);
    assert_eq!(cluster.replies[&number], Reply::Plain(Outcome::Written));
}

#[test]
fn a_batch_is_whole_without_the_only_replica_that_has_one_of_its_partitions() {
    assert_only_the_mutant_fails(Mutant::BatchLeftOnOneReplica, |mutant| {
        let cluster = &mut cluster(false, mutant);
        write_beside_sole_replica(cluster);
        cluster.stop(NodeId(3));
        cluster.connect(&NodeSet::new());
        take(cluster, &[Record, Pin, Seal, Stop]);
        let [first, second, ..] = restored_at(cluster, 0, 0);
        assert_eq!(first, 1);
        second == 0
    });
}

#[test]
fn a_batch_waits_for_a_second_replica_without_replays_and_then_leaves_the_logs() {
    let total = |cluster: &Cluster, count: fn(Counts) -> u64| -> u64 {
        cluster.nodes().iter().filter_map(|node| cluster.node(node)).map(|node| count(node.counts())).sum()
    };
    let cluster = &mut cluster(false, None);
    write_beside_sole_replica(cluster);
    let writes = total(cluster, |counts| counts.writes);
    cluster.settle(70);
    assert_eq!(total(cluster, |counts| counts.writes), writes);
    assert!(total(cluster, |counts| counts.batches_held) >= 2);
    cluster.connect(&nodes(&[5]));
    cluster.settle(10);
    assert_eq!(total(cluster, |counts| counts.batches_held), 0);
    assert_eq!(cluster.holders(&cluster.key("b", 3), 7), nodes(&[3, 4]));
}

#[test]
fn a_batch_between_the_snapshots_and_the_point_is_completed() {
    assert_only_the_mutant_fails(Mutant::RestoreSkipsLateBatch, |mutant| {
        let cluster = &mut cluster(false, mutant);
        take(cluster, &[Record, Pin, Seal]);
        run_in_part(cluster);
        let point = cluster.point();
        cluster.deliver(|_| true);
        take(cluster, &[Stop]);
        restored_at(cluster, point, point) != WHOLE
    });
}

#[test]
fn a_batch_that_begins_after_the_point_is_absent() {
    assert_only_the_mutant_fails(Mutant::RestoreAddsLaterBatch, |mutant| {
        let cluster = &mut cluster(false, mutant);
        take(cluster, &[Record, Pin, Seal]);
        run_in_part(cluster);
        take(cluster, &[Stop]);
        restored_at(cluster, 0, 0) != ABSENT
    });
}

#[test]
fn a_later_batch_is_completed_from_the_changes_and_reported_if_they_lack_it() {
    assert_only_the_mutant_fails(Mutant::BatchNotCaptured, |mutant| {
        let cluster = &mut cluster(true, mutant);
        take(cluster, &[Record, Pin, Seal, Stop]);
        run_in_part(cluster);
        let is_cut = restored_at(cluster, 0, cluster.point()) != WHOLE;
        assert_eq!(cluster.restore(0, cluster.point()).cut_batches, usize::from(is_cut));
        is_cut
    });
}

#[test]
fn a_batch_whose_capture_fails_writes_no_transactional_partition_before_its_replay() {
    let cluster = &mut cluster(true, None);
    take(cluster, &[Record, Pin, Seal, Stop]);
    begin(cluster, A, 7);
    cluster.deliver(is_message);
    let Some(Event::BatchTransaction { node, run, ticket, .. }) = cluster.events.pop() else { panic!("no capture") };
    let verdict = quorum::conditions::Verdict::Unknown;
    cluster.events.push(Event::Verdict { node, run, ticket, is_of_log: true, verdict });
    cluster.deliver(|_| true);
    assert_eq!(cluster.point(), 0);
    cluster.settle(3);
    assert_eq!(restored_at(cluster, 0, cluster.point()), WHOLE);
}

/// Starts batches, reorders and loses messages, and lets the time of a replay pass.
struct Disorder {
    seed: u64,
    draws: u64,
    batches: i32,
}

impl Disorder {
    fn below(&mut self, bound: usize) -> usize {
        self.draws += 1;
        protocol::murmur3(&(self.seed << 32 | self.draws).to_be_bytes()).cast_unsigned() as usize % bound
    }

    fn run(&mut self, cluster: &mut Cluster, steps_max: usize) {
        for _ in 0..self.below(steps_max) {
            match self.below(200) {
                0..8 => {
                    begin(cluster, NodeId(self.below(6) as u32), self.batches);
                    self.batches += 1;
                }
                8 => cluster.pass(Micros::from_secs(1)),
                _ if cluster.events.is_empty() => {}
                draw => {
                    let event = cluster.events.remove(self.below(cluster.events.len()));
                    if draw > 15 || !is_message(&event) {
                        cluster.perform(event);
                    }
                }
            }
        }
    }

    fn take(&mut self, cluster: &mut Cluster, step: BackupStep) {
        for node in cluster.nodes().iter() {
            self.run(cluster, 16);
            cluster.step_backup(node, step);
        }
    }
}

fn assert_whole_or_absent(seeds: std::ops::Range<u64>) {
    let mut seen = BTreeSet::new();
    for seed in seeds {
        let cluster = &mut cluster(true, None);
        let mut disorder = Disorder { seed, draws: 0, batches: 0 };
        disorder.run(cluster, 150);
        for step in [Record, Pin, Seal] {
            disorder.take(cluster, step);
        }
        disorder.run(cluster, 100);
        let point = cluster.point();
        let begun_before = disorder.batches;
        disorder.take(cluster, Stop);
        disorder.run(cluster, 100);
        cluster.lose(NodeId(disorder.below(6) as u32));
        cluster.connect(&NodeSet::new());
        cluster.settle(2);
        for moment in point..=cluster.point() {
            let restored = &mut cluster.restore(point, moment);
            assert_eq!(restored.cut_batches, 0, "seed {seed} at {moment}");
            for number in 0..disorder.batches {
                let found = effects(cluster, restored, number);
                let may_be_whole = number < begun_before || moment > point;
                assert!(
                    found == ABSENT || found == WHOLE && may_be_whole,
                    "seed {seed} at {moment}: {number} {found:?}"
                );
                seen.insert(found);
            }
        }
    }
    assert_eq!(seen.len(), 2);
}

#[test]
fn every_batch_is_whole_or_absent_at_every_moment_of_random_schedules() {
    assert_whole_or_absent(0..3);
}

mod exhaustive {
    #[test]
    #[ignore = "needs an optimised build"]
    fn every_batch_is_whole_or_absent_in_further_schedules() {
        super::assert_whole_or_absent(3..30);
    }
}
