//! `accordd backup restore --as`: loads one table or keyspace under a new name into a cluster that is in use.

use crate::loading::{await_placement, install, is_far_behind, load, require, unfinished};
use crate::nodes::Nodes;
use crate::parts::schema_of;
use crate::restore::{NewName, check_shortages, refused};
use crate::source::Source;
use crate::text::{date, plain};
use crate::views;
use crate::{Error, Mutant};
use backup::serve::PLACEMENT_CHANGED;
use backup::wire::{Mark, Request};
use backup::{BackupId, Graft, Place};
use cql_txn::Schema;
use protocol::Bytes;

/// How often the rows are loaded while keyspaces come and go, as those of other restores do.
const LOADS_MAX: usize = 16;

/// Identifies the restore of a state under a name.
pub(crate) fn id_of(state: BackupId, name: &NewName) -> BackupId {
    let encoded = match name {
        NewName::Table(table) => cluster::encode(&[], &(state, table)),
        NewName::Keyspace(keyspace) => cluster::encode(&[], &(state, keyspace)),
    };
    BackupId(protocol::murmur3(&encoded).cast_unsigned())
}

/// Fails if the cluster cannot take the source. Changes nothing.
pub(crate) async fn prepare(
    nodes: &Nodes,
    source: &Source,
    name: &NewName,
    factor: Option<u8>,
) -> Result<Graft, Error> {
    let manifest = &source.moment.manifest;
    let id = id_of(manifest.id, name);
    let schema = schema_of(manifest)?;
    let graft = match name {
        NewName::Table(table) => Graft::new(id, &schema, table.clone()),
        NewName::Keyspace(keyspace) => Graft::of_keyspace(id, &schema, keyspace.clone(), factor),
    };
    nodes.version().await?;
    let graft = graft.map_err(refused)?;
    graft.staged(&nodes.schema).map_err(refused)?;
    check_shortages(nodes, graft.check_nodes(&nodes.cluster.metadata).err().as_slice()).await?;
    if !nodes.has_all() {
        return Err(nodes.error("nothing was changed: a restore needs every node"));
    }
    Ok(graft)
}

/// After a change of the placement, it continues as a repeated command would.
async fn load_staged(nodes: &mut Nodes, source: &mut Source, graft: &Graft, id: BackupId) -> Result<Place, Error> {
    let unloaded = source.moment.clone();
    let mut first_place = None;
    for _ in 0..LOADS_MAX {
        let placement = await_placement(nodes).await?;
        let place =
            graft.place(&nodes.schema).filter(|place| first_place.get_or_insert_with(|| place.clone()) == place);
        let place = place.ok_or_else(|| unfinished("its keyspace was dropped"))?;
        let loaded = load(nodes, source, (id, placement), None, &|entries| graft.relocate(&place, entries)).await;
        if loaded.is_ok() || !nodes.has_failure(PLACEMENT_CHANGED) {
            return loaded.map(|()| place);
        }
        nodes.env.log("continuing with the new replicas");
        *nodes = Nodes::connect(&nodes.target).await?;
        source.moment = unloaded.clone();
    }
    Err(unfinished("the replicas keep changing; run the same command again"))
}

pub(crate) async fn run(nodes: &mut Nodes, source: &mut Source, graft: &Graft, name: &NewName) -> Result<(), Error> {
    let env = nodes.env.clone();
    let manifest = &source.moment.manifest;
    let id = id_of(manifest.id, name);
    if nodes.descriptions.values().any(|of| is_far_behind(of.now.0, manifest)) {
        let point = date(manifest.point_us);
        return Err(refused(format!("the backup's time, {point}, is ahead of this cluster's; new writes would lose")));
    }
    for warning in graft.warnings(&nodes.schema) {
        env.log(&format!("warning: {}", plain(warning)));
    }
    let staged = |current: &Schema| {
        let mut staged = graft.staged(current).map_err(refused)?;
        if let Some(staged) = staged.as_mut().filter(|_| env.mutant(Mutant::RepeatStartsAnother)) {
            staged.keyspaces.extend(current.keyspaces.clone());
        }
        Ok(staged)
    };
    if let Some(next) = staged(&nodes.schema)? {
        if nodes.schema.keyspaces.keys().any(|name| !next.keyspaces.contains_key(name)) {
            env.log("warning: this replaces an interrupted restore to that name, which had another time or backup");
        }
        // The marks may be those of an earlier restore of the same table, which was dropped again.
        require(nodes, nodes.to_members(&Request::Mark(Mark { backup: id, parts: 0 }))).await?;
        install(nodes, &Bytes::default(), &staged).await?;
    }
    let (kind, name) = match name {
        NewName::Table((keyspace, table)) => ("table", plain(format!("{keyspace}.{table}"))),
        NewName::Keyspace(keyspace) => ("keyspace", plain(keyspace)),
    };
    env.log(&format!("restoring the {kind}; if this is interrupted, run the same command again"));
    let place = load_staged(nodes, source, graft, id).await?;
    let published = |current: &Schema| {
        if graft.is_published(current, &place) {
            return Ok(None);
        }
        graft.published(current, &place).map(Some).map_err(unfinished)
    };
    install(nodes, &Bytes::default(), &published).await?;
    let schema = published(&nodes.schema)?.unwrap_or_else(|| nodes.schema.clone());
    for index in graft.omitted_indexes(&schema) {
        env.log(&format!("warning: the new table lacks the index {}; create it under another name", plain(index)));
    }
    let restored = schema_of(&source.moment.manifest)?;
    views::warn_of_failed(nodes, &restored);
    let unbuilt = views::unbuilt(&restored).filter_map(|view| place.table(view)).collect();
    views::await_builds(nodes, unbuilt).await?;
    env.say(&format!("restored {kind} {name} from backup {}\n{}", source.full.id, source.description()));
    Ok(())
}
