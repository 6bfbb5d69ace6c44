//! The clients of `q.events`: what they send, and what they conclude from each answer.

use super::episodes::Episode;
use super::registers::{Operation, Registers, Seen};
use super::rows::{Found, Rows, TTL};
use super::statements::{Answer, Row, SERIAL, Server, ints};
use super::views::OF_EVENTS;
use super::{TableEvent, World};
use crate::features::Feature;
use cql_txn::Schema;
use protocol::message::ListKeys;
use protocol::{Key, NodeId, NodeSet, Range, Timestamp};
use quorum::{Consistency, Run, RunStep};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The partitions with rows, and those with conditions. The latter are few, so that statements contend.
pub(super) const ROW_PARTITIONS: std::ops::Range<i32> = 0..24;
pub(super) const CONDITION_PARTITIONS: std::ops::Range<i32> = 100..103;

const LEVELS: [Consistency; 9] = [
    Consistency::ONE,
    Consistency::LOCAL_ONE,
    Consistency::LOCAL_QUORUM,
    Consistency::EACH_QUORUM,
    Consistency::ALL,
    Consistency::QUORUM,
    Consistency::QUORUM,
    Consistency::QUORUM,
    Consistency::QUORUM,
];

/// What a statement does.
#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Inserts these rows, through the batch log if `is_logged`.
    Insert {
        ids: Vec<u64>,
        is_logged: bool,
    },
    Delete(u64),
    /// Repeats the insertion of a deleted row, or writes beside the conditions. It must have no other effect.
    Harmless,
    Read(i32),
    /// A read at a level that must find this row.
    ReadRow(u64),
    List,
    /// Appends `id` to the list of a partition. With `expected`, the last write must be that one.
    Append {
        partition: i32,
        id: i32,
        expected: Option<Option<i32>>,
    },
    SerialRead(i32),
    EpisodeWrite(usize),
    EpisodeRead(usize),
}

/// A statement whose client waits.
struct Open {
    action: Action,
    node: NodeId,
    level: Consistency,
    began: u64,
}

/// The rows of a batch that must apply whole or not at all.
pub(super) struct Batch {
    pub(super) ids: Vec<u64>,
    pub(super) began: u64,
    /// Its coordinator, if that was connected to no other member.
    pub(super) alone_at: Option<NodeId>,
}

#[derive(Default)]
pub(super) struct Clients {
    last_number: u64,
    begun: u64,
    open: BTreeMap<u64, Open>,
    pub(super) last_opened: u64,
    pub(super) failed: BTreeSet<u64>,
    pub(super) rows: Rows,
    pub(super) registers: Registers,
    pub(super) batches: Vec<Batch>,
    pub(super) episodes: Vec<Episode>,
    /// Acknowledged rows, each with its coordinator and its level, that a read at a matching level must find.
    readable: Vec<(u64, NodeId, Consistency)>,
    /// When each disk was lost.
    pub(super) lost_disks: Vec<(u64, NodeId)>,
    pub(super) newest_published: Option<Arc<Schema>>,
}

