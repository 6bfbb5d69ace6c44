//! The location of a continuous backup, and the sub-commands `list` and `prune`.
//!
//! ```text
//! full-TIME/                 an ordinary backup
//! changes/FROM-UNTIL.part    a segment
//! ```

use super::verify::{self, read_manifest};
use super::{Location, counted, date, mebibytes, plain};
use backup::chain::Chain;
use backup::storage::Storage;
use backup::{Manifest, Segment, Span, Stage};
use node::Error;
use operator::say;
use protocol::Hlc;
use std::time::{Duration, UNIX_EPOCH};

/// What the names of the folders with full backups start with.
pub(super) const FULL_PREFIX: &str = "full-";

/// Options of `backup list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub location: Location,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

/// Options of `backup prune`.
#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    pub location: Location,
    /// Every moment of this last period stays restorable, for example 7d.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub keep: Duration,
    /// Only print what would be deleted.
    #[arg(long)]
    pub dry_run: bool,
}

pub(super) struct Archive {
    pub(super) storage: Storage,
    /// The complete full backups with their folders, in the order of [`Chain::points`].
    pub(super) fulls: Vec<(String, Manifest)>,
    /// The folders of the others.
    pub(super) unfinished: Vec<String>,
    pub(super) chain: Chain,
}

impl Archive {
    pub(super) async fn read(location: &Location) -> Result<Self, Error> {
        let storage = location.open(false)?;
        let (folders, _) = storage.list("").await.map_err(Error::Failed)?;
        let mut fulls = Vec::new();
        let mut unfinished = Vec::new();
        for folder in folders.into_iter().filter(|folder| folder.starts_with(FULL_PREFIX)) {
            let inner = location.join(&folder).open(false)?;
            if inner.has(Manifest::FILE).await.map_err(Error::Failed)? {
                fulls.push((folder, read_manifest(&inner).await?));
            } else {
                unfinished.push(folder);
            }
        }
        fulls.sort_by_key(|(_, manifest)| manifest.point_us);
        unfinished.sort();
        let (_, files) = storage.list(Span::FOLDER).await.map_err(Error::Failed)?;
        let mut segments = Vec::from_iter(files.iter().filter_map(|name| Span::of_name(name)));
        segments.sort_unstable();
        let chain = Chain { points: fulls.iter().map(|(_, manifest)| Hlc(manifest.point_us)).collect(), segments };
        Ok(Self { storage, fulls, unfinished, chain })
    }

    /// `None` unless the location has a continuous backup.
    pub(super) async fn find(location: &Location) -> Result<Option<Self>, Error> {
        if location.open(false)?.has(Manifest::FILE).await.map_err(Error::Failed)? {
            return Ok(None);
        }
        let archive = Self::read(location).await?;
        Ok(Some(archive).filter(|of| of.chain != Chain::default() || !of.unfinished.is_empty()))
    }

    async fn require(location: &Location) -> Result<Self, Error> {
        Self::find(location).await?.ok_or_else(|| {
            let name = &location.location;
            Error::Failed(format!("{name} has no continuous backup; `accordd backup verify` describes a single one"))
        })
    }

    pub(super) async fn segment(&self, span: Span) -> Result<Segment, Error> {
        let failed = |why: &str| Error::Failed(format!("{}: {why}", self.storage.name(&span.file())));
        let bytes = self.storage.get(&span.file()).await.map_err(Error::Failed)?;
        Segment::decode(span, &bytes.ok_or_else(|| failed("the file is missing"))?).map_err(failed)
    }

    /// The values of `--until` that can be restored. That time is inclusive, and the end of a window is not.
    fn windows(&self) -> Vec<(String, String)> {
        let text = |until: Hlc| date(until.0.saturating_sub(1));
        self.chain.windows().into_iter().map(|(from, to)| (text(from), text(to))).collect()
    }

