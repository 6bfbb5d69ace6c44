//! Runs a page in a statement snapshot, if its [`Isolation`] needs one and its statement has asked for none.

use super::{Found, Reads, prepared, run_in_turns, run_separately};
use crate::error::Error;
use crate::reply::Reply;
use crate::server::Server;
use crate::snapshots::{SnapshotUse, StatementSnapshot, is_loss};
use crate::statement::Statement;
use cql_txn::{Isolation, Outcome, Scan};
use protocol::{ClusterVersion, TableId};
use std::rc::Rc;

/// A page gets this many snapshots. It loses one if its rows move, or if the replicas restart or lack memory.
const ATTEMPTS_MAX: usize = 3;

const ALWAYS_LOST: &str = "the statement needs a snapshot to see whole transactions, and has lost it several times, because \
     rows have moved or replicas have restarted or lack memory; try again";

/// Whether the cluster can give a statement a snapshot that takes no client's place.
pub(crate) fn has_statement_snapshots(server: &Server) -> bool {
    server.backend().snapshots().is_some() && server.backend().cluster_version() >= ClusterVersion::V7
}

/// Like [`run_separately`].
pub(super) async fn run(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    scan: Scan,
    attempted: Option<Outcome>,
) -> Result<Found, Error> {
    let isolation = scan.isolation();
    let reads_latest = reply.quorum.is_none() && reply.snapshot.as_deref().is_none_or(SnapshotUse::reads_latest);
    if isolation == Isolation::Never || !reads_latest || !has_statement_snapshots(server) {
        return run_separately(server, statement, reply, scan, attempted).await;
    }
    if scan.is_attempting()
        && let Some(found) = run_in_turns(server, statement, reply, scan.clone(), attempted, Reads::Atomic).await?
    {
        return Ok(found);
    }
    let (table, group) = prepared(statement)?.snapshot_tables()?[0];
    // A long scan needs no snapshot, so it must not wait for one that cannot open.
    let tries_without = match isolation {
        Isolation::UnlessOneRow => true,
        Isolation::UnlessPaged => server.backend().peers().fence_shortfall(group).is_some(),
        Isolation::Never | Isolation::Always => false,
    };
    if tries_without && let Some(found) = run_without_snapshot(server, statement, reply, scan.clone()).await? {
        return Ok(found);
    }
    match run_in_snapshot(server, statement, reply, &scan, (table, group)).await {
        Err(error @ (Error::Unavailable { .. } | Error::Overloaded(_)))
            if isolation == Isolation::UnlessPaged && !tries_without =>
        {
            run_without_snapshot(server, statement, reply, scan).await?.ok_or(error)
        }
        found => found,
    }
}

/// Returns `None` if the page turns out to need a snapshot.
async fn run_without_snapshot(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    scan: Scan,
) -> Result<Option<Found>, Error> {
    let isolation = scan.isolation();
    Ok(match run_separately(server, statement, reply, scan, None).await? {
        Found::Page(page) if !isolation.admits(&page) => None,
        found => Some(found),
    })
}

async fn run_in_snapshot(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    scan: &Scan,
    (table, group): (TableId, u8),
) -> Result<Found, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let snapshot = StatementSnapshot::join(server, table, group);
        let found = match snapshot.point().await {
            Ok(point) => {
                let own = reply.snapshot.replace(Rc::new(SnapshotUse::of_statement(Rc::clone(server), point)));
                let found = run_separately(server, statement, reply, scan.clone(), None).await;
                reply.snapshot = own;
                found
            }
            Err(error) => Err(error),
        };
        let Err(error) = &found else { return found };
        // The client knows of no snapshot, so it gets the ordinary error for a table that is gone.
        prepared(statement)?.tables_are_still_there(&server.backend().schema())?;
        if !is_loss(error) {
            return found;
        }
    }
    Err(Error::Unavailable { message: ALWAYS_LOST.into(), required: 1, alive: 0 })
}
