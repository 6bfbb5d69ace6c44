//! `accordd backup salvage`: takes a backup from the data directories of stopped nodes. [`backup::salvage`] has the rules.

use crate::args::LocationArgs;
use crate::losses::{self, LOSSES_FILE};
use crate::{from_node, network};
use backup::salvage::{Salvage, Salvaged};
use backup::{BackupId, Manifest, Merge, SalvageRecord, Stage};
use backup_commands::create::PROGRESS_FILE;
use backup_commands::parts::{Parts, Screen};
use backup_commands::verify::summary;
use backup_commands::writer::{Writer, check_unused};
use backup_commands::{Env, Error, Location};
use cluster::Cluster;
use cql_txn::roles::ROLES_TABLE;
use cql_txn::{SCHEMA_TABLE, Schema};
use node::StoppedNode;
use operator::Confirm;
use operator::say;
use protocol::message::EntryPosition;
use protocol::{Bytes, NoHooks, NodeId, NodeSet, Range, Shard, Topology};
use quorum::hardened::Policy;
use settings::Config;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Options of `backup salvage`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub location: LocationArgs,
    /// A configuration file of the cluster that has lost its quorum.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// The data directory of a stopped node, or a copy of it. Repeat for every node that remains.
    #[arg(long = "data-dir", value_name = "DIR", required = true)]
    pub data_dirs: Vec<PathBuf>,
    /// Leave out the hardened tables.
    #[arg(long)]
    pub skip_hardened: bool,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// All that remains of a cluster.
pub(super) struct Remnant {
    env: Env,
    pub(super) nodes: BTreeMap<NodeId, StoppedNode>,
    /// The newest of each.
    pub(super) cluster: Cluster,
    pub(super) schema: Schema,
    roles: Bytes,
    pub(super) policy: Option<Arc<Policy>>,
    pub(super) salvaged: Salvaged,
}

pub(super) async fn run(env: &Env, args: &Args) -> Result<(), Error> {
    let config = Config::read(&args.config).map_err(|error| Error::Config(error.to_string()))?;
    let location = open_location(env, args).await?;
    let remnant = Remnant::read(env, &config, args).await?;
    let statements = losses::statements(&remnant);
    say(&format!("{}\n{}", statements.join("\n"), losses::preview(&remnant)));
    let caveat = "The backup may lack acknowledged writes, as described above. The data directories stay as they are.";
    args.confirm.require_answer(caveat, "Write the backup?").map_err(from_node)?;

    let mut manifest = Manifest {
        id: BackupId(node::entropy::number().map_err(from_node)?),
        cluster_id: config.cluster_id().to_string(),
        cluster_name: config.cluster.name.clone(),
        started_at_us: env.now().wall.0,
        point_us: remnant.salvaged.latest.0.saturating_add(1),
        sections: BTreeMap::new(),
        schema: remnant.schema.encode().into(),
        roles: remnant.roles.clone(),
        policy: remnant.policy.as_ref().map(|policy| policy.signed().clone()).unwrap_or_default(),
        salvage: Some(SalvageRecord { losses: statements, metadata: remnant.metadata(&config) }),
        omitted: Vec::new(),
        encrypted_for: None,
        unread_batch_logs: Vec::new(),
    };
    let writer = Writer::lock(&location).await?;
    let mut unconfirmed_loss = None;
    let copy = async {
        if let Some(progress) = writer.unfinished(&manifest.cluster_id).await? {
            eprintln!("replacing the unfinished backup {}", progress.manifest.id);
            location.delete(PROGRESS_FILE).await?;
        }
        writer.put(LOSSES_FILE, losses::list(&remnant).into_bytes()).await?;
        let mut undecodable = 0;
        for stage in Stage::OF_TABLES {
            undecodable += remnant.copy(&writer, stage, &mut manifest).await?;
        }
        if let Some(record) = manifest.salvage.as_mut().filter(|_| undecodable > 0) {
            let loss = format!("{undecodable} copies of rows cannot be decoded; writes that only they held are LOST");
            record.losses.push(loss.clone());
            unconfirmed_loss = Some(loss);
        }
        Ok(manifest)
    };
    // The statements have been shown.
    let manifest = Manifest { salvage: None, ..writer.write(copy).await? };
    let needs = if remnant.policy.is_some() { "the same id and administrator, and new node keys" } else { "a new id" };
    if let Some(loss) = unconfirmed_loss {
        say(&summary(&manifest));
        return Err(Error::Failed(format!(
            "{loss}. The backup has the rest; restore it into a new cluster with {needs}"
        )));
    }
    say(&format!("{}the backup is complete; restore it into a new cluster with {needs}\n", summary(&manifest)));
    Ok(())
}

