//! Checks that the backup keeps the moments that it has promised.
//!
//! A moment is *promised* once the capture has reported it, or once `list` has offered it and the capture has reported a
//! later one. Only pruning ends a promise, and only outside its period. A damaged file may break one, and `verify` must then
//! fail.

use super::World;
use super::store::Files;
use crate::checker::Rng;
use backup::wire::CaptureReport;
use backup::{Inventory, Span, Subject, Times};
use backup_commands::{Error, list, verify};
use protocol::Hlc;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Promises {
    /// The last moment and the last full backup that any report has had.
    pub(super) reported: Hlc,
    pub(super) reported_full: Hlc,
    pub(super) problems: Vec<String>,
    /// For each table, and for all together.
    moments: BTreeMap<Option<Subject>, Times>,
    /// No prune has had a period that starts later.
    kept_from: Hlc,
    pub(super) is_damaged: bool,
}

/// The span that has only `moment`.
pub(super) fn only(moment: Hlc) -> Span {
    Span { from: moment, until: Hlc(moment.0 + 1) }
}

impl Promises {
    fn add(&mut self, subject: Option<Subject>, spans: &[Span]) {
        let moments = self.moments.entry(subject).or_default();
        *moments = moments.spans().iter().chain(spans).copied().collect();
    }

    pub(super) fn on_restorable(&mut self, moment: Hlc) {
        self.reported = self.reported.max(moment);
        self.add(None, &[only(moment)]);
    }

    pub(super) fn on_report(&mut self, report: &CaptureReport) {
        if let Some(moment) = report.restorable {
            self.on_restorable(moment);
        }
        self.reported_full = self.reported_full.max(report.full.unwrap_or_default());
        self.problems.clone_from(&report.problems);
    }

    pub(super) fn on_pruning(&mut self, kept_from: Hlc) {
        self.kept_from = self.kept_from.max(kept_from);
    }

    /// Describes a broken promise.
    fn on_listed(&mut self, inventory: &Inventory) -> Option<String> {
        let mut offered = BTreeMap::from_iter(inventory.tables().into_iter().map(|(of, moments)| (Some(of), moments)));
        offered.insert(None, inventory.whole());
        for (subject, moments) in &offered {
            self.add(subject.clone(), moments.within(Span { from: Hlc(0), until: self.reported }).spans());
        }
        self.moments.iter().find_map(|(subject, promised)| {
            let lost =
                promised.within(Span::since(self.kept_from)).without(&offered.remove(subject).unwrap_or_default());
            let subject = subject.as_ref().map_or("all tables".to_owned(), |subject| format!("{subject:?}"));
            (!lost.is_empty()).then(|| format!("the backup has lost {:?} of {subject}", lost.spans()))
        })
    }
}

pub(super) struct Audit {
    pub(super) inventory: Inventory,
    pub(super) has_loss: bool,
}

impl World<'_> {
    /// Lists the files as they are now, and checks the promises.
    pub(super) fn audit(&mut self) -> Audit {
        let listed = self.inspect(async |location| list::run(&location, list::Options::default()).await);
        let inventory = listed.unwrap_or_else(|_| Inventory::of(&backup::Files::default()));
        self.trace.say(self.time, || format!("cc the backup offers {:?}, {:?}", inventory.whole(), inventory.tables()));
        let Some(loss) = self.capture().promises.on_listed(&inventory) else {
            return Audit { inventory, has_loss: false };
        };
        self.counters.add("capture: moment lost", 1);
        if !self.capture().promises.is_damaged {
            self.ghost.violate("T-CAPTURE", format!("no file was damaged, but {loss}"));
        } else if self.verify_now().is_ok() {
            self.ghost.violate("T-CAPTURE", format!("verify passes, but {loss}"));
        }
        Audit { inventory, has_loss: true }
    }

    pub(super) fn verify_now(&mut self) -> Result<(), Error> {
        self.inspect(async |location| verify::run(&location).await)
    }

    pub(super) fn on_damage_found(&mut self, why: &str) {
        if !self.capture().promises.is_damaged {
            self.ghost.violate("T-CAPTURE", format!("no file was damaged, but verify says: {why}"));
        }
    }

    /// `damage` says what it has done, if anything.
    pub(super) fn damage_files(&mut self, damage: impl FnOnce(&mut Files, &mut Rng) -> Option<String>) {
        self.audit();
        let capture = self.capture();
        let Some(what) = damage(&mut capture.store.files, &mut capture.rng) else { return };
        capture.promises.is_damaged = true;
        self.trace.say(self.time, || format!("cc {what}"));
        self.audit();
    }
}
