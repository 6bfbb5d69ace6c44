//! A node's part in keeping logged batches whole through a backup and a restore; see [`quorum::backups`].

use super::{Backups, MALFORMED};
use backup::wire::{QuorumStep, Refusal};
use backup::{BackupId, Stage, staging_prefix};
use cql_server::{Answer, NewTxn, Reason};
use cql_txn::{Outcome, decode_result};
use quorum::backups::MissingWrite;

pub(super) async fn step(backups: &Backups, id: BackupId, step: QuorumStep) -> Result<(), String> {
    backups.quorum.step_snapshot(id, step).await?;
    let current = backups.view.cluster.load().epoch();
    match step {
        // The node may have erased a range that the command expects of it.
        QuorumStep::Pin(epoch) if current > epoch => Err("the cluster's metadata has changed".to_owned()),
        _ => Ok(()),
    }
}

/// Runs an encoded [`MissingWrite`], if its table is being restored.
pub(super) async fn complete(backups: &Backups, id: BackupId, write: &[u8]) -> Result<(), String> {
    let write: MissingWrite = cluster::decode(write).ok_or(MALFORMED)?;
    let schema = backups.schema.current();
    let staged = schema.tables().find(|(keyspace, table)| {
        (table.id, keyspace.replication.group()) == (write.key.table, write.key.routing.group)
            && keyspace.name.starts_with(&staging_prefix(id))
            && Stage::of(table) == Stage::Transactional
    });
    let (_, table) = staged.ok_or("a batch's write is not to a table that is being restored")?;
    let rejected = |why: &str| format!("{} {}: {why}", Refusal::WriteRejected, table.name);
    let (keys, body) = write.transaction(table);
    match backups.worker.transact_with_views(NewTxn::write(keys, body)).await {
        Some((Answer::Applied { result, .. }, _)) => match decode_result(&result).map(|result| result.outcome) {
            Ok(Outcome::Void) => Ok(()),
            Ok(Outcome::Rejected(error)) | Err(error) => Err(rejected(&error.message)),
            Ok(_) => Err(rejected("it is damaged")),
        },
        Some((Answer::NotApplied { reason: Reason::Refused, text, .. }, _)) if table.has_views_or_images() => {
            Err(rejected(&text))
        }
        Some((Answer::NotApplied { text, .. }, _)) => Err(text),
        _ => Err("cannot confirm that a batch's write was stored".to_owned()),
    }
}
