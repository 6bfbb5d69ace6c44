//! Benchmarks Transfer and Payment on the protocol state machines alone. Messages are encoded and decoded, but there
//! are no sockets, disks or actors.
//!
//! `cargo bench --bench coordination` prints time and allocations per transaction, summed over the coordinator and all
//! replicas, with 1, 8 and 40 completed transactions per key and then for larger clusters. A replica of the first key
//! coordinates, as with a token-aware driver.
//!
//! Each message is a batch of its own, so the coordinator's inboxes cost 7 allocations per Transfer that a loaded node
//! shares among many.
//!
//! `-- slices` times 400 equal batches and compares the median with the fastest, which reveals a shared CPU core.
//! `-- once transfer 8 [BATCH [NODES]]` runs one case, with BATCH transactions arriving together. `-- prepare` with the
//! same arguments stops before the measurement. `benches/guard.py` takes the difference of their instructions.
//! `-- outcomes` counts the bytes that replicas receive only for recovery and outcome lookups, for Payments on six nodes.

mod machines;

use command_store::StoreInput;
use coordinator::{CoordinatorConfig, CoordinatorInput};
use cql_txn::Schema;
use machines::*;
use mimalloc::MiMalloc;
use protocol::codec::{decode, encode_compact, encode_diff_compact};
use protocol::message::{Message, Reply, Request, Verb};
use protocol::*;
use row_store::{MemoryFiles, Started};
use std::alloc::{GlobalAlloc, Layout};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Wraps the production allocator and counts allocations.
struct Counting;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

// SAFETY: every call is forwarded to `MiMalloc` unchanged.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        unsafe { MiMalloc.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Disjoint sets of three nodes, as a new cluster of that size has them.
fn copysets(node_count: usize) -> Arc<Topology> {
    let first_nodes = Vec::from_iter((1..).step_by(3).map(NodeId).zip(Topology::even_tokens(node_count / 3)));
    let shards = Range::arcs(3, &first_nodes).map(|(range, index)| {
        let NodeId(first) = first_nodes[index].0;
        Shard::new(range, Replicas::of((first..first + 3).map(NodeId).collect()))
    });
    Arc::new(Topology::of_shards(Epoch(1), shards.collect()).expect("the shards are disjoint"))
}

/// Nodes connected by in-memory queues. Each delivery advances time by one microsecond.
struct Cluster {
    nodes: Vec<Node>,
    topology: Arc<Topology>,
    time: u64,
    wire: VecDeque<(NodeId, NodeId, Vec<u8>)>,
    local: VecDeque<(NodeId, Message)>,
    diff: Vec<u8>,
    /// Buffers for reuse, as a node's actors and links have them.
    spare_frames: Vec<Vec<u8>>,
    spare_effects: Vec<Effects>,
    spread: Vec<(StoreId, StoreInput)>,
    inbox: Vec<StoreInput>,
    answered: u64,
    messages: u64,
    peer_bytes: u64,
    journal_bytes: u64,
    /// If present, it collects the messages between nodes with their recipients.
    sent: Option<Vec<(NodeId, Message)>>,
}

impl Cluster {
    fn new(node_count: usize) -> Self {
        let topology =
            if node_count > 3 && node_count.is_multiple_of(3) { copysets(node_count) } else { ring(node_count) };
        let node = |id| Node::new(CoordinatorConfig::new(NodeId(id), Arc::clone(&topology)), Micros(0));
        let nodes = (1..=node_count as u32).map(node).collect();
        Self {
            nodes,
            topology,
            time: 1_000_000_000,
            wire: VecDeque::new(),
            local: VecDeque::new(),
            diff: Vec::new(),
            spare_frames: Vec::new(),
            spare_effects: Vec::new(),
            spread: Vec::new(),
            inbox: Vec::new(),
            answered: 0,
            messages: 0,
            peer_bytes: 0,
            journal_bytes: 0,
            sent: None,
        }
    }

    fn now(&self) -> Now {
        Now { mono: Micros(self.time), wall: Micros(self.time) }
    }

