//! Restores each backup and salvage into a new cluster of another shape, as `accordd backup restore` does (T-RESTORE).
//!
//! Nodes lose power during the load, and the operator then runs the command again. After a last power cut of all nodes,
//! each must have exactly the partitions that it replicates.

use super::World;
use crate::checker::Rng;
use crate::hooks::SimHooks;
use crate::layout::Layout;
use crate::options::Options;
use crate::rows::SimRows;
use backup::part::PartId;
use backup::wire::{Mark, Request};
use backup::{BackupId, Load, Stage};
use protocol::{Entry, Epoch, Hlc, Key, MemoryPartition, NodeId, Range, Shard, StoreId, Topology};
use row_store::MemoryFiles;
use std::collections::{BTreeMap, BTreeSet};

const BACKUP: BackupId = BackupId(1);

/// A backup has at least this many parts, if it has the entries. It takes several to reach a mark.
const PARTS_MIN: usize = 12;

/// The most power cuts of one restore, and the percentages of loads and marks that they interrupt.
const CUTS_MAX: u32 = 3;
const LOAD_CUT_PERCENT: u32 = 2;
const MARK_CUT_PERCENT: u32 = 10;

/// The cluster into which a backup is restored.
struct Target {
    options: Options,
    nodes: BTreeMap<NodeId, Vec<SimRows>>,
    marks: BTreeMap<NodeId, Option<Mark>>,
    /// Its GC watermark, which is above the backup's point, so that checkpoints purge during the load.
    horizon: Hlc,
    cuts: u32,
}

impl Target {
    fn new(options: &Options, layout: Layout, store_count: u16, horizon: Hlc) -> Self {
        let options = Options { layout, store_count, ..options.clone() };
        let open = |store| SimRows::open(&options, StoreId(store), MemoryFiles::default());
        let nodes = options.node_ids().into_iter().map(|node| (node, (0..store_count).map(open).collect())).collect();
        let marks = options.node_ids().into_iter().map(|node| (node, None)).collect();
        Self { options, nodes, marks, horizon, cuts: 0 }
    }

    fn cut_power(&mut self, node: NodeId) {
        for (rows, store) in self.nodes.get_mut(&node).into_iter().flatten().zip(0..) {
            *rows = SimRows::open(&self.options, StoreId(store), rows.files.clone());
        }
    }

    fn serve(&mut self, node: NodeId, request: Request) {
        let stores = self.nodes.get_mut(&node).expect("a node of the layout");
        match request {
            Request::Load(.., entries) => {
                for (key, entry) in entries {
                    let store = usize::from(self.options.slices().store_of(key.routing).0);
                    stores[store].rows.merge(&key, &[entry]).expect("a known format");
                }
            }
            Request::Mark(mark) => {
                for rows in stores {
                    rows.checkpoint(self.horizon);
                }
                self.marks.insert(node, Some(mark));
            }
            other => unreachable!("{other:?} is no request of a load"),
        }
    }

    /// Runs the command once. Returns false if `is_cut` has interrupted it.
    fn load(&mut self, parts: &[Vec<u8>], topology: &Topology, is_cut: &mut CutPlan<'_>) -> bool {
        let hooks = SimHooks::with_mutant(self.options.mutant);
        let mut load = Load::new(BACKUP, 0, parts.len() as u64, &self.marks, &hooks);
        for (part, number) in parts.iter().zip(0..).skip(load.loaded() as usize) {
            let id = part_id(number);
            let entries = id.decode(part).expect("an intact part");
            for round in load.rounds(id, entries, topology).expect("every group has shards") {
                let cuts = self.cuts;
                for (node, request) in round {
                    if self.cuts < CUTS_MAX && is_cut(node, &request) {
                        self.cuts += 1;
                        self.cut_power(node);
                    } else {
                        self.serve(node, request);
                    }
                }
                if self.cuts > cuts {
                    return false;
                }
            }
        }
        true
    }

