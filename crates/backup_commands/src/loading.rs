//! The steps that all restores share: replacing the schema, waiting for its shards, and sending the rows.

use crate::Error;
use crate::nodes::Nodes;
use crate::source::{Piece, Source};
use crate::text::{Reporter, date};
use backup::part::PartId;
use backup::wire::{Description, Refusal, Request};
use backup::{BackupId, Load, Manifest, Stage};
use cql_txn::Schema;
use protocol::{Bytes, Entry, Hlc, Key, Micros, NoHooks, NodeId, Topology};

/// New writes would lose against restored ones until the clocks have passed the backup's point. That may be a few seconds
/// ahead of the clocks of its own cluster.
const CLOCK_WAIT_MAX: Micros = Micros::from_secs(30);

const POLL_PERIOD: Micros = Micros::from_millis(100);

/// How often the command tries to replace a schema that keeps changing. A change of mode takes several steps a second.
const INSTALLS_MAX: usize = 100;

/// Derives the next schema from the current one; `None` if that is it already.
type SchemaStep<'a> = &'a dyn Fn(&Schema) -> Result<Option<Schema>, Error>;

/// Changes the entries of a file before they are sent.
pub(crate) type Adapter<'a> = &'a dyn Fn(&mut Vec<(Key, Entry)>);

pub(crate) fn is_far_behind(now_us: u64, manifest: &Manifest) -> bool {
    now_us.saturating_add(CLOCK_WAIT_MAX.0) <= manifest.point_us
}

/// Raises the cluster time to the backup's point, unless it is about to get there by itself. The transaction that ends the
/// restore has a later id, so the journals of a majority keep that time through a restart.
pub(crate) async fn advance_time(nodes: &mut Nodes, manifest: &Manifest) -> Result<(), Error> {
    if !nodes.descriptions.values().any(|of| is_far_behind(of.now.0, manifest)) {
        return Ok(());
    }
    let point = date(manifest.point_us);
    nodes.env.log(&format!(
        "warning: the cluster time steps forward to the backup's, {point}, so that new writes replace restored ones; \
         it then runs 5 % slow until the clocks have caught up"
    ));
    let requests = nodes.to_all(&Request::Advance(manifest.id, Hlc(manifest.point_us)));
    require(nodes, requests).await?;
    let mut reporter = Reporter::new(&nodes.env);
    loop {
        nodes.describe().await?;
        let Some(late) = nodes.descriptions.values().find(|of| of.now.0 < manifest.point_us) else { return Ok(()) };
        reporter.report(|| format!("waiting for the time of node {} to pass {point}", late.node.0));
        nodes.env.sleep(POLL_PERIOD).await;
    }
}

pub(crate) fn unfinished(why: impl ToString) -> Error {
    Error::Failed(format!("the restore is incomplete: {}", why.to_string()))
}

pub(crate) fn incomplete(nodes: &Nodes) -> Error {
    nodes.error("the restore is incomplete; run the same command again once all nodes are up")
}

/// Fails unless every request succeeds. A node that has restarted has lost what it loaded since its last mark, and its
/// connection with it.
pub(crate) async fn require(nodes: &mut Nodes, requests: Vec<(NodeId, Request)>) -> Result<(), Error> {
    let count = requests.len();
    if nodes.ask_each(requests).await.len() == count { Ok(()) } else { Err(incomplete(nodes)) }
}

/// Replaces the schema, and the roles unless they are empty. Starts again if another change comes between.
pub(crate) async fn install(nodes: &mut Nodes, roles: &Bytes, next: SchemaStep<'_>) -> Result<(), Error> {
    for _ in 0..INSTALLS_MAX {
        nodes.describe().await?;
        let Some(schema) = next(&nodes.schema)? else { return Ok(()) };
        let request = Request::Install { schema: schema.encode().into(), roles: roles.clone() };
        let node = nodes.available().iter().next().ok_or_else(|| incomplete(nodes))?;
        match nodes.try_each([(node, request)]).await.pop() {
            Some((_, Ok(_))) => return Ok(()),
            Some((_, Err(why))) if Refusal::of(&why) == Some(Refusal::SchemaChanged) => {}
            Some((_, Err(why))) => {
                nodes.fail(node, why);
                return Err(incomplete(nodes));
            }
            None => return Err(incomplete(nodes)),
        }
    }
    Err(unfinished("the schema keeps changing; run the same command again"))
}