    fn run(&mut self, nth: usize, bound: &cql_txn::Bound) {
        self.run_together(nth, std::slice::from_ref(bound));
    }

    /// Runs the transactions of batch `nth` to completion, coordinated by a replica of the first key.
    fn run_together(&mut self, nth: usize, batch: &[cql_txn::Bound]) {
        let shard = self.topology.shard_of(batch[0].keys[0].routing).expect("the key has a shard");
        let node = shard.nodes().iter().nth(nth % shard.nodes().len()).expect("a replica").0 as usize - 1;
        let begin = |bound: &cql_txn::Bound| CoordinatorInput::Begin {
            request: RequestId(0),
            kind: bound.kind,
            keys: bound.keys.clone(),
            body: bound.body.clone(),
            is_traced: false,
            stamp: None,
        };
        self.coordinate(node, batch.iter().map(begin).collect());
        loop {
            self.time += 1;
            if let Some((node, message)) = self.local.pop_front() {
                self.take(node, node, message);
            } else if let Some((from, to, bytes)) = self.wire.pop_front() {
                let message = decode(&bytes).expect("an encoded message decodes");
                self.spare_frames.push(bytes);
                self.take(from, to, message);
            } else {
                // Advance time so that the coordinators flush their batched InformDurable messages.
                self.time += 25_000;
                let before = self.messages;
                for node in 0..self.nodes.len() {
                    self.coordinate(node, Vec::new());
                }
                if self.messages == before {
                    return;
                }
            }
        }
    }

    fn take(&mut self, from: NodeId, to: NodeId, message: Message) {
        let at = to.0 as usize - 1;
        match message {
            Message::Reply(reply) => self.coordinate(at, vec![CoordinatorInput::Reply { from, reply }]),
            Message::InformDurable(inform) => {
                for store in 0..usize::from(STORES) {
                    self.turn(at, store, StoreInput::InformDurable(inform.clone()));
                }
            }
            Message::InformTraced(_) | Message::Delegate(_) | Message::InformDelegated(_) => {}
            Message::Request(request) => {
                let mut inputs = std::mem::take(&mut self.spread);
                let topology = Arc::clone(&self.topology);
                let owns = |key: &Key| topology.replicates(to, key);
                self.nodes[at].fan_in.spread(from, request, owns, |store, input| inputs.push((store, input)));
                for (store, input) in inputs.drain(..) {
                    self.turn(at, usize::from(store.0), input);
                }
                self.spread = inputs;
            }
        }
    }

