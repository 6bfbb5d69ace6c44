//! What the tasks of a capture know about its files and about each other's trouble.

use super::Options;
use crate::archive::time_of_folder;
use crate::omissions::Troubled;
use crate::text::plain;
use crate::{Archive, Env};
use backup::schedule::{self, Due};
use backup::wire::CaptureReport;
use backup::{Files, Full, Inventory, Segment, SegmentId, Span};
use protocol::{Hlc, Micros};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// How often the log repeats a problem that persists.
const REMINDER_PERIOD: Micros = Micros::from_secs(60);

/// The segment from whose end the follower continues.
pub(super) fn last_segment(files: &Files) -> Option<&SegmentId> {
    files.segments.iter().filter(|id| id.has_schema()).max_by_key(|id| id.span.until)
}

#[derive(Default)]
pub(super) struct State {
    /// Its segments are joined, so that the cost of a decision does not grow with their number.
    pub(super) files: Files,
    /// The segments that were stored since the last listing began.
    unlisted: Vec<SegmentId>,
    /// Whether the segments since the last whole full backup have been read.
    pub(super) is_surveyed: bool,
    /// Whether the cluster has given the follower a time from which it captures.
    pub(super) is_following: bool,
    /// The groups that the follower leaves out.
    pub(super) hindered: Troubled,
    /// Those for which the cluster has not yet named a time from which it captures.
    pub(super) unstarted: BTreeSet<u8>,
    /// For each group, the time before which the cluster has lost its changes.
    pub(super) lost_until: BTreeMap<u8, Hlc>,
    /// What the stored ledger covers: the last restorable moment, and the point of the last whole full backup.
    pub(super) recorded: Option<(Option<Hlc>, Option<Hlc>)>,
    /// The time of the stop, if the cluster has tables whose writes are not in the changes.
    pub(super) last_full_from: Option<Hlc>,
}

impl State {
    pub(super) fn new(archive: &Archive) -> Self {
        let mut files = archive.files.clone();
        files.segments = SegmentId::joined(files.segments);
        Self { files, ..Self::default() }
    }

    /// Where the follower continues.
    pub(super) fn stored_until(&self) -> Option<Hlc> {
        let stored = last_segment(&self.files).map(|id| id.span.until).or(self.files.fulls.last().map(Full::point));
        stored.map(|stored| stored.max(self.files.ledger.restarted_at))
    }

    pub(super) fn on_stored(&mut self, id: SegmentId, segment: &Segment) {
        self.files.learn(segment);
        for segments in [&mut self.files.segments, &mut self.files.ledger.segments, &mut self.unlisted] {
            segments.push(id.clone());
            *segments = SegmentId::joined(std::mem::take(segments));
        }
    }

    pub(super) fn on_listing_begun(&mut self) {
        self.unlisted.clear();
    }

    /// Takes the files that the store really has. This capture knows better than the stored ledger what it should have.
    pub(super) fn on_listed(&mut self, archive: &Archive) {
        let files = &mut self.files;
        files.fulls.clone_from(&archive.files.fulls);
        files.segments = SegmentId::joined([&archive.files.segments[..], &self.unlisted].concat());
        files.schema_changes.extend(archive.files.schema_changes.clone());
        files.complete_ledger();
        files.ledger.trim(archive.pruned_below);
        files.schema_changes.retain(|(at, _), _| *at >= archive.pruned_below);
        // No later moment needs the earlier full backups, whose segments have not been read.
        let first = files.first_needed(Hlc(u64::MAX));
        files.fulls.retain(|full| full.point() >= first);
        self.is_surveyed = true;
    }

    pub(super) fn on_lost(&mut self, group: u8, until: Hlc) {
        let lost = self.lost_until.entry(group).or_default();
        *lost = until.max(*lost);
    }

    pub(super) fn arrears(&self) -> Vec<(u8, Span)> {
        schedule::arrears(&self.files, &self.lost_until)
    }

