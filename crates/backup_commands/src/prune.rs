//! `accordd backup prune`: deletes the files of a continuous backup that only older moments need.

use crate::archive::prunings;
use crate::create::PROGRESS_FILE;
use crate::text::{self, counted, plain};
use crate::writer::put_unlocked;
use crate::{Archive, Error, Location, Mutant, list, random_id};
use backup::ledger::{Ledger, Pruned};
use backup::{Manifest, Moment, Stage};
use protocol::{Hlc, Micros};

/// What to keep.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Every moment of this last period stays restorable.
    pub keep: Micros,
    /// Whether to print only what would be deleted.
    pub dry_run: bool,
}

/// Prunes, and finishes what an interrupted run has left.
pub async fn run(location: &Location, options: Options) -> Result<(), Error> {
    let mut archive = Archive::open_continuous(location).await?;
    archive.read_all(false).await?;
    let mut folders = Vec::new();
    let mut segments = Vec::new();
    let mut unwritten = None;
    if let Some(first) = first_kept(&mut archive, options.keep).await? {
        let below = archive.files.fulls[first].point();
        if archive.files.refounding().is_some_and(|(earlier, _)| earlier.point() < below) {
            return Err(Error::Failed(format!("nothing was deleted: {}", archive.refounding().unwrap_or_default())));
        }
        let kept = archive.files.fulls[first].folder.clone();
        for (folder, point) in &archive.folders {
            // A capture continues no folder before that of a complete backup.
            if point.map_or(*folder < kept, |point| point < below) {
                folders.push(folder.clone());
            }
        }
        // A capture continues from the last segment.
        let last = archive.listed.iter().filter(|id| id.has_schema()).max_by_key(|id| id.span.until);
        segments.extend(
            archive
                .listed
                .iter()
                .filter(|id| id.span.until <= Moment::times(below, below).from && Some(*id) != last)
                .cloned(),
        );
        if !options.dry_run
            && (archive.has_ledger || archive.pruned_below > Hlc(0) || location.has(Ledger::FILE).await?)
        {
            let record = Manifest::seal(&Pruned { below }, random_id(&location.env)?);
            match put_unlocked(location, &Pruned { below }.file(), record.clone()).await {
                // The deletions make space for the record. Until it follows, `verify` takes them for a loss.
                Err(Error::NoSpace(_)) => unwritten = Some(record),
                written => written?,
            }
        }
        archive.drop_below(below);
    }
    if !options.dry_run {
        for folder in &folders {
            delete_full(&location.join(folder)).await?;
        }
        for id in &segments {
            location.delete(&id.file()).await?;
        }
        let below = archive.pruned_below;
        if let Some(record) = unwritten {
            put_unlocked(location, &Pruned { below }.file(), record).await?;
        }
        for earlier in prunings(location).await?.into_iter().filter(|record| record.below < below) {
            location.delete(&earlier.file()).await?;
        }
    }
    let verb = if options.dry_run { "would delete" } else { "deleted" };
    let fulls = counted(folders.len() as u64, "full backup");
    let segments = counted(segments.len() as u64, "segment");
    location.env.say(&format!("{verb} {fulls} and {segments}\n{}", list::offers(&archive.inventory())));
    Ok(())
}

/// The index of the first full backup that stays. Those that replace earlier ones have been read and are intact.
async fn first_kept(archive: &mut Archive, keep: Micros) -> Result<Option<usize>, Error> {
    let env = archive.location.env.clone();
    for line in archive.damage() {
        env.log(&format!("warning: {line}"));
    }
    'choose: loop {
        let inventory = archive.inventory();
        // If the backup has stopped or this clock is ahead, the period ends with the backup.
        let end = inventory.moments(&|_| false).last().unwrap_or_default().0.min(env.now().wall.0);
        let keep_from = Hlc(end.saturating_sub(keep.0));
        let by_age = archive.files.fulls.iter().rposition(|full| full.point() <= keep_from);
        if env.mutant(Mutant::PruneTrustsLastFull) {
            return Ok(by_age);
        }
        let Some(first) = inventory.first_kept(keep_from) else { return Ok(None) };
        // A damaged backup within the period stays. Its files may still be recovered, and `verify` must report it.
        let first = first.min(by_age.unwrap_or(0));
        // One that has left out a table replaces no whole one, even if the changes between them lack that table now. The
        // capture may still store those changes, and if they are lost, `verify` must go on reporting it.
        let last_whole = archive.files.fulls[..=first].iter().rposition(|full| full.manifest.omitted.is_empty());
        let first = last_whole.unwrap_or(if archive.damage().is_empty() { first } else { 0 });
        for index in (first..archive.files.fulls.len()).filter(|_| first > 0) {
            if archive.files.fulls[index].damage.is_none() && !archive.read_parts(index).await? {
                env.log(&format!("warning: {}", archive.files.fulls[index].damage.as_deref().unwrap_or_default()));
                continue 'choose;
            }
            if archive.files.fulls[index].is_whole() {
                break;
            }
        }
        let full = &archive.files.fulls[first];
        if Some(first) < by_age {
            let cause = format!("the later full backups up to {} are damaged or lack a table", text::until(keep_from));
            env.log(&format!("warning: {} stays, because {cause}", plain(&full.folder)));
        }
        let replaces_earlier = full.point() <= keep_from && full.manifest.omitted.is_empty();
        let hides_loss = !replaces_earlier && archive.files.lost_fulls().any(|lost| lost.point < full.point());
        return Ok(if hides_loss { None } else { Some(first) });
    }
}

/// Deletes only what a backup writes. The manifest goes first, so that the rest is never taken for a complete backup.
async fn delete_full(location: &Location) -> Result<(), Error> {
    for file in [Manifest::FILE, PROGRESS_FILE, backup::bucket_lock::FILE] {
        location.delete(file).await?;
    }
    for stage in Stage::ALL.map(Stage::name) {
        for file in location.list(stage).await?.files.iter().filter(|file| file.ends_with(".part")) {
            location.delete(&format!("{stage}/{file}")).await?;
        }
        location.store.tidy(&location.path(stage));
    }
    location.store.tidy(&location.folder);
    Ok(())
}