    fn turn(&mut self, at: usize, store: usize, input: StoreInput) {
        let now = self.now();
        let node = &mut self.nodes[at];
        let (machine, _) = &mut node.stores[store];
        let mut effects = self.spare_effects.pop().unwrap_or_default();
        effects.restart(machine.appended());
        self.inbox.push(input);
        machine.drain_inbox(now, &node.clock, &mut self.inbox, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Append { txn_id, diff } => {
                    self.diff.clear();
                    let body = self.nodes[at].stores[store].0.journalled_body(txn_id, &diff);
                    encode_diff_compact(txn_id, &diff, body, &mut self.diff);
                    self.journal_bytes += self.diff.len() as u64 + 33;
                }
                Effect::Reply { to, ticket, reply, .. } => {
                    if let Some(reply) = self.nodes[at].fan_in.reduce(ticket, reply) {
                        self.reply(at, to, reply);
                    }
                }
                Effect::QueryRows(query) => {
                    let rows = &mut self.nodes[at].stores[store].1;
                    let answer = match rows.start(query, || Arc::new(MemoryFiles::default())) {
                        Started::Answered(answer) => answer,
                        Started::Job(job) => rows.finish(job.run()).expect("a known format"),
                    };
                    self.turn(at, store, StoreInput::Rows(answer));
                }
                Effect::WriteRows { at: time, writes } => {
                    self.nodes[at].stores[store].1.apply(time, &writes).expect("a known format");
                }
                _ => {}
            }
        }
        self.spare_effects.push(effects);
    }

    fn reply(&mut self, at: usize, to: NodeId, reply: Reply) {
        self.send(NodeId(at as u32 + 1), [to].into_iter().collect(), Message::Reply(reply));
    }

    fn send(&mut self, from: NodeId, to: NodeSet, message: Message) {
        let mut bytes = self.frame();
        if to.iter().any(|node| node != from) {
            encode_compact(&message, &mut bytes);
        }
        for node in to.iter().filter(|node| *node != from) {
            let mut frame = self.frame();
            frame.extend_from_slice(&bytes);
            self.messages += 1;
            self.peer_bytes += bytes.len() as u64;
            self.wire.push_back((from, node, frame));
            if let Some(sent) = &mut self.sent {
                sent.push((node, message.clone()));
            }
        }
        self.spare_frames.push(bytes);
        if to.contains(from) {
            self.local.push_back((from, message));
        }
    }

    fn frame(&mut self) -> Vec<u8> {
        let mut frame = self.spare_frames.pop().unwrap_or_default();
        frame.clear();
        frame
    }

    fn coordinate(&mut self, at: usize, inbox: Vec<CoordinatorInput>) {
        let now = self.now();
        let node = &mut self.nodes[at];
        let mut effects = self.spare_effects.pop().unwrap_or_default();
        node.coordinator.turn(now, &node.clock, inbox, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to, message } => self.send(NodeId(at as u32 + 1), to, message),
                Effect::Answer { outcome, .. } => {
                    assert!(matches!(outcome, ClientOutcome::Applied { .. }), "{outcome:?}");
                    self.answered += 1;
                }
                _ => {}
            }
        }
        self.spare_effects.push(effects);
    }
}

/// Parameters of one benchmark case.
#[derive(Clone, Copy)]
struct Case {
    is_payment: bool,
    node_count: usize,
    /// Number of completed transactions per key before the measurement.
    depth: usize,
    count: usize,
    /// Number of transactions that arrive in one turn, and so may form a bundle.
    batch: usize,
}

/// A loaded cluster, and the transactions to time.
fn prepared_cluster(schema: &Schema, case: Case) -> (Cluster, Vec<cql_txn::Bound>) {
    let Case { is_payment, node_count, depth, count, .. } = case;
    let mut cluster = Cluster::new(node_count);
    let customers = (count / 4).max(8) as i64;
    for id in 0..customers {
        cluster.run(id as usize, &bind(schema, INSERT, &[id; 2]));
    }
    let txn = |nth: usize| {
        let id = nth as i64 % customers;
        let other = if is_payment { (id + 1) % customers } else { id };
        bind(schema, if is_payment { PAYMENT } else { TRANSFER }, &[id, other])
    };
    let warm = depth.saturating_sub(1) * customers as usize / if is_payment { 2 } else { 1 };
    for nth in 0..warm {
        cluster.run(nth, &txn(nth));
    }
    (cluster, (0..count).map(txn).collect())
}

/// Profiles show this function apart from the preparation.
#[inline(never)]
fn run_measured(cluster: &mut Cluster, txns: &[cql_txn::Bound], batch: usize) {
    for (nth, txns) in txns.chunks(batch).enumerate() {
        cluster.run_together(nth, txns);
    }
}

fn time(cluster: &mut Cluster, txns: &[cql_txn::Bound], case: Case) {
    let count = case.count;
    let Cluster { messages, peer_bytes, journal_bytes, .. } = *cluster;
    let allocations = ALLOCATIONS.load(Ordering::Relaxed);
    let answered = cluster.answered;
    let start = Instant::now();
    run_measured(cluster, txns, case.batch);
    let per_txn = start.elapsed().as_nanos() as f64 / count as f64 / 1000.0;
    assert_eq!(cluster.answered - answered, count as u64);
    println!(
        "{:<8} {} nodes {:>3} per key {:>2} at once  {per_txn:>7.1} us  {:>5.2} messages  {:>5.0} peer bytes  {:>6.0} journal bytes  {:>6.1} allocations (all nodes)",
        if case.is_payment { "payment" } else { "transfer" },
        case.node_count,
        case.depth,
        case.batch,
        (cluster.messages - messages) as f64 / count as f64,
        (cluster.peer_bytes - peer_bytes) as f64 / count as f64,
        (cluster.journal_bytes - journal_bytes) as f64 / count as f64,
        (ALLOCATIONS.load(Ordering::Relaxed) - allocations) as f64 / count as f64,
    );
}

