//! Lets one background thread of the process at a time work on a very large row.
//!
//! Reading or merging a row takes a few times its size, and a node has many threads that do so. A thread learns the size
//! deep inside its work, so it takes the turn there, and keeps it until that work ends.

use std::cell::RefCell;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A smaller row needs no turn.
const BYTES_MIN: usize = 8 << 20;

static TURN: Mutex<()> = Mutex::new(());

#[derive(Default)]
struct Work {
    turn: Option<MutexGuard<'static, ()>>,
}

thread_local! {
    static WORK: RefCell<Option<Work>> = const { RefCell::new(None) };
}

/// Runs `work`, which may wait for the turn. It must wait for no other thread, and must not call this again.
pub(crate) fn run<T>(work: impl FnOnce() -> T) -> T {
    WORK.set(Some(Work::default()));
    let result = work();
    WORK.set(None);
    result
}

/// Call it before taking the memory for a row of `bytes`. Outside [`run`] it never waits.
pub(crate) fn take_for(bytes: usize) {
    if bytes >= BYTES_MIN {
        WORK.with_borrow_mut(|work| {
            if let Some(work) = work {
                work.turn.get_or_insert_with(|| TURN.lock().unwrap_or_else(PoisonError::into_inner));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_on_a_large_row_holds_the_turn_and_only_until_it_ends() {
        let holds_after = |bytes| {
            take_for(bytes);
            WORK.with_borrow(|work| work.as_ref().is_some_and(|work| work.turn.is_some()))
        };
        assert_eq!(run(|| [BYTES_MIN - 1, BYTES_MIN, BYTES_MIN, 0].map(holds_after)), [false, true, true, true]);
        assert!(!holds_after(BYTES_MIN));
    }
}