/// Waits until all nodes have the same schema and metadata, and no data is left to move. Returns the placement.
pub(crate) async fn await_placement(nodes: &mut Nodes) -> Result<i64, Error> {
    let mut reporter = Reporter::new(&nodes.env);
    loop {
        nodes.describe().await?;
        let Nodes { cluster, schema, descriptions: all, .. } = &*nodes;
        if !nodes.has_all() {
            return Err(incomplete(nodes));
        }
        let is_agreed = all
            .values()
            .zip(all.values().skip(1))
            .all(|(one, next)| (&one.metadata, &one.schema) == (&next.metadata, &next.schema));
        // A description leaves this flag out, but every cluster spreads its metadata over its data centres or racks.
        let mut spread = cluster.clone();
        spread.metadata.is_spread = true;
        if let Some(placement) = backup::placement(cluster, schema).filter(|_| is_agreed && !spread.has_work(schema)) {
            return Ok(placement);
        }
        reporter.report(|| "waiting for the cluster to place the keyspaces".to_owned());
        nodes.env.sleep(POLL_PERIOD).await;
    }
}

/// Sends the parts that some node lacks, each after `adapt`. `hardened` places the hardened tables, which are otherwise
/// left out.
pub(crate) async fn load(
    nodes: &mut Nodes,
    source: &mut Source,
    (backup, placement): (BackupId, i64),
    hardened: Option<&Topology>,
    adapt: Adapter<'_>,
) -> Result<(), Error> {
    let topology = nodes.cluster.topology.clone();
    let own_mark = |(node, of): (&NodeId, &Description)| (*node, of.mark.filter(|mark| mark.backup == backup));
    let marks = nodes.descriptions.iter().map(own_mark).collect();
    let mut pieces = source.pieces();
    pieces.retain(|piece| piece.stage() != Stage::Hardened || hardened.is_some());
    pieces.retain(|piece| piece.stage() != Stage::Batches);
    let total = pieces.len() as u64;
    let parts = pieces.iter().filter(|piece| matches!(piece, Piece::Part(_))).count() as u64;
    let mut load = Load::new(backup, placement, total, &marks, &NoHooks).skipping_at_most(parts);
    let mut reporter = Reporter::new(&nodes.env);
    if load.loaded() > 0 {
        nodes.env.log(&format!("continuing the restore after {} of {total} parts", load.loaded()));
    }
    for piece in pieces.iter().skip(load.loaded() as usize) {
        let id = PartId { backup, stage: piece.stage(), number: load.loaded() };
        let topology = hardened.filter(|_| id.stage == Stage::Hardened).unwrap_or(&topology);
        let mut entries =
            source.entries(piece).await.map_err(|why| unfinished(format!("{why}; run the same command again")))?;
        adapt(&mut entries);
        let unplaced = || Error::Failed("an entry of the backup is in no keyspace".to_owned());
        for round in load.rounds(id, entries, topology).ok_or_else(unplaced)? {
            require(nodes, round).await?;
        }
        reporter.report(|| format!("restored {} of {total} parts", load.loaded()));
    }
    nodes.describe().await?;
    let behind = nodes.descriptions.values().map(|of| source.moment.manifest.point_us.saturating_sub(of.now.0)).max();
    nodes.env.sleep(Micros(behind.unwrap_or(0).min(CLOCK_WAIT_MAX.0))).await;
    source.batches.complete(nodes, source, (backup, placement), adapt).await
}
