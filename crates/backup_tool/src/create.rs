//! `accordd backup create`: copies the stages of a running cluster into parts, and continues after an interruption.

use super::copy::{Plan, Reader};
use super::location::Writer;
use super::nodes::Nodes;
use super::parts::{Parts, Screen, schema_of};
use super::point::{self, Point};
use super::trust::Attested;
use super::verify::summary;
use super::{Location, Target, plain};
use backup::wire::Request;
use backup::{Coverage, Manifest, Stage};
use cql_txn::Schema;
use node::Error;
use node::clock::Clock;
use operator::say;
use protocol::message::EntryPosition;
use protocol::{Bytes, Key, NodeSet, TableId, Token};
use quorum::hardened::quorum_size;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The file that an unfinished backup has in place of its manifest.
pub(super) const PROGRESS_FILE: &str = "progress.json";

/// Options of `backup create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub location: Location,
    /// The share of the time spent copying, in percent. The pauses leave the nodes to their clients.
    #[arg(long, value_name = "PERCENT", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub pace: u32,
    #[command(flatten)]
    pub target: Target,
}

/// The state of an unfinished backup. It is stored after each part.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) manifest: Manifest,
    /// The shards of the transactional tables, and the nodes that have a snapshot of them.
    coverage: Coverage,
    frozen: NodeSet,
    stage: Stage,
    /// Where the next part of that stage starts.
    position: Option<StoredPosition>,
}

/// The group, the token, the table, the partition key and the entry's name.
type StoredPosition = (u8, Token, TableId, Vec<u8>, Vec<u8>);

impl Progress {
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

struct Creation<'a> {
    pace: u32,
    target: &'a Target,
    writer: &'a Writer,
    nodes: Nodes,
}

pub(super) async fn run(args: &Args) -> Result<(), Error> {
    let manifest = take(&args.location, args.pace, &args.target).await?;
    say(&format!("{}the backup is complete\n", summary(&manifest)));
    Ok(())
}

/// Takes a backup, or continues the unfinished one at `location`.
pub(super) async fn take(location: &Location, pace: u32, target: &Target) -> Result<Manifest, Error> {
    let nodes = Nodes::connect(target).await?;
    // It fails now, and not after the other tables, if the administrator's key is missing.
    Attested::fetch(&nodes, target).await?;
    if let Some((keyspace, table, _)) = nodes.schema.mode_changes().next() {
        return Err(Error::Failed(format!(
            "no backup was taken: table {} is changing its mode; wait until accord.mode_changes is empty",
            plain(format!("{}.{}", keyspace.name, table.name))
        )));
    }
    // The lock creates the directory. One that exists may hold an unfinished backup, which needs no new point.
    if location.is_missing_directory() {
        point::check_quorums(&nodes)?;
    }
    let writer = Writer::lock(location).await?;
    writer.write(Creation { pace, target, writer: &writer, nodes }.copy_all()).await
}

