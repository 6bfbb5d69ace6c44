//! Takes a backup in the midst of a run, as `accordd backup create` does, and checks what it holds (T-BACKUP).

use super::salvage::Salvaging;
use super::{Event, World, stream};
use crate::checker::{Outcome, Rng};
use crate::features::Feature;
use crate::ghost::Decision;
use crate::hooks::SimHooks;
use crate::options::{Generator, Language, TICK};
use backup::wire::Probe;
use backup::{Barrier, BarrierStep, Coverage, Merge, Round, Rules};
use command_store::PauseStep;
use protocol::{
    Bytes, Hlc, Key, MemoryPartition, Micros, Mutant, NodeId, NodeSet, Range, RowFormat, StoreId, Timestamp, TxnId,
};
use row_store::{MemoryFiles, Rows};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The percentage of runs with a backup, and of those with a salvage.
const BACKUP_PERCENT: u32 = 25;
const SALVAGE_PERCENT: u32 = 50;

/// The most attempts of a backup, and the most rounds of each.
const ATTEMPTS_MAX: u64 = 4;
const ROUNDS_MAX: u32 = 50;

/// In ticks: the most that a request of the command takes, the limit of a pause, and the wait before a retry.
const REQUEST_TICKS: u64 = 12;
const PAUSE_TICKS: u64 = 30;
const RETRY_TICKS: u64 = 200;

/// In a `Swarm`, a further client writes this often, this many ticks apart, because most runs end before a point is reached.
const WRITES: u64 = 16;
const WRITE_TICKS: u64 = 25;

/// The rows of each store of a node.
pub(super) type NodeRows = Vec<(Rows, MemoryFiles)>;

/// The execution time and the local writes of a transaction.
type Recorded = (Timestamp, Vec<(Key, Bytes)>);

pub(super) enum BackupEvent {
    Begin,
    /// The request of the current round reaches a node.
    Ask(NodeId),
    /// A client appends to one key.
    Write,
    /// A node stops for good, as far as the salvage is concerned.
    Stop(NodeId),
}

/// The state of the command.
pub(super) struct Backups {
    pub(super) rng: Rng,
    pub(super) restore_rng: Rng,
    /// The nodes that the command reaches, if a script has chosen them.
    reachable: Option<NodeSet>,
    attempts: u64,
    attempt: Option<Attempt>,
    pub(super) salvaging: Salvaging,
}

impl Backups {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::from_seed(0),
            restore_rng: stream(seed, 93),
            reachable: None,
            attempts: 0,
            attempt: None,
            salvaging: Salvaging::default(),
        }
    }
}

struct Attempt {
    /// The event number of its start.
    began: u64,
    /// See [`World::published_tables`].
    published: BTreeSet<protocol::TableId>,
    coverage: Coverage,
    barrier: Barrier,
    /// `None` while the nodes pin their rows.
    round: Option<Round>,
    rounds: u32,
    pins: BTreeMap<NodeId, Pin>,
    unanswered: usize,
    probes: BTreeMap<NodeId, Probe>,
    /// The transactions that were committed when the round began.
    committed: BTreeMap<TxnId, Timestamp>,
}

struct Pin {
    incarnation: u32,
    rows: NodeRows,
    /// For each store, the later writes in the order of their application.
    recorded: Vec<Vec<Recorded>>,
}

