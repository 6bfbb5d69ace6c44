//! Serves the requests of `accordd backup`. The `backup` crate has the rules, and `docs/reference/backups.md`
//! explains them.

mod batches;
mod changes;
mod hardened;
mod intake;
mod large_replies;
mod load;
mod pins;
pub(crate) mod reports;
mod stopped;

pub(crate) use hardened::HardenedBackups;
pub(crate) use pins::Pins;
pub use stopped::StoppedNode;

use crate::feeds::Feeds;
use crate::health::Health;
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::quorum_service::QuorumService;
use crate::schema::board::SchemaBoard;
use crate::topology::{Files, RowMover, TopologyService};
use crate::workers::Worker;
use backup::serve::without_hindrance;
use backup::wire::{Description, Reply, Request};
use backup::{Groups, Stage};
use cql_server::Caller;
use intake::Terms;
use protocol::message::FetchEntries;
use protocol::{ClusterVersion, Hlc};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::{spawn_blocking, spawn_local};

const STOPPING: &str = "the node is stopping";
const MALFORMED: &str = "the request is malformed, or from another version of accordd";

/// The service of backups and restores.
pub(crate) struct Backups {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) feeds: Rc<Feeds>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) health: Rc<Health>,
    pub(crate) rows: RowMover,
    pub(crate) files: Files,
    pub(crate) pins: Pins,
}

/// Serves a request that starts with the prefix's kind, and calls `answer` once.
pub(crate) fn relay(
    backups: Option<Rc<Backups>>,
    request: Vec<u8>,
    caller: Caller,
    answer: impl FnOnce(Vec<u8>) + 'static,
) {
    spawn_local(async move {
        let Some(backups) = backups else { return answer(cluster::encode(&[], &Err::<Reply, _>(STOPPING))) };
        let view = &backups.view;
        let terms = Terms { security: &view.security, output_max: view.config.client_port.output_max };
        let serve = async |request, supported| serve(&backups, request, supported).await;
        answer(backups.pins.intake.answer(terms, request, &caller, serve).await);
    });
}

/// Runs work that would hold up the node's thread.
async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    spawn_blocking(work).await.unwrap_or_else(|_| Err(STOPPING.to_owned()))
}

