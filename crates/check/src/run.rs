//! The state machine of one check. It has one task in flight at a time.

use crate::findings::{Fault, Findings};
use crate::sample::Sample;
use crate::scope::{self, Target};
use crate::suspects::Suspects;
use crate::views::{self, Views};
use crate::witnesses::Witnesses;
use crate::{Difference, Kind, Progress, Record, Report};
use cql_txn::{Bound, Schema};
use protocol::message::{EntriesInspected, EntryFault, EntryPosition, FetchEntries, InspectEntries, ReplyVerb};
use protocol::{
    Blob, Epoch, Hlc, Judgement, Key, Micros, NodeId, NodeSet, Range, Rebuilds, Replicas, Shard, TableId, Token,
    Topology, invariant,
};
use std::collections::{BTreeMap, BTreeSet};

const RETRY_PAUSE: Micros = Micros::from_millis(250);

/// What each key of a transaction counts against the rate, in bytes.
const TXN_KEY_COST: u64 = 256;

/// The most pages with undecided rows. Each is read again every few seconds.
const SUSPECT_PAGES_MAX: usize = 256;

/// The pace and the sizes of a check.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes that each replica reads in a second.
    pub rate: u64,
    /// How long the check waits for a node or for garbage collection, before it goes on without.
    pub timeout: Micros,
    /// The most bytes that a replica reads for one request.
    pub page_bytes: u64,
    /// The most rows that one transaction compares with a view.
    pub batch_rows: usize,
    /// While the undecided rows take this much memory, no further page is read.
    pub suspect_bytes: usize,
}

impl Limits {
    /// The sizes of a real node.
    pub fn new(rate: u64, timeout: Micros) -> Self {
        Self { rate, timeout, page_bytes: rate.min(1 << 20), batch_rows: 128, suspect_bytes: 32 << 20 }
    }
}

/// Work for the host.
#[derive(Debug)]
pub enum Task {
    /// Send the request to these nodes, and pass the replies that arrive in time to [`Check::on_replies`].
    Ask(NodeSet, Box<InspectEntries>),
    /// Run a read transaction, and call [`Check::on_result`].
    Transact(Box<Bound>),
    /// Call [`Check::next`] again at this time.
    Wait(Micros),
    /// Store the [`Check::judgement`], and call [`Check::finish`].
    Done,
}

/// A request in flight.
#[derive(Debug)]
struct Round {
    nodes: NodeSet,
    /// Where the next replicas take over; `None` at the end of the ring.
    shard_end: Option<EntryPosition>,
    /// The index of the suspects that are read again; `None` for a new page.
    suspects: Option<usize>,
}

/// One check.
#[derive(Debug)]
pub struct Check {
    limits: Limits,
    is_of_all_tables: bool,
    /// See [`InspectEntries`]. The horizon never falls, and is above all that the earlier samples had purged.
    before: Hlc,
    horizon: Hlc,
    targets: Vec<Target>,
    /// The index of the current target, and the start of its next page unless that is the first.
    current: usize,
    position: Option<EntryPosition>,
    suspects: Vec<Suspects>,
    /// New pages and suspects take turns, so that neither holds the other up.
    is_suspects_turn: bool,
    views: Views,
    round: Option<Round>,
    page_bytes: u64,
    /// When the rate or a failure allows the next task.
    due: Micros,
    /// Since when each of these nodes, and the transactions, have only failed.
    failing: BTreeMap<NodeId, Micros>,
    txns_failing: Option<Micros>,
    obstacle: Option<String>,
    /// The nodes that have failed for too long, each with the reason.
    skipped: BTreeMap<NodeId, String>,
    /// The epoch and the known rebuilds at the first task.
    began: Option<(Epoch, Rebuilds)>,
    /// The rebuilds and the witnesses at the last task.
    rebuilds: Rebuilds,
    witnesses: Witnesses,
    /// The epoch from which `witnesses` has its blames.
    epoch: Epoch,
    is_done: bool,
    findings: Findings,
}