/// Refuses a location that cannot take the backup, before the directories are read and without creating it.
async fn open_location(env: &Env, args: &Args) -> Result<Location, Error> {
    let name = &args.location.location;
    if !name.contains("://") {
        let path = std::path::absolute(name).map_err(|error| Error::Config(format!("{name}: {error}")))?;
        let existing = path.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
        let is_around = |dir: &&PathBuf| dir.canonicalize().is_ok_and(|dir| existing.starts_with(dir));
        if let Some(dir) = args.data_dirs.iter().find(is_around) {
            return Err(Error::Config(format!("{name} is inside the data directory {}", dir.display())));
        }
    }
    let location = args.location.open(env, true, None)?;
    check_unused(&location).await?;
    Ok(location)
}

impl Remnant {
    async fn read(env: &Env, config: &Config, args: &Args) -> Result<Self, Error> {
        let mut nodes = BTreeMap::new();
        for dir in &args.data_dirs {
            eprintln!("reading {}", dir.display());
            let node = StoppedNode::open(config, dir, !args.skip_hardened).map_err(from_node)?;
            if let Some(other) = nodes.values().find(|other| node.is_foreign_to(other)) {
                return Err(Error::Failed(format!(
                    "{} is of another cluster than node {}, with the same id; pass the directories of only one",
                    dir.display(),
                    other.id.0
                )));
            }
            if let Some(other) = nodes.insert(node.id, node) {
                return Err(Error::Config(format!("two data directories are of node {}; pass the newer", other.id.0)));
            }
        }
        let mut salvage = Salvage::new(nodes.iter().map(|(id, node)| (*id, node.survivor.clone())).collect());
        for node in nodes.values() {
            node.read_journal(&mut salvage).map_err(from_node)?;
        }
        let mut salvaged = salvage.decide(&node::LANGUAGE, &NoHooks);
        for completion in std::mem::take(&mut salvaged.completions) {
            if let Some(node) = nodes.get_mut(&completion.node) {
                node.complete(&completion).map_err(from_node)?;
            }
        }
        let newest = nodes.values().map(|node| &node.cluster).max_by_key(|cluster| cluster.epoch());
        let cluster = newest.cloned().ok_or_else(|| Error::Config("pass --data-dir".to_owned()))?;
        let signed = Vec::from_iter(nodes.values().filter_map(|node| node.policy.as_deref()));
        let policy =
            if signed.is_empty() { None } else { Some(network::signer(config)?.newest_policy(signed.into_iter())?) };
        let schema = Schema::new(cluster.metadata.group);
        let mut remnant = Self { env: env.clone(), nodes, cluster, schema, roles: Bytes::default(), policy, salvaged };
        remnant.read_registers().await?;
        Ok(remnant)
    }

    /// Every node has a copy of the schema, but only its replicas have the roles. Their tables sort before all others.
    async fn read_registers(&mut self) -> Result<(), Error> {
        let mut schemas = Vec::from_iter(self.nodes.values().filter_map(|node| node.schema.clone()));
        let mut merge = Merge::new(self.salvaged.sources.assign(), None);
        let mut screen = Screen::of_registers(&self.env);
        while let Some((at, value)) = self.next(Stage::Transactional, &mut merge, &mut screen).await?
            && at.key.table <= ROLES_TABLE
        {
            if at.key.table == SCHEMA_TABLE {
                let known = schemas.iter().max_by_key(|schema| schema.version);
                let newest = Schema::newest(known, &value).map_err(|error| Error::Failed(error.to_string()))?;
                schemas.extend(newest);
            } else {
                self.roles = value;
            }
        }
        if let Some(newest) = schemas.into_iter().max_by_key(|schema| schema.version) {
            self.schema = newest;
        }
        Ok(())
    }

