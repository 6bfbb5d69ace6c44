//! `accordd backup restore`: chooses a state of a backup, verifies it, and loads it into every replica of a new cluster.
//!
//! A restore goes through the running nodes. One command reads the backup, instead of every node. No node can be left
//! without its rows by mistake.

use crate::batches::Batches;
use crate::effects::Administrator;
use crate::loading::{advance_time, await_placement, install, load, require, unfinished};
use crate::nodes::Nodes;
use crate::parts::schema_of;
use crate::source::{self, Source, State};
use crate::text::{date, plain};
use crate::verify::summary;
use crate::views;
use crate::{Archive, Error, Location, Mutant, Target, graft};
use auth::IdentityRecord;
use backup::wire::{Mark, Reply, Request};
use backup::{BackupId, Choice, Graft, Manifest, Restore, Subject, TableName};
use cluster::{Cluster, Member};
use cql_txn::{Keyspace, Schema};
use protocol::{Bytes, Hlc, Topology};
use std::collections::BTreeSet;

/// The name under which a table or a keyspace goes into a cluster that is in use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewName {
    /// For the one chosen table.
    Table(TableName),
    /// For the one chosen keyspace.
    Keyspace(String),
}

/// What to restore.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The first execution time that is not restored. The default is the end of the backup.
    pub until: Option<Hlc>,
    /// The tables.
    pub choice: Choice,
    /// `None` needs a new cluster.
    pub new_name: Option<NewName>,
    /// Gives the keyspaces SimpleStrategy with this factor.
    pub replication_factor: Option<u8>,
    /// Whether the new cluster keeps its roles.
    pub skip_roles: bool,
    /// Whether to leave out the hardened tables.
    pub skip_hardened: bool,
    /// Whether an earlier moment or fewer tables will do, if the backup has no more.
    pub accept_loss: bool,
    /// Whether quorum and hardened tables may lack their writes between the full backup and the restored time.
    pub accept_older_rows: bool,
}

impl Options {
    pub(crate) fn wants(&self, subject: &Subject) -> bool {
        self.choice.has(subject) && !(self.skip_hardened && *subject == Subject::Hardened)
    }
}

/// What a restore has given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The transactional tables have the transactions that executed before this time.
    pub moment: Hlc,
    /// The point of the full backup.
    pub point: Hlc,
    /// The tables that [`Options::accept_loss`] has left out.
    pub left_out: Vec<Subject>,
}

/// A restore that the cluster can take.
enum Prepared<'a> {
    /// With the topology of the hardened tables.
    Whole(Box<Restore>, Option<Box<Topology>>),
    Graft(Box<Graft>, &'a NewName),
    /// For nodes that serve only hardened tables, with the topology of those.
    HardenedOnly(Box<Topology>),
}

pub(crate) fn refused(why: impl ToString) -> Error {
    Error::Failed(format!("nothing was changed: {}", why.to_string()))
}

/// Restores, or continues the interrupted restore with the same options. Hardened tables need an `administrator`.
pub async fn run(
    location: &Location,
    target: &Target,
    options: &Options,
    mut administrator: Option<Box<dyn Administrator + '_>>,
) -> Result<Restored, Error> {
    let mut archive = Archive::open(location).await?;
    if options.until.is_some() && !archive.is_continuous {
        let point = date(archive.files.fulls[0].point().0);
        return Err(Error::Config(format!("--until needs a continuous backup; this one has only {point}")));
    }
    if options.until.is_none() {
        archive.read_restarts().await?;
        if let Some(why) = archive.refounding() {
            return Err(refused(why));
        }
    }
    let mut nodes = Nodes::connect(target).await?;
    // The parts are read last, because that takes longest. If they are damaged, an earlier full backup may serve.
    let (mut source, prepared) = loop {
        let begun = begun(&archive, &nodes, options);
        let source = Source::open(&mut archive, options, begun).await?;
        let prepared = match &options.new_name {
            _ if nodes.are_hardened_only() => {
                prepare_hardened_only(&nodes, &source.moment.manifest, options, administrator.as_mut()).await?
            }
            Some(name) => Prepared::Graft(
                Box::new(graft::prepare(&nodes, &source, name, options.replication_factor).await?),
                name,
            ),
            None => prepare(&nodes, &source.moment.manifest, options, administrator.as_mut()).await?,
        };
        source.check_losses()?;
        if archive.read_parts(source.index).await? {
            break (source, prepared);
        }
    };
    source.batches = Batches::find(&nodes, &source, options.accept_loss).await?;
    if options.until.is_none() {
        archive.warn_without_ledger();
    }
    for warning in archive.damage().iter().chain(&source.warnings) {
        location.env.log(&format!("warning: {warning}"));
    }
    if !source.moment.manifest.roles.is_empty() && !nodes.are_hardened_only() {
        check_logins(&nodes, options.new_name.is_none() && !options.skip_roles).await?;
    }
    nodes.describe().await?;
    match &prepared {
        Prepared::Graft(graft, name) => graft::run(&mut nodes, &mut source, graft, name).await?,
        Prepared::Whole(restore, hardened) => {
            let hardened = hardened.as_deref().zip(administrator.as_deref());
            restore_whole(&mut nodes, &mut source, restore, options, hardened).await?;
        }
        Prepared::HardenedOnly(topology) => {
            let administrator = administrator.as_deref().expect("it has prepared the policy");
            restore_hardened_only(&mut nodes, &mut source, topology, administrator).await?;
        }
    }
    Ok(Restored {
        moment: Hlc(source.moment.manifest.point_us),
        point: Hlc(source.full.point_us),
        left_out: source.left_out,
    })
}

