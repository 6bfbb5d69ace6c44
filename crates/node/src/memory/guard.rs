//! Holds the node's resident memory below `[node] memory_max`, whichever part has taken it.

use super::host;
use cluster::Pressure;
use cql_server::PortGroup;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use tracing::{info, warn};

/// How often the guard measures below half of the limit, and above.
const PERIOD: Duration = Duration::from_millis(50);
const CLOSE_PERIOD: Duration = Duration::from_millis(10);

/// Returning memory costs page faults when it is used again, so a node that stays short does it this often.
const RELEASE_PERIOD: Duration = Duration::from_secs(1);

/// About what the largest request takes with all its copies, whatever the size of the node.
const REQUEST_BYTES: u64 = 192 << 20;

/// A node that has less than this left takes no further huge pages.
const HUGE_PAGES_NEED: u64 = 1 << 30;

/// How long the work on a large row waits for memory. It then goes on, because a checkpoint may be what frees some.
const ROW_WAIT_MAX: Duration = Duration::from_secs(10);

/// Less for one row is covered by [`REQUEST_BYTES`]. That includes the merge of two of the largest values.
const ROW_BYTES_MIN: usize = 49 << 20;

/// A node that is short of memory reads each peer at this rate. A longer pause would make the peer seem silent.
const PEER_BYTES_PER_MS: usize = 8 << 10;
const PEER_PAUSE_MAX: Duration = Duration::from_millis(1500);

// The resident memory is that of the process, so these are too.
static IS_SHORT: AtomicBool = AtomicBool::new(false);
static IS_NEARLY_SHORT: AtomicBool = AtomicBool::new(false);
/// What a thread is about to take for a large row, and how much it may take now.
static RESERVED: AtomicU64 = AtomicU64::new(0);
static AVAILABLE: AtomicU64 = AtomicU64::new(u64::MAX);

pub(crate) fn is_short_now() -> bool {
    IS_SHORT.load(Relaxed)
}

/// How urgently the memory calls for garbage collection. It does so before clients would notice.
pub(crate) fn pressure() -> Pressure {
    if is_short_now() {
        Pressure::Critical
    } else if IS_NEARLY_SHORT.load(Relaxed) {
        Pressure::High
    } else {
        Pressure::Low
    }
}

/// Waits until `bytes` are free. They count as taken meanwhile, so that the node holds back other work.
fn reserve_for_row(bytes: usize) {
    let bytes = if bytes < ROW_BYTES_MIN { 0 } else { bytes as u64 };
    RESERVED.store(bytes, Relaxed);
    let began = Instant::now();
    while AVAILABLE.load(Relaxed) < bytes && began.elapsed() < ROW_WAIT_MAX {
        std::thread::sleep(CLOSE_PERIOD);
    }
}

/// Pauses a connection that has delivered `bytes`, while the node is short of memory. Most of a replica's load comes from
/// the clients of other nodes.
pub(crate) async fn slow_peer(bytes: usize) {
    let until = Instant::now() + Duration::from_millis((bytes / PEER_BYTES_PER_MS) as u64).min(PEER_PAUSE_MAX);
    while IS_SHORT.load(Relaxed) && Instant::now() < until {
        tokio::time::sleep(CLOSE_PERIOD).await;
    }
}

/// Whether less than `margin` is left. That ends at a lower level than it starts, so that it does not alternate.
fn is_within(margin: u64, was_within: bool, resident: u64, limit: u64) -> bool {
    resident + margin + if was_within { limit / 16 } else { 0 } > limit
}

/// Whether a node is short of memory.
fn is_short(was_short: bool, resident: u64, limit: u64) -> bool {
    is_within(REQUEST_BYTES.clamp(limit / 8, limit / 4), was_short, resident, limit)
}

/// Whether freed memory could fill the rest before this thread runs again.
fn is_tight(was_tight: bool, resident: u64, limit: u64) -> bool {
    is_within((2 * REQUEST_BYTES).min(limit / 2), was_tight, resident, limit)
}

