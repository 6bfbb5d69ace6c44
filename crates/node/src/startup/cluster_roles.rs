//! Tells a node without logins whether its cluster has roles; see [`access::AnonymousGate`].
//!
//! A replica of the roles sees each write to them. A node also reads them whenever it may have missed a schema change, and
//! periodically if it is no replica. The file `metadata/logins` keeps a node closed that restarts without a quorum.

use super::services::NodeServices;
use crate::topology::Files;
use access::{AnonymousVerdict, ClusterRoles, LOGINS_ARE_MISSING};
use cql_server::{Answer, NewTxn};
use cql_txn::roles::{Command, roles_key};
use cql_txn::{Outcome, TxnResult, decode_result};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, warn};

/// The interval at which the file follows what the node knows.
const TICK: Duration = Duration::from_millis(500);

/// A node that is no replica reads this many times in every `[auth] max_staleness`, as a node with logins does.
const READS_PER_STALENESS: u32 = 3;

/// Reads the roles as part of a schema refresh, if the node may have missed the first one. Returns whether it knows.
pub(super) async fn refresh(services: &NodeServices) -> bool {
    let view = &services.view;
    let is_known = view.security.anonymous.roles() != ClusterRoles::Unknown && view.staleness.is_fresh();
    is_known || read(services).await
}

/// Returns false if no quorum has answered.
async fn read(services: &NodeServices) -> bool {
    let security = &services.view.security;
    if security.access.is_some() || security.anonymous.roles() == ClusterRoles::Present {
        return true;
    }
    // A founder that has never voted has seen no role, and cannot ask before it is admitted.
    if services.admission.awaits_founding() {
        security.anonymous.learn(ClusterRoles::Absent);
        return true;
    }
    let txn = NewTxn::of(Command::ReadIfNewer(0).bind(services.schema.current().largest_group), false);
    let (sender, receiver) = oneshot::channel();
    services.worker.submit(txn, move |answer, _| drop(sender.send(answer)));
    let Ok(Answer::Applied { result, .. }) = receiver.await else { return false };
    let Ok(TxnResult { outcome: Outcome::Rows(rows), .. }) = decode_result(&result) else { return false };
    let has_roles = rows.into_iter().flatten().flatten().next().is_some();
    security.anonymous.learn(if has_roles { ClusterRoles::Present } else { ClusterRoles::Absent });
    true
}

/// Keeps the node's knowledge and its file current. Runs until the task is cancelled.
pub(super) async fn follow(services: Rc<NodeServices>, files: Files) {
    let view = &services.view;
    let gate = &view.security.anonymous;
    let key = roles_key(services.schema.current().largest_group);
    let mut read_at = Instant::now();
    let mut may_have_missed = false;
    let mut recorded = None;
    let mut was_refusing = false;
    loop {
        sleep(TICK).await;
        // A new replica gets the roles by streaming, and sees no write.
        may_have_missed |= !view.cluster.load().topology.reads(view.node, &key);
        if may_have_missed && read_at.elapsed() >= view.config.auth.max_staleness / READS_PER_STALENESS {
            read_at = Instant::now();
            may_have_missed = !read(&services).await;
        }
        let is_refusing = gate.verdict() == AnonymousVerdict::Refuse;
        if is_refusing && !was_refusing {
            error!("{LOGINS_ARE_MISSING}");
        }
        was_refusing = is_refusing;
        let has_roles = match (&view.security.access, gate.roles()) {
            (Some(access), _) if access.roles.catalog().version() > 0 => true,
            (Some(_), _) | (None, ClusterRoles::Unknown) => continue,
            (None, roles) => roles == ClusterRoles::Present,
        };
        if recorded != Some(has_roles) {
            let files = files.clone();
            match spawn_blocking(move || files.set_expects_roles(has_roles)).await {
                Ok(Ok(())) => recorded = Some(has_roles),
                Ok(Err(error)) => {
                    warn!("cannot update the file metadata/logins: {error}");
                    sleep(view.config.auth.max_staleness).await;
                }
                Err(_) => return,
            }
        }
    }
}
