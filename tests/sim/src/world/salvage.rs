//! Salvages a backup from copies of some nodes' disks, and checks it against all that has happened (T-SALVAGE).
//!
//! The run goes on undisturbed. The other nodes stand for the lost ones, which may have outlived the survivors.

use super::backup::{BackupEvent, NodeRows, read_merged};
use super::{Event, World};
use crate::checker::{Outcome, Rng};
use crate::ghost::Decision;
use crate::hooks::SimHooks;
use crate::list_append::{decode_list, number_of, stored_list, table};
use crate::node::{Record, replay};
use crate::options::Language;
use backup::salvage::{LossKind, Remains, Salvage, Salvaged, Survivor};
use protocol::{Key, MemoryPartition, Micros, NodeId, Timestamp, TxnId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The lists of a salvaged backup by key number, and the operations that its report lists.
type SalvagedLists = (BTreeMap<u32, Vec<u32>>, Vec<(u32, LossKind)>);

/// The disks that have been copied so far.
#[derive(Default)]
pub(super) struct Salvaging {
    /// How many nodes are yet to stop.
    running: usize,
    /// The event number at which the first one stopped.
    first_stop: Option<u64>,
    disks: BTreeMap<NodeId, Disk>,
}

struct Disk {
    survivor: Survivor,
    log: Vec<Record>,
    rows: NodeRows,
}

/// A committed transaction that appends to lists.
struct Append<'a> {
    id: TxnId,
    at: Timestamp,
    number: u32,
    keys: &'a [Key],
    written: Vec<&'a Key>,
    /// The numbers that it appends to each of those; a bundle may have several.
    numbers: BTreeMap<&'a Key, Vec<u32>>,
}

