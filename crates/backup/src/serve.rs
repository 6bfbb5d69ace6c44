//! How a node answers the requests of [`crate::wire`].

use crate::wire::{Changes, Hindrance, Reply};
use crate::{BackupId, Groups, Stage, bypasses_feed, staging_prefix};
use cluster::{Cluster, Register};
use cql_txn::{CqlSemantics, REQUESTS_TABLE, Schema};
use feed::{CaptureRead, Captured, Error};
use protocol::{Bytes, Entry, Hlc, Key, Micros, NodeId, RoutingKey, RowFormat, Timestamp};
use std::collections::BTreeSet;

/// Why a node refuses to load entries, if the command should ask for the replicas again.
pub const PLACEMENT_CHANGED: &str = "the replicas of the keyspaces have changed";

/// Starts to serve a request for changes.
pub fn read_changes(groups: &Groups, from: Option<Timestamp>, now: Micros) -> CaptureRead {
    CaptureRead::new((0..=u8::MAX).filter(|group| groups.contains(*group)).collect(), from, now)
}

/// The answer to [`crate::wire::Request::ChangesOf`]. `roles` are those of the node, if they are newer than the command's.
pub fn changes_reply(result: Result<Captured, Error>, roles: Option<(Hlc, Bytes)>) -> Result<Reply, String> {
    Ok(match result {
        Ok(Captured::Start(next)) => Reply::Changes(Changes { next, roles, ..Changes::default() }),
        Ok(Captured::Changes(batch, schemas)) => {
            let is_bypassed = schemas.iter().any(|schema| bypasses_feed(schema).next().is_some())
                || schemas.array_windows().any(|[old, new]| new.returned_since(old).next().is_some());
            Reply::Changes(Changes { changes: batch.changes, next: Some(batch.through), roles, is_bypassed })
        }
        Ok(Captured::Hindered { group, why, lost_until }) => Reply::Hindered(Hindrance { group, why, lost_until }),
        Err(Error::TooOld) => Reply::Gap("the cluster no longer retains the next changes".to_owned()),
        Err(Error::NotCaptured) => Reply::Gap(crate::wire::Refusal::CaptureStopped.to_string()),
        Err(error) => return Err(error.to_string()),
    })
}

/// Turns that answer into the one to [`crate::wire::Request::Changes`], whose sender needs all groups.
pub fn without_hindrance(reply: Reply) -> Result<Reply, String> {
    match reply {
        Reply::Hindered(Hindrance { why, lost_until: Some(_), .. }) => Ok(Reply::Gap(why)),
        Reply::Hindered(Hindrance { why, .. }) => Err(Error::Unavailable(why).to_string()),
        other => Ok(other),
    }
}

/// Tells whether a backup without the `omitted` groups waits for the transactions on a key. It always needs the schema and
/// the roles, whose group a keyspace of the first release may share.
pub fn awaited_keys(omitted: BTreeSet<u8>, schema_group: u8) -> impl Fn(RoutingKey) -> bool + Clone + Send {
    let registers = Register::Schema.key(schema_group).routing;
    move |key| key == registers || !omitted.contains(&key.group)
}

/// Fails unless `node` may load these entries of transactional or quorum tables. They bypass consensus, so they must be of
/// tables that no client uses yet.
pub fn check_load(
    cluster: &Cluster,
    schema: &Schema,
    node: NodeId,
    (id, placement): (BackupId, i64),
    stage: Stage,
    entries: &[(Key, Entry)],
) -> Result<(), String> {
    if crate::placement(cluster, schema) != Some(placement) {
        return Err(PLACEMENT_CHANGED.to_owned());
    }
    let prefix = staging_prefix(id);
    let staged = schema.tables().filter(|(keyspace, table)| keyspace.name.starts_with(&prefix) && stage.has(table));
    let ids = staged.flat_map(|(keyspace, table)| {
        let requests = (stage == Stage::Transactional).then_some(REQUESTS_TABLE);
        requests.into_iter().chain([table.id]).map(|id| (id, keyspace.replication.group()))
    });
    let ids: BTreeSet<_> = ids.collect();
    let is_valid = |(key, (name, value)): &(Key, Entry)| {
        ids.contains(&(key.table, key.routing.group))
            && cluster.topology.reads(node, key)
            && (stage == Stage::Quorum || CqlSemantics.merge(key.table, name, value, value).is_ok())
    };
    if !entries.iter().all(is_valid) {
        return Err("an entry is not of a table that is being restored here".to_owned());
    }
    Ok(())
}
