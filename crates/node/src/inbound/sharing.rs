//! Decides whether the worker that reads a peer's connection passes its messages to the other workers undecoded.
//!
//! Decoding and routing them all on one thread would limit a large node. But each pass wakes another thread, which costs
//! more than the work that it moves. A worker therefore shares only while it uses much of its core.

use nix::time::{ClockId, clock_gettime};
use protocol::Micros;

/// With fewer workers, decoding and routing never take enough of one to limit the node.
pub(super) const WORKERS_MIN: usize = 8;

/// How often the thread's CPU time is read.
const PERIOD: Micros = Micros::from_millis(250);

/// The shares of a core, in percent, at which the sharing begins and ends. A change can reorder the requests of a
/// transaction, which costs it a further message, so they are far apart.
const BEGIN_PERCENT: u64 = 60;
const END_PERCENT: u64 = 30;

pub(super) struct Sharing {
    is_on: bool,
    /// The time and the thread's CPU time at the last reading.
    read: Option<(Micros, Micros)>,
}

impl Default for Sharing {
    /// A new connection often begins with a backlog.
    fn default() -> Self {
        Self { is_on: true, read: None }
    }
}

impl Sharing {
    /// Whether to share the next frame. Without a `cpu_time`, the answer stays as it is.
    pub(super) fn pays(&mut self, now: Micros, cpu_time: impl FnOnce() -> Option<Micros>) -> bool {
        if self.read.is_none_or(|(at, _)| now >= at + PERIOD)
            && let Some(used) = cpu_time()
            && let Some((at, used_before)) = self.read.replace((now, used))
        {
            let percent = 100 * (used - used_before).0 / (now - at).0;
            self.is_on = percent >= if self.is_on { END_PERCENT } else { BEGIN_PERCENT };
        }
        self.is_on
    }
}

pub(super) fn thread_cpu_time() -> Option<Micros> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).ok().map(|time| crate::clock::micros(time.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_shares_only_while_it_uses_much_of_its_core() {
        let mut sharing = Sharing::default();
        let mut now = Micros(0);
        let mut used = Micros(0);
        let after_period = |percent: u64| {
            now = now + PERIOD;
            used = used + Micros(PERIOD.0 * percent / 100);
            sharing.pays(now, || Some(used))
        };
        assert_eq!([0, 10, 50, 70, 40, 20].map(after_period), [true, false, false, true, true, false]);
        assert!(!sharing.pays(now + Micros(1), || panic!("the clock is read once in a period")));
        assert!(thread_cpu_time().is_some());
    }
}
