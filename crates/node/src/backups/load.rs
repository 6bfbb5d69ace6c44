//! A node's part in a restore: it takes entries, remembers how far it has come, and installs schemas.

use super::{Backups, STOPPING, off_thread};
use backup::serve::check_load;
use backup::wire::{Mark, Refusal};
use backup::{BackupId, Stage};
use cluster::Proposal;
use cql_server::{Answer, NewTxn};
use cql_txn::Schema;
use cql_txn::roles::Catalog;
use protocol::{Entry, Hlc, Key};
use tokio::sync::oneshot;
use tracing::info;

/// The end of the year 9999. A later point would leave too little room for arithmetic on timestamps.
const POINT_MAX: Hlc = Hlc(253_402_300_799_999_999);

pub(super) async fn mark(backups: &Backups, mark: Mark) -> Result<(), String> {
    backups.rows.checkpointer.flush_all().await.ok_or(STOPPING)?;
    let _turn = backups.pins.marking.lock().await;
    let files = backups.files.clone();
    off_thread(move || files.write_restore_mark(&mark).map_err(|error| format!("cannot store the progress: {error}")))
        .await
}

/// The cluster time never steps back, so only the restore that has marked this node may raise it.
pub(super) async fn advance(backups: &Backups, id: BackupId, point: Hlc) -> Result<(), String> {
    let files = backups.files.clone();
    let mark = off_thread(move || files.restore_mark().map_err(|error| error.to_string())).await?;
    let clock = &backups.topology.clock;
    if mark.is_none_or(|mark| mark.backup != id) {
        return Err(format!("the node is not restoring backup {id}"));
    }
    if clock.is_held() {
        return Err("the node does not keep the cluster time yet".to_owned());
    }
    if point > POINT_MAX {
        return Err("the backup's time is after the year 9999".to_owned());
    }
    clock.advance_to(point);
    info!(point = point.0, "a restore has raised the logical clock to its backup's point");
    Ok(())
}

/// The entries bypass consensus, so they are accepted only for tables that no client uses yet, or with signatures.
pub(super) async fn load(
    backups: &Backups,
    (id, placement): (BackupId, i64),
    stage: Stage,
    entries: Vec<(Key, Entry)>,
) -> Result<(), String> {
    if stage == Stage::Hardened {
        return super::hardened::load(&backups.quorum, entries).await;
    }
    let cluster = backups.view.cluster.load_full();
    let schema = backups.schema.current();
    let node = backups.view.node;
    let checked =
        off_thread(move || check_load(&cluster, &schema, node, (id, placement), stage, &entries).map(|()| entries));
    match stage {
        Stage::Transactional => backups.rows.ingest(checked.await?).await.ok_or_else(|| STOPPING.to_owned()),
        _ => backups.quorum.load(checked.await?).await,
    }
}

/// Returns once the nodes that are up have the schema.
pub(super) async fn install(backups: &Backups, schema: &[u8], roles: &[u8]) -> Result<(), String> {
    let schema = Schema::decode(schema).map_err(|error| error.to_string())?;
    let roles = (!roles.is_empty()).then(|| Catalog::decode(roles)).transpose().map_err(|error| error.to_string())?;
    if schema.largest_group != backups.view.cluster.load().metadata.group {
        return Err("the schema is for another cluster".to_owned());
    }
    let drops = cluster::AwaitedDrops::between(&backups.schema.current(), &schema);
    let Proposal { keys, body } = Proposal::install(&schema, roles.as_ref());
    let txn = NewTxn::write(keys, body);
    let (answered, answer) = oneshot::channel();
    let (agreed, agreement) = oneshot::channel();
    backups.worker.submit(txn, move |answer, _| drop(answered.send(answer)));
    match answer.await {
        Ok(Answer::Applied { result, .. }) if Proposal::is_installed(&result) => {}
        Ok(Answer::Applied { .. }) => return Err(Refusal::SchemaChanged.to_string()),
        Ok(Answer::NotApplied { text, .. }) => return Err(text),
        _ => return Err("it is not known whether the schema was installed".to_owned()),
    }
    info!(version = schema.version, with_roles = roles.is_some(), "a restore has replaced the schema");
    backups.topology.when_agreed(schema.version, drops, move || agreed.send(()).unwrap_or(()));
    agreement.await.map_err(|_| STOPPING.to_owned())
}