fn start_of(group: u8, token: i64, table: TableId) -> EntryPosition {
    EntryPosition::start_of(Key::with_token(group, Token(token), table, &[]))
}

/// The replicas of `key`, and the range from its shard on for which they stay the same.
fn replicas_from<'t>(topology: &'t Topology, key: &Key) -> Option<(&'t Replicas, Range)> {
    let shards = &topology.shards()[topology.shard_index(key.routing)?..];
    let first = shards.first()?;
    let replicas = &first.latest().current;
    let same = shards.iter().take_while(|of| of.range.group == first.range.group && of.latest().current == *replicas);
    Some((replicas, Range { end: same.last()?.range.end, ..first.range }))
}

impl Check {
    /// Starts to compare the values from below the time `before`, in the keyspaces and tables that `scopes` name, or in all.
    pub fn new(schema: &Schema, scopes: &[String], before: Hlc, limits: Limits) -> Result<Self, String> {
        let mut findings = Findings::default();
        let targets = scope::targets(schema, scopes, &mut findings.report.notes)?;
        findings.report.tables = targets.len() as u64;
        let mut built = BTreeSet::new();
        for (keyspace, table) in targets.iter().filter_map(|target| target.find(schema)) {
            if table.build().is_active() {
                views::add_gap(keyspace, table, "it is still being built", &mut findings);
            } else if table.view().is_some() {
                built.insert(table.id);
            }
        }
        Ok(Self {
            limits,
            is_of_all_tables: scopes.is_empty(),
            before,
            horizon: before,
            targets,
            current: 0,
            position: None,
            suspects: Vec::new(),
            is_suspects_turn: false,
            views: Views::new(built, limits.batch_rows),
            round: None,
            page_bytes: limits.page_bytes,
            due: Micros(0),
            failing: BTreeMap::new(),
            txns_failing: None,
            obstacle: None,
            skipped: BTreeMap::new(),
            began: None,
            rebuilds: Rebuilds::new(),
            witnesses: Witnesses::default(),
            epoch: Epoch(0),
            is_done: false,
            findings,
        })
    }

    /// The next task. `now` is the monotonic time, and `rebuilds` has those of this node and of its peers.
    pub fn next(&mut self, now: Micros, schema: &Schema, topology: &Topology, rebuilds: Rebuilds) -> Task {
        invariant!(self.round.is_none(), "the host answers each task before it asks for the next");
        self.follow(topology, rebuilds);
        if now < self.due {
            return Task::Wait(self.due);
        }
        if let Some(txn) = self.views.next_txn(schema, &mut self.findings) {
            self.charge(now, TXN_KEY_COST * txn.keys.len() as u64);
            return Task::Transact(Box::new(txn));
        }
        self.suspects.retain(|suspects| !suspects.rows.is_empty() && suspects.target.find(schema).is_some());
        loop {
            let may_read_page = self.current < self.targets.len()
                && self.suspects.len() < SUSPECT_PAGES_MAX
                && self.suspects.iter().map(Suspects::memory).sum::<usize>() < self.limits.suspect_bytes;
            let first = self.suspects.iter().enumerate().map(|(index, suspects)| (suspects.due, index)).min();
            let task = match first {
                Some((due, index)) if due <= now && (self.is_suspects_turn || !may_read_page) => {
                    self.ask_again(index, topology)
                }
                _ if may_read_page => self.ask_for_page(schema, topology),
                Some((due, _)) => Some(Task::Wait(due)),
                None => {
                    self.is_done = true;
                    self.protect_sole_replicas(schema, topology);
                    Some(Task::Done)
                }
            };
            if let Some(task) = task {
                return task;
            }
        }
    }

