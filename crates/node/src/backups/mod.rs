//! Serves the requests of `accordd backup`. The `backup` crate has the rules, and `docs/reference/backups.md`
//! explains them.

mod batches;
mod changes;
mod large_replies;
mod load;
mod pins;
pub(crate) mod reports;
mod stopped;

pub(crate) use pins::Pins;
pub use stopped::StoppedNode;

use crate::topology::Host;
use backup::serve::without_hindrance;
use backup::wire::{Description, PREFIX, Refusal, Reply, Request, page_message};
use backup::{Groups, Stage};
use cql_server::Caller;
use protocol::message::FetchEntries;
use protocol::{Bytes, ClusterVersion, Hlc};
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::task::{spawn_blocking, spawn_local};

/// The most requests that a node serves at once. Each holds a page or a batch in memory.
const REQUESTS_MAX: usize = 16;

const STOPPING: &str = "the node is stopping";
const MALFORMED: &str = "the request is malformed, or from another version of accordd";

/// Serves a request that starts with the prefix's kind, and calls `answer` once.
pub(crate) fn relay(host: Option<Rc<Host>>, request: Vec<u8>, caller: Caller, answer: impl FnOnce(Vec<u8>) + 'static) {
    spawn_local(async move {
        let reply = match &host {
            None => Err(STOPPING.to_owned()),
            Some(host) if !caller.is_operator => {
                host.backend.view.security.audit_operation(&caller, "backup", Some(Refusal::NotSuperuser.text()));
                Err(Refusal::NotSuperuser.to_string())
            }
            Some(host) => admit(host, request, &caller).await,
        };
        let encoded = off_thread(move || Ok(cluster::encode(&[], &reply))).await.unwrap_or_default();
        match host.filter(|host| large_replies::is_too_large(&encoded, host.backend.view.config.client_port.output_max))
        {
            Some(host) => answer(cluster::encode(&[], &first_piece(&host, caller.connection, encoded).await)),
            None => answer(encoded),
        }
    });
}

/// Begins to send an encoded answer in pieces.
async fn first_piece(host: &Host, connection: u64, encoded: Vec<u8>) -> Result<Reply, String> {
    if *host.backend.view.cluster_version.borrow() < ClusterVersion::V4 {
        return Err("a row exceeds 64 MiB or [client_port] output_max, which needs cluster version 4".to_owned());
    }
    let pieces = off_thread(move || Ok(backup::pieces::split(&encoded).collect())).await?;
    host.backend.pins.large_replies.begin(connection, pieces)
}

/// Runs work that would hold up the node's thread.
async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    spawn_blocking(work).await.unwrap_or_else(|_| Err(STOPPING.to_owned()))
}

async fn admit(host: &Rc<Host>, request: Vec<u8>, caller: &Caller) -> Result<Reply, String> {
    let serving = Rc::clone(&host.backend.pins.serving);
    if Rc::strong_count(&serving) > REQUESTS_MAX + 1 {
        return Err(format!("the node serves at most {REQUESTS_MAX} backup requests at once"));
    }
    if *host.backend.view.cluster_version.borrow() < ClusterVersion::V2 {
        return Err("backups need cluster version 2; start or upgrade all nodes first".to_owned());
    }
    let mut request = decode(request).await?;
    if let Request::Piece(piece) = &request {
        let whole = host.backend.pins.assembly.borrow_mut().add(piece)?;
        let Some(whole) = whole else { return Ok(Reply::Done) };
        request = decode(whole).await?;
    }
    if request == Request::NextPiece {
        return host.backend.pins.large_replies.next(caller.connection);
    }
    let operation = operation_of(&request);
    let driver_name = caller.driver_name();
    let supported =
        host.backend.pins.commands.borrow_mut().observe(caller.connection, driver_name.as_deref(), &request);
    let reply = serve(host, request).await.and_then(|reply| backup::older_commands::if_readable(reply, supported));
    if let Some(operation) = operation {
        host.backend.view.security.audit_operation(caller, &operation, reply.as_ref().err().map(String::as_str));
    }
    reply
}

/// The entry in the audit log, if the request begins a step of a backup or a restore.
fn operation_of(request: &Request) -> Option<String> {
    match request {
        Request::Pin(id) | Request::PinWithout(id, _) => Some(format!("backup {id}: snapshot")),
        Request::Page(id, stage, fetch) | Request::QuorumPage(id, stage, fetch) if fetch.from.is_none() => {
            Some(format!("backup {id}: read {stage:?} tables"))
        }
        Request::SignedPage(id, fetch, _) if fetch.from.is_none() => Some(format!("backup {id}: read Hardened tables")),
        Request::Mark(mark) => Some(format!("restore {}: {} parts loaded", mark.backup, mark.parts)),
        Request::Capture(true) => Some("continuous backup: start".to_owned()),
        Request::Capture(false) => Some("continuous backup: stop".to_owned()),
        Request::Retire(id) => Some(format!("continuous backup: retire {id}")),
        Request::Install { .. } => Some("restore: replace the schema".to_owned()),
        _ => None,
    }
}

async fn decode(request: Vec<u8>) -> Result<Request, String> {
    off_thread(move || request.strip_prefix(&PREFIX).and_then(cluster::decode).ok_or_else(|| MALFORMED.to_owned()))
        .await
}

