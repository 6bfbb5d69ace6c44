//! `accordd backup restore`: loads a verified backup into every replica of a new cluster.

use super::nodes::Nodes;
use super::source::{Source, parse_table, parse_until};
use super::verify::summary;
use super::{Location, Reporter, Target, date};
use auth::IdentityRecord;
use backup::part::PartId;
use backup::wire::{Description, Mark, Request};
use backup::{BackupId, Load, Manifest, Restore, Stage, TableName};
use cluster::{Cluster, Member};
use cql_txn::Schema;
use node::Error;
use operator::Takeover;
use operator::say;
use protocol::{Bytes, Entry, Hlc, Key, Micros, NoHooks, NodeId, Topology};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// New writes would lose against restored ones until the clocks have passed the backup's point. That may be a few seconds
/// ahead of the clocks of its own cluster.
const CLOCK_WAIT_MAX: Micros = Micros::from_secs(30);

const POLL_PERIOD: Duration = Duration::from_millis(100);

/// Options of `backup restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub location: Location,
    /// Restore the state at this time in UTC, such as 2026-03-01T12:30:00Z. It needs a continuous backup, whose latest time
    /// is the default.
    #[arg(long, value_name = "TIME", value_parser = parse_until)]
    pub until: Option<Hlc>,
    /// Restore only this transactional or quorum table. Repeat for several.
    #[arg(long = "table", value_name = "KEYSPACE.TABLE", value_parser = parse_table)]
    pub tables: Vec<TableName>,
    /// Load the one --table under this new name into a cluster that is in use. The keyspace must exist.
    #[arg(long = "as", value_name = "KEYSPACE.TABLE", value_parser = parse_table, requires = "tables")]
    #[arg(conflicts_with_all = ["replication_factor", "admin_secret"])]
    pub new_name: Option<TableName>,
    /// Give every keyspace SimpleStrategy with this factor, for a cluster with fewer nodes or other data centres.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=protocol::GROUP_MAX as i64))]
    pub replication_factor: Option<u8>,
    /// Keep the new cluster's roles, instead of replacing them by those of the backup.
    #[arg(long)]
    pub skip_roles: bool,
    /// For hardened tables: the administrator's secret key; admin.secret beside `[security] admin_public_file` by default.
    #[arg(long, value_name = "FILE")]
    pub admin_secret: Option<PathBuf>,
    #[command(flatten)]
    pub target: Target,
}

pub(super) async fn run(args: &Args) -> Result<(), Error> {
    if args.new_name.is_some() && args.tables.len() > 1 {
        return Err(Error::Config("--as takes one --table; run the command once for each".to_owned()));
    }
    let source = Source::open(&args.location, args.until, &args.tables).await?;
    let manifest = source.manifest.clone();
    let mut nodes = Nodes::connect(&args.target).await?;
    if let Some(new_name) = &args.new_name {
        return super::graft::run(nodes, &source, new_name).await;
    }
    let refused = |why: String| Error::Failed(format!("nothing was changed: {why}"));
    let restore = Restore::new(&manifest, &nodes.cluster.metadata, args.replication_factor).map_err(refused)?;
    let restore = restore.at_version(nodes.version().await);
    restore.staged(&nodes.schema).map_err(refused)?;
    check_nodes(&nodes, &manifest).await.map_err(|why| nodes.error(&refused(why).to_string()))?;
    let has_hardened = !manifest.policy.is_empty() && !args.target.skip_hardened;
    check_old_nodes_are_shut_out(&nodes, &manifest, has_hardened).map_err(refused)?;
    let config = nodes.config.clone();
    let takeover = match &config {
        _ if !has_hardened => Ok(None),
        Some(config) if config.cluster_id().to_string() == manifest.cluster_id => {
            Takeover::prepare(config, args.admin_secret.clone(), &args.target.security, &manifest.policy)
                .await
                .map(Some)
        }
        _ => Err(Error::Config(format!(
            "they need --config, and a cluster with the id {}",
            super::plain(&manifest.cluster_id)
        ))),
    };
    let takeover = takeover
        .map_err(|why| refused(format!("the backup has hardened tables: {why}; --skip-hardened leaves them out")))?;
    source.check().await.map_err(|why| refused(why.to_string()))?;

    nodes.describe().await?;
    let staged = restore.staged(&nodes.schema).map_err(refused)?;
    eprintln!(
        "restoring backup {}; if this is interrupted, the restore stops, and clients do not find its keyspaces until \
         you run the same command again",
        manifest.id
    );
    if nodes.descriptions.values().any(|of| of.mark.is_none()) {
        let mark = Request::Mark(Mark { backup: manifest.id, parts: 0 });
        let requests = nodes.to_all(&mark);
        require(&mut nodes, requests).await?;
    }
    advance_time(&mut nodes, &manifest).await?;
    if let Some(staged) = staged {
        install(&mut nodes, &staged, Bytes::default()).await?;
    }
    if let Some(takeover) = &takeover {
        takeover.publish().await?;
    }
    let placement = await_placement(&mut nodes).await?;
    let version = nodes.schema.version;
    let hardened = takeover.as_ref().map(|takeover| takeover.policy.topology());
    load(&mut nodes, &source, (manifest.id, placement), hardened, |_| ()).await?;
    if nodes.schema.version != version {
        return Err(nodes.error("the restore is incomplete, because the schema was changed meanwhile"));
    }
    let (published, roles) =
        (restore.published(&nodes.schema), if args.skip_roles { Bytes::default() } else { manifest.roles.clone() });
    let note = if roles.is_empty() { "" } else { "; the roles and passwords are now those of the backup" };
    install(&mut nodes, &published, roles).await?;
    say(&format!("{}{}the restore is complete{note}\n", summary(&source.full), source.moment_text()));
    Ok(())
}