    fn follow(&mut self, topology: &Topology, rebuilds: Rebuilds) {
        self.began.get_or_insert_with(|| (topology.epoch(), rebuilds.clone()));
        if std::mem::replace(&mut self.epoch, topology.epoch()) != topology.epoch() {
            self.witnesses.blames = topology.blames().clone();
        }
        self.witnesses.copies = topology.map().trust.copies(&rebuilds);
        self.rebuilds = rebuilds;
    }

    /// Rules out the rebuild of a node that has the only replica of some rows, in whichever kind of table.
    fn protect_sole_replicas(&mut self, schema: &Schema, topology: &Topology) {
        let report = &mut self.findings.report;
        let Some(node) = report.node_to_rebuild() else { return };
        let is_sole = |shard: &Shard| shard.latest().current.voters().iter().eq([NodeId(node)]);
        let mut used = schema.keyspaces.values().filter(|keyspace| !keyspace.tables.is_empty());
        let sole =
            used.find(|of| topology.shards_in(Range::whole(of.replication.group())).any(|(_, shard)| is_sole(shard)));
        if let Some(keyspace) = sole {
            report.forbid_rebuild(&format!("node {node} has the only replica of a part of keyspace {}", keyspace.name));
        }
    }

    /// Without a task, it has passed over the table.
    fn ask_for_page(&mut self, schema: &Schema, topology: &Topology) -> Option<Task> {
        self.is_suspects_turn = true;
        let task = self.targets[self.current].find(schema).and_then(|(keyspace, table)| {
            let from = self.position.clone().unwrap_or_else(|| start_of(keyspace.group_of(table), i64::MIN, table.id));
            self.ask(from, start_of(0, i64::MIN, TableId(table.id.0 + 1)), None, topology)
        });
        if task.is_none() {
            self.advance_to(None);
        }
        task
    }

    /// Without a task, it has dropped the suspects.
    fn ask_again(&mut self, index: usize, topology: &Topology) -> Option<Task> {
        self.is_suspects_turn = false;
        let mut rows = self.suspects[index].rows.keys();
        let first = rows.next().expect("suspects without rows were removed");
        let last = rows.next_back().unwrap_or(first);
        let until = EntryPosition { name: [&last.name[..], &[0]].concat().into(), ..last.clone() };
        let task = self.ask(first.clone(), until, Some(index), topology);
        if task.is_none() {
            self.suspects.swap_remove(index);
        }
        task
    }

    fn ask(
        &mut self,
        from: EntryPosition,
        until: EntryPosition,
        suspects: Option<usize>,
        topology: &Topology,
    ) -> Option<Task> {
        let table = from.key.table;
        let Some((replicas, range)) = replicas_from(topology, &from.key) else {
            self.findings.add_gap(table, "a new keyspace has no replicas yet".to_owned());
            return None;
        };
        let mut nodes = NodeSet::new();
        for node in replicas.nodes.iter() {
            let fenced = replicas.fenced.contains(node).then_some("it is fenced");
            match fenced.or(self.skipped.get(&node).map(String::as_str)) {
                Some(why) => self.findings.add_gap(table, format!("node {} was not fully compared: {why}", node.0)),
                None => drop(nodes.insert(node)),
            }
        }
        let shard_end = range.end.0.checked_add(1).map(|token| start_of(range.group, token, table));
        self.round = Some(Round { nodes: nodes.clone(), shard_end, suspects });
        let fetch = FetchEntries { ranges: vec![range], from: Some(from) };
        let request =
            InspectEntries { fetch, until, before: self.before, horizon: self.horizon, bytes: self.page_bytes };
        Some(Task::Ask(nodes, Box::new(request)))
    }

    /// `None` is the end of the current table.
    fn advance_to(&mut self, next: Option<EntryPosition>) {
        self.current += usize::from(next.is_none());
        self.position = next;
    }

    fn charge(&mut self, now: Micros, bytes: u64) {
        self.due = self.due.max(now) + Micros(bytes.saturating_mul(1_000_000) / self.limits.rate.max(1));
    }

