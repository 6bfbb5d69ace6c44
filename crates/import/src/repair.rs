//! Performs repairs. What a repair takes from the target is durable in the undo file before its first statement is sent.

use crate::Error;
use crate::finish::check_unfinished;
use crate::output::say;
use crate::rows::{Key, Layout, Record, Repair, Rules, SavedRow, Suspect};
use crate::run::Work;
use crate::scan::{IN_FLIGHT, find};
use crate::undo_file::UndoWriter;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;

/// Counts the rows from which a repair would take something.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Impact {
    pub(crate) deleted: u64,
    /// The rows that stay, but lose values.
    pub(crate) overwritten: u64,
}

impl Impact {
    pub(crate) fn add(&mut self, work: &Work<'_>, layout: &Layout, suspect: &Suspect) {
        if why_spared(work, suspect).is_some() {
            return;
        }
        let repair = suspect.repair(layout);
        self.deleted += u64::from(repair.deletes_row);
        self.overwritten += u64::from(repair.overwrites);
    }

    /// What the operator is asked to agree to.
    pub(crate) fn consequence(self) -> String {
        format!(
            "The repair will DELETE {} rows that only the target has, and overwrite or delete values in {} others.\n\
             It first saves them to a file. If the application has already switched to the target, answer no and run \
             `accordd import --finish`.",
            self.deleted, self.overwritten
        )
    }
}

pub(crate) struct Repairer<'r> {
    work: &'r Work<'r>,
    /// The layouts of the target's tables. They include the columns that only the target has, which the deletion of a
    /// row takes too.
    target_layouts: BTreeMap<String, Layout>,
    /// The undo file, which is created for the first row to save.
    file: RefCell<Option<UndoWriter>>,
    /// How many more rows the operator allows it to delete.
    deletions_left: Cell<u64>,
    deleted: Cell<u64>,
}

impl<'r> Repairer<'r> {
    pub(crate) fn new(work: &'r Work<'r>, target_layouts: BTreeMap<String, Layout>, deletions_max: u64) -> Self {
        let deletions_left = Cell::new(deletions_max);
        Self { work, target_layouts, file: RefCell::new(None), deletions_left, deleted: Cell::new(0) }
    }

    pub(crate) async fn repair(&self, layout: &Layout, suspects: &[Suspect]) -> Result<(), Error> {
        let repairs = Vec::from_iter(suspects.iter().filter_map(|suspect| self.admit(layout, suspect)));
        if repairs.is_empty() {
            return Ok(());
        }
        let saves = stream::iter(&repairs).map(Ok);
        saves.try_for_each_concurrent(IN_FLIGHT, |repair| self.save(layout, repair)).await?;
        self.commit()?;
        check_unfinished(self.work.target, layout).await?;
        let writes = stream::iter(repairs).map(Ok);
        writes.try_for_each_concurrent(IN_FLIGHT, |repair| self.write(layout, repair)).await
    }

    /// Saves the counters that a copy of `records` overwrites. Other values lose only to a later write time.
    pub(crate) async fn save_counters(&self, layout: &Layout, records: &[Record]) -> Result<(), Error> {
        let save = async |record: &Record| {
            let Some(known) = find(self.work.target, layout, &record.key).await? else { return Ok(()) };
            let rules = Rules { compares_write_times: false, expiry_tolerance: 0 };
            let mut suspect = Suspect::new(record.key.clone());
            // A repair is derived from two looks that agree.
            for _ in 0..2 {
                suspect.observe(layout, rules, Some(record.clone()), Some(known.clone()), self.work.began);
            }
            if suspect.differs() { self.save(layout, &suspect.repair(layout)).await } else { Ok(()) }
        };
        stream::iter(records).map(Ok).try_for_each_concurrent(IN_FLIGHT, save).await?;
        self.commit()
    }

    /// Says how to get back what was saved, if anything was.
    pub(crate) fn advice(&self) -> Option<String> {
        let file = self.file.borrow();
        let UndoWriter { rows, path, .. } = file.as_ref()?;
        let command = format!("accordd import --contact {} --undo {}", self.work.args.contact[0], path.display());
        Some(format!("Rows saved: {rows}. To put them back, run {command}"))
    }

    /// Prints what the target has lost, and how to get it back.
    pub(crate) fn report(&self) {
        say(format!("Rows deleted: {}. {}", self.deleted.get(), self.advice().unwrap_or_default()).trim_end());
    }

    fn admit<'s>(&self, layout: &Layout, suspect: &'s Suspect) -> Option<Repair<'s>> {
        if let Some(why) = why_spared(self.work, suspect) {
            self.list_refusal(layout, &suspect.key, &format!("{why}; see --overwrite-newer"));
            return None;
        }
        let repair = suspect.repair(layout);
        let Some(left) = self.deletions_left.get().checked_sub(repair.deletes_row.into()) else {
            self.list_refusal(layout, &suspect.key, "there are more rows to delete than were confirmed; repair again");
            return None;
        };
        self.deletions_left.set(left);
        Some(repair)
    }

    /// Reads the row again, because the comparison has only the columns and stamps that the source shows.
    async fn save(&self, layout: &Layout, repair: &Repair<'_>) -> Result<(), Error> {
        let Some(target_layout) = self.target_layouts.get(&layout.name) else {
            return Err(Error::Failed(format!("the target's definition of {} cannot be read", layout.name)));
        };
        let row = find(self.work.target, target_layout, repair.key).await?;
        let Some(saved) = row.and_then(|row| SavedRow::of(repair, layout, target_layout, &row)) else { return Ok(()) };
        let mut slot = self.file.borrow_mut();
        let file = match &mut *slot {
            Some(file) => file,
            empty => empty.insert(self.create_file()?),
        };
        file.append(&saved).map_err(|error| not_saved(format!("{}: {error}", file.path.display())))
    }

    fn create_file(&self) -> Result<UndoWriter, Error> {
        let mut failures = Vec::new();
        for dir in self.work.args.undo_dirs() {
            match UndoWriter::create(&dir, &self.work.target.cluster.identity(), self.work.began) {
                Ok(file) => {
                    say(&format!("Saving what this run deletes or overwrites to {}", file.path.display()));
                    return Ok(file);
                }
                Err(error) => failures.push(format!("{}: {error}", dir.display())),
            }
        }
        Err(not_saved(failures.join("; ")))
    }

    fn commit(&self) -> Result<(), Error> {
        let Some(file) = &mut *self.file.borrow_mut() else { return Ok(()) };
        file.commit().map_err(|error| not_saved(format!("{}: {error}", file.path.display())))
    }

    async fn write(&self, layout: &Layout, repair: Repair<'_>) -> Result<(), Error> {
        match self.work.write(layout, repair.statements).await? {
            Some(why) => self.list_refusal(layout, repair.key, &why),
            None => self.deleted.update(|count| count + u64::from(repair.deletes_row)),
        }
        Ok(())
    }

    fn list_refusal(&self, layout: &Layout, key: &Key, why: &str) {
        if self.work.listing.admits() {
            say(&format!("not repaired: {}: {why}", layout.place(key)));
        }
    }
}

fn why_spared(work: &Work<'_>, suspect: &Suspect) -> Option<&'static str> {
    if work.args.overwrite_newer { None } else { suspect.may_be_newer(work.began) }
}

fn not_saved(why: impl Display) -> Error {
    Error::Failed(format!(
        "the import has stopped before changing rows that it cannot save: {why}; choose another place with --undo-dir"
    ))
}