/// Fails unless every member is up, can reach the backup's time, and has nothing that is not from this backup.
async fn check_nodes(nodes: &Nodes, manifest: &Manifest) -> Result<(), String> {
    let can_advance = nodes.version().await >= protocol::ClusterVersion::V3;
    let has_policy = nodes.policies().await.into_values().any(|signed| signed.is_some());
    for (node, _) in nodes.cluster.metadata.nodes() {
        let (id, found) = (node.0, nodes.descriptions.get(&node).ok_or("a restore needs every node")?);
        if !can_advance && is_far_behind(found.now.0, manifest) {
            let point = date(manifest.point_us);
            return Err(format!(
                "the clock of node {id} is behind the backup's time, {point}; correct it, or upgrade all nodes"
            ));
        }
        if let Some(mark) = found.mark.filter(|mark| mark.backup != manifest.id) {
            return Err(format!("node {id} has data of backup {}; a restore needs a new cluster", mark.backup));
        }
    }
    if has_policy && nodes.descriptions.values().all(|of| of.mark.is_none()) {
        return Err("the cluster has hardened tables; a restore needs a new cluster".to_owned());
    }
    Ok(())
}

pub(super) fn is_far_behind(now_us: u64, manifest: &Manifest) -> bool {
    now_us.saturating_add(CLOCK_WAIT_MAX.0) <= manifest.point_us
}

/// Raises the cluster time to the backup's point, unless it is about to get there by itself. The transaction that ends the
/// restore has a later id, so the journals of a majority keep that time through a restart.
async fn advance_time(nodes: &mut Nodes, manifest: &Manifest) -> Result<(), Error> {
    if !nodes.descriptions.values().any(|of| is_far_behind(of.now.0, manifest)) {
        return Ok(());
    }
    let point = date(manifest.point_us);
    eprintln!(
        "warning: the cluster time steps forward to the backup's, {point}, so that new writes replace restored ones; \
         it then runs 5 % slow until the clocks have caught up"
    );
    let requests = nodes.to_all(&Request::Advance(manifest.id, Hlc(manifest.point_us)));
    require(nodes, requests).await?;
    let mut reporter = Reporter::new();
    loop {
        nodes.describe().await?;
        let Some(late) = nodes.descriptions.values().find(|of| of.now.0 < manifest.point_us) else { return Ok(()) };
        reporter.report(|| format!("waiting for the time of node {} to pass {point}", late.node.0));
        sleep(POLL_PERIOD).await;
    }
}