    /// Takes the replies to [`Task::Ask`].
    pub fn on_replies(&mut self, now: Micros, schema: &Schema, replies: BTreeMap<NodeId, ReplyVerb>) {
        let round = self.round.take().expect("the host answers only the task that it was given");
        let Some(pages) = self.pages_of(now, &round.nodes, replies) else {
            // A slow disk may manage a smaller page in time.
            self.page_bytes = self.page_bytes.div_ceil(2);
            self.due = now + RETRY_PAUSE;
            return;
        };
        self.obstacle = None;
        self.page_bytes = self.limits.page_bytes.min(2 * self.page_bytes);
        self.charge(now, pages.values().map(|page| page.bytes).max().unwrap_or_default());
        let mut sample = Sample::of(&pages);
        sample.next = sample.next.or(round.shard_end);
        self.horizon = self.horizon.max(sample.latest);
        match round.suspects {
            Some(index) => self.on_suspects_read(now, schema, index, &sample),
            None => self.on_page_read(now, schema, sample),
        }
    }

    /// `None` unless all of `nodes` have sent their page.
    fn pages_of(
        &mut self,
        now: Micros,
        nodes: &NodeSet,
        mut replies: BTreeMap<NodeId, ReplyVerb>,
    ) -> Option<BTreeMap<NodeId, EntriesInspected>> {
        let mut pages = BTreeMap::new();
        for node in nodes.iter() {
            let why = match replies.remove(&node) {
                Some(ReplyVerb::EntriesInspected(page)) => {
                    self.failing.remove(&node);
                    pages.insert(node, page);
                    continue;
                }
                Some(ReplyVerb::Unavailable(refusal)) => refusal.why,
                _ => "it does not answer".to_owned(),
            };
            self.obstacle = Some(format!("node {}: {why}", node.0));
            if now - *self.failing.entry(node).or_insert(now) >= self.limits.timeout {
                self.skipped.insert(node, why);
            }
        }
        (pages.len() == nodes.len()).then_some(pages)
    }

    fn on_page_read(&mut self, now: Micros, schema: &Schema, sample: Sample) {
        let target = &self.targets[self.current];
        let Some((keyspace, table)) = target.find(schema) else { return };
        for (node, row, fault) in &sample.faults {
            let (kind, index) = match fault {
                EntryFault::Undecodable => {
                    self.findings.blame(*node, row, None);
                    (Kind::Undecodable, None)
                }
                EntryFault::Unindexed(id) => {
                    let Some((_, index)) = keyspace.indexes().find(|(_, index)| index.id == *id) else { continue };
                    (Kind::Missing, Some(format!("index {}.{}", keyspace.name, index.name)))
                }
            };
            self.findings.add((keyspace, table), row, Fault { kind, nodes: NodeSet::from_iter([*node]), index });
        }
        if !sample.differing.is_empty() {
            self.suspects.push(Suspects::of(target.clone(), &sample, self.before, now));
        }
        let mut rows = sample.equal;
        rows.extend(sample.differing.into_keys());
        self.findings.report.rows += rows.len() as u64;
        self.views.begin((keyspace, table), rows);
        self.advance_to(sample.next);
    }

    fn on_suspects_read(&mut self, now: Micros, schema: &Schema, index: usize, sample: &Sample) {
        let mut suspects = self.suspects.swap_remove(index);
        let Some(table) = suspects.target.find(schema) else { return };
        if let Some(next) = &sample.next {
            self.suspects.push(suspects.split_off(next));
        }
        for (row, hashes) in suspects.judge(sample, now) {
            self.findings.add_differing(table, &row, &hashes, &self.witnesses);
        }
        match suspects.obstacle(now, self.limits.timeout) {
            Some(why) if !suspects.rows.is_empty() => {
                let Target { id, title, .. } = &suspects.target;
                self.findings.add_gap(*id, format!("cannot tell whether some rows of {title} differ, because {why}"));
            }
            _ => self.suspects.push(suspects),
        }
    }

