//! A node's background tasks: durability notifications, clock reservations, sync points, row cleanup and schema
//! refresh.

use super::reservations::Reservations;
use super::services::NodeServices;
use crate::Fatal;
use crate::peers::PEER_WAIT;
use crate::peers::admission::Alarm;
use crate::schema::board::RefreshCallback;
use crate::storage::buffers::Buffers;
use crate::storage::durability::Durability;
use actix::Recipient;
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use cql_server::{Answer, NewTxn};
use cql_txn::{Action, Bound, Ddl, Outcome, Purge, TxnResult, decode_result};
use journal::{Disk, RealDisk};
use protocol::{Inbox, Tell, TxnKind};
use row_store::disk::RowStore;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tracing::{debug, info, warn};

/// Interval for checking the clock reservation and schema agreement. A reservation lasts for seconds.
const TICK: Duration = Duration::from_millis(50);

/// How long a node that a peer has found outdated waits for the verdicts of the others.
const WITNESS_WAIT: Duration = Duration::from_secs(2);

/// Interval between sync points.
const SYNC_POINT_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between checks for snapshots that must end. Writes must not fill a journal segment in less time.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between checks for new indexes.
const SWEEP_PAUSE: Duration = Duration::from_millis(500);

/// Interval between attempts at the first schema refresh.
const REFRESH_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of one schema refresh, including applying the missed schema changes locally.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum interval between schema refreshes. Clients can trigger them by using unknown names.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Tells the clock of its durable reservations, until the journal closes or fails.
pub(super) async fn watch_journal(
    mut durability: watch::Receiver<Durability>,
    reservations: Rc<Reservations>,
    fatal: Fatal,
) {
    while durability.changed().await.is_ok() {
        let Durability { upto, failed } = durability.borrow_and_update().clone();
        reservations.on_durable(upto);
        if let Some(why) = failed {
            return fatal(format!("the journal failed: {why}; restart the node to recover its durable state"));
        }
    }
}

/// Periodically renews the clock reservation, and checks node admission, disk space and the schema.
pub(super) async fn tick(reservations: Rc<Reservations>, services: Rc<NodeServices>, fatal: Fatal) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut alarm = Alarm::default();
    loop {
        ticks.tick().await;
        if let Err(why) = reservations.renew(&services.admission) {
            return fatal(why);
        }
        if let Some(why) = services.admission.fatal_refusal().or_else(|| services.admission.data_dir_moved()) {
            note_outdated(&services).await;
            return fatal(why);
        }
        services.quorum.follow_version(*services.view.cluster_version.borrow());
        alarm.poll(&services.admission, services.view.time.now().mono);
        services.schema.poll();
    }
}

/// A node with outdated data goes on to serve its hardened tables, and must refill them first.
async fn note_outdated(services: &NodeServices) {
    let deadline = Instant::now() + WITNESS_WAIT;
    loop {
        let witnesses = services.admission.witnesses_of_other_journal();
        // A node that is admitted votes, and so must stop at once.
        let may_wait = !services.admission.is_admitted() && Instant::now() < deadline;
        if witnesses.is_empty() || services.quorum.refill_hardened_at_start(&witnesses) || !may_wait {
            return;
        }
        sleep(TICK).await;
    }
}

/// Periodically starts sync points, which advance the GC watermark.
pub(super) async fn start_sync_points(coordinator: Recipient<Tell<Inbox<CoordinatorInput>>>) {
    let mut ticks = interval(SYNC_POINT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        coordinator.do_send(Tell(vec![CoordinatorInput::SyncPoint]));
    }
}

/// Ends the snapshots of dropped roles, and those whose memory or disk space the node needs.
pub(super) async fn evict_snapshots(services: Rc<NodeServices>, rows: Arc<RowStore>, buffers: Arc<Buffers>) {
    let workers = &services.worker.workers;
    let tell_stores = |input: StoreInput| {
        for store in &workers.stores {
            store.do_send(Tell(vec![input.clone()]));
        }
    };
    let mut roles_version = 0;
    loop {
        sleep(EVICTION_INTERVAL).await;
        let catalog = services.view.security.access.as_ref().map(|access| access.roles.catalog());
        if let Some(catalog) = catalog.filter(|catalog| catalog.version() != roles_version) {
            roles_version = catalog.version();
            let actors = catalog.roles().keys().filter_map(|name| catalog.actor(name));
            let ids = Arc::new(actors.map(|actor| (actor.name, actor.id)).collect());
            tell_stores(StoreInput::Roles { version: roles_version, ids });
        }
        let lacks_space = services.admission.replica_state().space != cluster::JournalSpace::Ample;
        if lacks_space || crate::memory::guard::is_short_now() {
            services.worker.switch.borrow_mut().evict_snapshots();
            continue;
        }
        let missing = missing_disk_space(&services, &rows, &buffers).await;
        if missing > 0 {
            for number in crate::snapshots::pins::evictions(workers, &rows, missing).await {
                info!("ending snapshot {number:016x}, because it holds disk space that writes will need");
                tell_stores(StoreInput::EvictSnapshot(number));
            }
        }
    }
}

/// Frees the rows of dropped tables once their day has ended, or once writes will need their disk space. Every node does
/// that, because one whose disk is full may be the only one that knows.
pub(super) async fn purge_dropped(services: Rc<NodeServices>, rows: Arc<RowStore>, buffers: Arc<Buffers>) {
    loop {
        sleep(EVICTION_INTERVAL).await;
        let schema = services.view.schema.load_full();
        if schema.retention.entries.is_empty() || !services.topology.reaches_quorum() {
            continue;
        }
        let lacks_space = missing_disk_space(&services, &rows, &buffers).await > 0;
        let Some(purge) = schema.retention.due_purge(services.view.time.now().wall, lacks_space) else { continue };
        let Ok(bound) = Bound::of_ddl(&purge, &schema) else { continue };
        let answer = services.worker.transact(NewTxn::of(bound, false)).await;
        if let (Ddl::Purge(Purge::ForSpace { .. }), Some((Answer::Applied { .. }, _))) = (purge, answer) {
            warn!(
                "disk space is short, so the rows of dropped and truncated tables are freed; UNDROP cannot return them"
            );
        }
    }
}

