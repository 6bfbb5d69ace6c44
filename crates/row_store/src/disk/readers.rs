//! The pool of threads that runs the jobs of cache misses.

use super::store::Shared;
use crate::{Job, JobResult};
use crossbeam_channel::Receiver;
use std::time::Instant;

/// Jobs that one thread runs in sequence, the time when they were queued, and the receiver of their results.
pub(crate) type JobBatch = (Vec<Job>, Instant, Box<dyn FnOnce(Vec<JobResult>) + Send>);

/// Runs batches until the queue is closed.
pub(crate) fn run(shared: &Shared, queue: &Receiver<JobBatch>) {
    for (jobs, queued, done) in queue {
        let results: Vec<JobResult> = jobs.into_iter().map(|job| job.run_after(queued.elapsed())).collect();
        for error in results.iter().filter_map(JobResult::error) {
            shared.tree.fail(error);
        }
        done(results);
    }
}
