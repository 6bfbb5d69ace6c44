//! Completes the logged batches that the rows of a restore have only in part. [`Completion`] makes the decisions.

use crate::Error;
use crate::loading::{Adapter, incomplete, require, unfinished};
use crate::nodes::Nodes;
use crate::parts::schema_of;
use crate::quorum_snapshot::may_have_batches;
use crate::restore::refused;
use crate::source::{Piece, Source};
use crate::text::plain;
use backup::part::PartId;
use backup::wire::{Refusal, Request};
use backup::{BackupId, Load, Stage};
use cql_txn::REQUESTS_TABLE;
use cql_txn::by_timestamp::Undecodable;
use protocol::{ChangeKey, Entry, Key, NoHooks};
use quorum::backups::{Completion, Finding};
use std::collections::BTreeMap;

/// What a restore adds after its rows.
#[derive(Default)]
pub(crate) struct Batches {
    completion: Completion,
    /// The files that have batches or captured receipts.
    pieces: Vec<Piece>,
    accept_loss: bool,
}

fn collect(found: impl Iterator<Item = Result<Option<Finding>, Undecodable>>) -> Result<Vec<Finding>, Error> {
    let findings: Result<_, _> = found.filter_map(Result::transpose).collect();
    findings.map_err(|Undecodable| {
        Error::Failed("a logged batch cannot be decoded; use the accordd that wrote the backup, or a later one".into())
    })
}

fn findings_among(entries: &[(Key, Entry)]) -> Result<Vec<Finding>, Error> {
    collect(entries.iter().map(|(key, entry)| Finding::of_entry(key, entry)))
}

async fn findings_in(source: &Source, piece: &Piece) -> Result<Vec<Finding>, Error> {
    let segment = match piece {
        Piece::Part(id) => return findings_among(&source.part(*id).await?),
        Piece::Segment(id) => source.segment(id).await?,
    };
    let times = source.full.point_us..source.moment.manifest.point_us;
    collect(segment.changes.iter().map(|(key, write)| {
        let key = ChangeKey::decode(key).ok_or(Undecodable)?;
        if times.contains(&key.at.hlc().0) { Finding::of_change(key.table, write) } else { Ok(None) }
    }))
}

impl Batches {
    /// Changes nothing. Fails if a batch may stay in part, unless the caller would `accept_loss`.
    pub(crate) async fn find(nodes: &Nodes, source: &Source, accept_loss: bool) -> Result<Self, Error> {
        let schema = schema_of(&source.moment.manifest)?;
        let mut batches = Self { completion: Completion::new(&schema, None), pieces: Vec::new(), accept_loss };
        if !may_have_batches(&schema) {
            return Ok(batches);
        }
        batches.first_pass(source).await?;
        if batches.completion.needs_second_pass() {
            batches.second_pass(source).await?;
        }
        let mut doubts = Vec::from_iter(source.full.doubt_about_batches());
        if let count @ 1.. = batches.completion.cut_batches() {
            doubts.push(format!("the changes have only a part of {count} of the logged batches before that time"));
        }
        if !doubts.is_empty() && !accept_loss {
            return Err(refused(format!("{}; --accept-loss restores the backup as it is", doubts.join("; "))));
        }
        for doubt in doubts {
            nodes.env.log(&format!("warning: {doubt}"));
        }
        Ok(batches)
    }

    async fn first_pass(&mut self, source: &Source) -> Result<(), Error> {
        let mut pieces = source.pieces();
        pieces.retain(|piece| matches!(piece, Piece::Segment(_)) || piece.stage() == Stage::Batches);
        for piece in pieces {
            let findings = findings_in(source, &piece).await?;
            for finding in &findings {
                self.completion.first_pass(finding);
            }
            if !findings.is_empty() {
                self.pieces.push(piece);
            }
        }
        Ok(())
    }

    async fn second_pass(&mut self, source: &Source) -> Result<(), Error> {
        for piece in &self.pieces {
            for finding in findings_in(source, piece).await? {
                self.completion.second_pass(&finding);
            }
        }
        // The table of the receipts sorts after all others.
        let stage = Stage::Transactional;
        for number in (0..source.full.sections.get(&stage).map_or(0, |section| section.parts)).rev() {
            let entries = source.part(PartId { backup: source.full.id, stage, number }).await?;
            for finding in findings_among(&entries)? {
                self.completion.second_pass(&finding);
            }
            if entries.first().is_some_and(|(key, _)| key.table != REQUESTS_TABLE) {
                break;
            }
        }
        Ok(())
    }

    /// One write that its table rejects must not make the whole backup useless.
    async fn add_write(&self, nodes: &mut Nodes, request: Request) -> Result<(), Error> {
        let node = nodes.available().iter().next().ok_or_else(|| incomplete(nodes))?;
        let (_, reply) = nodes.try_each([(node, request)]).await.pop().ok_or_else(|| incomplete(nodes))?;
        let Err(why) = reply else { return Ok(()) };
        if Refusal::of(&why) != Some(Refusal::WriteRejected) {
            nodes.fail(node, why);
            return Err(incomplete(nodes));
        }
        if !self.accept_loss {
            return Err(unfinished(format!("{}; to go on without that write, add --accept-loss", plain(why))));
        }
        nodes.env.log(&format!("warning: NOT RESTORED: {}", plain(why)));
        Ok(())
    }

    /// Call it once the nodes have all rows, and their clocks have passed the moment. An interrupted restore repeats it.
    pub(crate) async fn complete(
        &self,
        nodes: &mut Nodes,
        source: &Source,
        (backup, placement): (BackupId, i64),
        adapt: Adapter<'_>,
    ) -> Result<(), Error> {
        let unplaced = || unfinished("a write of a logged batch is in no keyspace");
        // It knows no node, and so sends no marks. A node answers a load of quorum rows once they are durable.
        let mut load = Load::new(backup, placement, 0, &BTreeMap::new(), &NoHooks);
        let id = PartId { backup, stage: Stage::Quorum, number: 0 };
        for piece in &self.pieces {
            let findings = findings_in(source, piece).await;
            let findings = findings.map_err(|why| unfinished(format!("{why}; run the same command again")))?;
            let mut entries = Vec::from_iter(findings.iter().flat_map(|of| self.completion.quorum_entries(of)));
            adapt(&mut entries);
            for round in load.rounds(id, entries, &nodes.cluster.topology).ok_or_else(unplaced)? {
                require(nodes, round).await?;
            }
            for mut write in findings.iter().flat_map(|finding| self.completion.missing_writes(finding)) {
                let mut placed = vec![(write.key, Entry::default())];
                adapt(&mut placed);
                write.key = placed.pop().ok_or_else(unplaced)?.0;
                self.add_write(nodes, Request::Complete(backup, cluster::encode(&[], &write).into())).await?;
            }
        }
        Ok(())
    }
}
