//! A node's part in a continuous backup: it turns the capture on and off, and reads the feed of all tables.

use super::{Backups, STOPPING};
use backup::Groups;
use backup::serve::{changes_reply, read_changes};
use backup::wire::Reply;
use cql_server::{Answer, NewTxn};
use cql_txn::{Ddl, Outcome, decode_result, schema_key};
use protocol::Timestamp;
use tokio::sync::oneshot;
use tracing::info;

/// Returns once the nodes that are up have the setting.
pub(super) async fn capture(backups: &Backups, is_on: bool) -> Result<(), String> {
    let txn = NewTxn::write(vec![schema_key(backups.schema.current().largest_group)], Ddl::capture_all(is_on));
    let (answered, answer) = oneshot::channel();
    backups.worker.submit(txn, move |answer, _| drop(answered.send(answer)));
    let outcome = match answer.await {
        Ok(Answer::Applied { result, .. }) => decode_result(&result).ok().map(|result| result.outcome),
        Ok(Answer::NotApplied { text, .. }) => return Err(text),
        _ => None,
    };
    let Some(Outcome::Schema(_, version)) = outcome else {
        return Err("cannot confirm that the setting of change capture was stored; run the command again".to_owned());
    };
    info!(is_on, "a continuous backup has set the capture of all transactional tables");
    let (agreed, agreement) = oneshot::channel();
    backups.topology.when_agreed(version, cluster::AwaitedDrops::NONE, move || agreed.send(()).unwrap_or(()));
    agreement.await.map_err(|_| STOPPING.to_owned())
}

pub(super) async fn read(
    backups: &Backups,
    groups: &Groups,
    from: Option<Timestamp>,
    known_roles: u64,
) -> Result<Reply, String> {
    let result = crate::feeds::run(&backups.feeds, read_changes(groups, from, backups.view.time.now().mono)).await;
    let catalog = backups.view.security.access.as_ref().map(|access| access.roles.catalog());
    let seen_at = backups.topology.clock.read(backups.view.time.now());
    let roles = catalog.filter(|of| of.version() > known_roles).map(|catalog| (seen_at, catalog.encode().into()));
    changes_reply(result, roles)
}