impl World<'_> {
    /// Chooses the survivors, which stop at once or at different times.
    pub(super) fn plan_salvage(&mut self, delay: u64, mut rng: Rng) {
        if matches!(self.options.language, Language::Cql(_)) {
            return;
        }
        let spread = [1, 1, 30, 1000][rng.index(4)];
        let certain = rng.index(self.nodes.len());
        for (index, node) in self.options.node_ids().into_iter().enumerate() {
            if index == certain || rng.percent(35) {
                self.backups.salvaging.running += 1;
                self.after(delay + rng.below(spread), Event::Backup(BackupEvent::Stop(node)));
            }
        }
    }

    /// Salvages from `nodes` as they are now.
    pub(crate) fn salvage_scripted(&mut self, nodes: &[NodeId]) -> SalvagedLists {
        for node in nodes {
            self.copy_disk(*node, usize::MAX);
        }
        let (salvaged, partitions) = self.salvage();
        let number = |id: TxnId| self.ids.iter().find(|(_, known)| **known == id).map(|(number, _)| *number);
        let listed = salvaged.losses.iter().filter_map(|loss| Some((number(loss.id)?, loss.kind))).collect();
        (partitions.iter().map(|(key, partition)| (number_of(key), stored_list(partition))).collect(), listed)
    }

    pub(super) fn stop_for_salvage(&mut self, node: NodeId) {
        if !self.node(node).is_lost {
            let unsynced = self.backups.rng.index(4);
            self.copy_disk(node, unsynced);
        }
        self.backups.salvaging.running -= 1;
        if self.backups.salvaging.running == 0 && !self.backups.salvaging.disks.is_empty() {
            self.salvage();
        }
    }

    /// Copies what a power cut would leave, with at most this many unsynced records.
    fn copy_disk(&mut self, node: NodeId, unsynced: usize) {
        let state = &mut self.nodes[node.0 as usize - 1];
        let lost = state.log.split_off(state.synced.saturating_add(unsynced).min(state.log.len()));
        let stores = replay(state, &self.options, Micros(0));
        let mut log = state.log.clone();
        for record in &mut log {
            if let Record::Delta(_, _, id, diff) = record {
                **diff = state.resolved(*id, diff).into_owned();
            }
        }
        state.log.extend(lost);
        let mut logged = BTreeSet::new();
        let mut begun = BTreeSet::new();
        for record in &log {
            if let Record::Delta(store, _, id, diff) = record {
                if diff.scope.is_some() {
                    begun.insert((*store, *id));
                }
                // A compaction has deleted the start of this command. A real node's journal is not whole after any deletion.
                if !begun.contains(&(*store, *id)) {
                    continue;
                }
                let mut early = Vec::new();
                if let Some(parts) = &diff.parts {
                    early = state.load(*store, *id).known_writes(*id, &*self.options.language.semantics());
                    early.retain(|(key, _)| parts.applied.contains(key));
                }
                let outcome = if diff.excerpts.is_some() {
                    state.load(*store, *id).outcome().cloned()
                } else {
                    diff.outcome.clone()
                };
                let writes = outcome.iter().flat_map(|outcome| &outcome.writes).chain(&early);
                logged.extend(writes.filter(|(key, _)| key.table == table()).flat_map(|(_, write)| decode_list(write)));
            }
        }
        let keys = self.options.key_numbers().into_iter().map(|key| crate::list_append::key_of(key, &self.options));
        let mut stored = keys
            .flat_map(|key| Vec::from_iter(stores.iter().flat_map(|store| stored_list(&store.rows.partition(&key)))));
        let survivor = Survivor {
            topology: Arc::clone(&state.topology),
            held: stores.iter().flat_map(|store| store.machine.held_ranges()).collect(),
            has_whole_journal: stored.all(|number| logged.contains(&number)),
        };
        let rows = stores.iter().map(|store| (store.rows.rows.clone(), store.rows.files.clone())).collect();
        self.backups.salvaging.first_stop.get_or_insert(self.events);
        self.backups.salvaging.disks.insert(node, Disk { survivor, log, rows });
    }

    fn salvage(&mut self) -> (Salvaged, BTreeMap<Key, MemoryPartition>) {
        let Salvaging { first_stop, disks, .. } = std::mem::take(&mut self.backups.salvaging);
        let mut salvage = Salvage::new(disks.iter().map(|(node, disk)| (*node, disk.survivor.clone())).collect());
        let mut rows = BTreeMap::new();
        for (node, disk) in disks {
            for record in &disk.log {
                if let Record::Delta(store, _, id, diff) = record {
                    salvage.read(node, *store, *id, diff);
                }
            }
            rows.insert(node, disk.rows);
        }
        let salvaged = salvage.decide(&*self.options.language.semantics(), &SimHooks::with_mutant(self.options.mutant));
        for completion in &salvaged.completions {
            let store = usize::from(self.options.slices().store_of(completion.write.0.routing).0);
            if let Some(stores) = rows.get_mut(&completion.node) {
                stores[store].0.apply(completion.at, std::slice::from_ref(&completion.write)).expect("a known format");
            }
        }
        let partitions = read_merged(&*self.options.language.format(), &rows, &salvaged.sources.assign());
        self.counters.add("salvage", 1);
        self.counters.add("salvage completes a write", salvaged.completions.len() as u64);
        for loss in &salvaged.losses {
            self.counters.add(&format!("salvage lists {:?}", loss.kind), 1);
        }
        self.trace.say(self.time, || format!("ss {salvaged:?}"));
        if let Err(verdict) = self.check_salvage(&salvaged, &partitions, first_stop.unwrap_or(0)) {
            self.ghost.violate("T-SALVAGE", verdict);
        }
        self.restore(&partitions);
        (salvaged, partitions)
    }

    /// Each transaction is whole and follows all earlier writes to its keys, or is absent, or the report says otherwise.
    fn check_salvage(
        &self,
        salvaged: &Salvaged,
        partitions: &BTreeMap<Key, MemoryPartition>,
        first_stop: u64,
    ) -> Result<(), String> {
        let appends = self.committed_appends();
        let remains = |key: &Key| {
            let shard = salvaged.sources.shards().iter().find(|shard| shard.range.contains(key.routing));
            shard.map_or(Remains::Fragments, |shard| shard.remains)
        };
        let lists = partitions.iter().filter(|(key, _)| key.table == table());
        let lists: BTreeMap<&Key, Vec<u32>> = lists.map(|(key, partition)| (key, stored_list(partition))).collect();
        let has = |append: &Append<'_>, key: &Key| {
            lists.get(key).is_some_and(|list| append.numbers[key].iter().all(|number| list.contains(number)))
        };
        for (key, list) in &lists {
            let held = appends.iter().filter(|append| append.written.contains(key) && has(append, key));
            let committed: usize = held.map(|append| append.numbers[*key].len()).sum();
            if committed != list.len() {
                return Err(format!("{key:?} is {list:?}, of which only {committed} are committed"));
            }
        }
        let unlisted = salvaged.sources.unlisted(|_| true);
        for append in &appends {
            let Append { id, at, number, .. } = *append;
            if unlisted.is_some_and(|(first, last)| (first..=last).contains(&at.hlc())) {
                continue;
            }
            let listed = salvaged.losses.iter().find(|loss| loss.id == id).map(|loss| loss.kind);
            let written = Vec::from_iter(append.written.iter().filter(|key| remains(key) > Remains::Fragments));
            let held = written.iter().filter(|key| has(append, key)).count();
            let is_as_listed = match listed {
                Some(LossKind::Partial) => true,
                Some(LossKind::Dependent) => held == written.len(),
                Some(LossKind::Omitted) => held == 0,
                None => held == 0 || held == written.len(),
            };
            if !is_as_listed {
                return Err(format!("op {number} has {held} of {} writes, and is listed as {listed:?}", written.len()));
            }
            if listed.is_some() {
                continue;
            }
            for key in append.keys.iter().filter(|key| held > 0 && remains(key) > Remains::Fragments) {
                let is_missing =
                    |other: &&Append<'_>| other.at < at && other.written.contains(&key) && !has(other, key);
                if let Some(other) = appends.iter().find(is_missing) {
                    return Err(format!(
                        "op {number} is not listed, and lacks the earlier op {} at {key:?}",
                        other.number
                    ));
                }
            }
            let op = self.workload.ops.get(number as usize).filter(|op| op.outcome == Outcome::Ok);
            let was_acknowledged = op.and_then(|op| op.complete).is_some_and(|event| event < first_stop);
            if was_acknowledged && held == 0 && written.iter().any(|key| remains(key) == Remains::EveryQuorum) {
                return Err(format!(
                    "op {number} was acknowledged by a quorum with a survivor, and is lost without a word"
                ));
            }
        }
        Ok(())
    }

    fn committed_appends(&self) -> Vec<Append<'_>> {
        let mut appends = Vec::new();
        for (id, txn) in &self.ghost.txns {
            let (Some(Decision::Commit(at)), Some(route)) = (txn.decided, &txn.route) else { continue };
            let writes = txn.writes(*id, &*self.options.language.semantics());
            if let Some((_, write)) = writes.first().filter(|_| route.keys().iter().all(|key| key.table == table())) {
                let write_to = |key| Some((key, decode_list(&writes.iter().find(|(written, _)| written == key)?.1)));
                let numbers: BTreeMap<&Key, Vec<u32>> = route.keys().iter().filter_map(write_to).collect();
                let written = numbers.keys().copied().collect();
                appends.push(Append {
                    id: *id,
                    at,
                    number: decode_list(write)[0],
                    keys: route.keys(),
                    written,
                    numbers,
                });
            }
        }
        appends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_without_the_first_record_of_a_write_is_not_whole() {
        let node = NodeId(1);
        let is_whole = |world: &mut World<'_>| {
            world.copy_disk(node, 0);
            world.backups.salvaging.disks[&node].survivor.has_whole_journal
        };
        let mut world = World::new(7, crate::Setting::default().options(), None);
        world.begin_scripted(node, 0, 1);
        world.run();
        assert!(is_whole(&mut world));

        let state = world.node(node);
        assert!(state.write_rows());
        let has_outcome = |record: &Record| matches!(record, Record::Delta(.., diff) if diff.outcome.is_some());
        state.delete_prefix(state.log.iter().position(has_outcome).unwrap());
        assert!(!is_whole(&mut world));
    }
}
