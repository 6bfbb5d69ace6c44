//! All kinds of fault at once: partitions, kills, clock jumps, lost disks and changes of the members and the factor.
//!
//! Four schedules run side by side, each drawn from the seed: one for the links, one for the processes, one for the
//! clocks, and the operator's. Each goes on until all its kinds have happened and `TORTURE_MINUTES` have passed. Then
//! the cluster must become healthy by itself.

mod faults;
mod operator;
mod rows;
mod stage;

use crate::torture::harness::check_history;
use crate::torture::statistics::lost;
use crate::torture::{namespace, setting};
use faults::{CLOCKS, LINKS, PROCESSES};
use operator::{Operator, Round};
use sim::checker::Rng;
use stage::Stage;
use std::time::Duration;

/// The kinds of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Kind {
    /// The nodes form two groups, between which all data is held back.
    Partition,
    /// Data from one node to some others is held back.
    OneWay,
    SlowLinks,
    ClosedLinks,
    Kill,
    /// At least two nodes are killed together, and often all.
    KillMany,
    Pause,
    ClockAhead,
    ClockBehind,
    AllClocksAhead,
    AllClocksBehind,
    Add,
    Remove,
    Replace,
    Factor,
    LostDisk,
    InterruptedRebuild,
    /// A new node dies for good, and the operator removes it.
    LostJoiner,
    /// A node stays away for long enough to be fenced.
    Absence,
    Fenced,
}

/// A random duration between `from` and `to` milliseconds.
fn draw(rng: &mut Rng, from: u64, to: u64) -> Duration {
    Duration::from_millis(from + rng.below(to - from))
}

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.index(items.len())]
}

/// Declares a test that begins with these rounds of the operator.
macro_rules! mixed_test {
    ($name:ident, minutes = $minutes:expr, $($round:expr),+) => {
        #[test]
        #[ignore = "needs Linux with glibc, a C compiler and a network namespace"]
        fn $name() {
            isolate(concat!(module_path!(), "::", stringify!($name)), $minutes, &[$($round),+]);
        }
    };
}

mixed_test!(the_factor_changes_and_a_disk_is_lost, minutes = 0, (Some(Kind::Factor), Kind::LostDisk));

mod exhaustive {
    use super::{Kind, isolate, setting};

    mixed_test!(a_node_is_added_and_another_replaced, minutes = 0, (Some(Kind::Add), Kind::Replace));
    mixed_test!(
        mixed_faults_cause_no_anomaly_and_the_cluster_heals_unaided,
        minutes = setting("TORTURE_MINUTES", 0),
        (Some(Kind::Add), Kind::Replace),
        (Some(Kind::Factor), Kind::LostDisk),
        (None, Kind::Remove)
    );
}

/// Runs the test with this path in a network namespace.
fn isolate(path: &str, minutes: u64, first_rounds: &[Round]) {
    let (_crate, test) = path.split_once("::").expect("a module path");
    namespace::isolate(test, || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(run(setting("TORTURE_SEED", 1), Duration::from_secs(60 * minutes), first_rounds));
    });
}

async fn run(seed: u64, length: Duration, first_rounds: &[Round]) {
    println!("mixed: TORTURE_SEED={seed}");
    let stage = Stage::open(seed, length).await;
    let mut seeds = Rng::from_seed(seed);
    let [changes, links, processes, clocks] = [(); 4].map(|()| Rng::from_seed(seeds.next_u64()));
    // The shortest runs spread their few faults over all rounds of the operator.
    let gap_max = if stage.is_shortest() { 5000 * first_rounds.len() as u64 } else { 16_000 };
    let schedules = async {
        let mut operator = Operator::new(&stage, changes);
        operator.wait_stable().await;
        tokio::join!(
            operator.run(first_rounds),
            faults::repeat(&stage, &LINKS, gap_max, links),
            faults::repeat(&stage, &PROCESSES, gap_max, processes),
            faults::repeat(&stage, &CLOCKS, gap_max, clocks),
        );
        stage.note("the faults have stopped");
        stage.wait("exit code 0 from `accordd status`", async || stage.command(&["status"]).await.is_ok()).await;
        stage.note("the cluster is healthy");
    };
    tokio::select! {
        () = schedules => {}
        () = stage.supervise() => {}
    }
    let operations = first_rounds.iter().flat_map(|(change, loss)| [*change, Some(*loss)]).flatten();
    for kind in LINKS.into_iter().chain(PROCESSES).chain(CLOCKS).chain(operations) {
        assert!(stage.count(kind) > 0, "no fault of the kind {kind:?} has happened");
    }
    println!("mixed: {}", stage.summary());
    check(stage).await;
}

/// Stops the loads and the nodes, and checks what the clients have seen and the nodes have logged.
async fn check(stage: Stage) {
    let (mut processes, _links, lists, rows) = stage.into_parts();
    let (history, rows) = tokio::join!(lists.finish(), rows.finish());
    let history = history.expect("the final reads succeed");
    let (report, is_serializable) = check_history(&processes, &history);
    let (lost, appends) = lost(&history);
    println!("mixed: {report}mixed: {appends} acknowledged appends, {lost} lost\nmixed: quorum table: {rows:?}");
    assert!(is_serializable && lost == 0, "the list-append history has an anomaly");
    assert!(rows.is_ok(), "the quorum table has an anomaly");
    assert_eq!(processes.failed_check(), None);

    let ended = processes.terminate();
    assert!(ended.iter().all(|ended| ended.success()), "the nodes have stopped with {ended:?}");
    let logs = processes.logs();
    let is_error =
        |line: &&str| (line.contains("ERROR") || line.contains("panicked")) && !line.contains(stage::REMOVED);
    assert_eq!(Vec::from_iter(logs.lines().filter(is_error)), [""; 0]);
}
