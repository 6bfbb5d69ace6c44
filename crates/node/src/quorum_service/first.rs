//! What only the first worker's actor does: it keeps the hints, the evidence and the stores, and publishes the status.

use super::inbox::Job;
use super::side_store::{EVIDENCE_PER_CULPRIT, SideStore};
use super::store::{DIRS, Stores};
use super::upkeep::Upkeep;
use super::{QuorumService, completeness, hint_files, policy_file};
use crate::storage::checkpoint::Checkpointer;
use crate::{Error, Fatal};
use arc_swap::ArcSwap;
use cql_txn::{Schema, Storage};
use quorum::hardened::Policy;
use quorum::{Effect, Evidence, Input, Node};
use row_store::disk::RowStore;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{info, warn};

pub(super) struct FirstWorker {
    service: Rc<QuorumService>,
    stores: Arc<Stores>,
    /// The schema that Accord stores.
    schema: Option<Arc<ArcSwap<Schema>>>,
    upkeeps: [Option<Upkeep>; 2],
    /// The journal position after a store's refill, until the store is marked as complete.
    refilled_at: [Option<u64>; 2],
    /// The journal positions that are recorded beside the stores.
    recorded: [u64; 2],
    side: SideStore,
    pub(super) fatal: Fatal,
}

impl FirstWorker {
    pub(super) fn new(
        service: Rc<QuorumService>,
        stores: Arc<Stores>,
        schema: Option<Arc<ArcSwap<Schema>>>,
        fatal: Fatal,
    ) -> Self {
        let mut first = Self {
            side: SideStore::new(&stores.setup, Arc::clone(&service.inboxes)),
            service,
            stores,
            schema,
            upkeeps: [None, None],
            refilled_at: [None, None],
            recorded: [0, 0],
            fatal,
        };
        first.keep_new_stores();
        first
    }

    /// Starts the upkeep of the stores that have been opened.
    pub(super) fn keep_new_stores(&mut self) {
        for index in 0..DIRS.len() {
            if self.upkeeps[index].is_none()
                && let Some(store) = self.stores.get(index)
            {
                let inboxes = &self.service.inboxes;
                let failed = Arc::clone(inboxes);
                let fatal = Rc::new(move |why| failed.push(0, Job::Failed(why)));
                let schema = self.schema.as_ref().filter(|_| index == 0);
                self.upkeeps[index] = Some(Upkeep::start(&self.stores.setup, store, index, inboxes, schema, fatal));
                self.drop_tables();
            }
        }
    }

    /// The checkpointer and the row files of the quorum tables, if their store exists.
    pub(super) fn quorum_files(&mut self) -> Option<(Rc<Checkpointer>, Arc<RowStore>)> {
        self.keep_new_stores();
        let upkeep = self.upkeeps[0].as_ref()?;
        Some((Rc::clone(&upkeep.checkpointer), Arc::clone(&upkeep.store.files)))
    }

    /// Lets each store remove the rows of the tables that its schema has dropped or made transactional.
    pub(super) fn drop_tables(&self) {
        let schemas = [
            self.schema.as_ref().map(|schema| schema.load_full()),
            self.stores.policy.load().as_ref().map(|policy| Arc::clone(policy.definitions())),
        ];
        for (upkeep, schema) in self.upkeeps.iter().zip(schemas) {
            if let Some((Upkeep { store, .. }, schema)) = upkeep.as_ref().zip(schema) {
                store.files.want_indexes(schema.index_definitions(Storage::Quorum));
                store
                    .files
                    .drop_tables(Arc::new(move |table| schema.has_dropped(table) || schema.is_transactional(table)));
            }
        }
    }

    /// Call it once the policy is in the queue of every slice.
    pub(super) fn publish(&self, policy: &Arc<Policy>) {
        self.service.status.borrow_mut().policy = Some(Arc::clone(policy));
        self.stores.policy.store(Some(Arc::clone(policy)));
        self.service.hardened.store(Arc::clone(policy.described()));
        self.service.policy_members.replace(policy.members().keys().copied().collect());
        if let Some(changed) = self.service.on_new_policy.get() {
            changed();
        }
        self.drop_tables();
    }

