//! Removes the old writes from the entries that a returning replica has found to be outdated, in bounded steps.
//!
//! It runs before the flush of the same checkpoint, which then merges the current values. The two need not be atomic:
//! the replica serves no reads yet, and after a crash it compares these entries again.

use crate::update::{Replaced, Update};
use crate::{Change, Checkpoint, Error, Snapshot, Summary, key};
use protocol::{Bytes, Hlc, RowFormat, Size};

/// A step ends once its changes take this much memory.
const STEP_BYTES: Size = Size::new("step of pruning", 16 << 20, 100);

/// The memory of a change besides its key and value.
const CHANGE_OVERHEAD: usize = 64;

pub(crate) struct Pruner<'a> {
    /// The stored keys that remain, the next one last. Each has the time below which its writes go.
    outdated: Vec<(&'a Bytes, &'a Hlc)>,
}

impl<'a> Pruner<'a> {
    pub(crate) fn new(checkpoint: &'a Checkpoint) -> Self {
        let mut outdated = Vec::from_iter(checkpoint.buffers.iter().flat_map(|buffer| &buffer.outdated));
        outdated.sort_unstable_by(|one, other| other.cmp(one));
        Self { outdated }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.outdated.is_empty()
    }

    /// The next changes to store atomically, in key order.
    pub(crate) fn step(
        &mut self,
        format: &dyn RowFormat,
        snapshot: &dyn Snapshot,
        summary: Summary,
    ) -> Result<Vec<Change>, Error> {
        let mut update = Update::new(format, snapshot, summary);
        let mut look_up = snapshot.cursor();
        let mut changes = Vec::new();
        let mut bytes = 0;
        while bytes + update.indexes.memory() < STEP_BYTES.get()
            && let Some((stored, floor)) = self.outdated.pop()
        {
            let (partition, name) = key::decode_entry(stored)?;
            let table = partition.table;
            // Merges remove the entries of a dropped table, and the summary has stopped counting them.
            if update.summary.dropped.contains(&table) {
                continue;
            }
            let Some(old) = look_up(stored)? else { continue };
            let new = format.written_from(table, name, &old, *floor);
            if new.as_ref() != Some(&old) {
                update.replace(&Replaced { table, key: stored, name, old: Some(&old), new: new.as_deref() }, Hlc(0))?;
                bytes += CHANGE_OVERHEAD + stored.len() + new.as_ref().map_or(0, |new| new.len());
                changes.push((stored.clone(), new));
            }
        }
        Ok(update.complete(changes))
    }
}
