//! Reports on standard error, because standard output may carry the rows.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use crate::escape::clean;

const CLEAR_LINE: &str = "\r\x1b[K";

/// Tells the user of a decision that they may want to override.
pub(super) fn note(text: &str) {
    say(&format!("note: {text}"));
}

/// Prints a line in place of the progress.
pub(super) fn say(text: &str) {
    let clear = if std::io::stderr().is_terminal() { CLEAR_LINE } else { "" };
    let _ = writeln!(std::io::stderr(), "{clear}{}", clean(text));
}

pub(super) struct Progress {
    pub(super) rows: u64,
    verb: &'static str,
    began: Instant,
    shown: Instant,
    interval: Duration,
}

impl Progress {
    pub(super) fn new(verb: &'static str, interval: Option<Duration>) -> Self {
        let default = Duration::from_millis(if std::io::stderr().is_terminal() { 250 } else { 10_000 });
        let began = Instant::now();
        Self { rows: 0, verb, began, shown: began, interval: interval.unwrap_or(default) }
    }

    pub(super) fn add(&mut self, rows: usize) {
        self.rows += rows as u64;
        if self.shown.elapsed() < self.interval {
            return;
        }
        self.shown = Instant::now();
        let (start, end) = if std::io::stderr().is_terminal() { (CLEAR_LINE, "\r") } else { ("", "\n") };
        let _ = write!(std::io::stderr(), "{start}{} ...{end}", self.summary());
    }

    pub(super) fn summary(&self) -> String {
        let seconds = self.began.elapsed().as_secs_f64();
        let rate = self.rows as f64 / seconds;
        format!("{} {} in {seconds:.1} s ({rate:.0} rows/s)", count_rows(self.rows), self.verb)
    }
}

pub(super) fn count_rows(count: u64) -> String {
    if count == 1 { "1 row".to_owned() } else { format!("{count} rows") }
}