/// `supported` is the newest cluster version that the command knows.
async fn serve(backups: &Rc<Backups>, request: Request, supported: ClusterVersion) -> Result<Reply, String> {
    backup::command_version::check_schema(supported, &backups.schema.current())?;
    let pins = &backups.pins;
    let done = |()| Reply::Done;
    match request {
        Request::Describe => describe(backups, supported).await.map(Reply::Described),
        Request::Pin(id) => pins.pin(backups, id, BTreeSet::new()).await.map(done),
        Request::PinWithout(id, omitted) => pins.pin(backups, id, omitted).await.map(done),
        Request::Probe(id, point) => pins.probe(backups, id, point).await.map(Reply::Probed),
        Request::ProbeWithout(id, point, left_out) => {
            pins.probe_without(backups, id, Some(point), Some(left_out)).await.map(Reply::Probed)
        }
        Request::Version => Ok(Reply::Version(*backups.view.cluster_version.borrow() as u8)),
        Request::AllowsMissingReplicas => {
            Ok(Reply::AllowsMissingReplicas(backups.view.config.allows_missing_replicas()))
        }
        Request::Pause(id) => pins.pause(backups, id).await.map(Reply::Probed),
        Request::Resume(id, point) => pins.resume(backups, id, point).await.map(Reply::Probed),
        Request::Freeze(id, writes) => pins.freeze(backups, id, writes).await.map(done),
        Request::Renew(id) => pins.frozen(id).map(|_| Reply::Done),
        Request::Release(id) => pins.release(backups, id).await.map(done),
        Request::Page(id, stage, fetch) => {
            let pager = match stage {
                Stage::Transactional => pins.pager(id, fetch)?,
                _ => live_pager(backups, stage, fetch).await?,
            };
            off_thread(move || pager().map(Reply::Page).map_err(|error| error.to_string())).await
        }
        Request::Quorum(id, step) => batches::step(backups, id, step).await.map(done),
        Request::QuorumPage(id, stage, fetch) => {
            let pager = backups.quorum.pinned_pager(id, stage, fetch).await?;
            off_thread(move || pager().map(Reply::Page).map_err(|error| error.to_string())).await
        }
        Request::Complete(id, write) => batches::complete(backups, id, &write).await.map(done),
        Request::SignedPage(_, fetch, nonce) => {
            hardened::signed_page(&backups.quorum, backups.view.config.cluster_id(), fetch, nonce).await
        }
        Request::DescribeHardenedOnly => {
            Err("the node runs Accord, but --config has [quorum] hardened_only".to_owned())
        }
        Request::Mark(mark) => load::mark(backups, mark).await.map(done),
        Request::Advance(id, point) => load::advance(backups, id, point).await.map(done),
        Request::Load(id, placement, stage, entries) => {
            load::load(backups, (id, placement), stage, entries).await.map(done)
        }
        Request::Install { schema, roles } => load::install(backups, &schema, &roles).await.map(done),
        Request::Capture(is_on) => changes::capture(backups, is_on).await.map(done),
        Request::Changes { from, roles } => without_hindrance(changes::read(backups, &Groups::ALL, from, roles).await?),
        Request::ChangesOf { groups, from, roles } => changes::read(backups, &groups, from, roles).await,
        Request::Report(report) => {
            reports::take(backups, None, report);
            Ok(Reply::Done)
        }
        Request::ReportOf(id, location, report) => {
            reports::take(backups, Some((id, location)), report);
            Ok(Reply::Done)
        }
        Request::Retire(id) => Ok(Reply::Flag(reports::retire(backups, id))),
        Request::HasLogins => Ok(Reply::Flag(backups.view.security.access.is_some())),
        Request::Identity => identity(backups).await,
        Request::Piece(_) | Request::NextPiece => Err(MALFORMED.to_owned()),
    }
}

/// A cluster whose metadata lacks it gets its identity now.
async fn identity(backups: &Backups) -> Result<Reply, String> {
    let known = || backups.view.cluster.load().metadata.identity;
    if known().is_none() {
        backups.topology.change(cluster::Change::Identify(Hlc(backups.view.time.now().wall.0))).await?;
    }
    known().map(Reply::Identity).ok_or_else(|| "the node does not know the cluster's identity yet".to_owned())
}

async fn describe(backups: &Backups, supported: ClusterVersion) -> Result<Description, String> {
    let files = backups.files.clone();
    Ok(Description {
        mark: off_thread(move || files.restore_mark().map_err(|error| error.to_string())).await?,
        node: backups.view.node,
        cluster_id: backups.view.config.cluster_id().to_string(),
        cluster_name: backups.view.config.cluster.name.clone(),
        metadata: backups.view.cluster.load().metadata.encode_for_backups(supported).into(),
        schema: backups.schema.current().encode().into(),
        now: Hlc(backups.view.time.now().wall.0),
    })
}

/// Fails if the node has handed over a range since the backup began, because it then erases the rows.
async fn live_pager(
    backups: &Backups,
    stage: Stage,
    fetch: FetchEntries,
) -> Result<crate::quorum_service::Pager, String> {
    let view = &backups.view;
    let ranges = fetch.ranges.clone();
    let pager = backups.quorum.pager(stage, fetch).await?;
    let topology = &view.cluster.load().topology;
    let mut shards = ranges.iter().flat_map(|range| topology.shards_in(*range));
    if stage == Stage::Quorum && !shards.all(|(_, shard)| shard.nodes().contains(view.node)) {
        return Err("the node is no longer a replica of some data".to_owned());
    }
    Ok(pager)
}