    /// Restores `partitions` in parts of `part_size` entries, and compares the result.
    fn restore(
        &mut self,
        partitions: &BTreeMap<Key, MemoryPartition>,
        part_size: usize,
        is_cut: &mut CutPlan<'_>,
    ) -> Result<(), String> {
        let topology = topology_of(self.options.layout, partitions);
        let parts = parts_of(partitions, part_size);
        while !self.load(&parts, &topology, is_cut) {}
        for node in self.options.node_ids() {
            self.cut_power(node);
        }
        let format = self.options.language.format();
        for (key, partition) in partitions {
            let mut expected = partition.clone();
            expected.purge(&*format, key.table, Hlc(u64::MAX));
            let store = usize::from(self.options.slices().store_of(key.routing).0);
            for (node, stores) in &self.nodes {
                let found = stores[store].partition(key);
                let is_right = if topology.replicates(*node, key) { found == expected } else { found.0.is_empty() };
                if !is_right {
                    return Err(format!("{key:?} is restored as {found:?} at {node}, and the backup has {expected:?}"));
                }
            }
        }
        Ok(())
    }
}

/// Decides whether a node loses power instead of serving a request.
type CutPlan<'p> = dyn FnMut(NodeId, &Request) -> bool + 'p;

fn part_id(number: u64) -> PartId {
    PartId { backup: BACKUP, stage: Stage::Transactional, number }
}

/// The stored parts of a backup.
fn parts_of(partitions: &BTreeMap<Key, MemoryPartition>, part_size: usize) -> Vec<Vec<u8>> {
    let mut entries: Vec<(Key, Entry)> = Vec::new();
    for (key, partition) in partitions {
        entries.extend(partition.0.clone().into_iter().map(|entry| (key.clone(), entry)));
    }
    entries.sort_by_key(|(key, _)| key.table);
    entries
        .chunks(part_size)
        .zip(0..)
        .map(|(part, number)| part_id(number).encode(part).expect("a small part"))
        .collect()
}

/// The shards of `layout` in each replication group of `partitions`.
fn topology_of(layout: Layout, partitions: &BTreeMap<Key, MemoryPartition>) -> Topology {
    let pattern = layout.topology();
    let mut shards = Vec::new();
    for group in BTreeSet::from_iter(partitions.keys().map(|key| key.routing.group)) {
        let copy = |shard: &Shard| Shard { range: Range { group, ..shard.range }, ..shard.clone() };
        shards.extend(pattern.shards().iter().map(copy));
    }
    Topology::of_shards(Epoch(1), shards).expect("the layout covers each group")
}

impl World<'_> {
    pub(super) fn restore(&mut self, partitions: &BTreeMap<Key, MemoryPartition>) {
        let entry_count: usize = partitions.values().map(|partition| partition.0.len()).sum();
        if entry_count == 0 {
            return;
        }
        let rng: &mut Rng = &mut self.backups.restore_rng;
        let layout = [Layout::Three, Layout::FourOverlapping, Layout::Pairs][rng.index(3)];
        let horizon = self.nodes.iter().map(|node| node.clock.highest()).max().unwrap_or_default();
        let mut target = Target::new(&self.options, layout, 1 + rng.below(2) as u16, horizon);
        let part_size = (entry_count / (PARTS_MIN + rng.index(PARTS_MIN))).max(1);
        let mut is_cut = |_, request: &Request| {
            rng.percent(if matches!(request, Request::Mark(_)) { MARK_CUT_PERCENT } else { LOAD_CUT_PERCENT })
        };
        if let Err(verdict) = target.restore(partitions, part_size, &mut is_cut) {
            self.ghost.violate("T-RESTORE", verdict);
        }
        self.counters.add("restore", 1);
        self.counters.add("restore continued", target.cuts.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list_append::key_of;
    use crate::script::Setting;
    use protocol::{Bytes, Mutant};

    /// Node 3 loses power just before the first mark, which the others store.
    fn restore_with_a_cut(mutant: Option<Mutant>) -> Result<(), String> {
        let options = Setting { mutant, ..Setting::default() }.options();
        let list = (1..=20).map(|number| (Bytes::copy_of(&[number]), Bytes::copy_of(&[0, 0, 0, number])));
        let partitions = [(key_of(0, &options), MemoryPartition(list.collect()))].into();
        let mut is_due = true;
        let mut is_cut = |node, request: &Request| {
            node == NodeId(3) && matches!(request, Request::Mark(_)) && std::mem::take(&mut is_due)
        };
        Target::new(&options, Layout::Three, 2, Hlc(0)).restore(&partitions, 1, &mut is_cut)
    }

    #[test]
    fn an_interrupted_restore_continues_at_the_lowest_mark() {
        assert_eq!(restore_with_a_cut(None), Ok(()));
        let is_detected = restore_with_a_cut(Some(Mutant::RestoreResumesAtHighestMark)).is_err();
        assert_eq!(is_detected, cfg!(feature = "mutants"));
    }
}