impl World<'_> {
    /// Schedules the backup and the salvage of a random run.
    pub(super) fn plan_backups(&mut self, seed: u64) {
        // The searches for the other mutants, which select their checkers, are calibrated without backups.
        let is_own = |mutant| {
            use Mutant::{BackupTrustsClocks, RestoreResumesAtHighestMark, SalvageTakesOnlyRows};
            matches!(mutant, BackupTrustsClocks | SalvageTakesOnlyRows | RestoreResumesAtHighestMark)
        };
        if self.options.txn_count == 0 || (self.options.judges.is_some() && !self.options.mutant.is_none_or(is_own)) {
            return;
        }
        let mut rng = stream(seed, 70);
        let fault_end = self.options.fault_end.max(1);
        let has_backups = self.options.mix().map(|_| self.options.features.has(Feature::Backups));
        let mut draw = |percent| {
            let span = [40, 400, fault_end][rng.index(3)];
            let plan = vec![rng.below(span), rng.next_u64() >> 1];
            if has_backups.unwrap_or(rng.percent(percent)) { plan } else { Vec::new() }
        };
        if let [delay, seed] = self.tape.decide(|| "backup".to_owned(), &[], || draw(BACKUP_PERCENT))[..] {
            self.backups.rng = Rng::from_seed(seed);
            self.after(delay, Event::Backup(BackupEvent::Begin));
            if self.options.generator == Generator::Swarm && matches!(self.options.language, Language::ListAppend) {
                for nth in 0..WRITES {
                    self.after(delay + nth * WRITE_TICKS, Event::Backup(BackupEvent::Write));
                }
            }
        }
        if let [delay, seed] = self.tape.decide(|| "salvage".to_owned(), &[], || draw(SALVAGE_PERCENT))[..] {
            self.plan_salvage(delay, Rng::from_seed(seed));
        }
    }

    /// Whether a run that has not started will take a backup, and whether it will salvage one.
    #[cfg(feature = "mutants")]
    pub(crate) fn planned_backups(&self) -> (bool, bool) {
        let events = || self.queue.iter().map(|queued| &queued.0.event);
        let has_backup = events().any(|event| matches!(event, Event::Backup(BackupEvent::Begin)));
        (has_backup, events().any(|event| matches!(event, Event::Backup(BackupEvent::Stop(_)))))
    }

    /// Starts a backup that reaches only `nodes`, and each of them after one tick.
    pub(crate) fn begin_scripted_backup(&mut self, nodes: NodeSet) {
        self.backups.reachable = Some(nodes);
        self.backups.attempts = 0;
        self.after(0, Event::Backup(BackupEvent::Begin));
    }

    pub(super) fn on_backup_event(&mut self, event: BackupEvent) {
        match event {
            BackupEvent::Begin => self.begin_attempt(),
            BackupEvent::Write => self.write_beside_backup(),
            BackupEvent::Stop(node) => self.stop_for_salvage(node),
            BackupEvent::Ask(node) => {
                let Some(mut attempt) = self.backups.attempt.take() else { return };
                self.answer_backup(&mut attempt, node);
                attempt.unanswered -= 1;
                if attempt.unanswered > 0 { self.backups.attempt = Some(attempt) } else { self.end_round(attempt) }
            }
        }
    }

    fn write_beside_backup(&mut self) {
        let keys = self.options.key_numbers();
        let key = keys[self.backups.rng.index(keys.len())];
        let node = self.backups.rng.index(self.nodes.len());
        if self.nodes[node].is_up {
            let begun = self.workload.scripted(&self.options, self.events, 0, 1 << key);
            self.begin(self.nodes[node].id, begun);
        }
    }

    /// Records the writes that a store applies.
    pub(super) fn record_for_backup(&mut self, node: NodeId, store: StoreId, at: Timestamp, writes: &[(Key, Bytes)]) {
        if let Some(pin) = self.backups.attempt.as_mut().and_then(|attempt| attempt.pins.get_mut(&node)) {
            pin.recorded[usize::from(store.0)].push((at, writes.to_vec()));
        }
    }

    fn begin_attempt(&mut self) {
        self.backups.attempts += 1;
        let newest = self.nodes.iter().map(|node| &node.topology).max_by_key(|topology| topology.epoch());
        let topology = Arc::clone(newest.unwrap_or(&self.options.topology));
        let Some(coverage) = Coverage::of_shards(topology.shards().iter().filter(|shard| !shard.is_closed)) else {
            return self.retry_backup("the replicas are changing");
        };
        let hooks = SimHooks::with_mutant(self.options.mutant);
        let attempt = Attempt {
            began: self.events,
            published: self.published_tables(),
            barrier: Barrier::new(coverage.clone(), topology.epoch(), &hooks),
            coverage,
            round: None,
            rounds: 0,
            pins: BTreeMap::new(),
            unanswered: 0,
            probes: BTreeMap::new(),
            committed: BTreeMap::new(),
        };
        let nodes = self.backups.reachable.clone().unwrap_or_else(|| self.nodes.iter().map(|node| node.id).collect());
        self.begin_round(attempt, &nodes, 0);
    }

    fn begin_round(&mut self, mut attempt: Attempt, nodes: &NodeSet, wait: u64) {
        attempt.rounds += 1;
        attempt.unanswered = nodes.len();
        for node in nodes.iter() {
            let delay = if self.backups.reachable.is_some() { 1 } else { self.backups.rng.below(REQUEST_TICKS) };
            self.after(wait + delay, Event::Backup(BackupEvent::Ask(node)));
        }
        let commit = |(id, txn): (&TxnId, &crate::ghost::TxnGhost)| match txn.decided {
            Some(Decision::Commit(at)) => Some((*id, at)),
            _ => None,
        };
        attempt.committed = self.ghost.txns.iter().filter_map(commit).collect();
        self.backups.attempt = Some(attempt);
    }

    fn answer_backup(&mut self, attempt: &mut Attempt, node: NodeId) {
        let may_lose =
            self.is_faulty() && self.backups.reachable.is_none() && self.options.generator != Generator::Calm;
        let is_lost = may_lose && self.backups.rng.percent(3);
        let time = self.time;
        let state = self.node(node);
        if is_lost || !state.is_up || (state.stall.step.is_none() && state.stall.until > time) {
            return;
        }
        let incarnation = state.incarnation;
        let Some(round) = attempt.round.clone() else {
            let rows =
                Vec::from_iter(state.stores.iter().map(|store| (store.rows.rows.clone(), store.rows.files.clone())));
            attempt.pins.insert(node, Pin { incarnation, recorded: vec![Vec::new(); rows.len()], rows });
            return;
        };
        let Some(pin) = attempt.pins.get_mut(&node).filter(|pin| pin.incarnation == incarnation) else { return };
        let (step, point) = match round {
            Round::Pause => (PauseStep::Begin(Micros(PAUSE_TICKS * TICK)), None),
            Round::Resume(point) => (PauseStep::Resume(point), Some(point)),
            Round::Probe(point) => (PauseStep::Check, point),
            Round::ProbeWithout(..) => unreachable!("these backups omit no keyspace"),
        };
        if let Err(why) = self.step_pause(node, self.backups.attempts, step) {
            self.counters.add("backup leaves out a node", 1);
            return self.trace.say(time, || format!("bb {node} leaves the backup: {why}"));
        }
        let point = point.unwrap_or(Hlc(u64::MAX));
        let state = self.node(node);
        let mut probe = Probe { highest: state.clock.read(state.now(time)), ..Probe::default() };
        for (store, recorded) in state.stores.iter().zip(&mut pin.recorded) {
            let cut = store.machine.cut(point);
            recorded.retain(|(at, _)| at.hlc() < point);
            probe.add(cut.epoch, cut.highest, cut.unfinished, recorded.len() as u64);
        }
        attempt.probes.insert(node, probe);
    }

    pub(super) fn step_pause(&mut self, node: NodeId, number: u64, step: PauseStep) -> Result<(), &'static str> {
        let time = self.time;
        let mut result = Ok(());
        for store in 0..self.node(node).stores.len() {
            let state = self.node(node);
            let now = state.now(time);
            result = result.and(state.stores[store].machine.pause(number, step, now.mono, state.clock.read(now)));
            if state.is_up {
                self.arm_store(node, StoreId(store as u16));
            }
        }
        result
    }

    fn end_round(&mut self, mut attempt: Attempt) {
        let pinned: NodeSet = attempt.pins.keys().copied().collect();
        let step = match attempt.round {
            _ if attempt.rounds > ROUNDS_MAX => Err("earlier transactions do not finish".to_owned()),
            None => attempt
                .coverage
                .check(&pinned)
                .map(|()| BarrierStep::Ask(attempt.barrier.first_round(), pinned.clone())),
            Some(_) => attempt.barrier.step(Micros(self.time), std::mem::take(&mut attempt.probes)),
        };
        self.trace.say(self.time, || format!("bb {step:?}"));
        let kept = if let Ok(BarrierStep::Ask(_, nodes)) = &step { nodes.clone() } else { NodeSet::new() };
        for node in pinned.without(&kept).iter() {
            // The release may be lost too, and the pause then lapses.
            if matches!(step, Ok(BarrierStep::Freeze(..)))
                || attempt.round != Some(Round::Pause)
                || self.backups.rng.percent(70)
            {
                let _ = self.step_pause(node, self.backups.attempts, PauseStep::End);
            }
        }
        match step {
            Err(why) => self.retry_backup(&why),
            Ok(BarrierStep::Freeze(point, counts)) => self.check_backup(attempt, point, &counts),
            Ok(BarrierStep::Ask(round, nodes)) => {
                if attempt.round == Some(Round::Pause) {
                    self.counters.add("backup point chosen", 1);
                }
                attempt.pins.retain(|node, _| nodes.contains(*node));
                let wait = match (&round, attempt.rounds) {
                    (Round::Pause | Round::Resume(_), _) => 0,
                    (_, ..10) => 50,
                    _ => 250,
                };
                attempt.round = Some(round);
                self.begin_round(attempt, &nodes, wait);
            }
        }
    }

    fn retry_backup(&mut self, why: &str) {
        self.counters.add("backup attempt failed", 1);
        if self.backups.attempts < ATTEMPTS_MAX {
            self.after(RETRY_TICKS, Event::Backup(BackupEvent::Begin));
        } else if self.options.generator == Generator::Calm && self.backups.reachable.is_none() {
            self.ghost.violate("T-BACKUP", format!("no backup can be taken without faults: {why}"));
        }
    }

    /// Reads the frozen nodes. They must hold exactly the writes below the point that were committed before the last round.
    fn check_backup(&mut self, mut attempt: Attempt, point: Hlc, counts: &BTreeMap<NodeId, Vec<u64>>) {
        self.counters.add("backup taken", 1);
        let mut sources = BTreeMap::new();
        for (node, counts) in counts {
            let Some(mut pin) = attempt.pins.remove(node) else { continue };
            for (((rows, _), recorded), count) in pin.rows.iter_mut().zip(&pin.recorded).zip(counts) {
                for (at, writes) in recorded.iter().take(*count as usize) {
                    rows.apply(*at, writes).expect("a known format");
                }
            }
            sources.insert(*node, pin.rows);
        }
        let format = self.options.language.format();
        let assigned = attempt.coverage.assign(&counts.keys().copied().collect(), true).expect("the nodes suffice");
        let mut found = read_merged(&*format, &sources, &assigned);
        self.restore(&found);
        attempt.committed.retain(|_, at| at.hlc() < point);
        let mut expected = self.restored_entries(&attempt.published, &found);
        if let Language::Cql(cql) = &self.options.language {
            expected.extend(cql.initial_rows().iter().map(|(key, rows)| (key.clone(), rows.clone())));
        }
        let mut ordered = Vec::from_iter(attempt.committed.iter().map(|(id, at)| (*at, *id)));
        ordered.sort_unstable();
        for (at, id) in ordered {
            for (key, write) in &self.ghost.txns[&id].writes(id, &*self.options.language.semantics()) {
                expected.entry(key.clone()).or_default().apply(&*format, key.table, at, write).expect("a known format");
            }
        }
        // The first schema of a run with topology changes is no transaction's write. Later ones may be logged on top of it.
        if let Language::Reshape(founding) = &self.options.language {
            let key = cql_txn::schema_key(founding.schema.largest_group);
            if let Some(schema) = expected.get_mut(&key) {
                let first = founding.schema.encode();
                schema.apply(&*format, key.table, Timestamp::NONE, &first).expect("a known format");
            }
        }
        found.retain(|key, _| key.table != cql_txn::SCHEMA_TABLE || expected.contains_key(key));
        expected.retain(|key, _| attempt.coverage.0.iter().any(|(range, ..)| range.contains(key.routing)));
        for partitions in [&mut found, &mut expected] {
            partitions.retain(|key, partition| {
                partition.purge(&*format, key.table, Hlc(u64::MAX));
                !partition.0.is_empty()
            });
        }
        if let Some(key) = found.keys().chain(expected.keys()).find(|key| found.get(*key) != expected.get(*key)) {
            let verdict =
                format!("{key:?} is {:?} in the backup, and {:?} at its point", found.get(key), expected.get(key));
            self.ghost.violate("T-BACKUP", verdict);
        }
        self.check_real_time(&attempt);
    }

    /// No write that the backup lacks was acknowledged before the backup, or one of its writes, began.
    fn check_real_time(&mut self, attempt: &Attempt) {
        let writes = self.ids.iter().filter(|(_, id)| id.kind() == protocol::TxnKind::Write);
        let ops = writes.filter_map(|(number, id)| Some((self.workload.ops.get(*number as usize)?, id)));
        let (held, lacked): (Vec<_>, Vec<_>) =
            ops.partition(|(_, id)| attempt.committed.contains_key(&protocol::bundle::split_id(**id).0));
        let last_held = held.iter().map(|(op, _)| (op.invoke, Some(op.id))).max().max(Some((attempt.began, None)));
        let acknowledged = lacked.iter().filter(|(op, _)| op.outcome == Outcome::Ok);
        let first_lacked = acknowledged.filter_map(|(op, _)| Some((op.complete?, op.id))).min();
        if let (Some((began, later)), Some((ended, earlier))) = (last_held, first_lacked)
            && ended < began
        {
            let later = later.map_or("the backup".to_owned(), |op| format!("op {op}, which it holds,"));
            self.ghost.violate("T-BACKUP", format!("the backup lacks op {earlier}, which ended before {later} began"));
        }
    }
}

