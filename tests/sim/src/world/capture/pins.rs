//! The nodes' snapshots for full backups: pinned rows, and the later writes below the point.

use super::World;
use crate::world::backup::NodeRows;
use backup::wire::{PAUSE_MAX, Probe, Reply};
use backup::{BackupId, Round};
use command_store::PauseStep;
use protocol::message::{EntriesFetched, FetchEntries};
use protocol::{Bytes, Epoch, Hlc, Key, NodeId, StoreId, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

const GONE: &str = "the node has no snapshot for this backup";

type Recording = Vec<(Timestamp, Vec<(Key, Bytes)>)>;

pub(super) struct Pin {
    rows: NodeRows,
    omitted: BTreeSet<u8>,
    /// The highest time until the command has chosen it.
    pub(super) point: Hlc,
    /// One for each store; none once the snapshot is frozen.
    recordings: Vec<Recording>,
}

/// One page of all stores of a node.
pub(super) fn page_of(rows: &NodeRows, fetch: &FetchEntries) -> EntriesFetched {
    let sources = rows.iter().map(|(rows, files)| rows.page_source(fetch, Arc::new(files.clone())));
    let mut page = row_store::page_of(sources.collect(), fetch, Hlc(0)).expect("a known format");
    // The lists are in no schema, and the commands know only the format of CQL.
    page.pieces.retain(|piece| piece.at.key.table != crate::list_append::table());
    page
}

impl World<'_> {
    /// Records the writes that a store applies.
    pub(in crate::world) fn record_for_capture(
        &mut self,
        (node, store): (NodeId, StoreId),
        at: Timestamp,
        writes: &[(Key, Bytes)],
    ) {
        let Some(capture) = &mut self.capture else { return };
        capture.history.on_applied(at, writes);
        for pin in self.service(node).pins.values_mut().filter(|pin| at.hlc() < pin.point) {
            if let Some(recording) = pin.recordings.get_mut(usize::from(store.0)) {
                recording.push((at, writes.to_vec()));
            }
        }
    }

    pub(super) fn pin(&mut self, node: NodeId, id: BackupId, omitted: BTreeSet<u8>) -> Result<Reply, String> {
        self.counters.add("capture: snapshot without a keyspace", (!omitted.is_empty()).into());
        let stores = self.node(node).stores.iter();
        let rows = Vec::from_iter(stores.map(|store| (store.rows.rows.clone(), store.rows.files.clone())));
        let pin = Pin { recordings: vec![Vec::new(); rows.len()], rows, omitted, point: Hlc(u64::MAX) };
        let old = self.service(node).pins.insert(id, pin);
        assert!(old.is_none(), "each attempt of a backup has an id of its own");
        Ok(Reply::Done)
    }

    fn recording(&mut self, node: NodeId, id: BackupId) -> Result<&mut Pin, String> {
        self.service(node).pins.get_mut(&id).filter(|pin| !pin.recordings.is_empty()).ok_or_else(|| GONE.to_owned())
    }

    pub(super) fn frozen(&mut self, node: NodeId, id: BackupId) -> Result<&Pin, String> {
        self.service(node).pins.get(&id).filter(|pin| pin.recordings.is_empty()).ok_or_else(|| GONE.to_owned())
    }

    pub(super) fn probe_pin(&mut self, node: NodeId, id: BackupId, round: Round) -> Result<Reply, String> {
        let (step, point) = match round {
            Round::Pause => (PauseStep::Begin(PAUSE_MAX), None),
            Round::Resume(point) => (PauseStep::Resume(point), Some(point)),
            Round::Probe(point) => (PauseStep::Check, point),
            Round::ProbeWithout(point, _) => (PauseStep::Check, Some(point)),
        };
        let left_out = if let Round::ProbeWithout(_, ids) = &round { Some(&ids[..]) } else { None };
        let group = self.founding().cluster.metadata.group;
        let pin = self.recording(node, id)?;
        pin.point = point.map_or(pin.point, |point| point.min(pin.point));
        let point = pin.point;
        let awaited = backup::serve::awaited_keys(pin.omitted.clone(), group);
        let mut probe = Probe::default();
        for recording in &mut pin.recordings {
            recording.retain(|(at, _)| at.hlc() < point);
            probe.writes.push(recording.len() as u64);
        }
        self.step_pause(node, id.0, step)?;
        let time = self.time;
        let state = self.node(node);
        probe.highest = state.clock.read(state.now(time));
        for (index, store) in state.stores.iter().enumerate() {
            let cut = store.machine.cut_of(point, &awaited, left_out);
            if let Some(by_id) = cut.by_id {
                probe.by_id.get_or_insert_default().extend(by_id);
            }
            probe.epoch = if index == 0 || probe.epoch == cut.epoch { cut.epoch } else { Epoch(0) };
            probe.highest = probe.highest.max(cut.highest);
            probe.unfinished += cut.unfinished;
        }
        Ok(Reply::Probed(probe))
    }

    pub(super) fn freeze(&mut self, node: NodeId, id: BackupId, counts: &[u64]) -> Result<Reply, String> {
        self.step_pause(node, id.0, PauseStep::End)?;
        let pin = self.recording(node, id)?;
        for (((rows, _), recording), count) in pin.rows.iter_mut().zip(std::mem::take(&mut pin.recordings)).zip(counts)
        {
            for (at, writes) in recording.iter().take(*count as usize) {
                rows.apply(*at, writes).expect("a known format");
            }
        }
        Ok(Reply::Done)
    }

    pub(super) fn page(&mut self, node: NodeId, id: BackupId, fetch: &FetchEntries) -> Result<Reply, String> {
        Ok(Reply::Page(page_of(&self.frozen(node, id)?.rows, fetch)))
    }

    pub(super) fn release_pin(&mut self, node: NodeId, id: BackupId) -> Result<Reply, String> {
        self.service(node).pins.remove(&id);
        self.step_pause(node, id.0, PauseStep::End)?;
        Ok(Reply::Done)
    }
}