impl Clients {
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

fn number(value: &Option<Vec<u8>>) -> Option<u64> {
    Some(value.as_ref()?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn is_majority(level: Consistency) -> bool {
    matches!(level, Consistency::QUORUM | Consistency::ALL)
}

/// The writes that a serial read shows, if its three views of them agree.
fn writes_in(rows: Vec<Row>) -> Result<Vec<i32>, String> {
    let rows = Vec::from_iter(rows.into_iter().map(|row| Vec::from_iter(row.into_iter().map(ints))));
    let Some(first) = rows.first() else { return Ok(Vec::new()) };
    let mut sorted = first[0].clone();
    sorted.sort_unstable();
    if first[0].last() != first[1].first() || !rows.iter().map(|row| row[2][0]).eq(sorted) {
        return Err(format!("a serial read is torn: {rows:?}"));
    }
    Ok(first[0].clone())
}

impl World<'_> {
    /// A running node that takes itself for a member, and knows the tables.
    pub(super) fn any_coordinator(&mut self) -> Option<NodeId> {
        let mut nodes = self.options.node_ids();
        nodes.retain(|node| {
            let is_member = self.host(*node).agent.cluster().metadata.nodes().any(|(member, _)| member == *node);
            is_member
                && !self.is_paused(*node)
                && self.process(*node).is_some_and(|process| process.schema.table("q", "lists").is_some())
        });
        nodes.get(self.mixed.rng.index(nodes.len().max(1))).copied()
    }

    pub(super) fn begin_any_statement(&mut self) {
        self.mixed.clients.begun += 1;
        let statements = self.mix().statements;
        if self.mixed.clients.begun < statements {
            // A quarter of the statements follow the faults, when a change of mode makes most of its progress.
            let pause = self.mixed.rng.below(8 * self.options.fault_end / (3 * statements) + 2);
            self.tables_after(pause, TableEvent::Client);
        }
        let Some(node) = self.any_coordinator() else { return };
        self.create_view(node, &OF_EVENTS, 50);
        let has = |feature| self.options.features.has(feature);
        let has_conditions = has(Feature::Conditions);
        let has_batches = has(Feature::BatchLog);
        let rng = &mut self.mixed.rng;
        let level = LEVELS[rng.index(LEVELS.len())];
        let partitions = [(); 3].map(|()| rng.index(ROW_PARTITIONS.len()) as i32);
        let contended = CONDITION_PARTITIONS.start + rng.index(CONDITION_PARTITIONS.len()) as i32;
        match rng.below(100) {
            0..10 if has_conditions => self.append(node, contended, true, level),
            10..16 if has_conditions => self.append(node, contended, false, level),
            16..23 if has_conditions => self.read_serially(node, contended),
            23..25 if has_conditions => {
                let text = format!("UPDATE q.events SET v = 1 WHERE p = {contended} AND c = 0");
                self.begin_action(node, &text, level, Action::Harmless);
            }
            25..35 if has_batches => _ = self.insert(node, &partitions, level, true),
            35..38 if has_batches => self.begin_episode(node),
            38..42 => _ = self.insert(node, &partitions, level, false),
            42..54 => self.delete_any(node, level),
            54..57 => self.list_events(node),
            57..62 => self.read_any_row(node),
            62..80 => self.read(node, partitions[0], Consistency::QUORUM),
            _ => _ = self.insert(node, &partitions[..1], level, false),
        }
    }

    pub(super) fn has_begun_all_statements(&self) -> bool {
        self.mixed.clients.begun == self.mix().statements
    }

    fn open(&mut self, node: NodeId, level: Consistency, action: Action) -> u64 {
        let id = self.mixed.clients.next_number();
        self.mixed.clients.open.insert(id, Open { action, node, level, began: self.time });
        self.mixed.clients.last_opened = id;
        id
    }

    pub(super) fn begin_action(&mut self, node: NodeId, text: &str, level: Consistency, action: Action) {
        let id = self.open(node, level, action);
        self.begin_statement(id, node, text, level);
    }

    fn insertion(&self, id: u64) -> String {
        let row = &self.mixed.clients.rows.0[&id];
        let ttl = if row.has_ttl { TTL } else { 0 };
        let timestamp = if row.has_timestamp { format!("AND TIMESTAMP {id}") } else { String::new() };
        format!("INSERT INTO q.events (p, c, v) VALUES ({}, {id}, 1) USING TTL {ttl} {timestamp}", row.partition)
    }

    /// Inserts a new row into each of the `partitions`, with one statement. Returns their ids.
    pub(super) fn insert(&mut self, node: NodeId, partitions: &[i32], level: Consistency, is_logged: bool) -> Vec<u64> {
        let has_timestamp = self.mix().statements == 0 || self.mixed.rng.percent(70);
        let mut ids = Vec::new();
        for partition in partitions {
            let id = self.mixed.clients.next_number();
            let has_ttl = self.mixed.rng.percent(50);
            self.mixed.clients.rows.on_inserting(id, *partition, has_timestamp, has_ttl);
            ids.push(id);
        }
        let insertions = Vec::from_iter(ids.iter().map(|id| self.insertion(*id))).join("; ");
        let text = match ids.len() {
            1 => insertions,
            _ => format!("BEGIN {} BATCH {insertions}; APPLY BATCH", if is_logged { "" } else { "UNLOGGED" }),
        };
        if is_logged {
            // Spare and removed nodes run too, but no real node has a link to one.
            let members = self.host(node).agent.cluster().metadata.nodes().map(|(member, _)| member).collect();
            let is_alone = self.process(node).is_some_and(|process| process.live.count_in(&members) == 0);
            self.mixed.clients.batches.push(Batch {
                ids: ids.clone(),
                began: self.time,
                alone_at: is_alone.then_some(node),
            });
        }
        self.begin_action(node, &text, level, Action::Insert { ids: ids.clone(), is_logged });
        ids
    }

    /// Only a row with an old timestamp loses to a deletion whatever the clocks show.
    fn delete_any(&mut self, node: NodeId, level: Consistency) {
        let rows = &self.mixed.clients.rows;
        let mut ids = rows.kept();
        ids.retain(|id| rows.0[id].has_timestamp);
        if let Some(id) = ids.get(self.mixed.rng.index(ids.len().max(1))) {
            self.delete(node, *id, level);
        }
    }

    /// Deletes a row, by its key or as a range.
    pub(super) fn delete(&mut self, node: NodeId, id: u64, level: Consistency) {
        let rows = if self.mixed.rng.percent(50) { format!("c = {id}") } else { format!("c >= {id} AND c <= {id}") };
        let text = format!("DELETE FROM q.events WHERE p = {} AND {rows}", self.mixed.clients.rows.0[&id].partition);
        self.mixed.clients.rows.on_deleting(id);
        self.begin_action(node, &text, level, Action::Delete(id));
    }

    /// Repeats the insertion of a deleted row with its old timestamp.
    pub(super) fn insert_again(&mut self, node: NodeId, id: u64) {
        self.begin_action(node, &self.insertion(id), Consistency::QUORUM, Action::Harmless);
    }

    pub(super) fn read(&mut self, node: NodeId, partition: i32, level: Consistency) {
        let text = format!("SELECT c, writetime(v), ttl(v) FROM q.events WHERE p = {partition}");
        self.begin_action(node, &text, level, Action::Read(partition));
    }

    /// Reads a row that was written at a level per data centre, at the lowest level that must find it.
    fn read_any_row(&mut self, node: NodeId) {
        let readable = &self.mixed.clients.readable;
        let Some((id, writer, written)) = readable.get(self.mixed.rng.index(readable.len().max(1))).copied() else {
            return;
        };
        let data_centres = crate::mixed::data_centres(&self.newest_cluster());
        let is_near = data_centres.iter().any(|members| members.contains(node) && members.contains(writer));
        let is_local = written == Consistency::EACH_QUORUM || is_near;
        let level = if is_local { Consistency::LOCAL_QUORUM } else { Consistency::EACH_QUORUM };
        let partition = self.mixed.clients.rows.0[&id].partition;
        let text = format!("SELECT c FROM q.events WHERE p = {partition} AND c = {id}");
        self.begin_action(node, &text, level, Action::ReadRow(id));
    }

    pub(super) fn list_events(&mut self, node: NodeId) {
        let range = Range::whole(self.tables_group().expect("the tables exist"));
        let id = self.open(node, Consistency::QUORUM, Action::List);
        self.begin_listing_statement(
            id,
            node,
            ListKeys { range, table: self.events_table().id, after: None, most: u32::MAX, index: None },
        );
    }

    /// If `is_swap`, the condition is that no other write has followed the last known one.
    pub(super) fn append(&mut self, node: NodeId, partition: i32, is_swap: bool, level: Consistency) {
        let id = self.mixed.clients.next_number() as i32;
        let expected = is_swap.then(|| self.mixed.clients.registers.last.get(&partition).copied());
        let condition = match expected {
            Some(Some(last)) => format!("= {last}"),
            Some(None) => "= null".to_owned(),
            None => "!= 0".to_owned(),
        };
        let text = format!(
            "BEGIN BATCH UPDATE q.events SET log = log + [{id}], last = {id} WHERE p = {partition} IF last {condition}; \
             INSERT INTO q.events (p, c) VALUES ({partition}, {id}); APPLY BATCH"
        );
        self.begin_action(node, &text, level, Action::Append { partition, id, expected });
    }

    pub(super) fn read_serially(&mut self, node: NodeId, partition: i32) {
        let text = format!("SELECT log, last, c FROM q.events WHERE p = {partition} AND c > 0");
        self.begin_action(node, &text, SERIAL, Action::SerialRead(partition));
    }

    pub(super) fn on_answer(&mut self, id: u64, answer: Answer) {
        let open = self.mixed.clients.open.remove(&id).expect("a statement has a client");
        if !matches!(answer, Answer::Rows(..) | Answer::Listed(_)) {
            self.counters.add("statements that failed", 1);
            self.mixed.clients.failed.insert(id);
        }
        let (checker, checked) = match open.action {
            Action::EpisodeWrite(index) => return self.on_episode_written(index, &answer),
            Action::EpisodeRead(index) => return self.on_episode_read(index, answer),
            Action::Append { .. } | Action::SerialRead(_) => ("Q-SERIAL", self.on_serial_statement(&open, answer)),
            _ => ("Q-ROWS", self.on_plain_statement(&open, answer)),
        };
        if let Err(verdict) = checked {
            self.ghost.violate(checker, verdict);
        }
    }

    fn on_plain_statement(&mut self, open: &Open, answer: Answer) -> Result<(), String> {
        let now = self.time;
        let is_known = |server| is_majority(open.level) || matches!(server, Server::Accord(_));
        let rows = &mut self.mixed.clients.rows;
        match (&open.action, answer) {
            (Action::Insert { ids, is_logged }, Answer::Rows(_, server)) => {
                if let [id] = ids[..] {
                    rows.check_times(id, server)?;
                }
                for id in ids {
                    rows.on_inserted(*id, is_known(server), now);
                }
                if matches!(server, Server::Quorums(_)) {
                    self.counters.add("logged batches", (*is_logged).into());
                    self.on_stored_by_quorums(open, ids)?;
                }
            }
            (Action::Insert { ids, .. }, Answer::NotApplied) => {
                for id in ids {
                    rows.on_refused(*id)?;
                }
            }
            (Action::Delete(id), Answer::Rows(_, server)) => rows.on_deleted(*id, is_known(server), now),
            (Action::Read(partition), Answer::Rows(found, server)) => {
                let found = found.iter().map(|row| {
                    let times = Found { write_time: number(&row[1]).unwrap_or(0), ttl: number(&row[2]) };
                    (number(&row[0]).unwrap_or(0), times)
                });
                rows.on_read(*partition, (&found.collect(), server), (open.began, now))?;
            }
            (Action::ReadRow(id), Answer::Rows(found, _)) => {
                if found.is_empty() && !rows.is_deleting(*id) && self.keeps_local_writes() {
                    return Err(format!("a read at {} and level {} misses row {id}", open.node, open.level.0));
                }
                self.counters.add("reads at a level per data centre", 1);
            }
            (Action::List, Answer::Listed(keys)) => {
                let partition = |key: &Key| i32::from_be_bytes((*key.partition).try_into().expect("an int"));
                let partitions = Vec::from_iter(keys.iter().map(partition));
                if !keys.is_sorted_by(|one, next| one < next) {
                    return Err(format!("a listing is out of order or has a partition twice: {partitions:?}"));
                }
                rows.on_listed(&partitions, open.began)?;
                self.counters.add("listings of a quorum table", 1);
            }
            _ => {}
        }
        Ok(())
    }

    fn on_stored_by_quorums(&mut self, open: &Open, ids: &[u64]) -> Result<(), String> {
        for id in ids {
            // The batch log passes the writes to converted partitions on to Accord.
            if ids.len() == 1 || !self.has_begun_change() {
                self.check_level(open.node, self.mixed.clients.rows.0[id].partition, *id, open.level)?;
            }
            if matches!(open.level, Consistency::LOCAL_QUORUM | Consistency::EACH_QUORUM) {
                self.mixed.clients.readable.push((*id, open.node, open.level));
            }
        }
        Ok(())
    }

    fn on_serial_statement(&mut self, open: &Open, answer: Answer) -> Result<(), String> {
        let (partition, expected, seen) = match (&open.action, answer) {
            (Action::SerialRead(partition), Answer::Rows(rows, _)) => (*partition, None, Seen::Read(writes_in(rows)?)),
            (Action::Append { partition, id, expected }, answer) => {
                (*partition, *expected, self.seen_by_writer(open, (*partition, *id), answer)?)
            }
            _ => return Ok(()),
        };
        let what = match seen {
            Seen::Applied(_) => "conditions that applied",
            Seen::Unknown(_) => "conditions with an unknown outcome",
            Seen::NotApplied(_) => "conditions that failed",
            Seen::Refused(..) => "conditions that were false",
            Seen::Read(_) => "serial reads",
        };
        self.counters.add(what, 1);
        self.mixed.clients.registers.record(partition, Operation { start: open.began, end: self.time, expected, seen });
        Ok(())
    }

    fn seen_by_writer(&mut self, open: &Open, (partition, id): (i32, i32), answer: Answer) -> Result<Seen, String> {
        let (mut row, server) = match answer {
            Answer::Rows(mut rows, server) => (rows.remove(0).into_iter().map(ints), server),
            Answer::BelowLevel => {
                self.check_level(open.node, partition, id as u64, Consistency::QUORUM)?;
                return Ok(Seen::Applied(id));
            }
            Answer::NotApplied => return Ok(Seen::NotApplied(id)),
            _ => return Ok(Seen::Unknown(id)),
        };
        if row.next() != Some(vec![1]) {
            // The result has the key and the tested column, unless the partition is empty.
            return Ok(Seen::Refused(id, row.nth(2).and_then(|last| last.first().copied())));
        }
        let is_changing = self.events_table().mode_change().is_some();
        if matches!(server, Server::Quorums(_)) {
            self.counters.add("conditions that quorums applied", 1);
            self.counters.add("conditions that quorums applied during a change of mode", is_changing.into());
            for level in [Consistency::QUORUM, open.level] {
                self.check_level(open.node, partition, id as u64, level)?;
            }
        } else {
            self.counters.add("conditions that Accord applied during a change of mode", is_changing.into());
        }
        Ok(Seen::Applied(id))
    }

    /// Fails unless the replicas that store the row `c` satisfy `level` for the coordinator `node`.
    fn check_level(&self, node: NodeId, partition: i32, c: u64, level: Consistency) -> Result<(), String> {
        let schema = &self.mixed.hosts[&node].process.as_ref().expect("the coordinator has answered").schema;
        let text = format!("SELECT v FROM q.events WHERE p = {partition} AND c = {c}");
        let prepared = cql_txn::prepare(&cql_txn::parse(&text).expect(&text), schema, None).expect(&text);
        if prepared.storage() != cql_txn::Storage::Quorum {
            return Ok(());
        }
        let bound = prepared.bind(&[], schema).expect(&text);
        let key = bound.keys[0].clone();
        let Ok(RunStep::Read(queries)) = Run::new(bound.body, bound.keys, Timestamp::NONE, 0).step() else {
            unreachable!("a SELECT reads");
        };
        let holders = self.tables().holders(&key, &queries[0].1);
        let cluster = self.newest_cluster();
        let replicas = cluster.topology.shard_of(key.routing).expect("the table is placed").nodes();
        let within = |members: &NodeSet| -> NodeSet { replicas.iter().filter(|of| members.contains(*of)).collect() };
        let is_asked = |members: &&NodeSet| level == Consistency::EACH_QUORUM || members.contains(node);
        let mut sets = Vec::from_iter(crate::mixed::data_centres(&cluster).iter().filter(is_asked).map(within));
        sets.retain(|set| !set.is_empty() && level != level.cluster_wide());
        if sets.is_empty() {
            sets.push(replicas.clone());
        }
        if sets.iter().any(|set| Ok(set.count_in(&holders)) < level.required(set.len(), true)) {
            let level = level.0;
            return Err(format!(
                "{node} has acknowledged row {c} at level {level}, but of {replicas:?} it is on {holders:?}"
            ));
        }
        Ok(())
    }
}