impl Creation<'_> {
    async fn copy_all(mut self) -> Result<Manifest, Error> {
        let mut progress = match self.resume().await? {
            Some(progress) => progress,
            None => {
                let Point { manifest, coverage, frozen } = point::find(&mut self.nodes).await?;
                Progress { manifest, coverage, frozen, stage: Stage::Transactional, position: None }
            }
        };
        // From here on, no earlier command can replace the progress, and no progress counts the parts of another backup.
        self.save(&progress).await?;
        let schema = schema_of(&progress.manifest)?;
        if progress.stage == Stage::Transactional {
            let coverage = progress.coverage.clone();
            self.copy(&mut progress, &coverage, &schema, None).await?;
            self.advance(&mut progress, Stage::Quorum).await?;
        }
        self.nodes.release(progress.manifest.id).await;
        if progress.stage == Stage::Quorum {
            self.nodes.describe().await?;
            let coverage = Coverage::of_quorum_tables(&self.nodes.cluster, &schema);
            self.copy(&mut progress, &coverage, &schema, None).await?;
            self.nodes.describe().await?;
            if let Some(name) = self.changed_table(&schema) {
                return Err(Error::Failed(format!(
                    "the backup is incomplete: table {name} has changed its mode meanwhile; run the same command again"
                )));
            }
            self.advance(&mut progress, Stage::Hardened).await?;
        }
        self.copy_hardened(&mut progress).await?;
        Ok(progress.manifest)
    }

    /// A quorum table of the backup's `schema` that has become transactional, so that the nodes erase its quorum rows.
    fn changed_table(&self, schema: &Schema) -> Option<String> {
        let mut tables = schema.tables().filter(|(_, table)| Stage::of(table) == Stage::Quorum);
        let (keyspace, table) = tables.find(|(_, table)| self.nodes.schema.is_transactional(table.id))?;
        Some(plain(format!("{}.{}", keyspace.name, table.name)))
    }

    async fn save(&self, progress: &Progress) -> Result<(), Error> {
        self.writer.put(PROGRESS_FILE, Manifest::seal(progress, self.writer.id)).await
    }

    async fn advance(&self, progress: &mut Progress, stage: Stage) -> Result<(), Error> {
        progress.stage = stage;
        progress.position = None;
        self.save(progress).await
    }

    /// The unfinished backup at the location, if it can be continued.
    async fn resume(&self) -> Result<Option<Progress>, Error> {
        let cluster_id = self.nodes.descriptions.values().next().map_or("", |of| &of.cluster_id);
        let Some(mut progress) = self.writer.unfinished(cluster_id).await? else { return Ok(None) };
        let id = progress.manifest.id;
        if progress.stage != Stage::Hardened
            && let Some(name) = self.changed_table(&schema_of(&progress.manifest)?)
        {
            eprintln!("table {name} has changed its mode since the unfinished backup {id} began; starting again");
            self.nodes.release(id).await;
            return Ok(None);
        }
        let renewed = self.nodes.try_each(progress.frozen.iter().map(|node| (node, Request::Renew(id)))).await;
        progress.frozen = renewed.into_iter().filter(|(_, result)| result.is_ok()).map(|(node, _)| node).collect();
        if progress.stage != Stage::Transactional || progress.coverage.check(&progress.frozen).is_ok() {
            let parts: u64 = progress.manifest.sections.values().map(|section| section.parts).sum();
            eprintln!("continuing backup {id} after {parts} parts");
            return Ok(Some(progress));
        }
        eprintln!("too few nodes still have the snapshot of the unfinished backup {id}; starting again");
        self.nodes.release(id).await;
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
        let sources = if stage == Stage::Transactional { progress.frozen.clone() } else { self.nodes.available() };
        let signers = attested.filter(|of| of.signs_pages).map(|of| &*of.policy);
        let plan = Plan { backup: progress.manifest.id, stage, coverage, sources, signers, pace: self.pace };
        let mut reader = Reader::new(plan, &self.nodes, progress.position())?;
        let mut screen = Screen::new(stage, &progress.manifest, attested.map(|of| &of.policy));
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
            let attested = Attested::fetch(&self.nodes, self.target).await?;
            let signed = attested.as_ref().map(|of| of.policy.signed().clone()).unwrap_or_default();
            if signed != progress.manifest.policy {
                if self.nodes.available().is_empty() || (attested.is_none() && !self.target.skip_hardened) {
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
            if !attested.signs_pages {
                eprintln!("warning: before cluster version 3, the nodes do not sign the pages of hardened tables");
            }
            let policy = &attested.policy;
            let groups: BTreeSet<u8> =
                policy.definitions().tables().map(|(keyspace, table)| keyspace.group_of(table)).collect();
            let shards = policy.topology().shards().iter().filter(|shard| groups.contains(&shard.range.group));
            let now = Clock::start().now().wall;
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
        let mut progress = Progress { manifest, coverage, frozen, stage: Stage::Quorum, position: None };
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
