//! Scripted scenarios for failure modes of consensus-based databases.
//!
//! They use the list-append workload, in which a read stands for a condition and an append for a write.

mod bundles;
mod catch_up;
mod clocks;
mod compaction;
mod distances;
mod early_reads;
mod feed;
#[cfg(feature = "mutants")]
pub(crate) mod injected_bugs;
mod kit;
mod load;
mod lost_disk;
mod progress;
mod reads;
mod recovery;
mod resends;
mod shared_records;
mod snapshots;
mod votes;
mod workers;

use sim::{Script, Setting};

#[test]
fn a_plain_transaction_takes_the_fast_path() {
    let mut script = Script::new(Setting::default());
    let first = script.begin(1, 0, 0b1);
    script.run_for(100);
    assert!(script.is_applied(first));
    assert_eq!(script.counters().get("path fast"), 1);
    assert_eq!(script.list(3, 0), [first]);
    script.finish();
}