/// How many more bytes must be free so that no write is refused before the next check.
///
/// A journal refuses writes once it cannot allocate a segment beside the space of the next checkpoint and merge, and
/// beside a fixed reserve. Half a segment more, and twice the buffered changes, allow for what is written meanwhile.
async fn missing_disk_space(services: &NodeServices, rows: &RowStore, buffers: &Buffers) -> u64 {
    let segment = services.view.config.journal.segment_size;
    let reserve = services.view.config.journal_options([0; 32], 0).left_free;
    // A running merge must not take the free space below the reserve.
    let of_transactions = rows.space_needed(2 * buffers.unwritten()).max(reserve + rows.space_needed(0)) + segment;
    let needed = of_transactions + services.quorum.space_needed(segment) + segment / 2;
    // A hung disk must not block the worker.
    let dir = services.quorum.data_dir.clone();
    match spawn_blocking(move || RealDisk.free(&dir)).await {
        Ok(Ok(free)) => needed.saturating_sub(free),
        _ => 0,
    }
}

/// Has the row store build the indexes of the current schema.
pub(super) async fn build_indexes(services: Rc<NodeServices>, rows: Arc<RowStore>) {
    let mut known = None;
    loop {
        let schema = services.schema.current();
        if known.replace(schema.version) != Some(schema.version) {
            rows.want_indexes(schema.index_definitions(cql_txn::Storage::Accord));
        }
        sleep(SWEEP_PAUSE).await;
    }
}

/// Refreshes the schema at startup and on request, so that it is at least as new as any that a client has seen.
pub(super) async fn keep_schema_current(services: Rc<NodeServices>) {
    // `since` is when the oldest waiting request arrived. Startup counts as a request.
    let mut since = Some(Instant::now());
    let mut refresh_callbacks: Vec<RefreshCallback> = Vec::new();
    loop {
        let staleness = services.view.staleness.raised();
        let is_known = services.admission.is_admitted();
        services.view.is_unadmitted.store(!is_known, Ordering::Relaxed);
        let refresh = async { tokio::join!(refresh_schema(&services), super::cluster_roles::refresh(&services)) };
        let is_refreshed = is_known && timeout(REFRESH_TIMEOUT, refresh).await == Ok((true, true));
        if is_refreshed {
            services.health.set_has_schema();
            services.quorum.on_schema_confirmed();
            services.view.staleness.resolve(staleness);
        }
        let has_time = since.is_some_and(|since| since.elapsed() < PEER_WAIT) && !services.worker.is_stopping();
        let retries = !is_refreshed && has_time && services.view.may_find_out();
        if !retries {
            since = None;
            // Answer even after a failure. Each requester decides how to handle a possibly stale schema.
            for callback in refresh_callbacks.drain(..) {
                callback(is_refreshed);
            }
        }
        if retries {
            sleep(TICK).await;
        } else if services.health.has_schema() {
            services.schema.refresh_requested().await;
            sleep(REFRESH_INTERVAL_MIN).await;
        } else {
            // Until the first refresh succeeds, retry even without a request.
            let _ = timeout(REFRESH_RETRY_INTERVAL, services.schema.refresh_requested()).await;
            sleep(REFRESH_INTERVAL_MIN).await;
        }
        refresh_callbacks.append(&mut services.schema.take_refresh_callbacks());
        if since.is_none() && !refresh_callbacks.is_empty() {
            since = Some(Instant::now());
        }
    }
}

/// Runs a no-op schema transaction, whose deps bring in any missed schema changes. Returns whether the schema is
/// current.
///
/// Without it, a node that was down during a CREATE TABLE could reject statements on that table.
async fn refresh_schema(services: &NodeServices) -> bool {
    let Some(txn) = no_op_schema_txn(services) else { return true };
    let (sender, receiver) = oneshot::channel();
    services.worker.submit(txn, move |answer, _| drop(sender.send(answer)));
    let result = match receiver.await {
        Ok(Answer::Applied { result, .. }) => decode_result(&result),
        answer => {
            debug!(?answer, "schema refresh failed; it will be retried");
            return false;
        }
    };
    let Ok(TxnResult { outcome: Outcome::Schema(_, version), .. }) = result else { return true };
    if services.schema.current().version >= version {
        return true;
    }
    let (sender, receiver) = oneshot::channel();
    let known = move || {
        // The refresh may have timed out.
        let _ = sender.send(());
    };
    services.schema.when_known(version, Box::new(known));
    receiver.await.is_ok()
}

/// Builds a schema transaction that changes nothing.
fn no_op_schema_txn(services: &NodeServices) -> Option<NewTxn> {
    let schema = services.schema.current();
    let parsed = cql_txn::parse("DROP TABLE IF EXISTS nobody.nothing").ok()?;
    let prepared = cql_txn::prepare(&parsed, &schema, None).ok()?;
    debug_assert!(matches!(prepared.action(), Action::Ddl(_)));
    // Every node can execute a body of the floor.
    let bound = prepared.bind_at(&[], None, &schema, protocol::ClusterVersion::FLOOR).ok()?;
    // A write would be rejected while the disk is full.
    Some(NewTxn { snapshot: None, kind: TxnKind::Read, ..NewTxn::write(bound.keys, bound.body) })
}
