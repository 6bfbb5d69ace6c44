//! Checks which files the store still has, and takes a full backup whenever one is due.

use super::Capture;
use super::session;
use super::state::Task;
use crate::archive::{folder_at, time_of_folder};
use crate::nodes::{Nodes, Patience};
use crate::omissions::{self, Tolerance};
use crate::point::Purpose;
use crate::text::{self, date};
use crate::trust::Attested;
use crate::{Archive, Error, Mutant, create};
use backup::schedule::Due;
use backup::{Span, Subject};
use protocol::{Hlc, Micros};
use std::collections::BTreeSet;

/// The interval between two listings of the files, in periods. A full backup replaces what a listing shows to be lost.
const PERIODS_PER_LISTING: u64 = 60;

/// The wait after a failed full backup doubles up to this many retry pauses.
const PAUSES_MAX: u64 = 32;

struct Fulls<'a> {
    capture: &'a Capture,
    archive: Archive,
    /// `None` if the files may have changed since the last listing.
    listed_at: Option<Micros>,
    /// The damage that the log has had.
    logged: BTreeSet<String>,
    /// The attempts that have failed in a row, and whether one of them had begun to copy.
    failures: u32,
    has_failed_copy: bool,
    /// The full backups in a row that have lacked a table, and when the last has ended.
    partials: u32,
    ended_at: Micros,
}

pub(super) async fn run(capture: &Capture, archive: Archive) {
    let mut task = Fulls {
        capture,
        archive,
        listed_at: None,
        logged: BTreeSet::new(),
        failures: 0,
        has_failed_copy: false,
        partials: 0,
        ended_at: Micros(0),
    };
    loop {
        let mut pauses = 1;
        if let Err(error) = task.list().await {
            capture.problems.set(Task::Listing, error);
        } else if let Err(error) = task.take_if_due().await {
            capture.problems.set(Task::Full, error);
            task.failures += 1;
            pauses = 2u64.saturating_pow(task.failures).min(PAUSES_MAX);
        } else if task.listed_at.is_none() {
            continue;
        }
        capture.env.sleep(Micros(capture.retry_pause().0 * pauses)).await;
    }
}

/// While the latest time cannot be restored, a full backup does not wait for frozen nodes. Every third attempt does,
/// because the backup may need a node that is only slow. The second does not, because a freeze may have ended the first.
fn patience(is_urgent: bool, earlier_attempts: u32) -> Patience {
    if is_urgent && earlier_attempts % 3 < 2 { Patience::Short } else { Patience::Usual }
}

