//! Makes the point of a full backup the exact start of the changes that continue it.
//!
//! The nodes vote above the point only until they are frozen. After that, a coordinator whose clock is behind the point can
//! still commit a write below it. A single backup may lack that write, which began later. But a restore applies only the
//! changes from the point on, so it would lack the write at every later moment too.
//!
//! No write commits below a time that the feed has resolved. A capture therefore waits for that before the barrier's last
//! round, and its full backup then has every write below the point.

use crate::Error;
use crate::nodes::Nodes;
use crate::omissions::Troubled;
use crate::text::plain;
use backup::Groups;
use backup::wire::{Hindrance, Refusal, Reply, Request};
use protocol::{Hlc, Micros, first_time_at};
use std::collections::VecDeque;

/// How long [`close_below`] waits. It is shorter than the time for which a node records writes without a request.
const TIMEOUT: Micros = Micros::from_secs(60);

const RETRY_PAUSE: Micros = Micros::from_millis(50);

/// Waits until no further write can commit below `point`, except in the `omitted` groups.
pub(crate) async fn close_below(nodes: &Nodes, point: Hlc, omitted: &Troubled) -> Result<(), Error> {
    let from = Some(first_time_at(Hlc(point.0.saturating_sub(1))));
    let request =
        Request::ChangesOf { groups: Groups::AllBut(omitted.keys().copied().collect()), from, roles: u64::MAX };
    let deadline = nodes.env.now().mono + TIMEOUT;
    let mut cause = "they do not advance".to_owned();
    // The trouble that one node reports may be that of its own links.
    let mut candidates = VecDeque::from_iter(nodes.available().iter());
    while let Some(node) = candidates.pop_front().filter(|_| nodes.env.now().mono < deadline) {
        match nodes.try_each([(node, request.clone())]).await.pop().map(|(_, reply)| reply) {
            Some(Ok(Reply::Changes(changes))) if changes.next >= Some(first_time_at(point)) => return Ok(()),
            Some(Ok(Reply::Changes(_))) => candidates.push_back(node),
            // No changes continue this backup.
            Some(Ok(Reply::Gap(why))) if Refusal::of(&why) == Some(Refusal::CaptureStopped) => return Ok(()),
            Some(Ok(Reply::Gap(why) | Reply::Hindered(Hindrance { why, .. })) | Err(why)) => cause = why,
            _ => cause = "the reply of a node is malformed".to_owned(),
        }
        nodes.env.sleep(RETRY_PAUSE).await;
    }
    Err(nodes.error(&format!("no backup was taken, because the changes do not reach its point: {}", plain(cause))))
}
