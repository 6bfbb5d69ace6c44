//! An agent's jobs on the disk, which take time and may fail, and the pressure on the node's journal.

use super::super::{Event, World};
use super::AgentEvent;
use crate::node::Record;
use crate::reshape::CELLS;
use cluster::{Cluster, Effect, Input, JournalSpace, JournalUsage, Outdated, Pressure, Register};
use protocol::{NodeId, StoreReport};
use std::sync::Arc;

impl World<'_> {
    /// Derives the pressure from the records that compaction cannot delete, because the GC watermark is below them.
    pub(super) fn measure_pressure(&mut self, node: NodeId) {
        let max_bytes = self.founding().journal_max;
        let state = &self.nodes[node.0 as usize - 1];
        let reports = state.stores.iter().map(|store| store.machine.report());
        let gc_before = reports.reduce(StoreReport::join).and_then(|report| report.gc_before);
        let is_needed = |record: &&Record| match record {
            Record::Delta(_, _, id, _) => !id.kind().is_sync_point() && gc_before.is_some_and(|gc| id.hlc() >= gc),
            _ => false,
        };
        let config = &self.hosts[node.0 as usize - 1].config;
        let pressure_at = |live_bytes| {
            let space = if live_bytes < max_bytes { JournalSpace::Ample } else { JournalSpace::Scarce };
            JournalUsage { space, live_bytes, max_bytes, memory: Pressure::Low, gc_before }
                .pressure(config, state.now(self.time).wall)
        };
        // Counting is slow, and needless if all records together would be no pressure.
        self.host(node).pressure = match pressure_at(state.log.len() as u64) {
            Pressure::Low => Pressure::Low,
            _ => pressure_at(state.log.iter().filter(is_needed).count() as u64),
        };
    }

    pub(super) fn start_job(&mut self, node: NodeId, effect: Effect) {
        if let Effect::Erase(job, kept) = &effect {
            self.check_erasure(node, kept);
            self.host(node).erasing = Some(*job);
        }
        // The host hands streamed entries to the stores at once, so they never arrive after a later erasure.
        let Effect::Ingest(job, outdated, mut entries) = effect else { return self.write_soon(node, effect) };
        self.outdate(node, &outdated);
        let has_cells = outdated.entries.iter().any(|(key, _)| key.table == CELLS);
        let is_lost = has_cells && std::mem::take(&mut self.host(node).loses_page_of_cells);
        if is_lost || self.fails_job() {
            entries.truncate(if is_lost { 0 } else { self.changes.rng.index(entries.len() + 1) });
            self.ingest(node, entries);
            let incarnation = self.node(node).incarnation;
            return self.after(1, Event::Agent(node, AgentEvent::Failed(incarnation, job)));
        }
        self.ingest(node, entries);
        self.write_soon(node, Effect::Ingest(job, Outdated::default(), Vec::new()));
    }

    fn outdate(&mut self, node: NodeId, outdated: &Outdated) {
        for (key, name) in &outdated.entries {
            self.counters.add("cells outdated", (key.table == CELLS).into());
            let store = usize::from(self.options.slices().store_of(key.routing).0);
            self.node(node).stores[store].rows.rows.outdate(key, name, outdated.floor);
        }
    }

    fn ingest(&mut self, node: NodeId, entries: Vec<(protocol::Key, protocol::Entry)>) {
        self.counters.add("entries streamed", entries.len() as u64);
        for (key, entry) in entries {
            self.counters.add("cells streamed", (key.table == CELLS).into());
            let store = usize::from(self.options.slices().store_of(key.routing).0);
            self.node(node).stores[store].rows.rows.merge(&key, &[entry]).expect("a known format");
        }
    }

    fn fails_job(&mut self) -> bool {
        let percent = self.founding().job_failure_percent;
        let fails = self.is_faulty() && self.changes.rng.percent(percent);
        self.counters.add("job failed", fails.into());
        fails
    }

    fn write_soon(&mut self, node: NodeId, effect: Effect) {
        let incarnation = self.node(node).incarnation;
        let stall = self.node(node).stall;
        let slowness = stall.step.filter(|_| stall.until > self.time).unwrap_or_default();
        let delay = 1 + self.changes.rng.below(self.options.sync + slowness + 1);
        self.after(delay, Event::Agent(node, AgentEvent::Disk(incarnation, Box::new(effect))));
    }

    pub(super) fn reach_disk(&mut self, node: NodeId, effect: Effect) {
        let (job, has_succeeded) = match effect {
            Effect::Ingest(job, ..) => (job, true),
            Effect::Erase(job, _) if self.host(node).erasing != Some(job) => return,
            Effect::Flush(_) | Effect::Erase(..) if self.node(node).synced < self.node(node).log.len() => {
                return self.write_soon(node, effect);
            }
            Effect::Persist(job, ..) if self.host(node).cannot_persist => (job, false),
            Effect::Erase(job, _)
            | Effect::Flush(job)
            | Effect::Persist(job, ..)
            | Effect::SaveProgress(job, _)
            | Effect::SaveDrops(job, _)
                if self.fails_job() =>
            {
                (job, false)
            }
            Effect::Flush(job) => {
                let state = self.node(node);
                // A real node replays no write that a checkpoint covers. Only a comparison of rows relies on that.
                if state.topology.shards().iter().any(|shard| shard.has_fenced(node)) {
                    state.erased_after = state.log.len();
                }
                (job, state.write_rows())
            }
            Effect::Erase(job, kept) => {
                let state = self.node(node);
                state.write_rows();
                state.erased_after = state.log.len();
                for store in &mut state.stores {
                    store.rows.erase(kept.clone());
                }
                (job, true)
            }
            Effect::Persist(job, register, value) => {
                let stored = &mut self.host(node).stored;
                match register {
                    Register::Metadata => stored.cluster = Arc::new(Cluster::decode(&value).expect("valid metadata")),
                    Register::Schema => stored.schema = crate::reshape::persisted_schema(&stored.schema, &value),
                }
                (job, true)
            }
            Effect::SaveProgress(job, progress) => {
                self.host(node).stored.progress = progress;
                (job, true)
            }
            Effect::SaveDrops(job, drops) => {
                self.host(node).stored.drops = drops;
                (job, true)
            }
            _ => unreachable!("{effect:?} is no job of the disk"),
        };
        self.step_agent(node, Some(Input::Done(job, has_succeeded)));
    }
}
