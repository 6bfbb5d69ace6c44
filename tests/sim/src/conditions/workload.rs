//! The clients of a random run, and the checks of their replies.

use super::cluster::{Cluster, Reply};
use super::history::{self, Operation, Seen};
use crate::checker::Rng;
use protocol::{Key, NodeId, NodeSet};
use quorum::conditions::Error;
use quorum::{Consistency, Outcome, Submission};
use std::collections::BTreeMap;

/// The partitions of table `t`, which has the conditions, and of `b`, which has the batches.
const CONDITION_PARTITIONS: i32 = 3;
const BATCH_PARTITIONS: u64 = 8;

const LEVELS: [Consistency; 6] = [
    Consistency::ONE,
    Consistency::LOCAL_ONE,
    Consistency::LOCAL_QUORUM,
    Consistency::EACH_QUORUM,
    Consistency::QUORUM,
    Consistency::ALL,
];

#[derive(Debug)]
enum Request {
    Append {
        p: i32,
        id: i32,
        expected: Option<Option<i32>>,
        level: Consistency,
    },
    SerialRead(i32),
    /// The batch with this index.
    Batch(usize),
    /// A read that must find a row of the batch with this index.
    Read(usize),
    /// A write without IF to a partition that has conditions.
    Plain,
}

#[derive(Debug)]
struct Batch {
    /// The clustering key of its row in each partition.
    id: i32,
    partitions: Vec<i32>,
    node: NodeId,
    level: Consistency,
    /// Whether its coordinator was connected to no other node.
    was_alone: bool,
    reply: Option<Reply>,
}

#[derive(Debug, Default)]
pub(super) struct Workload {
    /// Each request with its coordinator and its start.
    open: BTreeMap<u64, (NodeId, u64, Request)>,
    histories: BTreeMap<i32, Vec<Operation>>,
    /// The last write to each partition that a client has heard of.
    last: BTreeMap<i32, i32>,
    batches: Vec<Batch>,
    clock: u64,
    pub(super) is_converted: bool,
    pub(super) counts: BTreeMap<&'static str, u64>,
}

fn select(p: i32) -> String {
    format!("SELECT log, last, c FROM t WHERE p = {p} AND c > 0")
}

/// The writes that the result of [`select`] shows, if its three views of them agree.
fn writes_in(rows: &[Vec<Vec<i32>>]) -> Result<Vec<i32>, String> {
    let Some(first) = rows.first() else { return Ok(Vec::new()) };
    let mut sorted = first[0].clone();
    sorted.sort_unstable();
    if first[0].last() != first[1].first() || !rows.iter().map(|row| row[2][0]).eq(sorted) {
        return Err(format!("a serial read is torn: {rows:?}"));
    }
    Ok(first[0].clone())
}

/// Fails unless the replicas that store the row `c` satisfy `level` for the coordinator `node`.
fn check_level(cluster: &Cluster, key: &Key, c: i32, node: NodeId, level: Consistency) -> Result<(), String> {
    let replicas = cluster.replicas(key);
    let holders = cluster.holders(key, c);
    let within = |members: &NodeSet| -> NodeSet { replicas.iter().filter(|node| members.contains(*node)).collect() };
    let is_asked = |members: &&NodeSet| level == Consistency::EACH_QUORUM || members.contains(node);
    let mut sets: Vec<NodeSet> = cluster.data_centres.iter().filter(is_asked).map(within).collect();
    sets.retain(|set| !set.is_empty() && level != level.cluster_wide());
    if sets.is_empty() {
        sets.push(replicas.clone());
    }
    if sets.iter().any(|set| Ok(set.count_in(&holders)) < level.required(set.len(), true)) {
        return Err(format!("{node} has acknowledged row {c} at {level:?}, but of {replicas:?} it is on {holders:?}"));
    }
    Ok(())
}