/// Merges the `assigned` ranges of the nodes' rows, as the command does.
pub(super) fn read_merged(
    format: &dyn RowFormat,
    nodes: &BTreeMap<NodeId, NodeRows>,
    assigned: &BTreeMap<NodeId, Vec<Range>>,
) -> BTreeMap<Key, MemoryPartition> {
    // Each store has its own files here, so it is a source of its own.
    let stores = assigned.iter().flat_map(|(node, ranges)| nodes[node].iter().map(move |store| (store, ranges)));
    let stores = Vec::from_iter(stores);
    let sources = stores.iter().zip(0..).map(|((_, ranges), index)| (NodeId(index), ranges.to_vec()));
    let mut merge = Merge::new(sources.collect(), None);
    let mut rules = Rules { format, horizon: Hlc(0), screen: &mut |_, value| Some(value.clone()) };
    let mut partitions = BTreeMap::<Key, MemoryPartition>::new();
    loop {
        if let Some((at, value)) = merge.next(&mut rules).expect("a known format") {
            partitions.entry(at.key).or_default().0.insert(at.name, value);
        } else if let Some((source, fetch)) = merge.wanted().pop() {
            let (rows, files) = stores[source.0 as usize].0;
            let page = rows.pager(fetch, Hlc(0), Arc::new(files.clone()))().expect("a known format");
            merge.take(source, page).expect("a page in order");
        } else {
            return partitions;
        }
    }
}
