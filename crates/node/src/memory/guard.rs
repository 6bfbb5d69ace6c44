//! Holds the node's resident memory below `[node] memory_max`, whichever part has taken it.

use super::host;
use cql_server::PortGroup;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const PERIOD: Duration = Duration::from_millis(50);

/// Returning memory costs page faults when it is used again, so a node that stays short does it this often.
const RELEASE_PERIOD: Duration = Duration::from_secs(1);

/// Whether a node is short of memory. It ends at a lower level than it starts, so that it does not alternate.
fn is_short(was_short: bool, resident: u64, limit: u64) -> bool {
    resident > if was_short { limit / 16 * 13 } else { limit / 16 * 14 }
}

/// Near the limit, returns the allocator's free memory. If that is not enough, restricts the admission of requests.
pub(crate) async fn run(port: Arc<PortGroup>, limit: Option<u64>) {
    let Some(limit) = limit else { return };
    let mut was_short = false;
    let mut release_at = Instant::now();
    while let Some(mut resident) = host::resident() {
        if is_short(was_short, resident, limit) && Instant::now() >= release_at {
            super::release_free_memory();
            release_at = Instant::now() + RELEASE_PERIOD;
            resident = host::resident().unwrap_or(resident);
        }
        let is_short = is_short(was_short, resident, limit);
        if is_short && !was_short {
            warn!(resident, limit, "this node is close to its [node] memory_max, and admits few requests");
        } else if was_short && !is_short {
            info!(resident, limit, "this node has enough memory again");
        }
        port.set_short_of_memory(is_short);
        was_short = is_short;
        sleep(PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::is_short;

    #[test]
    fn a_shortage_ends_lower_than_it_starts() {
        let states = [1400, 1401, 1350, 1300, 1350].into_iter().scan(false, |was_short, resident| {
            *was_short = is_short(*was_short, resident, 1600);
            Some(*was_short)
        });
        assert_eq!(Vec::from_iter(states), [false, true, true, false, false]);
    }
}
