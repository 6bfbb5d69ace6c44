//! Reads the rows that a checkpoint or the sweeper is about to change on several threads, so that it finds their blocks
//! in the caches.
//!
//! Both read the stored value of each row. A disk serves many reads at once in about the time of one.

use super::tables::Tables;
use crate::key;
use protocol::{Hlc, Key, RowFormat};
use std::thread;
use std::time::{Duration, Instant};

/// The most reads that wait for the disk at once.
const THREADS: usize = 32;

/// A lookup that takes this long has probably waited for the disk. One of cached blocks takes a few microseconds.
const SLOW_LOOKUP: Duration = Duration::from_micros(100);

/// The threads cost more than cached lookups do, so they start only if two of this many samples are slow. A single
/// one may have lost the CPU.
const SAMPLES: usize = 6;

/// Reads the entries `upcoming`, each a partition and a name, if they seem not to be cached.
pub(super) fn read_ahead(tables: &Tables, format: &dyn RowFormat, upcoming: &[(&Key, &[u8])]) {
    let is_slow = |(partition, name): &&(&Key, &[u8])| {
        let began = Instant::now();
        read(tables, format, partition, name);
        began.elapsed() >= SLOW_LOOKUP
    };
    let share = upcoming.len().div_ceil(THREADS);
    if share < 2 || upcoming.iter().step_by(upcoming.len().div_ceil(SAMPLES)).filter(is_slow).nth(1).is_none() {
        return;
    }
    thread::scope(|scope| {
        for entries in upcoming.chunks(share) {
            let read_all = move || {
                for (partition, name) in entries {
                    read(tables, format, partition, name);
                }
            };
            // Without a thread, the caller reads these entries itself.
            let _ = thread::Builder::new().name("rows-read-ahead".to_owned()).spawn_scoped(scope, read_all);
        }
    });
}

/// Reads a partition's header, one entry and its purge record, without the pieces of a large value. The caller meets any
/// error again.
fn read(tables: &Tables, format: &dyn RowFormat, partition: &Key, name: &[u8]) {
    let mut stored = key::partition_prefix(partition);
    let _ = tables.stored(&stored);
    stored.extend_from_slice(name);
    if let Ok(Some(value)) = tables.stored(&stored)
        && let Some(time) = format.purge_due(partition.table, name, &value, Hlc(0))
    {
        let _ = tables.stored(&key::due(time, &stored));
    }
}
