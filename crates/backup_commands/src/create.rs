//! `accordd backup create`: copies the stages of a running cluster into parts, and continues after an interruption.

use crate::Error;
use crate::copy::{Plan, RENEW_PERIOD, Reader};
use crate::nodes::Nodes;
use crate::omissions::{self, Tolerance};
use crate::ownership::{self, Ownership};
use crate::parts::{Parts, Screen, schema_of};
use crate::point::{self, Point, Purpose};
use crate::quorum_snapshot::QuorumSnapshot;
use crate::text::{date, plain};
use crate::trust::Attested;
use crate::verify::{check_parts, summary};
use crate::writer::{self, Writer};
use crate::{Location, Target, race};
use backup::origin::{Origin, Owner};
use backup::wire::{QuorumStep, Request};
use backup::{Coverage, Manifest, Omission, Stage};
use cql_txn::Schema;
use protocol::message::EntryPosition;
use protocol::{Bytes, Hlc, Key, NodeSet, TableId, Token};
use quorum::hardened::quorum_size;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The file that an unfinished backup has in place of its manifest.
pub const PROGRESS_FILE: &str = "progress.json";

/// The state of an unfinished backup. It is stored after each part.
#[derive(Clone, Serialize, Deserialize)]
pub struct Progress {
    /// The manifest so far, which counts the parts that are stored.
    pub manifest: Manifest,
    /// The shards of the transactional tables, and the nodes that have a snapshot of them.
    coverage: Coverage,
    frozen: NodeSet,
    stage: Stage,
    /// Where the next part of that stage starts.
    position: Option<StoredPosition>,
    /// Absent if the quorum tables are read as they are by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    quorum: Option<QuorumSnapshot>,
}

/// The group, the token, the table, the partition key and the entry's name.
type StoredPosition = (u8, Token, TableId, Vec<u8>, Vec<u8>);

impl Progress {
    /// Whether the current stage reads from a snapshot. The nodes release each snapshot when its last stage ends.
    fn has_snapshot(&self) -> bool {
        match self.stage {
            Stage::Batches | Stage::Transactional => true,
            Stage::Quorum => self.quorum.as_ref().is_some_and(|quorum| !quorum.pinned.is_empty()),
            Stage::Hardened => false,
        }
    }

    fn position(&self) -> Option<EntryPosition> {
        let (group, token, table, partition, name) = self.position.as_ref()?;
        Some(EntryPosition {
            key: Key::with_token(*group, *token, *table, partition),
            name: Bytes::copy_of(name),
            offset: 0,
        })
    }

    fn set_position(&mut self, position: Option<EntryPosition>) {
        self.position = position.map(|EntryPosition { key, name, .. }| {
            (key.routing.group, key.routing.token, key.table, key.partition.to_vec(), name.to_vec())
        });
    }
}

/// How a full backup is taken.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The share of the time spent copying, in percent.
    pub pace: u32,
    /// Whether to continue an unfinished backup, which lacks the transactions since it began.
    pub resumes: bool,
    /// Whether to read a replica that a check has blamed, if the others are no majority.
    pub accepts_blamed: bool,
}

struct Creation<'a> {
    options: Options,
    purpose: Purpose,
    /// `None` if the backup must have every table.
    tolerance: Option<Tolerance>,
    writer: &'a Writer,
    nodes: Nodes,
}

/// Takes a backup, or continues the unfinished one.
pub async fn run(location: &Location, target: &Target, options: Options) -> Result<Manifest, Error> {
    let manifest = take(location, Nodes::connect(target).await?, options, Purpose::Single, None).await?;
    if let Some(doubt) = manifest.doubt_about_batches() {
        location.env.say(&summary(&manifest));
        return Err(Error::Failed(format!(
            "{doubt}. It is stored, but its restore needs --accept-loss. Take another once those nodes are up, or pass \
             --skip-unavailable to accept such a backup"
        )));
    }
    location.env.say(&format!("{}the backup is complete\n", summary(&manifest)));
    Ok(manifest)
}