/// Whether the memory has grown enough, from its `lowest` since the last release, to return what is free. The allocator
/// keeps freed blocks for a minute, and large ones of many sizes add up to far more than is ever in use.
fn has_grown(resident: u64, lowest: u64, limit: u64) -> bool {
    resident > limit / 2 && resident > lowest + limit / 16
}

/// Watches the memory until the task is cancelled. That takes a thread, because a worker may be busy filling it.
pub async fn run(port: Arc<PortGroup>, limit: Option<u64>) {
    let Some(limit) = limit else { return };
    row_store::reserve_memory_with(reserve_for_row);
    let (_running, cancelled) = channel();
    let thread = std::thread::Builder::new().name("memory".to_owned());
    if let Err(error) = thread.spawn(move || watch(&port, limit, &cancelled)) {
        warn!("this node does not watch its memory: cannot start a thread: {error}");
    }
    std::future::pending().await
}

/// Returns the allocator's free memory. If that is not enough near the limit, restricts the admission of requests.
fn watch(port: &PortGroup, limit: u64, cancelled: &Receiver<()>) {
    let mut was_short = false;
    let mut release_at = Instant::now();
    let mut lowest = 0;
    let mut was_tight = false;
    let mut takes_huge_pages = true;
    while let Some(mut resident) = host::resident() {
        let reserved = RESERVED.load(Relaxed);
        if takes_huge_pages && resident + HUGE_PAGES_NEED > limit {
            takes_huge_pages = false;
            super::use_small_pages();
        }
        if is_tight(was_tight, resident + reserved, limit) != was_tight {
            was_tight = !was_tight;
            super::release_at_once(was_tight);
        }
        lowest = resident.min(lowest);
        if has_grown(resident, lowest, limit)
            || is_short(was_short, resident + reserved, limit) && Instant::now() >= release_at
        {
            super::release_free_memory();
            release_at = Instant::now() + RELEASE_PERIOD;
            resident = host::resident().unwrap_or(resident);
            lowest = resident;
        }
        IS_NEARLY_SHORT.store(is_short(true, resident, limit), Relaxed);
        let is_short = is_short(was_short, resident + reserved, limit);
        IS_SHORT.store(is_short, Relaxed);
        AVAILABLE.store(limit.saturating_sub(resident + limit / 8), Relaxed);
        if is_short && !was_short {
            warn!(resident, limit, "this node is close to its [node] memory_max, and admits few requests");
        } else if was_short && !is_short {
            info!(resident, limit, "this node has enough memory again");
        }
        port.set_short_of_memory(is_short);
        was_short = is_short;
        let period = if resident > limit / 2 { CLOSE_PERIOD } else { PERIOD };
        if cancelled.recv_timeout(period) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{has_grown, is_short, is_tight};

    #[test]
    fn free_memory_is_returned_only_while_the_upper_half_fills() {
        let cases = [(800, 0), (801, 0), (1100, 1000), (1101, 1000)];
        assert_eq!(cases.map(|(resident, lowest)| has_grown(resident, lowest, 1600)), [false, true, false, true]);
    }

    #[test]
    fn a_small_node_keeps_a_larger_share_of_its_memory_free() {
        let levels = [256, 1024, 8192].map(|limit: u64| {
            [is_tight, is_short].map(|holds| (1..limit).filter(|mib| !holds(false, mib << 20, limit << 20)).count())
        });
        assert_eq!(levels, [[128, 192], [640, 832], [7808, 7168]]);
    }

    #[test]
    fn a_shortage_ends_lower_than_it_starts() {
        let states = [1400, 1401, 1350, 1300, 1350].into_iter().scan(false, |was_short, resident| {
            *was_short = is_short(*was_short, resident << 20, 1600 << 20);
            Some(*was_short)
        });
        assert_eq!(Vec::from_iter(states), [false, true, true, false, false]);
    }
}
