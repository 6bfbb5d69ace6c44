//! The wording that the commands share.

use crate::Env;
use backup::{Obstacle, Span, Subject, Times};
use protocol::{Hlc, Micros};
use std::time::{Duration, UNIX_EPOCH};

/// The interval between progress lines.
const REPORT_PERIOD: Micros = Micros::from_secs(2);

/// The most items of a list in a message.
const ITEMS_MAX: usize = 20;

/// Prints progress, at most once per period.
pub(crate) struct Reporter {
    env: Env,
    reported_at: Micros,
}

impl Reporter {
    pub(crate) fn new(env: &Env) -> Self {
        Self { env: env.clone(), reported_at: env.now().mono }
    }

    pub(crate) fn report(&mut self, line: impl FnOnce() -> String) {
        let now = self.env.now().mono;
        if now - self.reported_at >= REPORT_PERIOD {
            self.reported_at = now;
            self.env.log(&line());
        }
    }
}

/// A number with its noun.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Parts hold deletions and partition headers beside the rows, so the number of entries is no row count.
pub(crate) fn counted_entries(count: u64) -> String {
    format!("{count} {}", if count == 1 { "entry" } else { "entries" })
}

pub(crate) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// A time in microseconds since 1970, in RFC 3339.
pub fn date(micros: u64) -> String {
    /// The end of the year 9999, the last that the format has.
    const LAST: u64 = 253_402_300_799_999_999;
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(micros.min(LAST))).to_string()
}

/// A moment as `--until` names it: by the last execution time that it includes.
pub(crate) fn until(moment: Hlc) -> String {
    date(moment.0.saturating_sub(1))
}

/// Text from a node or a backup, made safe for a terminal.
pub fn plain(text: impl ToString) -> String {
    text.to_string().replace(char::is_control, " ")
}

/// The first items, and how many follow.
pub(crate) fn listed(items: impl IntoIterator<Item = String>, separator: &str) -> String {
    let mut items = items.into_iter().fuse();
    let mut shown = Vec::from_iter(items.by_ref().take(ITEMS_MAX));
    let further = items.count();
    if further > 0 {
        shown.push(format!("and {further} more"));
    }
    shown.join(separator)
}

pub(crate) fn name(subject: &Subject) -> String {
    match subject {
        Subject::Table((keyspace, table)) => plain(format!("{keyspace}.{table}")),
        Subject::Hardened => "the hardened tables".to_owned(),
    }
}

/// Names a table, and says why it cannot be restored.
pub(crate) fn lack(subject: &Subject, obstacle: &Obstacle) -> String {
    let why = match obstacle {
        Obstacle::Omitted(why) => format!("left out of the full backup: {}", plain(why)),
        Obstacle::Bypassed => "it has changed its mode, or was restored or undropped, since the full backup".to_owned(),
        Obstacle::ChangesMissing(from) => format!("its changes after {} are not in the backup", until(*from)),
        Obstacle::FullLost(folder) => format!("the full backup {} is missing or damaged", plain(folder)),
    };
    format!("{}: {why}", name(subject))
}

pub(crate) fn window(moments: Span) -> String {
    format!("from {} to {}", until(moments.from), until(moments.last()))
}

/// One line for each interval of moments.
pub(crate) fn windows(moments: &Times) -> String {
    if moments.is_empty() {
        return "can restore no time, because no intact full backup has all the tables\n".to_owned();
    }
    moments.spans().iter().map(|span| format!("can restore any time {}\n", window(*span))).collect()
}