    /// Takes the result of [`Task::Transact`], or `None` if that has failed.
    pub fn on_result(&mut self, now: Micros, schema: &Schema, result: Option<&Blob>) {
        if let Some(result) = result {
            self.txns_failing = None;
            self.obstacle = None;
            self.charge(now, result.bytes.len() as u64);
            return self.views.on_result(result, schema, &mut self.findings);
        }
        self.views.on_failure();
        self.obstacle = Some("a read of a view".to_owned());
        self.due = now + RETRY_PAUSE;
        if now - *self.txns_failing.get_or_insert(now) >= self.limits.timeout {
            self.views.abandon("its transactions fail", schema, &mut self.findings);
        }
    }

    /// How far it has come.
    pub fn progress(&self) -> Progress {
        let token = self.position.as_ref().map_or(i64::MIN, |position| position.key.routing.token.0);
        let percent = ((u128::from(token.abs_diff(i64::MIN)) * 100) >> 64) as u8;
        let report = &self.findings.report;
        Progress {
            tables: report.tables,
            tables_done: self.current as u64,
            current: self.targets.get(self.current).map(|target| (target.title.clone(), percent)),
            rows: report.rows,
            undecided_rows: self.suspects.iter().map(|suspects| suspects.rows.len() as u64).sum(),
            differing_rows: report.differing_rows,
            obstacle: self.obstacle.clone(),
        }
    }

    /// The differences that it has listed so far.
    pub fn differences(&self) -> &[Difference] {
        &self.findings.report.differences
    }

    /// Adds the differences so far to `record`, so that a check which is cancelled or takes days still raises the alarm.
    pub fn record_differences(&self, record: &mut Record) {
        for table in &self.findings.differing {
            record.set_differing(*table, self.before);
        }
    }

    /// What the metadata should record, or `None` if it has all that. Before [`Task::Done`], that only adds blames.
    pub fn judgement(&self, topology: &Topology) -> Option<Judgement> {
        let (began, first_rebuilds) = self.began.as_ref()?;
        let Findings { report, incomplete, disputed, blames, .. } = &self.findings;
        let trust = &topology.map().trust;
        let is_decided = |table: &TableId| {
            let is_in_scope = self.is_of_all_tables || self.targets.iter().any(|target| target.id == *table);
            self.is_done && is_in_scope && !incomplete.contains(table) && !disputed.contains(table)
        };
        let decided = BTreeSet::from_iter(trust.blames.iter().map(|(_, table, _)| table).filter(is_decided));
        let is_all_equal = self.is_done
            && self.is_of_all_tables
            && incomplete.is_empty()
            && !report.is_disputed
            && blames.is_empty()
            && *first_rebuilds == self.rebuilds;
        let verifies_copy = is_all_equal && !trust.copies(&self.rebuilds).is_empty();
        (verifies_copy || !blames.is_empty() || !decided.is_empty()).then(|| Judgement {
            began: *began,
            blames: blames.clone(),
            decided,
            rebuilds: self.rebuilds.clone(),
            is_all_equal,
        })
    }

    /// Ends the check after [`Task::Done`] at the cluster time `now`, and adds its result to `record`.
    pub fn finish(self, now: Hlc, record: &mut Record) -> Report {
        invariant!(self.current == self.targets.len() && self.suspects.is_empty(), "only a whole check clears a table");
        self.record_differences(record);
        let Findings { report, differing, incomplete, .. } = self.findings;
        for target in self.targets.iter().filter(|of| !differing.contains(&of.id) && !incomplete.contains(&of.id)) {
            record.set_equal(target.id, self.before);
        }
        if self.is_of_all_tables && incomplete.is_empty() {
            record.set_checked(now);
        }
        report
    }
}
