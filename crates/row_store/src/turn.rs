//! Lets one background thread of the process at a time work on a very large row, once the process has the memory.
//!
//! Reading or merging a row takes twice its size, and a node has many threads that do so. A thread learns the size deep
//! inside its work, so it takes the turn there, and keeps it until that work ends.

use std::cell::RefCell;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// A smaller row needs no turn.
const BYTES_MIN: usize = 8 << 20;

static TURN: Mutex<()> = Mutex::new(());
static RESERVE: OnceLock<fn(usize)> = OnceLock::new();

#[derive(Default)]
struct Work {
    turn: Option<MutexGuard<'static, ()>>,
    /// The size of the last value. It may be merged with the next.
    last_bytes: usize,
    reserved: usize,
}

thread_local! {
    static WORK: RefCell<Option<Work>> = const { RefCell::new(None) };
}

/// Sets what a thread calls with the bytes that it is about to take for a large row, and with zero when it has finished.
/// It may block. Only the first call in a process has an effect.
pub fn reserve_memory_with(reserve: fn(usize)) {
    RESERVE.get_or_init(|| reserve);
}

fn reserve(bytes: usize) {
    if let Some(reserve) = RESERVE.get() {
        reserve(bytes);
    }
}

/// Runs `work`, which may wait for the turn. It must wait for no other thread, and must not call this again.
pub(crate) fn run<T>(work: impl FnOnce() -> T) -> T {
    WORK.set(Some(Work::default()));
    let result = work();
    if let Some(_turn) = WORK.take().and_then(|work| work.turn) {
        reserve(0);
    }
    result
}

/// Call it before taking the memory for a value of `bytes`. Outside [`run`] it never waits.
pub(crate) fn take_for(bytes: usize) {
    if bytes < BYTES_MIN {
        return;
    }
    WORK.with_borrow_mut(|work| {
        let Some(work) = work else { return };
        work.turn.get_or_insert_with(|| TURN.lock().unwrap_or_else(PoisonError::into_inner));
        let needed = 2 * bytes + std::mem::replace(&mut work.last_bytes, bytes);
        if needed > work.reserved {
            work.reserved = needed;
            reserve(needed);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static CALLS: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    }

    #[test]
    fn only_work_on_large_values_reserves_memory_and_it_has_the_turn_meanwhile() {
        reserve_memory_with(|bytes| {
            assert!(TURN.try_lock().is_err());
            CALLS.with_borrow_mut(|calls| calls.push(bytes / BYTES_MIN));
        });
        run(|| take_for(BYTES_MIN - 1));
        run(|| [BYTES_MIN; 5].map(take_for));
        take_for(BYTES_MIN);
        assert_eq!(CALLS.take(), [2, 3, 0]);
    }
}