    /// The full backups that began after `time`. A folder is named after the end of the changes that were stored by then.
    fn fulls_from(&self, time: Hlc) -> impl Iterator<Item = &Full> {
        self.files.fulls.iter().filter(move |full| full.damage.is_none() && time_of_folder(&full.folder) >= Some(time))
    }

    pub(super) fn lacks_last_full(&self) -> bool {
        self.last_full_from.is_some_and(|stop| !self.fulls_from(stop).any(Full::is_whole))
    }

    /// Whether the backup has all writes before a stop at `end`.
    pub(super) fn is_complete_at(&self, end: Hlc) -> bool {
        self.restorable() >= Some(end) && !self.lacks_last_full()
    }

    pub(super) fn due(&self, period: Micros) -> Due {
        if self.last_full_from.is_some_and(|stop| self.fulls_from(stop).next().is_none()) {
            return Due::ByAge;
        }
        if self.is_surveyed && self.is_following {
            schedule::due(&self.files, &self.arrears(), period)
        } else {
            Due::No
        }
    }

    /// The last moment at which all tables can be restored.
    pub(super) fn restorable(&self) -> Option<Hlc> {
        if self.is_surveyed { Inventory::of(&self.files).whole().last() } else { None }
    }

    /// The value of [`Self::recorded`] once the present ledger is stored.
    pub(super) fn achieved(&self) -> Option<(Option<Hlc>, Option<Hlc>)> {
        let full = self.files.fulls.iter().rfind(|full| full.is_whole()).map(Full::point);
        self.is_surveyed.then(|| (self.restorable(), full))
    }

    /// `None` while there is nothing to say.
    pub(super) fn report(&self, options: Options, problems: Vec<String>) -> Option<CaptureReport> {
        if self.recorded.is_none() && problems.is_empty() {
            return None;
        }
        let (restorable, full) = self.recorded.unwrap_or_default();
        Some(CaptureReport {
            restorable,
            full,
            period_us: options.period.0,
            full_period_us: options.full_period.0,
            problems,
        })
    }
}

/// What a problem holds up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Task {
    Start,
    Reading,
    Storing,
    Listing,
    Full,
    Group(u8),
}

impl Task {
    /// What to say when it fails, and when it works again.
    fn wording(self) -> (&'static str, &'static str) {
        match self {
            Self::Start => ("the capture waits to start", "the capture has started"),
            Self::Reading => ("the capture waits for the cluster", "the cluster serves the changes again"),
            Self::Storing => ("the capture waits for the store", "the store takes the changes again"),
            Self::Listing => ("the capture cannot check its files", "the capture has checked its files"),
            Self::Full => ("a full backup is due", "no full backup is due any more"),
            Self::Group(_) => {
                ("the capture goes on without some tables", "the capture no longer leaves those tables out")
            }
        }
    }
}

/// The current problem of each task, with the time at which the log last had it.
pub(super) struct Problems {
    env: Env,
    current: RefCell<BTreeMap<Task, (String, Micros)>>,
    failures: Cell<u64>,
}

impl Problems {
    pub(super) fn new(env: &Env) -> Self {
        Self { env: env.clone(), current: RefCell::default(), failures: Cell::new(0) }
    }

    pub(super) fn set(&self, task: Task, why: impl ToString) {
        let line = format!("{}: {}", task.wording().0, plain(why.to_string().replace("\n  ", "; ")));
        let now = self.env.now().mono;
        let mut current = self.current.borrow_mut();
        let logged_at = current.get(&task).map(|(_, at)| *at).filter(|at| now - *at < REMINDER_PERIOD);
        if logged_at.is_none() {
            self.env.log(&format!("warning: {line}"));
        }
        current.insert(task, (line, logged_at.unwrap_or(now)));
        self.failures.set(self.failures.get() + 1);
    }

    pub(super) fn clear(&self, task: Task) {
        if self.current.borrow_mut().remove(&task).is_some() {
            self.env.log(task.wording().1);
        }
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.current.borrow().values().map(|(line, _)| line.clone()).collect()
    }

    /// Rises with each step that fails.
    pub(super) fn failures(&self) -> u64 {
        self.failures.get()
    }
}