/// Transfers per timed batch, and the number of batches.
const SLICE: usize = 500;
const SLICES: usize = 400;

fn time_slices(schema: &Schema) {
    let case = Case { is_payment: false, node_count: 3, depth: 8, count: SLICE * SLICES, batch: 1 };
    let (mut cluster, txns) = prepared_cluster(schema, case);
    let slices = txns.chunks(SLICE).map(|txns| {
        let start = Instant::now();
        for (nth, txn) in txns.iter().enumerate() {
            cluster.run(nth, txn);
        }
        start.elapsed().as_nanos() as f64 / SLICE as f64 / 1000.0
    });
    let mut slices: Vec<f64> = slices.collect();
    slices.sort_by(f64::total_cmp);
    let (best, median) = (slices[SLICES / 20], slices[SLICES / 2]);
    println!("transfer: 5th percentile {best:.1} us, median {median:.1} us ({:.0} %)", 100.0 * best / median);
}

fn count_outcomes(schema: &Schema) {
    let case = Case { is_payment: true, node_count: 6, depth: 2, count: 1000, batch: 32 };
    let (mut cluster, txns) = prepared_cluster(schema, case);
    cluster.sent = Some(Vec::new());
    run_measured(&mut cluster, &txns, case.batch);
    let bytes_after = |cut: &dyn Fn(NodeId, &mut Outcome)| {
        let mut bytes = Vec::new();
        for (to, mut message) in cluster.sent.iter().flatten().cloned() {
            if let Message::Request(Request { verb: Verb::Apply(apply), .. }) = &mut message {
                cut(to, Arc::make_mut(&mut apply.outcome));
            }
            encode_compact(&message, &mut bytes);
        }
        bytes.len() / case.count
    };
    let all = bytes_after(&|_, _| {});
    let results = all - bytes_after(&|_, outcome| outcome.result = Blob::default());
    let own = bytes_after(&|to, outcome| outcome.writes.retain(|(key, _)| cluster.topology.replicates(to, key)));
    println!("payment: {all} peer bytes, of which {results} are results and {} the writes of other shards", all - own);
}

fn main() {
    let schema = schema();
    let arguments: Vec<String> = std::env::args().filter(|argument| argument != "--bench").collect();
    if arguments.get(1).is_some_and(|mode| mode == "slices") {
        return time_slices(&schema);
    }
    if arguments.get(1).is_some_and(|mode| mode == "outcomes") {
        return count_outcomes(&schema);
    }
    if let [_, mode, name, depth, more @ ..] = &arguments[..]
        && (mode == "once" || mode == "prepare")
    {
        let depth = depth.parse().expect("entries per key");
        let batch = more.first().map_or(1, |batch| batch.parse().expect("transactions that arrive together"));
        let node_count = more.get(1).map_or(3, |count| count.parse().expect("the number of nodes"));
        let case = Case { is_payment: name == "payment", node_count, depth, count: 1000, batch };
        let (mut cluster, txns) = prepared_cluster(&schema, case);
        if mode == "once" {
            time(&mut cluster, &txns, case);
        }
        // Freeing the cluster would add to the difference between the two modes.
        std::process::exit(0);
    }
    for (node_count, depth, batch) in [(3, 1, 1), (3, 8, 1), (3, 8, 8), (3, 8, 32), (3, 40, 1), (6, 8, 1), (9, 8, 1)] {
        for is_payment in [false, true] {
            let case = Case { is_payment, node_count, depth, count: 20_000, batch };
            let (mut cluster, txns) = prepared_cluster(&schema, case);
            time(&mut cluster, &txns, case);
        }
    }
}