impl Fulls<'_> {
    async fn list(&mut self) -> Result<(), Error> {
        let Capture { env, options, state, problems, .. } = self.capture;
        let interval = Micros(options.period.0.saturating_mul(PERIODS_PER_LISTING));
        if self.listed_at.is_some_and(|at| env.now().mono - at < interval) {
            return Ok(());
        }
        state.borrow_mut().on_listing_begun();
        self.archive.refresh().await?;
        if !state.borrow().is_surveyed {
            // Reading the parts may take hours, during which the nodes need reports.
            self.archive.read_segments(Span::since(self.archive.files.first_needed(Hlc(u64::MAX)))).await?;
            state.borrow_mut().on_listed(&self.archive);
        }
        self.archive.read_latest().await?;
        state.borrow_mut().on_listed(&self.archive);
        self.listed_at = Some(env.now().mono);
        problems.clear(Task::Listing);
        let damage = BTreeSet::from_iter(self.archive.damage());
        for line in damage.difference(&self.logged) {
            env.log(&format!("warning: {line}"));
        }
        self.logged = damage;
        Ok(())
    }

    async fn take_if_due(&mut self) -> Result<(), Error> {
        let Capture { env, options, state, problems, location, .. } = self.capture;
        let due = state.borrow().due(options.full_period);
        if due == Due::No {
            self.failures = 0;
            problems.clear(Task::Full);
            return Ok(());
        }
        // A backup that is due by its age may also have a gap to close.
        let has_gap = matches!(state.borrow().due(Micros(u64::MAX)), Due::AfterGap | Due::For(_));
        let is_urgent = has_gap || state.borrow().restorable().is_none();
        let nodes = session::connect(self.capture, patience(is_urgent, self.failures + self.partials)).await?;
        let has_failed = self.has_failed_copy;
        let tolerance =
            Tolerance { hindered: state.borrow().hindered.clone(), has_failed, spares_hardened: has_failed };
        if let Due::For(lacking) = &due {
            self.check_worthwhile(&nodes, &tolerance, lacking).await?;
        }
        if due != Due::ByAge && !self.has_failed_copy {
            env.log("the latest time cannot be restored whole, so a full backup follows");
        }
        let tolerance = Some(tolerance);
        let folder = self.next_folder();
        let inner = location.join(&folder);
        // Even an attempt that fails may have completed the backup, so only the files say what to do next.
        self.listed_at = None;
        self.has_failed_copy = true;
        // The changes cover the time since an earlier attempt, and a capture has no operator to ask about a blame.
        let full = create::Options { pace: options.pace, resumes: true, accepts_blamed: true };
        let taken = create::take(&inner, nodes, full, Purpose::Capture, tolerance).await;
        while taken.is_err()
            && env.mutant(Mutant::FinishedFolderReused)
            && inner.has(backup::Manifest::FILE).await != Ok(false)
        {
            self.capture.pause().await;
        }
        if let Err(Error::Damaged(_)) = &taken {
            inner.delete(create::PROGRESS_FILE).await?;
        }
        let manifest = taken?;
        self.failures = 0;
        self.has_failed_copy = false;
        self.partials = if manifest.omitted.is_empty() { 0 } else { self.partials + 1 };
        self.ended_at = env.now().mono;
        let outcome =
            if manifest.omitted.is_empty() { "is complete" } else { "has only the tables that could be read" };
        env.say(&format!("{folder} {outcome}, with its point at {}\n", date(manifest.point_us)));
        Ok(())
    }

    /// Fails unless a full backup would now have one of the `lacking` tables.
    async fn check_worthwhile(&self, nodes: &Nodes, tolerance: &Tolerance, lacking: &[Subject]) -> Result<(), Error> {
        let troubled = tolerance.troubled(nodes);
        // A table may look healthy and yet fail in every copy, and each try copies all the others too.
        let pause = self.capture.retry_pause().0.saturating_mul(4u64.saturating_pow(self.partials) - 1);
        let is_early =
            (self.capture.env.now().mono - self.ended_at).0 < pause.min(self.capture.options.full_period.0 / 4);
        let mut causes = Vec::new();
        for subject in lacking {
            let cause = match subject {
                Subject::Hardened => Attested::fetch(nodes).await.err().map(|error| error.to_string()),
                Subject::Table((keyspace, table)) => match nodes.schema.table(keyspace, table) {
                    Some(table) => omissions::cause(&troubled, &nodes.schema.keyspaces[keyspace], table),
                    None => Some("it has been dropped".to_owned()),
                },
            };
            let cause = cause.or_else(|| is_early.then(|| "the last full backup could not read it".to_owned()));
            let Some(cause) = cause else { return Ok(()) };
            causes.push(format!("{} ({cause})", text::name(subject)));
        }
        Err(Error::Unavailable(format!("it waits for {}", text::listed(causes, ", "))))
    }

    /// The last folder if that is unfinished, or else one that sorts after all others. Pruning relies on that order.
    fn next_folder(&self) -> String {
        let state = self.capture.state.borrow();
        let finished = Vec::from_iter(state.files.ledger.fulls.iter().map(|record| &record.folder));
        let folders = self.archive.folders.keys().chain(finished.iter().copied());
        let last = folders.filter_map(|folder| time_of_folder(folder)).max().unwrap_or_default();
        let folder = folder_at(last);
        if self.archive.unfinished().contains(&&folder) && !finished.contains(&&folder) {
            return folder;
        }
        let now = state.stored_until().unwrap_or(state.files.ledger.restarted_at);
        folder_at(now.max(Hlc(last.0 + 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_urgent_full_backup_skips_frozen_nodes_and_still_reaches_slow_ones() {
        let skips = |is_urgent| [0, 1, 2, 3].map(|attempts| patience(is_urgent, attempts) == Patience::Short);
        assert_eq!(skips(true), [true, true, false, true]);
        assert_eq!(skips(false), [false; 4]);
    }
}
