//! What happens to a table in the middle of a case. All runs with one kind of event go through the same one.

use super::cluster::{CLIENT_DEADLINE, Cluster, NODES, UNBUNDLED_NODE};
use super::coverage::Proof;
use super::feed::Consumer;
use super::path::{KEYSPACE, Table, create_keyspace};
use super::run::Run;
use super::statement::Phase;
use super::views;
use futures_util::future::{join, join_all};
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How many runs of one group are active at once, unless they are paced. Programs take several rounds, so fewer run.
const RUNS_MAX: usize = 96;

/// The partitions of 1 KiB that make a table change its mode in at least seven steps.
const BALLAST: i64 = 112;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Event {
    /// A consumer takes a snapshot and follows the changes. The final reads go to its copy.
    Feed,
    ModeChange,
    /// The replication factor rises from 2 to 3.
    Move,
    /// The later statements run in a new cluster, into which a backup is restored.
    Restore,
    /// The table gets its views and its unique index.
    Build,
}

/// Spreads the statements of [`Phase::During`] over the time that an event is expected to take.
pub(super) struct Pace {
    began: Instant,
    duration: Duration,
    is_over: watch::Sender<bool>,
}

impl Pace {
    fn new(duration: Duration) -> Self {
        Self { began: Instant::now(), duration, is_over: watch::Sender::new(false) }
    }

    /// Waits until the `nth` of the `count` statements of a case is due, or until the event is over.
    pub(super) async fn wait(&self, case: usize, nth: usize, count: usize) {
        let offset = (case * 37 % 100) as f64 / 100.0;
        let due = self.began + self.duration.mul_f64((nth as f64 + offset) / count as f64);
        let mut is_over = self.is_over.subscribe();
        let _ = timeout_at(due, is_over.wait_for(|is_over| *is_over)).await;
    }
}

impl Event {
    /// The keyspace for the tables that will go through the event. One that changes them needs a new keyspace.
    pub(super) async fn keyspace(self, cluster: &Cluster) -> String {
        let (name, factor) = match self {
            Self::ModeChange => ("changing", 3),
            Self::Move => ("moving", 2),
            Self::Build => ("building", 3),
            Self::Feed | Self::Restore => return KEYSPACE.to_owned(),
        };
        let keyspace = format!("{name}_{}", cluster.next_number());
        cluster.run_all(&create_keyspace(&keyspace, factor)).await;
        keyspace
    }

