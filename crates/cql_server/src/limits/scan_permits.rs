//! Limits the reads that scans have in flight: for the node, and for each role while several share it.

use crate::error::Error;
use crate::limits::shares::SCAN_UNITS;
use crate::reply::Reply;
use crate::server::Server;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How long a partition read waits for a permit. Without a limit, scans whose clients have timed out would delay newer
/// ones.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Beside other roles, a role may have this many partition reads in flight for each thread, or one full range read.
const SHARED_READS: usize = 8;

/// The cost of a range read beside other roles. A replica's worker serves no other request meanwhile.
const SHARED_STEP_COST: u64 = 768 << 10;

pub(crate) struct Permits {
    _of_role: Option<OwnedSemaphorePermit>,
    _of_node: OwnedSemaphorePermit,
}

/// See [`cql_txn::Scan::limit_steps`].
pub(crate) fn step_cost_max(server: &Server) -> Option<u64> {
    let shares = &server.group().shares;
    (shares.sharing() > 0).then(|| SHARED_STEP_COST * shares.distance() as u64)
}

/// Waits until the scan of `reply` may start `count` more partition reads. Fails with Overloaded if that takes too long.
pub(crate) async fn permits(server: &Server, reply: &Reply, count: usize) -> Result<Permits, Error> {
    let group = server.group();
    let reads_max = server.config().scan_reads_max;
    let wait_max = server.config().wait_max;
    let mut of_role = None;
    if let Some(usage) = &reply.running.usage
        && group.shares.sharing() > 0
    {
        // Some of the node's permits stay free for the index lookups of the other roles.
        let allowed = (SHARED_READS * group.members.len() * group.shares.distance()).min(reads_max - reads_max / 4);
        of_role = Some(acquire(&usage.load.scan_units, SCAN_UNITS * count.min(allowed) / allowed, wait_max).await?);
    }
    let of_node = acquire(server.scan_reads(), count.min(reads_max), PERMIT_TIMEOUT).await?;
    Ok(Permits { _of_role: of_role, _of_node: of_node })
}

async fn acquire(from: &Arc<Semaphore>, count: usize, wait_max: Duration) -> Result<OwnedSemaphorePermit, Error> {
    let acquired = timeout(wait_max, Arc::clone(from).acquire_many_owned(count as u32)).await;
    acquired.ok().and_then(Result::ok).ok_or_else(|| {
        Error::Overloaded("too many partitions are being read for scans and paged queries; try again later".into())
    })
}