    pub(super) fn windows_text(&self) -> String {
        let lines = self.windows().into_iter().map(|(from, to)| format!("can restore any time from {from} to {to}\n"));
        Some(String::from_iter(lines))
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| "can restore nothing yet, because no full backup is complete\n".to_owned())
    }

    pub(super) async fn verify(&self, location: &Location) -> Result<(), Error> {
        for (folder, manifest) in &self.fulls {
            verify::check(&location.join(folder).open(false)?, manifest).await?;
        }
        for span in &self.chain.segments {
            self.segment(*span).await?;
        }
        let fulls = counted(self.fulls.len() as u64, "full backup");
        let segments = counted(self.chain.segments.len() as u64, "segment");
        say(&format!("{}{fulls} and {segments} are intact\n", self.windows_text()));
        Ok(())
    }
}

fn size(manifest: &Manifest) -> u64 {
    manifest.sections.values().map(|section| section.bytes).sum()
}

pub(super) async fn list(args: &ListArgs) -> Result<(), Error> {
    let archive = Archive::require(&args.location).await?;
    if args.json {
        let full = |(folder, of): &(String, Manifest)| serde_json::json!({"folder": folder, "id": of.id, "point": date(of.point_us), "bytes": size(of)});
        let window = |(from, to)| serde_json::json!({"from": from, "to": to});
        let listing = serde_json::json!({
            "full": Vec::from_iter(archive.fulls.iter().map(full)),
            "unfinished": archive.unfinished,
            "segments": archive.chain.segments.len(),
            "restorable": Vec::from_iter(archive.windows().into_iter().map(window)),
        });
        say(&format!("{listing}\n"));
        return Ok(());
    }
    let mut text = String::new();
    for (folder, manifest) in &archive.fulls {
        text += &format!("{}: point {}, {}\n", plain(folder), date(manifest.point_us), mebibytes(size(manifest)));
    }
    for folder in &archive.unfinished {
        text += &format!("{}: unfinished\n", plain(folder));
    }
    text += &format!("{} of changes\n", counted(archive.chain.segments.len() as u64, "segment"));
    say(&(text + &archive.windows_text()));
    Ok(())
}

pub(super) async fn prune(args: &PruneArgs) -> Result<(), Error> {
    let mut archive = Archive::require(&args.location).await?;
    // If the backup has stopped or this clock is ahead, the period ends with the backup.
    let now = u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(u64::MAX);
    let end = archive.chain.windows().last().map_or(0, |(_, end)| end.0).min(now);
    let keep_from = Hlc(end.saturating_sub(u64::try_from(args.keep.as_micros()).unwrap_or(u64::MAX)));
    let (full_count, segment_count) = archive.chain.obsolete(keep_from);
    let mut folders = Vec::from_iter(archive.fulls.drain(..full_count).map(|(folder, _)| folder));
    // An unfinished backup before a complete one is never continued. It may be the rest of an interrupted prune.
    let first_kept = archive.fulls.first().map(|(folder, _)| folder);
    folders.extend(archive.unfinished.iter().filter(|folder| Some(*folder) < first_kept).cloned());
    archive.chain.points.drain(..full_count);
    let segments = Vec::from_iter(archive.chain.segments.drain(..segment_count));
    if !args.dry_run {
        for folder in &folders {
            delete_full(&archive.storage, folder).await.map_err(Error::Failed)?;
        }
        for span in &segments {
            archive.storage.delete(&span.file()).await.map_err(Error::Failed)?;
        }
    }
    let verb = if args.dry_run { "would delete" } else { "deleted" };
    let fulls = counted(folders.len() as u64, "full backup");
    say(&format!("{verb} {fulls} and {}\n{}", counted(segments.len() as u64, "segment"), archive.windows_text()));
    Ok(())
}

/// Deletes only what a backup writes. The manifest goes first, so that the rest is never taken for a complete backup.
async fn delete_full(storage: &Storage, folder: &str) -> Result<(), String> {
    for file in [Manifest::FILE, super::create::PROGRESS_FILE, backup::lease::FILE] {
        storage.delete(&format!("{folder}/{file}")).await?;
    }
    let stages = Stage::ALL.map(|stage| format!("{folder}/{}", stage.name()));
    for stage in &stages {
        for file in storage.list(stage).await?.1.iter().filter(|file| file.ends_with(".part")) {
            storage.delete(&format!("{stage}/{file}")).await?;
        }
    }
    for empty in stages.iter().map(String::as_str).chain([folder]).filter(|_| storage.is_directory()) {
        // A folder that has other files stays.
        let _ = std::fs::remove_dir(storage.name(empty));
    }
    Ok(())
}