/// Like [`run`], but leaves out the tables that cannot be read, and names them.
pub async fn run_on_available(location: &Location, target: &Target, options: Options) -> Result<Manifest, Error> {
    if target.hardened_only.is_some() {
        // The hardened tables are left out only as a whole.
        return run(location, target, options).await;
    }
    let nodes = Nodes::connect(target).await?;
    // A missing key of the administrator is the operator's mistake, and no reason to leave tables out.
    if let Err(error @ Error::Config(_)) = Attested::fetch(&nodes).await {
        return Err(error);
    }
    let tolerance = Tolerance { spares_hardened: true, ..Tolerance::default() };
    let manifest = take(location, nodes, options, Purpose::Single, Some(tolerance)).await?;
    let ending = if manifest.omitted.is_empty() { "is complete" } else { "has all other tables" };
    location.env.say(&format!("{}the backup {ending}\n", summary(&manifest)));
    Ok(manifest)
}

pub(crate) async fn take(
    location: &Location,
    nodes: Nodes,
    options: Options,
    purpose: Purpose,
    tolerance: Option<Tolerance>,
) -> Result<Manifest, Error> {
    // A cluster below the floor is refused before anything is written.
    nodes.version().await?;
    if tolerance.is_none() {
        // It fails now, and not after the other tables, if the administrator's key is missing.
        Attested::fetch(&nodes).await?;
        if let Some((keyspace, table, _)) = nodes.schema.mode_changes().next() {
            return Err(Error::Failed(format!(
                "no backup was taken: table {} is changing its mode; wait until accord.mode_changes is empty",
                plain(format!("{}.{}", keyspace.name, table.name))
            )));
        }
        // The lock creates the directory. A continued backup needs no new point.
        if !nodes.are_hardened_only()
            && let Err(refusal) = point::check_quorums(&nodes)
            && !(options.resumes && location.has(PROGRESS_FILE).await?)
        {
            writer::check_unused(location).await?;
            return Err(refusal);
        }
    }
    let writer = Writer::lock(location).await?;
    writer.write(Box::pin(Creation { options, purpose, tolerance, writer: &writer, nodes }.copy_all())).await
}