/// A node without logins refuses all clients once the cluster has roles, so it would end the restore that `installs_roles`.
async fn check_logins(nodes: &Nodes, installs_roles: bool) -> Result<(), Error> {
    let replies = nodes.try_each(nodes.to_all(&Request::HasLogins)).await;
    let Some((node, _)) = replies.iter().find(|(_, reply)| *reply == Ok(Reply::Flag(false))) else { return Ok(()) };
    if installs_roles {
        return Err(refused(format!(
            "the backup has roles, but node {} has no logins; set [auth] enabled = true on all nodes, or pass \
             --skip-roles to let anyone use the restored tables",
            node.0
        )));
    }
    nodes.env.log(
        "warning: the backup has roles, but this cluster requires no login, so anyone can read and write the restored tables",
    );
    Ok(())
}

/// The state that an interrupted run of this command has begun to load.
fn begun(archive: &Archive, nodes: &Nodes, options: &Options) -> Option<State> {
    let ids: BTreeSet<BackupId> = match options.new_name {
        Some(_) => nodes.schema.keyspaces.keys().filter_map(|name| Keyspace::staged_by(name)).map(BackupId).collect(),
        None => nodes.descriptions.values().filter_map(|of| of.mark).map(|mark| mark.backup).collect(),
    };
    if ids.is_empty() || nodes.env.mutant(Mutant::RepeatStartsAnother) {
        return None;
    }
    let id_of = |state| options.new_name.as_ref().map_or(state, |name| graft::id_of(state, name));
    source::interrupted(archive, options, |state| ids.contains(&id_of(state)))
}

/// Refuses keyspaces for which the cluster has too few nodes, or warns of them if the nodes accept such keyspaces.
pub(crate) async fn check_shortages(nodes: &Nodes, shortages: &[String]) -> Result<(), Error> {
    if let Some(first) = shortages.first()
        && !nodes.allow_missing_replicas().await?
    {
        return Err(refused(format!("{first}; pass a --replication-factor that fits")));
    }
    for shortage in shortages {
        nodes.env.log(&format!("warning: {shortage}"));
    }
    Ok(())
}

/// Fails unless the cluster is new, or in the middle of this restore. Changes nothing.
async fn prepare(
    nodes: &Nodes,
    manifest: &Manifest,
    options: &Options,
    administrator: Option<&mut Box<dyn Administrator + '_>>,
) -> Result<Prepared<'static>, Error> {
    nodes.version().await?;
    let now = nodes.descriptions.values().map(|of| of.now).max().unwrap_or_default();
    let restore = Restore::new(manifest, &nodes.cluster.metadata, options.replication_factor).map_err(refused)?;
    check_shortages(nodes, &restore.shortages(&nodes.cluster.metadata)).await?;
    let restore = Box::new(restore.begun_at(now));
    if let Err(why) = restore.staged(&nodes.schema) {
        let is_own = nodes.descriptions.values().all(|of| of.mark.is_some_and(|mark| mark.backup == manifest.id));
        let is_done = is_own && restore.is_published(&nodes.schema);
        return Err(refused(if is_done {
            format!("an earlier run has completed this restore, so {why}")
        } else {
            why
        }));
    }
    Ok(Prepared::Whole(restore, prepare_hardened(nodes, manifest, options, administrator).await?))
}

/// Fails unless the backup has only what such nodes can serve. Changes nothing.
async fn prepare_hardened_only(
    nodes: &Nodes,
    manifest: &Manifest,
    options: &Options,
    administrator: Option<&mut Box<dyn Administrator + '_>>,
) -> Result<Prepared<'static>, Error> {
    if options.new_name.is_some() {
        return Err(refused("hardened tables cannot be restored under another name"));
    }
    if let Some(name) = schema_of(manifest)?.keyspaces.keys().next() {
        return Err(refused(format!(
            "the backup has the ordinary keyspace {}, but the nodes are hardened_only",
            plain(name)
        )));
    }
    if !manifest.roles.is_empty() && !options.skip_roles {
        return Err(refused("the backup has roles, which hardened_only nodes cannot store; pass --skip-roles"));
    }
    let topology = prepare_hardened(nodes, manifest, options, administrator).await?;
    topology.map(Prepared::HardenedOnly).ok_or_else(|| refused("the backup has no hardened tables"))
}