    /// Takes `runs` from their first statement to their last.
    pub(super) async fn run(self, cluster: &Cluster, keyspace: &str, runs: &mut [&mut Run<'_>]) {
        advance(cluster, runs, Phase::Before).await;
        match self {
            Self::Feed => follow_feed(cluster, runs).await,
            Self::ModeChange => change_modes(cluster, runs).await,
            Self::Move => move_replicas(cluster, keyspace, runs).await,
            Self::Restore => restore(cluster, runs).await,
            Self::Build => build_views(cluster, runs).await,
        }
    }
}

pub(super) async fn advance(cluster: &Cluster, runs: &mut [&mut Run<'_>], phase: Phase) {
    let most = if runs.iter().all(|run| run.path.runs_programs()) { RUNS_MAX / 6 } else { RUNS_MAX };
    let steps = stream::iter(runs).map(|run| run.advance(cluster, phase, None));
    steps.buffer_unordered(most).count().await;
}

/// Runs [`Phase::During`] until `end` returns the last time at which the event was active, and then the rest.
async fn run_through(
    cluster: &Cluster,
    runs: &mut [&mut Run<'_>],
    duration: Duration,
    end: impl Future<Output = Option<Instant>>,
) {
    let pace = Pace::new(duration);
    let ending = async {
        let active_at = end.await;
        pace.is_over.send_replace(true);
        active_at
    };
    let steps = join_all(runs.iter_mut().map(|run| run.advance(cluster, Phase::During, Some(&pace))));
    let (active_at, _) = join(ending, steps).await;
    advance(cluster, runs, Phase::Final).await;
    for run in runs {
        run.prove_event(active_at);
    }
}

async fn change_modes(cluster: &Cluster, runs: &mut [&mut Run<'_>]) {
    let mut tables = BTreeMap::<String, Vec<&mut Run<'_>>>::new();
    for run in runs {
        tables.entry(run.place.table.clone()).or_default().push(run);
    }
    join_all(tables.into_iter().map(|(table, runs)| change_mode(cluster, table, runs))).await;
}

async fn change_mode(cluster: &Cluster, table: String, mut runs: Vec<&mut Run<'_>>) {
    let place = &runs[0].place;
    let columns = place.case.shape.partition_key();
    let spare = "00".repeat(1024);
    let insert =
        |id: i64| format!("INSERT INTO {table} ({columns}, spare) VALUES ({}, 0x{spare});", place.key_values(-id));
    let ballast = format!("BEGIN UNLOGGED BATCH {} APPLY BATCH", String::from_iter((1..=BALLAST).map(insert)));
    cluster.run_all(&[ballast, format!("ALTER TABLE {table} WITH transactional_mode = 'full'")]).await;
    let (keyspace, name) = table.split_once('.').expect("a keyspace");
    let query = format!(
        "SELECT converted_through FROM accord.mode_changes WHERE keyspace_name = '{keyspace}' AND table_name = '{name}'"
    );
    // `None` once the change has ended.
    let has_converted = async |node: usize| {
        let changes = cluster.run(node, &query).await.expect("rows");
        changes.row(0).map(|change| change.bytes(0).is_some())
    };
    // A node copies one table after another. The statements should meet both converted and unconverted partitions.
    let period = Duration::from_millis(100);
    cluster.wait_while(period, async || has_converted(UNBUNDLED_NODE).await == Some(false)).await;
    let end = async {
        let active_at = cluster.wait_while(period / 4, async || has_converted(UNBUNDLED_NODE).await.is_some()).await;
        for node in 0..NODES {
            cluster.wait_while(period, async || has_converted(node).await.is_some()).await;
        }
        active_at
    };
    let duration = Duration::from_millis(500 + 10 * runs.len() as u64);
    run_through(cluster, &mut runs, duration, end).await;
}

async fn move_replicas(cluster: &Cluster, keyspace: &str, runs: &mut [&mut Run<'_>]) {
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    cluster.run_all(&[format!("ALTER KEYSPACE {keyspace} WITH replication = {replication}")]).await;
    let period = Duration::from_millis(500);
    let is_moving = async || cluster.metric(UNBUNDLED_NODE, "accordd_cluster_moving").await > 0;
    cluster.wait_while(period, async || !is_moving().await).await;
    // A move waits three times for garbage collection.
    run_through(cluster, runs, 3 * CLIENT_DEADLINE, cluster.wait_while(period, is_moving)).await;
}

async fn build_views(cluster: &Cluster, runs: &mut [&mut Run<'_>]) {
    let tables = BTreeMap::from_iter(runs.iter().map(|run| (run.place.table.clone(), run.case().shape)));
    let end = async {
        let builds = tables.iter().filter(|(_, shape)| !shape.has_counters).map(async |(table, shape)| {
            views::build(cluster, table, shape).await;
            Instant::now()
        });
        join_all(builds).await.into_iter().min()
    };
    // A build waits twice for the replicas to refuse the writers that do not know its stage.
    run_through(cluster, runs, Duration::from_secs(3), end).await;
}

async fn restore(cluster: &Cluster, runs: &mut [&mut Run<'_>]) {
    advance(cluster, runs, Phase::During).await;
    let restored = cluster.restored().await;
    advance(&restored, runs, Phase::Final).await;
    for run in runs {
        run.prove(Proof::Restored);
    }
}

async fn follow_feed(cluster: &Cluster, runs: &mut [&mut Run<'_>]) {
    let mut consumer = Consumer::new(cluster, runs).await;
    join(consumer.read_snapshot(), advance(cluster, runs, Phase::During)).await;
    advance(cluster, runs, Phase::After).await;
    consumer.catch_up().await;
    cluster.create_tables(KEYSPACE, runs.iter().map(|run| (Table::Copy, run.case().shape))).await;
    let copies = stream::iter(runs.iter_mut()).map(|run| consumer.store_copy(cluster, run));
    copies.buffer_unordered(RUNS_MAX).count().await;
    advance(cluster, runs, Phase::Final).await;
}