    /// The metadata. The identities of a cluster that has never stored any are in the files of `config`.
    fn metadata(&self, config: &Config) -> Bytes {
        let mut metadata = self.cluster.metadata.clone();
        for (node, member) in metadata.members.iter_mut().filter(|(_, member)| member.identity.is_empty()) {
            if let Ok(record) = node::read_key(&config.paths_of(*node).identity_file, auth::keygen::parse_identity) {
                member.identity = Bytes::copy_of(&record.encode());
            }
        }
        metadata.encode_for_backups(protocol::ClusterVersion::FLOOR).into()
    }

    /// The schema and the topology of a stage's tables; `None` without hardened tables.
    pub(super) fn tables(&self, stage: Stage) -> Option<(&Schema, &Topology)> {
        match stage {
            Stage::Batches => None,
            Stage::Hardened => self.policy.as_ref().map(|policy| (&**policy.definitions(), policy.topology())),
            Stage::Transactional | Stage::Quorum => Some((&self.schema, &*self.cluster.topology)),
        }
    }

    /// The survivors that have all of a shard of quorum or hardened tables, as far as a replica ever does.
    pub(super) fn replicas(&self, stage: Stage, shard: &Shard) -> NodeSet {
        shard.nodes().iter().filter(|node| self.nodes.get(node).is_some_and(|of| !of.is_refilling(stage))).collect()
    }

    /// A former replica may have rows whose deletions the others have purged, so it is read only if no current one remains.
    fn assign(&self, stage: Stage, topology: &Topology) -> BTreeMap<NodeId, Vec<Range>> {
        if stage == Stage::Transactional {
            return self.salvaged.sources.assign();
        }
        let mut assigned = BTreeMap::<NodeId, Vec<Range>>::new();
        for shard in topology.shards() {
            let holders = shard.holders();
            let takes_all = self.replicas(stage, shard).is_empty();
            for node in self.nodes.keys().filter(|node| takes_all || holders.contains(**node)) {
                assigned.entry(*node).or_default().push(shard.range);
            }
        }
        assigned
    }

    /// Returns the number of copies of rows that it has left out because they cannot be decoded.
    async fn copy(&self, writer: &Writer, stage: Stage, manifest: &mut Manifest) -> Result<u64, Error> {
        let Some((schema, topology)) = self.tables(stage) else { return Ok(0) };
        let mut merge = Merge::new(self.assign(stage, topology), None);
        let mut screen =
            Screen::new(&self.env, stage, manifest, self.policy.as_ref().filter(|_| stage == Stage::Hardened))
                .salvaging();
        let mut parts = Parts::new(writer, stage, schema);
        while !parts.is_over() {
            parts.add(self.next(stage, &mut merge, &mut screen).await?, manifest).await?;
        }
        screen.warn();
        Ok(screen.undecodable())
    }

    /// The next entry, or `None` at the end.
    async fn next(
        &self,
        stage: Stage,
        merge: &mut Merge,
        screen: &mut Screen,
    ) -> Result<Option<(EntryPosition, Bytes)>, Error> {
        loop {
            if let Some(entry) = screen.next(merge)? {
                return Ok(Some(entry));
            }
            let wanted = merge.wanted();
            if wanted.is_empty() {
                return Ok(None);
            }
            for (node, fetch) in wanted {
                let page = self.nodes[&node].page(stage, fetch).map_err(from_node)?;
                merge
                    .take(node, page)
                    .map_err(|why| Error::Failed(format!("node {} cannot be used: {why}", node.0)))?;
            }
            // The lock is renewed on this thread.
            tokio::task::yield_now().await;
        }
    }
}
