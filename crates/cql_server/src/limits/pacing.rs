//! Slows very large transactions while they hold up small ones.
//!
//! A replica handles each message of a transaction in one step, whose time grows with the keys and bytes. Small
//! transactions wait behind that step at every hop. Pacing follows the measured delay of the worker, so it costs nothing
//! where workers keep up, however distant the replicas are, or where no small transactions run.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

/// A timer of this period measures the worker's delay.
const PROBE_PERIOD: Duration = Duration::from_millis(1);

/// A timer that fires within this time does not show a delay.
const PROBE_TIME_MAX: Duration = Duration::from_millis(4);

/// The pause after a paced transaction is this many times as long as it has held up its worker, at most [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(300);

/// Pacing ends this long after the last delay.
const MEMORY: Duration = Duration::from_secs(1);

/// The state that the threads of one port share.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// Whether a small transaction has started since the last delay.
    has_small: AtomicBool,
    paced_until: Mutex<Option<Instant>>,
    /// Held by a paced transaction, and during the pause after it.
    turn: tokio::sync::Mutex<()>,
}

/// A very large transaction that may start.
#[derive(Debug)]
pub(crate) struct Entered<'p> {
    pacing: &'p Pacing,
    turn: Option<MutexGuard<'p, ()>>,
}

impl Pacing {
    pub(crate) fn note_small(&self) {
        // A store by every transaction would move the cache line between the workers.
        if !self.has_small.load(Relaxed) {
            self.has_small.store(true, Relaxed);
        }
    }

    /// Waits until a very large transaction may start.
    pub(crate) async fn enter(&self) -> Entered<'_> {
        let until = *self.paced_until.lock().unwrap_or_else(PoisonError::into_inner);
        let is_paced = until.is_some_and(|until| Instant::now() < until);
        let turn = if is_paced { Some(self.turn.lock().await) } else { None };
        Entered { pacing: self, turn }
    }
}

impl Entered<'_> {
    /// Measures the worker's delay until the transaction has `ended`, and then pauses the next one accordingly.
    pub(crate) async fn watch(self, ended: impl Future) {
        let delay = delay_until(ended).await;
        if delay.is_zero() || !self.pacing.has_small.swap(false, Relaxed) {
            return;
        }
        *self.pacing.paced_until.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now() + MEMORY);
        if let Some(_turn) = self.turn {
            sleep((delay * PAUSE_FACTOR).min(PAUSE_MAX)).await;
        }
    }
}

/// The time for which this thread did not run its timers until `ended`.
async fn delay_until(ended: impl Future) -> Duration {
    let mut ended = pin!(ended);
    let mut delay = Duration::ZERO;
    loop {
        let began = Instant::now();
        let has_ended = timeout(PROBE_PERIOD, &mut ended).await.is_ok();
        let elapsed = began.elapsed();
        if elapsed > PROBE_TIME_MAX {
            delay += elapsed;
        }
        if has_ended {
            return delay;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const HELD: Duration = Duration::from_millis(20);

    /// Runs a transaction for `HELD`, and returns how much longer it kept the next one from starting.
    async fn pause_after(pacing: &Pacing, holds_worker: bool, has_small: bool) -> Duration {
        let entered = pacing.enter().await;
        if has_small {
            pacing.note_small();
        }
        let began = Instant::now();
        entered.watch(async { if holds_worker { advance(HELD).await } else { sleep(HELD).await } }).await;
        began.elapsed().saturating_sub(HELD)
    }

    #[tokio::test(start_paused = true)]
    async fn a_transaction_is_paced_only_if_it_holds_up_small_ones() {
        for (holds_worker, has_small) in [(true, true), (true, false), (false, true)] {
            let pacing = Pacing::default();
            assert!(pause_after(&pacing, holds_worker, has_small).await < PROBE_TIME_MAX);
            let pause = pause_after(&pacing, holds_worker, has_small).await;
            assert_eq!(pause >= HELD * PAUSE_FACTOR, holds_worker && has_small, "{pause:?}");
            assert_eq!(pacing.enter().await.turn.is_some(), holds_worker && has_small);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn paced_transactions_run_one_at_a_time_until_the_delays_end() {
        let pacing = Pacing::default();
        pause_after(&pacing, true, true).await;
        let _first = pacing.enter().await;
        assert!(timeout(MEMORY, pacing.enter()).await.is_err());
        assert!(pacing.enter().await.turn.is_none());
    }
}