    /// Performs an effect that only the first slice has.
    pub(super) fn perform(&mut self, effect: Effect) -> Result<(), String> {
        match effect {
            Effect::Retain { is_hardened, kept } => {
                if let Some(upkeep) = &mut self.upkeeps[usize::from(is_hardened)] {
                    upkeep.retain(kept);
                }
            }
            Effect::Refilled { is_hardened, doubtful } => self.on_refilled(usize::from(is_hardened), &doubtful),
            Effect::SaveHint(to, hint) => {
                let needs_file = hint.len() > hint_files::INLINE_BYTES_MAX;
                self.side.save_hint(to, hint, needs_file);
            }
            Effect::LoadHints(to) => {
                if !self.side.load_hints(to) {
                    self.service.inboxes.give(Input::Hints(to, Vec::new()));
                }
            }
            Effect::DropHints(to, numbers) => self.side.drop_hints(to, numbers),
            Effect::SavePolicy(policy) => {
                let written = policy_file::write(&self.stores.setup.data_dir, policy.signed());
                written.map_err(|error| format!("cannot store the policy of the hardened tables: {error}"))?;
                info!(epoch = policy.epoch(), "new policy for hardened tables");
            }
            Effect::Accuse(evidence) => {
                self.side.save_evidence(evidence.clone());
                self.note(evidence, true);
            }
            other => unreachable!("every slice performs {other:?} itself"),
        }
        Ok(())
    }

    fn on_refilled(&mut self, index: usize, doubtful: &[String]) {
        let end = self.stores.end_refill(index);
        self.refilled_at[index] = Some(end.unwrap_or(0));
        if !doubtful.is_empty() {
            warn!("acknowledged writes may be lost, because too few replicas had the rows of {}", doubtful.join(", "));
        }
        if end.is_some() {
            info!("the node has refilled its {} tables", DIRS[index]);
        }
    }

    fn durable(&self, index: usize) -> u64 {
        self.stores.get(index).map_or(0, |store| store.durable())
    }

    pub(super) fn end_turn(&mut self, machine: &Node) {
        for index in 0..DIRS.len() {
            // A comparison skips the entries that the store has already, although they may not be durable yet.
            if self.refilled_at[index].is_some_and(|end| end <= self.durable(index)) {
                self.refilled_at[index] = None;
                self.stores.mark_complete(index);
            }
        }
        let QuorumService { refill_wait, move_wait, .. } = &*self.service;
        for (published, wait) in [(refill_wait, machine.refill_wait()), (move_wait, machine.move_wait())] {
            if published.borrow().as_deref() != wait {
                published.replace(wait.map(str::to_owned));
            }
        }
    }

    /// Records how far the stores' journals have come. A failed attempt is repeated by the next call.
    fn record_positions(&mut self) {
        for index in 0..DIRS.len() {
            let durable = self.durable(index);
            if durable > self.recorded[index] && completeness::record_position(&self.stores.dir(index), durable).is_ok()
            {
                self.recorded[index] = durable;
            }
        }
    }

    pub(super) fn note(&self, evidence: Evidence, is_new: bool) {
        let mut all = self.service.evidence.borrow_mut();
        let records = all.entry(evidence.culprit).or_default();
        if is_new && records.back().is_none_or(|last| evidence.at > last.at + 60_000_000 || last.what != evidence.what)
        {
            warn!("caught lying: {} {}; see the table accord.evidence", evidence.culprit, evidence.what);
        }
        records.push_back(evidence);
        records.drain(..records.len().saturating_sub(EVIDENCE_PER_CULPRIT));
    }

    pub(super) fn every_second(&mut self, machine: &Node) {
        self.record_positions();
        if let Some(upkeep) = &self.upkeeps[0] {
            upkeep.checkpointer.purge_limit.set(machine.purge_limit());
            upkeep.checkpointer.marks_final.set(machine.marks_final());
        }
        self.stores.snapshots.expire();
        self.service.streamed.set(machine.streamed());
        let stores = || self.upkeeps.iter().flatten().map(|upkeep| &upkeep.store);
        let mut status = self.service.status.borrow_mut();
        status.epoch = machine.policy().map_or(0, |policy| policy.epoch());
        status.repair = machine.repair_progress();
        status.merged_pages = machine.merged_pages();
        status.shortage = stores().find_map(|store| store.log.shortage()).map(|error| error.to_string());
        status.slows_writes = stores().any(|store| store.buffers.slows_writes(std::time::Instant::now()));
        status.hint_bytes = self.side.hint_bytes();
        status.row_bytes = stores().map(|store| store.buffers.memory() as u64).sum();
        status.file_bytes = stores().map(|store| store.files.stats().file_bytes).sum();
    }

    /// Closes the hints and the journals, with a last checkpoint. All slices must have stopped.
    pub(super) fn close(&mut self) -> impl Future<Output = Result<(), Error>> + use<> {
        self.side.close();
        self.keep_new_stores();
        self.record_positions();
        let upkeeps = std::mem::take(&mut self.upkeeps);
        async move {
            for upkeep in upkeeps.into_iter().flatten() {
                upkeep.finish().await?;
            }
            Ok(())
        }
    }
}