/// Checks that the nodes are new, and signs the policy for them. Returns its topology, if the restore has hardened tables.
async fn prepare_hardened(
    nodes: &Nodes,
    manifest: &Manifest,
    options: &Options,
    administrator: Option<&mut Box<dyn Administrator + '_>>,
) -> Result<Option<Box<Topology>>, Error> {
    let has_policy = nodes.policies().await?.values().any(Option::is_some);
    check_nodes(nodes, manifest, has_policy).map_err(|why| nodes.error(&refused(why).to_string()))?;
    let has_hardened = !manifest.policy.is_empty() && !options.skip_hardened;
    check_old_nodes_are_shut_out(nodes, manifest, has_hardened).map_err(refused)?;
    if !has_hardened {
        return Ok(None);
    }
    let topology = match administrator.filter(|_| nodes.cluster_id == manifest.cluster_id) {
        Some(administrator) => administrator.prepare(manifest.policy.to_vec()).await.map_err(|error| error.to_string()),
        None => Err(format!("they need --config, and a cluster with the id {}", plain(&manifest.cluster_id))),
    };
    let advice = if nodes.are_hardened_only() { "" } else { "; --skip-hardened leaves them out" };
    let topology = topology.map_err(|why| refused(format!("the backup has hardened tables: {why}{advice}")))?;
    Ok(Some(Box::new(topology)))
}

async fn restore_hardened_only(
    nodes: &mut Nodes,
    source: &mut Source,
    topology: &Topology,
    administrator: &dyn Administrator,
) -> Result<(), Error> {
    let backup = source.moment.manifest.id;
    nodes.env.log(&format!(
        "restoring backup {backup}; the tables lack rows until it ends, so if it is interrupted, run the same command again"
    ));
    if nodes.descriptions.values().any(|of| of.mark.is_none()) {
        require(nodes, nodes.to_members(&Request::Mark(Mark { backup, parts: 0 }))).await?;
    }
    administrator.publish().await?;
    load(nodes, source, (backup, 0), Some(topology), &|_| ()).await?;
    require(nodes, nodes.to_members(&Request::Mark(Mark { backup, parts: Mark::COMPLETE }))).await?;
    nodes.env.say(&format!("{}{}the restore is complete\n", summary(&source.full), source.description()));
    Ok(())
}

async fn restore_whole(
    nodes: &mut Nodes,
    source: &mut Source,
    restore: &Restore,
    options: &Options,
    hardened: Option<(&Topology, &dyn Administrator)>,
) -> Result<(), Error> {
    let manifest = source.moment.manifest.clone();
    let is_new = restore.staged(&nodes.schema).map_err(refused)?.is_some();
    nodes.env.log(&format!(
        "restoring backup {}; if this is interrupted, the restore stops, and clients do not find its keyspaces until \
         you run the same command again",
        manifest.id
    ));
    if is_new || nodes.descriptions.values().any(|of| of.mark.is_none()) {
        require(nodes, nodes.to_members(&Request::Mark(Mark { backup: manifest.id, parts: 0 }))).await?;
    }
    advance_time(nodes, &manifest).await?;
    install(nodes, &Bytes::default(), &|current| restore.staged(current).map_err(refused)).await?;
    if let Some((_, administrator)) = hardened {
        administrator.publish().await?;
    }
    let placement = await_placement(nodes).await?;
    load(nodes, source, (manifest.id, placement), hardened.map(|(topology, _)| topology), &|_| ()).await?;
    let roles = if options.skip_roles { Bytes::default() } else { manifest.roles };
    let published = |current: &Schema| match restore.staged(current) {
        Ok(None) => Ok(Some(restore.published(current))),
        // The last step of an interrupted run may have taken effect late.
        _ if restore.is_published(current) => Ok(None),
        _ => Err(unfinished("the schema was changed meanwhile")),
    };
    install(nodes, &roles, &published).await?;
    let restored = schema_of(&source.moment.manifest)?;
    views::warn_of_failed(nodes, &restored);
    let unbuilt = views::unbuilt(&restored).collect();
    views::await_builds(nodes, unbuilt).await?;
    let note = if roles.is_empty() { "" } else { "; the roles and passwords are now those of the backup" };
    nodes.env.say(&format!("{}{}the restore is complete{note}\n", summary(&source.full), source.description()));
    Ok(())
}

/// Fails unless every member is up, can reach the backup's time, and has nothing that is not from this backup.
fn check_nodes(nodes: &Nodes, manifest: &Manifest, has_policy: bool) -> Result<(), String> {
    for (node, _) in nodes.cluster.metadata.nodes() {
        let id = node.0;
        let found = nodes.descriptions.get(&node).ok_or("a restore needs every node")?;
        if let Some(mark) = found.mark.filter(|mark| mark.backup != manifest.id) {
            return Err(format!("node {id} has data of backup {}; a restore needs a new cluster", mark.backup));
        }
    }
    if has_policy && nodes.descriptions.values().all(|of| of.mark.is_none()) {
        return Err("the cluster has hardened tables; a restore needs a new cluster".to_owned());
    }
    Ok(())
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
    // The metadata has the original record of a node whose key was replaced.
    let key = |member: &Member| Some(IdentityRecord::decode(&member.identity).ok()?.claims().lineage());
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
