//! Measures how much a worker's thread lacks CPU time.

use protocol::Micros;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// How often the state machine learns how busy its thread is.
const PERIOD: Micros = Micros::from_millis(20);

thread_local! {
    /// Only Linux has this file.
    static SCHEDULER_TIMES: Option<File> = File::open("/proc/thread-self/schedstat").ok();
}

/// The thread's times at the last report.
#[derive(Default)]
pub(super) struct LoadMeter {
    reported_at: Micros,
    awake: Duration,
    runnable: Duration,
}

impl LoadMeter {
    /// If a report is due: for how long the calling thread was busy since the last one, and how long ago that was.
    pub(super) fn report(&mut self, now: Micros) -> Option<(Micros, Micros)> {
        if now < self.reported_at + PERIOD {
            return None;
        }
        // The runtime has this thread alone, and updates the sum whenever it polls its sockets.
        let awake = tokio::runtime::Handle::current().metrics().worker_total_busy_duration(0);
        let runnable = runnable_time().unwrap_or(self.runnable);
        let last = std::mem::replace(self, Self { reported_at: now, awake, runnable });
        // The runtime takes the wait for a core for sleep, so a thread on crowded cores would seem idle. That wait weighs
        // less, because even a light load causes some.
        let busy = awake.saturating_sub(last.awake).max(runnable.saturating_sub(last.runnable) * 2 / 3);
        Some((Micros(busy.as_micros() as u64), now - last.reported_at))
    }
}

/// For how long the calling thread has run or waited for a core.
fn runnable_time() -> Option<Duration> {
    let mut line = [0; 64];
    let length = SCHEDULER_TIMES.with(|file| file.as_ref()?.read_at(&mut line, 0).ok())?;
    parse_runnable(std::str::from_utf8(&line[..length]).ok()?)
}

fn parse_runnable(line: &str) -> Option<Duration> {
    let mut times = line.split_whitespace().map(|nanos| nanos.parse().ok().map(Duration::from_nanos));
    let running = times.next()??;
    let waiting = times.next()??;
    Some(running + waiting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_core_counts_as_runnable() {
        assert_eq!(parse_runnable("2000 5000 9\n"), Some(Duration::from_micros(7)));
        assert_eq!(["", "2000", "2000 x 9"].map(parse_runnable), [None; 3]);
    }
}
