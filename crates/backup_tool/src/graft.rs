//! `accordd backup restore --as`: loads one table under a new name into a cluster that is in use.

use super::nodes::Nodes;
use super::restore::{await_placement, incomplete, load, require};
use super::source::Source;
use super::{date, plain};
use backup::wire::{Mark, Request, SCHEMA_CHANGED};
use backup::{BackupId, Graft, TableName};
use cql_txn::Schema;
use node::Error;
use operator::say;
use protocol::{Bytes, ClusterVersion};

/// How often the command tries to replace a schema that keeps changing. A change of mode takes several steps a second.
const INSTALLS_MAX: usize = 100;

pub(super) async fn run(mut nodes: Nodes, source: &Source, target: &TableName) -> Result<(), Error> {
    let refused = |why: String| Error::Failed(format!("nothing was changed: {why}"));
    let manifest = &source.manifest;
    let id = BackupId(protocol::murmur3(&cluster::encode(&[], &(manifest.id, target))).cast_unsigned());
    let schema = Schema::decode(&manifest.schema).map_err(|error| refused(error.to_string()))?;
    let graft = Graft::new(id, &schema, target.clone()).map_err(refused)?;
    graft.staged(&nodes.schema).map_err(refused)?;
    if nodes.version().await < ClusterVersion::V3 {
        return Err(refused("--as needs cluster version 3; finish the upgrade of all nodes first".to_owned()));
    }
    if !nodes.cluster.metadata.nodes().all(|(node, _)| nodes.descriptions.contains_key(&node)) {
        return Err(nodes.error("nothing was changed: a restore needs every node"));
    }
    source.check().await.map_err(|why| refused(why.to_string()))?;
    nodes.describe().await?;
    if nodes.descriptions.values().any(|of| super::restore::is_far_behind(of.now.0, manifest)) {
        let point = date(manifest.point_us);
        return Err(refused(format!("the backup's time, {point}, is ahead of this cluster's; new writes would lose")));
    }
    if graft.staged(&nodes.schema).map_err(refused)?.is_some() {
        // The marks may be those of an earlier restore of the same table, which was dropped again.
        let requests = nodes.to_all(&Request::Mark(Mark { backup: id, parts: 0 }));
        require(&mut nodes, requests).await?;
        install(&mut nodes, |current| graft.staged(current).map_err(refused)).await?;
    }
    eprintln!("restoring the table; if this is interrupted, run the same command again");
    let placement = await_placement(&mut nodes).await?;
    let unfinished = |why: String| Error::Failed(format!("the restore is incomplete: {why}"));
    let place = graft.place(&nodes.schema).ok_or_else(|| unfinished("its keyspace was dropped".to_owned()))?;
    load(&mut nodes, source, (id, placement), None, |entries| graft.relocate(&place, entries)).await?;
    install(&mut nodes, |current| graft.published(current, &place).map(Some).map_err(unfinished)).await?;
    for index in graft.omitted_indexes() {
        eprintln!("warning: the new table lacks the index {}; create it under another name", plain(index));
    }
    let name = plain(format!("{}.{}", target.0, target.1));
    say(&format!("restored table {name} from backup {}\n{}", source.full.id, source.moment_text()));
    Ok(())
}

/// Replaces the schema by the one that `next` derives from it, if any. Starts again if another change comes between.
async fn install(nodes: &mut Nodes, next: impl Fn(&Schema) -> Result<Option<Schema>, Error>) -> Result<(), Error> {
    for _ in 0..INSTALLS_MAX {
        nodes.describe().await?;
        let Some(schema) = next(&nodes.schema)? else { return Ok(()) };
        let request = Request::Install { schema: schema.encode().into(), roles: Bytes::default() };
        let node = nodes.available().iter().next().ok_or_else(|| incomplete(nodes))?;
        match nodes.try_each([(node, request)]).await.pop() {
            Some((_, Ok(_))) => return Ok(()),
            Some((_, Err(why))) if why == SCHEMA_CHANGED => {}
            Some((_, Err(why))) => {
                nodes.fail(node, why);
                return Err(incomplete(nodes));
            }
            None => return Err(incomplete(nodes)),
        }
    }
    Err(Error::Failed(
        "the restore is incomplete, because the schema keeps changing; run the same command again".into(),
    ))
}