impl Workload {
    pub(super) fn in_flight(&self) -> usize {
        self.open.len()
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Starts a random request at a running `node`.
    pub(super) fn start(&mut self, cluster: &mut Cluster, node: NodeId, rng: &mut Rng) {
        self.clock += 1;
        let id = self.clock as i32;
        let p = rng.below(CONDITION_PARTITIONS as u64) as i32;
        let level = LEVELS[rng.index(LEVELS.len())];
        let (number, request) = match rng.below(10) {
            0..4 => {
                let expected = rng.percent(60).then(|| self.last.get(&p).copied());
                let condition = match expected {
                    Some(Some(last)) => format!("= {last}"),
                    Some(None) => "= null".to_owned(),
                    None => "!= 0".to_owned(),
                };
                let text = format!(
                    "BEGIN BATCH UPDATE t SET log = log + [{id}], last = {id} WHERE p = {p} IF last {condition}; \
                     INSERT INTO t (p, c) VALUES ({p}, {id}); APPLY BATCH"
                );
                (cluster.serial(node, &text, Some(level)), Request::Append { p, id, expected, level })
            }
            4..6 => (cluster.serial(node, &select(p), None), Request::SerialRead(p)),
            6 => {
                let text = format!("UPDATE t SET v = {id} WHERE p = {p} AND c = 0");
                (cluster.write(node, &text, level), Request::Plain)
            }
            _ if self.is_converted => return,
            7 => {
                let index = rng.index(self.batches.len());
                let Some(number) = self.read_batch(cluster, node, index) else { return };
                (number, Request::Read(index))
            }
            _ => {
                let first = rng.below(BATCH_PARTITIONS) as i32;
                let partitions = Vec::from_iter(first..first + 2 + rng.below(3) as i32);
                let inserts = partitions.iter().map(|p| format!("INSERT INTO b (p, c) VALUES ({p}, {id});"));
                let text = format!("BEGIN BATCH {} APPLY BATCH", String::from_iter(inserts));
                let was_alone = cluster.hosts[node.0 as usize].live.is_empty();
                self.batches.push(Batch { id, partitions, node, level, was_alone, reply: None });
                (cluster.write(node, &text, level), Request::Batch(self.batches.len() - 1))
            }
        };
        self.open.insert(number, (node, self.clock, request));
    }

    /// Reads a row of an acknowledged batch, if the read's level must find it.
    fn read_batch(&self, cluster: &mut Cluster, node: NodeId, index: usize) -> Option<u64> {
        let batch = self.batches.get(index).filter(|batch| batch.reply == Some(Reply::Plain(Outcome::Written)))?;
        let is_near = cluster.data_centres.iter().any(|members| members.contains(node) && members.contains(batch.node));
        let level = match batch.level {
            Consistency::LOCAL_QUORUM if is_near => Consistency::LOCAL_QUORUM,
            Consistency::LOCAL_QUORUM => Consistency::EACH_QUORUM,
            Consistency::EACH_QUORUM => Consistency::LOCAL_QUORUM,
            Consistency::QUORUM => Consistency::QUORUM,
            _ => return None,
        };
        let read = Submission::Read(cluster.key("b", batch.partitions[0]), cluster.query_of(batch.id), level);
        Some(cluster.submit(node, read))
    }

    /// The clients of a node that has crashed get no answer.
    pub(super) fn abandon(&mut self, crashed: NodeId) {
        for (number, (node, start, request)) in std::mem::take(&mut self.open) {
            if node != crashed {
                self.open.insert(number, (node, start, request));
            } else if let Request::Append { p, id, expected, .. } = request {
                self.record(p, start, expected, Seen::Unknown(id));
            }
        }
    }

    fn record(&mut self, p: i32, start: u64, expected: Option<Option<i32>>, seen: Seen) {
        self.clock += 1;
        let (what, last) = match &seen {
            Seen::Applied(id) => ("conditions that applied", Some(*id)),
            Seen::Unknown(_) => ("conditions with an unknown outcome", None),
            Seen::NotApplied(_) => ("conditions that failed", None),
            Seen::Refused(_, last) => ("conditions that were false", *last),
            Seen::Read(writes) => ("serial reads", writes.last().copied()),
        };
        self.count(what);
        self.last.extend(last.map(|last| (p, last)));
        self.histories.entry(p).or_default().push(Operation { start, end: self.clock, expected, seen });
    }

    /// Takes the replies that have arrived.
    pub(super) fn collect(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        for (number, reply) in std::mem::take(&mut cluster.replies) {
            let (node, start, request) = self.open.remove(&number).expect("a reply has a request");
            match (request, reply) {
                (_, Reply::Serial(Err(Error::Rejected(error)))) => return Err(format!("a plan has failed: {error}")),
                (Request::Append { p, id, expected, level }, Reply::Serial(result)) => {
                    let is_acknowledged = result.is_ok();
                    let seen = match result {
                        Ok(rows) if rows[0][0] == [1] => Seen::Applied(id),
                        // The result has the key and the tested column, unless the partition is empty.
                        Ok(rows) => Seen::Refused(id, rows[0].get(3).and_then(|last| last.first().copied())),
                        Err(Error::BelowLevel { .. }) => Seen::Applied(id),
                        Err(Error::Unknown) => Seen::Unknown(id),
                        Err(_) => Seen::NotApplied(id),
                    };
                    if seen == Seen::Applied(id) {
                        check_level(cluster, &cluster.key("t", p), id, node, Consistency::QUORUM)?;
                    }
                    if seen == Seen::Applied(id) && is_acknowledged {
                        check_level(cluster, &cluster.key("t", p), id, node, level)?;
                    }
                    self.record(p, start, expected, seen);
                }
                (Request::SerialRead(p), Reply::Serial(Ok(rows))) => {
                    self.record(p, start, None, Seen::Read(writes_in(&rows)?));
                }
                (Request::Batch(index), reply) => {
                    let batch = &self.batches[index];
                    if reply == Reply::Plain(Outcome::Written) && !self.is_converted {
                        for p in &batch.partitions {
                            check_level(cluster, &cluster.key("b", *p), batch.id, node, batch.level)?;
                        }
                    }
                    self.batches[index].reply = Some(reply);
                }
                (Request::Read(index), Reply::Plain(Outcome::Found(answer))) => {
                    if answer.entries.is_empty() {
                        return Err(format!("a read at {node} misses {:?}", self.batches[index]));
                    }
                    self.count("reads of a batch");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the histories and the batches of a cluster that has healed and is idle. The node `lost` never returned.
    pub(super) fn check(&mut self, cluster: &mut Cluster, lost: Option<NodeId>) -> Result<(), String> {
        if let Some(open) = self.open.values().next() {
            return Err(format!("a request was never answered: {open:?}"));
        }
        let node = cluster.running().iter().next().expect("a node runs");
        for p in 0..CONDITION_PARTITIONS {
            let number = cluster.serial(node, &select(p), None);
            cluster.deliver(|_| true);
            let Some(Reply::Serial(Ok(rows))) = cluster.replies.remove(&number) else {
                return Err(format!("partition {p} cannot be read after the faults"));
            };
            history::check(self.histories.entry(p).or_default(), &writes_in(&rows)?)?;
        }
        for batch in std::mem::take(&mut self.batches) {
            // No other node could hold such a batch.
            if batch.was_alone && lost == Some(batch.node) {
                continue;
            }
            let mut found = 0;
            for p in &batch.partitions {
                let key = cluster.key("b", *p);
                found += usize::from(if self.is_converted {
                    !cluster.transact(&format!("SELECT c FROM b WHERE p = {p} AND c = {}", batch.id)).is_empty()
                } else {
                    cluster.holders(&key, batch.id).count_in(&cluster.replicas(&key)) > 0
                });
            }
            let is_whole = found == batch.partitions.len();
            let (what, is_right) = match &batch.reply {
                Some(Reply::Plain(Outcome::Written)) => ("batches that were acknowledged", is_whole),
                Some(reply) if reply.is_unavailable() => ("batches that were refused", found == 0),
                _ if is_whole => ("batches that applied without an acknowledgement", true),
                _ => ("batches that were never logged", found == 0),
            };
            if !is_right {
                return Err(format!("{found} partitions have {batch:?}"));
            }
            self.count(what);
        }
        Ok(())
    }
}
