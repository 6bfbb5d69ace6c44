//! Replays the journal of quorum or hardened tables.

use super::roots::SharedRoots;
use journal::{BytePosition, Kind, VerifiedLog};
use protocol::{Entry, Key};
use quorum::hardened::Policy;
use quorum::{Replay, Roots};
use std::sync::Arc;
use tracing::warn;

pub(super) const RECORD_VERSION: u8 = 1;

/// The bytes of records that are verified at once.
const BATCH_BYTES: usize = 4 << 20;

type Record = (Key, Vec<Entry>);

/// Passes the writes above the checkpoint at `stored` to `merge`. With a `policy`, it leaves out those whose signatures are
/// wrong, which it verifies on `threads`.
pub(crate) fn replay(
    log: &VerifiedLog,
    stored: BytePosition,
    policy: Option<&Policy>,
    threads: usize,
    mut merge: impl FnMut(&Key, &[Entry]) -> Result<(), String>,
) -> Result<(), String> {
    let mut records = log.replay();
    if stored < records.first() {
        return Err("the rows are missing or older than the journal".to_owned());
    }
    // Without fsync, a power cut can leave the rows ahead of the journal. Merging a write twice does no harm.
    let stored = if stored > records.end() { BytePosition::ZERO } else { stored };
    let roots: Arc<dyn Roots> = Arc::new(SharedRoots::default());
    let mut forged = 0;
    loop {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(record) = records.next()
        {
            let record = record.map_err(|error| error.to_string())?;
            let is_known = (record.kind, record.version) == (Kind::ENTRIES, RECORD_VERSION);
            let decoded = if is_known { quorum::decode::<Record>(&record.payload) } else { None };
            let decoded = decoded.ok_or("the journal has a record that this build cannot decode")?;
            if record.position > stored {
                bytes += record.payload.len();
                batch.push(decoded);
            }
        }
        if batch.is_empty() {
            break;
        }
        let kept = policy.map_or_else(|| vec![true; batch.len()], |policy| verify(&batch, policy, &roots, threads));
        for ((key, entries), is_kept) in batch.iter().zip(kept) {
            if is_kept {
                merge(key, entries)?;
            } else {
                forged += 1;
            }
        }
    }
    if forged > 0 {
        warn!("the journal of hardened tables has {forged} writes with wrong signatures, which are left out");
    }
    Ok(())
}

/// Whether each record is kept.
fn verify(batch: &[Record], policy: &Policy, roots: &Arc<dyn Roots>, threads: usize) -> Vec<bool> {
    let mut kept = vec![false; batch.len()];
    let share = batch.len().div_ceil(threads);
    std::thread::scope(|scope| {
        for (records, kept) in batch.chunks(share).zip(kept.chunks_mut(share)) {
            scope.spawn(move || {
                let mut replay = Replay::new(policy, Some(Arc::clone(roots)));
                for ((key, entries), is_kept) in records.iter().zip(kept) {
                    *is_kept = replay.keeps(policy, key, entries);
                }
            });
        }
    });
    kept
}