impl Creation<'_> {
    async fn copy_all(mut self) -> Result<Manifest, Error> {
        // Once the progress is saved, no earlier command can replace it, and it counts no part of another backup.
        let mut progress = match self.resume().await? {
            Some(progress) => self.save(&progress).await.map(|()| progress)?,
            None => self.begin().await?,
        };
        let schema = schema_of(&progress.manifest)?;
        if progress.stage == Stage::Batches {
            let logs = progress.quorum.clone().unwrap_or_default().logs;
            self.copy(&mut progress, &logs, &schema, None).await?;
            self.advance(&mut progress, Stage::Transactional).await?;
            self.nodes.step_quorum(progress.manifest.id, QuorumStep::Discard).await;
        }
        if progress.stage == Stage::Transactional {
            let coverage = progress.coverage.clone();
            let copied = omissions::copied(&progress.manifest, &schema);
            self.copy(&mut progress, &coverage, &copied, None).await?;
            self.advance(&mut progress, Stage::Quorum).await?;
        }
        self.nodes.release(progress.manifest.id).await;
        if progress.stage == Stage::Quorum {
            self.copy_quorum(&mut progress, &schema).await?;
            self.advance(&mut progress, Stage::Hardened).await?;
        }
        if progress.quorum.is_some() {
            self.nodes.step_quorum(progress.manifest.id, QuorumStep::Release).await;
        }
        if let Err(error) = self.copy_hardened(&mut progress).await {
            // The next attempt of a capture continues here, which is cheaper than another full backup for these tables.
            if self.tolerance.as_ref().is_none_or(|tolerance| !tolerance.spares_hardened)
                || self.nodes.policies().await?.values().all(Option::is_none)
            {
                return Err(error);
            }
            progress.manifest.sections.remove(&Stage::Hardened);
            progress.manifest.policy = Bytes::default();
            progress.manifest.omitted.push(Omission { table: None, why: error.to_string() });
        }
        Ok(progress.manifest)
    }

    async fn begin(&mut self) -> Result<Progress, Error> {
        let Point { mut manifest, coverage, frozen, quorum } = if self.nodes.are_hardened_only() {
            point::without_snapshots(&self.nodes)?
        } else {
            point::find(&mut self.nodes, self.purpose, self.tolerance.as_ref()).await?
        };
        manifest.encrypted_for = self.writer.location.public_key();
        manifest.roles = self.writer.location.stored_roles(manifest.roles)?;
        let stage = match quorum {
            _ if self.nodes.are_hardened_only() => Stage::Hardened,
            Some(_) => Stage::Batches,
            None => Stage::Transactional,
        };
        let progress = Progress { manifest, coverage, frozen, stage, position: None, quorum };
        if let Err(error) = self.save(&progress).await {
            // No later attempt would know these snapshots, and a node keeps only a few.
            self.nodes.abandon(progress.manifest.id).await;
            return Err(error);
        }
        Ok(progress)
    }

    async fn copy_quorum(&mut self, progress: &mut Progress, schema: &Schema) -> Result<(), Error> {
        self.nodes.describe().await?;
        if let Some(tolerance) = &self.tolerance {
            omissions::record(&mut progress.manifest, schema, Stage::Quorum, &tolerance.troubled(&self.nodes));
        }
        let copied = omissions::copied(&progress.manifest, schema);
        let coverage = match &progress.quorum {
            Some(quorum) => quorum.rows(&copied),
            None => Coverage::of_quorum_tables(&self.nodes.cluster, &copied),
        };
        self.copy(progress, &coverage, &copied, None).await?;
        self.nodes.describe().await?;
        match self.changed_table(&copied) {
            Some(name) => Err(Error::Failed(format!(
                "the backup is incomplete: table {name} has changed its mode meanwhile; run the same command again"
            ))),
            None => Ok(()),
        }
    }

    /// A quorum table of the backup's `schema` that has become transactional, so that the nodes erase its quorum rows.
    fn changed_table(&self, schema: &Schema) -> Option<String> {
        let mut tables = schema.tables().filter(|(_, table)| Stage::of(table) == Stage::Quorum);
        let (keyspace, table) = tables.find(|(_, table)| self.nodes.schema.is_transactional(table.id))?;
        Some(plain(format!("{}.{}", keyspace.name, table.name)))
    }

    async fn save(&self, progress: &Progress) -> Result<(), Error> {
        let mut saved = progress.clone();
        if saved.manifest.encrypted_for.is_some() {
            // The position has the key of a row, so an encrypted backup continues only at the start of a stage.
            saved.position = None;
            saved.manifest.sections.remove(&saved.stage);
        }
        self.writer.put(PROGRESS_FILE, Manifest::seal(&saved, self.writer.id)).await
    }

    async fn advance(&self, progress: &mut Progress, stage: Stage) -> Result<(), Error> {
        progress.stage = stage;
        progress.position = None;
        self.save(progress).await
    }

    /// Records the cluster. Fails if another has `begun` the backup, whose later stages need no snapshot and would copy the
    /// wrong rows. A capture has done both for its whole location.
    async fn claim(&mut self, begun: Option<&Manifest>) -> Result<(), Error> {
        if self.purpose == Purpose::Capture {
            return Ok(());
        }
        let location = &self.writer.location;
        let identity = ownership::identity(&self.nodes).await?;
        if let Some(manifest) = begun {
            let origin = Origin { at: Hlc(manifest.point_us), schema: schema_of(manifest)? };
            if Ownership::read(location, Some(origin)).await?.excludes(&mut self.nodes, identity).await? {
                return Err(ownership::foreign(location));
            }
        }
        match identity {
            Some(cluster) => ownership::store(self.writer, Owner { cluster, location: self.writer.id }).await,
            None => Ok(()),
        }
    }

    /// The unfinished backup at the location, if it can be continued.
    async fn resume(&mut self) -> Result<Option<Progress>, Error> {
        let progress = self.writer.unfinished(&self.nodes.cluster_id).await?;
        self.claim(progress.as_ref().map(|progress| &progress.manifest)).await?;
        let Some(mut progress) = progress else { return Ok(None) };
        self.writer.location.check_same_key(progress.manifest.encrypted_for.as_ref())?;
        let id = progress.manifest.id;
        if let Some(why) = self.obstacle(&mut progress).await? {
            self.nodes.env.log(&format!("the unfinished backup {id} cannot be continued: {why}; starting again"));
            self.nodes.abandon(id).await;
            return Ok(None);
        }
        let parts: u64 = progress.manifest.sections.values().map(|section| section.parts).sum();
        let age = Duration::from_secs(
            self.nodes.env.now().wall.0.saturating_sub(progress.manifest.started_at_us) / 1_000_000,
        );
        self.nodes.env.log(&format!(
            "continuing backup {id} after {parts} parts; its point is at {}, {} ago, and it lacks later transactions",
            date(progress.manifest.point_us),
            humantime::format_duration(age)
        ));
        Ok(Some(progress))
    }

    /// Why an unfinished backup cannot be continued. It keeps only the nodes that still have the snapshot.
    async fn obstacle(&self, progress: &mut Progress) -> Result<Option<String>, Error> {
        let manifest = &progress.manifest;
        if self.tolerance.is_none() && !manifest.omitted.is_empty() {
            return Ok(Some("it lacks some tables".to_owned()));
        }
        if progress.stage != Stage::Hardened
            && let Some(name) = self.changed_table(&omissions::copied(manifest, &schema_of(manifest)?))
        {
            return Ok(Some(format!("table {name} has changed its mode since it began")));
        }
        let renew = || self.nodes.try_each(progress.frozen.iter().map(|node| (node, Request::Renew(manifest.id))));
        let frozen = renew().await.into_iter().filter(|(_, result)| result.is_ok()).map(|(node, _)| node).collect();
        if matches!(progress.stage, Stage::Batches | Stage::Transactional) && progress.coverage.check(&frozen).is_err()
        {
            return Ok(Some("too few nodes still have its snapshot".to_owned()));
        }
        let copied = omissions::copied(manifest, &schema_of(manifest)?);
        if let Some(quorum) = &mut progress.quorum
            && !quorum.renew(&self.nodes, manifest.id, progress.stage, &copied).await
        {
            return Ok(Some("too few nodes still have its snapshot".to_owned()));
        }
        // Snapshots expire, so only they show that the point is recent. A capture has the changes since its point.
        if self.purpose == Purpose::Single && !progress.has_snapshot() {
            return Ok(Some("no node still has its snapshot".to_owned()));
        }
        if !self.options.resumes {
            return Ok(Some("it would lack the later transactions, which only --resume accepts".to_owned()));
        }
        // Reading the parts may take longer than a node keeps an unused snapshot.
        let keep_snapshots = async {
            loop {
                self.nodes.env.sleep(RENEW_PERIOD).await;
                renew().await;
                self.nodes.step_quorum(manifest.id, QuorumStep::Renew).await;
            }
        };
        match race(check_parts(&self.writer.location, manifest), keep_snapshots).await {
            Err(Error::Damaged(why)) => return Ok(Some(why)),
            checked => checked?,
        };
        progress.frozen = frozen;
        Ok(None)
    }

    /// Copies the rest of the current stage. The entries of hardened tables are verified against the `attested` policy.
    async fn copy(
        &mut self,
        progress: &mut Progress,
        coverage: &Coverage,
        schema: &Schema,
        attested: Option<&Attested>,
    ) -> Result<(), Error> {
        let stage = progress.stage;
        let sources = match (stage, &progress.quorum) {
            (Stage::Transactional, _) => progress.frozen.clone(),
            (Stage::Quorum, Some(quorum)) => quorum.pinned.clone(),
            (Stage::Batches, Some(quorum)) => quorum.recorded.clone(),
            _ => self.nodes.available(),
        };
        let has_quorum_snapshot = progress.quorum.is_some();
        let signers = attested.map(|of| &*of.policy);
        let plan = Plan {
            backup: progress.manifest.id,
            stage,
            coverage,
            sources,
            has_quorum_snapshot,
            signers,
            pace: self.options.pace,
            accepts_blamed: self.options.accepts_blamed,
        };
        let mut reader = Reader::new(plan, &self.nodes, progress.position())?;
        let mut screen = Screen::new(&self.nodes.env, stage, &progress.manifest, attested.map(|of| &of.policy));
        let mut parts = Parts::new(self.writer, stage, schema);
        while !parts.is_over() {
            let entry = reader.next(&mut self.nodes, &mut screen).await?;
            if parts.add(entry, &mut progress.manifest).await? {
                progress.set_position(reader.position());
                self.save(progress).await?;
            }
        }
        screen.warn();
        Ok(())
    }

    /// Copies the hardened tables again whenever the policy has changed, because a write that the earlier policy does not
    /// allow may have replaced one that it does.
    async fn copy_hardened(&mut self, progress: &mut Progress) -> Result<(), Error> {
        let mut is_copied = false;
        loop {
            let attested = Attested::fetch(&self.nodes).await?;
            let signed = attested.as_ref().map(|of| of.policy.signed().clone()).unwrap_or_default();
            if signed != progress.manifest.policy {
                if self.nodes.available().is_empty() || (attested.is_none() && !self.nodes.target.skip_hardened) {
                    return Err(self
                        .nodes
                        .error("the backup is incomplete: no node has sent the policy; run the same command again"));
                }
                progress.manifest.sections.remove(&Stage::Hardened);
                progress.manifest.policy = signed;
                self.advance(progress, Stage::Hardened).await?;
                is_copied = false;
            }
            let Some(attested) = attested.filter(|_| !is_copied) else { return Ok(()) };
            let policy = &attested.policy;
            let groups: BTreeSet<u8> =
                policy.definitions().tables().map(|(keyspace, table)| keyspace.group_of(table)).collect();
            let shards = policy.topology().shards().iter().filter(|shard| groups.contains(&shard.range.group));
            let now = self.nodes.env.now().wall;
            let parts = shards.map(|shard| {
                let valid = shard.nodes().iter().filter(|node| policy.is_member(*node, now));
                (shard.range, valid.collect(), quorum_size(shard.nodes().len()))
            });
            let coverage = Coverage(parts.collect());
            self.copy(progress, &coverage, policy.definitions(), Some(&attested)).await?;
            is_copied = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use backup::BackupId;
    use protocol::{NodeId, Range};

    #[test]
    fn the_progress_file_is_pinned() {
        let manifest = Manifest::open(include_bytes!("../../backup/tests/golden/manifest.json")).expect("a manifest");
        let frozen: NodeSet = [NodeId(2)].into_iter().collect();
        let position = Some(EntryPosition::start_of(Key::with_token(11, Token(-2), TableId(64), b"k")));
        let coverage = Coverage(vec![(Range { group: 11, start: None, end: Token(5) }, frozen.clone(), 1)]);
        let mut progress = Progress { manifest, coverage, frozen, stage: Stage::Quorum, position: None, quorum: None };
        progress.set_position(position.clone());
        let read: Progress = Manifest::open(&Manifest::seal(&progress, BackupId(1))).expect("intact");
        let text = serde_json::to_string(&read).expect("JSON");
        let pinned = concat!(
            r#""coverage":[[{"group":11,"start":null,"end":5},[2],1]],"frozen":[2],"stage":"quorum","position":"#,
            r#"[11,-2,64,[107],[]]}"#
        );
        assert!(text.ends_with(pinned) && read.position() == position, "{text}");
    }
}
