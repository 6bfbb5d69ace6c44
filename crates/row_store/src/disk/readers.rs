//! The pool of threads that runs the jobs of cache misses.

use super::store::Shared;
use crate::{Job, JobResult};
use crossbeam_channel::Receiver;
use journal::{Stopwatch, Timings};
use nix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

/// A large partition takes long on any disk, so each such amount of CPU time counts as a further read.
const CPU_PER_READ: Duration = Duration::from_millis(4);

/// The size of a read is known only at its end. One in flight is therefore reported only from this age on.
const HUNG_AFTER: Duration = Duration::from_secs(5);

/// Jobs that one thread runs in sequence, the time when they were queued, and the receiver of their results.
pub(crate) type JobBatch = (Vec<Job>, Instant, Box<dyn FnOnce(Vec<JobResult>) + Send>);

/// Runs batches until the queue is closed. `stopwatch` times those that only read partitions by their keys.
pub(crate) fn run(shared: &Shared, queue: &Receiver<JobBatch>, stopwatch: &Stopwatch) {
    for (jobs, queued, done) in queue {
        let partitions: usize = jobs.iter().map(|job| job.captured.misses.len()).sum();
        let cpu_before = cpu_time();
        if jobs.iter().all(|job| !job.captured.misses.is_empty()) {
            stopwatch.start();
        }
        let results: Vec<JobResult> = jobs.into_iter().map(|job| job.run_after(queued.elapsed())).collect();
        let further = cpu_time().saturating_sub(cpu_before).as_micros() / CPU_PER_READ.as_micros();
        stopwatch.stop(partitions as u64 + further as u64);
        for error in results.iter().filter_map(JobResult::error) {
            shared.tree.fail(error);
        }
        done(results);
    }
}

/// Reads a block at a `random` place of a row file, which the page cache serves as often as it would serve a client.
pub(crate) fn read_any_block(shared: &Shared, random: u64, stopwatch: &Stopwatch) {
    let tables = shared.tree.current().tables;
    let Some(table) = tables.iter().nth(random as usize % tables.iter().count().max(1)) else { return };
    stopwatch.start();
    // Only the time matters. The scrub and the reads of clients report damage.
    let _ = File::open(&*table.path)
        .and_then(|file| file.read_at(&mut [0; 4096], random % table.metadata.file_size.max(1)));
    stopwatch.stop(1);
}

/// The sum over the threads of the pool.
pub(crate) fn timings(stopwatches: &[Stopwatch]) -> Timings {
    let sum = stopwatches.iter().fold(Timings::default(), |sum, stopwatch| sum + stopwatch.timings());
    Timings { oldest: sum.oldest.filter(|age| *age >= HUNG_AFTER), ..sum }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}