/// A node that was lost before a salvage may return with writes that the backup lacks. Another cluster id keeps it out.
/// Hardened tables need the old id, and then other keys keep it out.
fn check_old_nodes_are_shut_out(nodes: &Nodes, manifest: &Manifest, has_hardened: bool) -> Result<(), String> {
    let Some(salvage) = &manifest.salvage else { return Ok(()) };
    if nodes.descriptions.values().all(|of| of.cluster_id != manifest.cluster_id) {
        return Ok(());
    }
    if !has_hardened {
        return Err(
            "a salvaged backup needs a cluster with a new [cluster] id, which the lost nodes cannot join".to_owned()
        );
    }
    let key = |member: &Member| Some(IdentityRecord::decode(&member.identity).ok()?.claims().agreement);
    let old_keys = Vec::from_iter(Cluster::decode(&salvage.metadata)?.metadata.members.values().filter_map(key));
    match nodes.cluster.metadata.nodes().find(|(_, member)| key(member).is_none_or(|key| old_keys.contains(&key))) {
        None => Ok(()),
        Some((node, _)) => Err(format!(
            "with the old cluster id, only new keys keep the lost nodes out, and node {} has none; create the cluster \
             again with keys from `accordd keygen --add`",
            node.0
        )),
    }
}

pub(super) fn incomplete(nodes: &Nodes) -> Error {
    nodes.error("the restore is incomplete; run the same command again once all nodes are up")
}

/// Fails unless every request succeeds. A node that has restarted has lost what it loaded since its last mark, and its
/// connection with it.
pub(super) async fn require(nodes: &mut Nodes, requests: Vec<(NodeId, Request)>) -> Result<(), Error> {
    let count = requests.len();
    if nodes.ask_each(requests).await.len() == count { Ok(()) } else { Err(incomplete(nodes)) }
}

async fn install(nodes: &mut Nodes, schema: &Schema, roles: Bytes) -> Result<(), Error> {
    let node = nodes.available().iter().next().ok_or_else(|| incomplete(nodes))?;
    require(nodes, vec![(node, Request::Install { schema: schema.encode().into(), roles })]).await
}

/// Waits until all nodes have the same schema and metadata, and no data is left to move. Returns the placement.
pub(super) async fn await_placement(nodes: &mut Nodes) -> Result<i64, Error> {
    let mut reporter = Reporter::new();
    loop {
        nodes.describe().await?;
        let (cluster, schema, all) = (&nodes.cluster, &nodes.schema, &nodes.descriptions);
        if !cluster.metadata.nodes().all(|(node, _)| all.contains_key(&node)) {
            return Err(incomplete(nodes));
        }
        let is_agreed = all
            .values()
            .zip(all.values().skip(1))
            .all(|(one, next)| (&one.metadata, &one.schema) == (&next.metadata, &next.schema));
        if let Some(placement) = backup::placement(cluster, schema).filter(|_| is_agreed && !cluster.has_work(schema)) {
            return Ok(placement);
        }
        reporter.report(|| "waiting for the cluster to place the keyspaces".to_owned());
        sleep(POLL_PERIOD).await;
    }
}

/// Sends the parts that some node lacks, each after `adapt`. `hardened` places the hardened tables, which are otherwise
/// left out.
pub(super) async fn load(
    nodes: &mut Nodes,
    source: &Source,
    (backup, placement): (BackupId, i64),
    hardened: Option<&Topology>,
    adapt: impl Fn(&mut Vec<(Key, Entry)>),
) -> Result<(), Error> {
    let topology = nodes.cluster.topology.clone();
    let own_mark = |(node, of): (&NodeId, &Description)| (*node, of.mark.filter(|mark| mark.backup == backup));
    let marks = nodes.descriptions.iter().map(own_mark).collect();
    let wanted = || source.pieces().filter(|piece| piece.stage() != Stage::Hardened || hardened.is_some());
    let total = wanted().count() as u64;
    let mut load = Load::new(backup, placement, total, &marks, &NoHooks);
    let mut reporter = Reporter::new();
    if load.loaded() > 0 {
        eprintln!("continuing the restore after {} of {total} parts", load.loaded());
    }
    for piece in wanted().skip(load.loaded() as usize) {
        let id = PartId { backup, stage: piece.stage(), number: load.loaded() };
        let topology = hardened.filter(|_| id.stage == Stage::Hardened).unwrap_or(&topology);
        let mut entries = source.entries(piece).await?;
        adapt(&mut entries);
        let unplaced = || Error::Failed("an entry of the backup is in no keyspace".to_owned());
        for round in load.rounds(id, entries, topology).ok_or_else(unplaced)? {
            require(nodes, round).await?;
        }
        reporter.report(|| format!("restored {} of {total} parts", load.loaded()));
    }
    nodes.describe().await?;
    let behind = nodes.descriptions.values().map(|of| source.manifest.point_us.saturating_sub(of.now.0)).max();
    sleep(Duration::from_micros(behind.unwrap_or(0).min(CLOCK_WAIT_MAX.0))).await;
    Ok(())
}