async fn serve(host: &Rc<Host>, request: Request) -> Result<Reply, String> {
    let pins = &host.backend.pins;
    let done = |()| Reply::Done;
    match request {
        Request::Describe => describe(host).await.map(Reply::Described),
        Request::Pin(id) => pins.pin(host, id, BTreeSet::new()).await.map(done),
        Request::PinWithout(id, omitted) => pins.pin(host, id, omitted).await.map(done),
        Request::Probe(id, point) => pins.probe(host, id, point).await.map(Reply::Probed),
        Request::Version => Ok(Reply::Version(*host.backend.view.cluster_version.borrow() as u8)),
        Request::AllowsMissingReplicas => {
            Ok(Reply::AllowsMissingReplicas(host.backend.view.config.allows_missing_replicas()))
        }
        Request::Pause(id) => pins.pause(host, id).await.map(Reply::Probed),
        Request::Resume(id, point) => pins.resume(host, id, point).await.map(Reply::Probed),
        Request::Freeze(id, writes) => pins.freeze(host, id, writes).await.map(done),
        Request::Renew(id) => pins.frozen(id).map(|_| Reply::Done),
        Request::Release(id) => pins.release(host, id).await.map(done),
        Request::Page(id, stage, fetch) => {
            let pager = match stage {
                Stage::Transactional => pins.pager(id, fetch)?,
                _ => live_pager(host, stage, fetch).await?,
            };
            off_thread(move || pager().map(Reply::Page).map_err(|error| error.to_string())).await
        }
        Request::Quorum(id, step) => batches::step(host, id, step).await.map(done),
        Request::QuorumPage(id, stage, fetch) => {
            let pager = host.backend.quorum.pinned_pager(id, stage, fetch).await?;
            off_thread(move || pager().map(Reply::Page).map_err(|error| error.to_string())).await
        }
        Request::Complete(id, write) => batches::complete(host, id, &write).await.map(done),
        Request::SignedPage(_, fetch, nonce) => signed_page(host, fetch, nonce).await,
        Request::Mark(mark) => load::mark(host, mark).await.map(done),
        Request::Advance(id, point) => load::advance(host, id, point).await.map(done),
        Request::Load(id, placement, stage, entries) => {
            load::load(host, (id, placement), stage, entries).await.map(done)
        }
        Request::Install { schema, roles } => load::install(host, &schema, &roles).await.map(done),
        Request::Capture(is_on) => changes::capture(host, is_on).await.map(done),
        Request::Changes { from, roles } => without_hindrance(changes::read(host, &Groups::ALL, from, roles).await?),
        Request::ChangesOf { groups, from, roles } => changes::read(host, &groups, from, roles).await,
        Request::Report(report) => {
            reports::take(&host.backend, None, report);
            Ok(Reply::Done)
        }
        Request::ReportOf(id, location, report) => {
            reports::take(&host.backend, Some((id, location)), report);
            Ok(Reply::Done)
        }
        Request::Retire(id) => Ok(Reply::Flag(reports::retire(&host.backend, id))),
        Request::HasLogins => Ok(Reply::Flag(host.backend.view.security.access.is_some())),
        Request::Identity => identity(host).await,
        Request::Piece(_) | Request::NextPiece => Err(MALFORMED.to_owned()),
    }
}

/// A cluster that has had no epoch at version 5 gets its identity now.
async fn identity(host: &Host) -> Result<Reply, String> {
    let backend = &host.backend;
    let known = || backend.view.cluster.load().metadata.identity;
    if known().is_none() && *backend.view.cluster_version.borrow() >= ClusterVersion::V5 {
        backend.topology.change(cluster::Change::Identify(Hlc(backend.time.now().wall.0))).await?;
    }
    known().map(Reply::Identity).ok_or_else(|| "the node does not know the cluster's identity yet".to_owned())
}

async fn signed_page(host: &Host, fetch: FetchEntries, nonce: Bytes) -> Result<Reply, String> {
    let view = &host.backend.view;
    let secrets = view.secrets.clone().ok_or("the node has no keys")?;
    let cluster = view.config.cluster_id();
    let node = view.node;
    let pager = live_pager(host, Stage::Hardened, fetch.clone()).await?;
    off_thread(move || {
        let page = pager().map_err(|error| error.to_string())?;
        let signature = secrets.sign(&page_message(&cluster.0, node, (&fetch, &nonce), &page));
        Ok(Reply::SignedPage(page, Bytes::copy_of(&signature)))
    })
    .await
}

async fn describe(host: &Host) -> Result<Description, String> {
    let backend = &host.backend;
    let files = host.files.clone();
    Ok(Description {
        mark: off_thread(move || files.restore_mark().map_err(|error| error.to_string())).await?,
        node: backend.view.node,
        cluster_id: backend.view.config.cluster_id().to_string(),
        cluster_name: backend.view.config.cluster.name.clone(),
        metadata: backend.view.cluster.load().metadata.encode_without_identity().into(),
        schema: backend.schema.current().encode().into(),
        now: Hlc(backend.time.now().wall.0),
    })
}

/// Fails if the node has handed over a range since the backup began, because it then erases the rows.
async fn live_pager(host: &Host, stage: Stage, fetch: FetchEntries) -> Result<crate::quorum_service::Pager, String> {
    let view = &host.backend.view;
    let ranges = fetch.ranges.clone();
    let pager = host.backend.quorum.pager(stage, fetch).await?;
    let topology = &view.cluster.load().topology;
    let mut shards = ranges.iter().flat_map(|range| topology.shards_in(*range));
    if stage == Stage::Quorum && !shards.all(|(_, shard)| shard.nodes().contains(view.node)) {
        return Err("the node is no longer a replica of some data".to_owned());
    }
    Ok(pager)
}
