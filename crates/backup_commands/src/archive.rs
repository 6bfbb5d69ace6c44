//! Finds the [`Files`] of a location, and reads as many of them as a command needs.
//!
//! ```text
//! full-TIME/                 an ordinary backup
//! changes/FROM-UNTIL.part    a segment
//! ledger.json                what the capture has stored
//! pruned-POINT.json          what pruning has deleted
//! ```
//!
//! A single backup counts as a continuous one with one full backup and no segments.

use crate::create::PROGRESS_FILE;
use crate::text::{self, Reporter, date};
use crate::verify::{EntryCounts, check_parts, parts_of};
use crate::{Error, Location, Mutant};
use backup::ledger::{FullRecord, Ledger, Pruned};
use backup::{BackupId, Files, Full, Inventory, Manifest, Moment, Segment, SegmentId, Span, Stage};
use futures_util::{StreamExt, stream};
use protocol::Hlc;
use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

/// What the names of the folders with full backups start with.
const FULL_PREFIX: &str = "full-";

/// How many segments are read at once. Most are small, so the store's latency limits the speed.
const READS_MAX: usize = 8;

/// The folder of a full backup that begins at `time`.
pub(crate) fn folder_at(time: Hlc) -> String {
    FULL_PREFIX.to_owned() + &date(time.0).replace(['-', ':'], "")
}

/// The inverse of [`folder_at`].
pub(crate) fn time_of_folder(folder: &str) -> Option<Hlc> {
    let time = folder.strip_prefix(FULL_PREFIX).filter(|time| time.is_ascii() && time.len() > 13)?;
    let time = format!("{}-{}-{}:{}:{}", &time[..4], &time[4..6], &time[6..11], &time[11..13], &time[13..]);
    let since_1970 = humantime::parse_rfc3339(&time).ok()?.duration_since(UNIX_EPOCH).ok()?;
    u64::try_from(since_1970.as_micros()).ok().map(Hlc)
}

/// Whether a capture has written to the location.
pub(crate) async fn is_continuous(location: &Location) -> Result<bool, Error> {
    let listing = location.list("").await?;
    if listing.files.iter().any(|file| file == Ledger::FILE)
        || listing.folders.iter().any(|folder| time_of_folder(folder).is_some())
    {
        return Ok(true);
    }
    Ok(listing.folders.iter().any(|folder| folder == SegmentId::FOLDER) && !list_segments(location).await?.is_empty())
}

/// Fails if the location is inside a continuous backup that would take it for one of its own folders, or whose owner
/// would take it for encrypted.
pub(crate) async fn check_surroundings(location: &Location) -> Result<(), Error> {
    let mut store = location.store.clone();
    while let Some((parent, child)) = store.parent() {
        store = parent;
        let outer = Location::new(location.env.clone(), store.clone(), None);
        // The command may have no permission outside its location.
        if outer.has(Ledger::FILE).await != Ok(true) {
            continue;
        }
        let Ok(archive) = Archive::survey(&outer).await else { continue };
        let mut is_encrypted = archive.files.fulls.iter().any(|full| full.manifest.encrypted_for.is_some());
        if let Some(last) = archive.listed.last() {
            is_encrypted |= outer.segment(last).await.is_ok_and(|segment| segment.encrypted_for.is_some());
        }
        let is_reserved = archive.has_ledger && (child.starts_with(FULL_PREFIX) || child == SegmentId::FOLDER);
        if is_reserved || is_encrypted && location.public_key().is_none() {
            let kind = if is_encrypted { "encrypted" } else { "continuous" };
            return Err(Error::Failed(format!(
                "{} is inside the {kind} backup {}; choose another location",
                location.name(""),
                outer.name("")
            )));
        }
    }
    Ok(())
}

async fn list_segments(location: &Location) -> Result<Vec<SegmentId>, Error> {
    let files = location.list(SegmentId::FOLDER).await?.files;
    let mut segments = Vec::from_iter(files.iter().filter_map(|name| SegmentId::of_name(name)));
    segments.sort_unstable();
    Ok(segments)
}

/// The records of pruning, according to the names of their files.
pub(crate) async fn prunings(location: &Location) -> Result<Vec<Pruned>, Error> {
    Ok(location.list("").await?.files.iter().filter_map(|name| Pruned::of_name(name)).collect())
}

/// Tells damage, which is a finding about the backup, from a failure to read it.
fn finding<T>(read: Result<T, Error>) -> Result<Result<T, String>, Error> {
    match read {
        Err(Error::Damaged(why)) => Ok(Err(why)),
        read => read.map(Ok),
    }
}

/// What is known about the files of a location.
pub struct Archive {
    pub(crate) location: Location,
    /// Those that count.
    pub files: Files,
    pub(crate) is_continuous: bool,
    pub(crate) has_ledger: bool,
    pub(crate) pruned_below: Hlc,
    /// All folders of full backups, each with the point in its manifest.
    pub(crate) folders: BTreeMap<String, Option<Hlc>>,
    /// All segments, also damaged and pruned ones.
    pub(crate) listed: Vec<SegmentId>,
    /// What is wrong with the ledger, with the record of pruning, and with the manifest in each folder.
    damaged_records: BTreeMap<String, String>,
    /// The segments that have been read, each with its roles or with what is wrong.
    read_segments: BTreeMap<SegmentId, Result<Option<Box<Segment>>, String>>,
    /// The full backups whose parts have been read, and are intact.
    pub(crate) entry_counts: BTreeMap<(String, BackupId), EntryCounts>,
}

impl Archive {
    /// Reads the names of all files, and the manifests. The location may be empty.
    pub(crate) async fn survey(location: &Location) -> Result<Self, Error> {
        let mut archive = Self {
            location: location.clone(),
            files: Files::default(),
            is_continuous: false,
            has_ledger: false,
            pruned_below: Hlc(0),
            folders: BTreeMap::new(),
            listed: Vec::new(),
            damaged_records: BTreeMap::new(),
            read_segments: BTreeMap::new(),
            entry_counts: BTreeMap::new(),
        };
        archive.refresh().await?;
        Ok(archive)
    }

    /// Reads the names of all files, and the manifests. Fails if the location has no backup.
    pub async fn open(location: &Location) -> Result<Self, Error> {
        let archive = Self::survey(location).await?;
        if archive.is_continuous || !archive.files.fulls.is_empty() {
            return Ok(archive);
        }
        if let Some(why) = archive.damaged_records.get("") {
            return Err(Error::Damaged(why.clone()));
        }
        let why = if location.has(PROGRESS_FILE).await? {
            "the backup is incomplete; `accordd backup create` continues it"
        } else {
            "there is no backup"
        };
        Err(Error::Failed(format!("{} is missing: {why}", location.name(Manifest::FILE))))
    }

    /// Fails unless the location has a continuous backup.
    pub(crate) async fn open_continuous(location: &Location) -> Result<Self, Error> {
        let archive = Self::survey(location).await?;
        if !archive.is_continuous {
            let name = location.name("");
            let advice = "`accordd backup verify` describes a single one";
            return Err(Error::Failed(format!("{name} has no continuous backup; {advice}")));
        }
        Ok(archive)
    }

    /// Lists the files again, and keeps what is known of the intact ones.
    pub(crate) async fn refresh(&mut self) -> Result<(), Error> {
        self.list().await?;
        // A listing is no snapshot. It can miss a file that a running capture has stored just before another.
        if !self.files.holes().is_empty() {
            self.list().await?;
        }
        Ok(())
    }

    /// The ledger follows the files and the record of pruning precedes their deletion. They are therefore read first and
    /// last, so that the work of other commands does not look like a loss.
    async fn list(&mut self) -> Result<(), Error> {
        let location = self.location.clone();
        self.damaged_records.clear();
        let ledger = self.note(Ledger::FILE, location.record::<Ledger>(Ledger::FILE).await)?;
        self.has_ledger = ledger.is_some();
        self.files.ledger = ledger.unwrap_or_default();
        self.files.fulls.clear();
        self.folders.clear();
        for folder in location.list("").await?.folders {
            if folder.starts_with(FULL_PREFIX) {
                let point = self.find_full(&folder).await?;
                self.folders.insert(folder, point);
            }
        }
        self.listed = list_segments(&location).await?;
        self.is_continuous = self.has_ledger || !self.listed.is_empty();
        // A single backup in the location of a continuous one counts as a full backup.
        if self.find_full("").await?.is_some() && !self.is_continuous {
            self.files.fulls.retain(|full| full.folder.is_empty());
            self.files.ledger = Ledger::default();
            self.folders.clear();
            self.damaged_records.clear();
        }
        self.is_continuous |= !self.folders.is_empty();
        self.files.fulls.sort_by_key(Full::point);
        self.files.segments.clone_from(&self.listed);
        self.read_segments.retain(|id, read| read.is_ok() && self.listed.binary_search(id).is_ok());
        self.follow_pruning().await?;
        self.files.complete_ledger();
        self.set_aside_foreign_fulls();
        if location.env.mutant(Mutant::HoleEndsBackup)
            && let Some(hole) = self.files.holes().spans().first()
        {
            self.files.segments.retain(|id| id.span.until <= hole.from);
            self.files.ledger.segments.clone_from(&self.files.segments);
        }
        Ok(())
    }

    /// Remembers what is wrong with a record, which then counts as missing.
    fn note<T>(&mut self, key: &str, read: Result<Option<T>, Error>) -> Result<Option<T>, Error> {
        Ok(finding(read)?.unwrap_or_else(|why| {
            self.damaged_records.insert(key.to_owned(), why);
            None
        }))
    }

    /// Adds the full backup in `folder`, and returns its point.
    async fn find_full(&mut self, folder: &str) -> Result<Option<Hlc>, Error> {
        let inner = self.location.join(folder);
        if let Some((manifest, schema)) = self.note(folder, inner.manifest().await)? {
            let point = Hlc(manifest.point_us);
            let damage = first_missing_part(&inner, &manifest).await?;
            self.files.fulls.push(Full { folder: folder.to_owned(), manifest, schema, damage });
            return Ok(Some(point));
        }
        if let Some(point) = time_of_folder(folder)
            && self.files.ledger.fulls.iter().all(|record| record.folder != folder)
            && (self.damaged_records.contains_key(folder) || !self.has_ledger && has_lost_manifest(&inner).await?)
        {
            self.files.ledger.fulls.push(FullRecord { folder: folder.to_owned(), id: None, point });
        }
        Ok(None)
    }

    /// The backup is that of the cluster from which most of its full backups are.
    fn set_aside_foreign_fulls(&mut self) {
        let Some(owner) = self.cluster_id().map(str::to_owned) else { return };
        for full in self.files.fulls.iter_mut().filter(|full| full.manifest.cluster_id != owner) {
            let name = self.location.join(&full.folder).name(Manifest::FILE);
            full.damage = Some(format!("{name}: it is of another cluster than the other full backups"));
        }
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        let mut counts = BTreeMap::<&str, usize>::new();
        for full in &self.files.fulls {
            *counts.entry(&full.manifest.cluster_id).or_default() += usize::from(!full.folder.is_empty());
        }
        counts.into_iter().max_by_key(|(_, count)| *count).map(|(id, _)| id)
    }

    async fn follow_pruning(&mut self) -> Result<(), Error> {
        if !self.is_continuous {
            return Ok(());
        }
        let mut below = Hlc(0);
        for named in prunings(&self.location).await? {
            let file = named.file();
            let read = match self.location.record::<Pruned>(&file).await {
                Ok(Some(found)) if found != named => Err(self.location.damaged(&file, "it is another record")),
                // A later pruning deletes the record only once its own is stored.
                read => read.map(|_| Some(named.below)),
            };
            below = below.max(self.note(&file, read)?.unwrap_or_default());
        }
        self.drop_below(below);
        Ok(())
    }

    /// Stops counting the files that pruning deletes.
    pub(crate) fn drop_below(&mut self, below: Hlc) {
        let below = below.max(self.pruned_below);
        self.pruned_below = below;
        self.files.fulls.retain(|full| full.point() >= below);
        let first_applied = Moment::times(below, below).from;
        self.files.segments.retain(|id| id.span.until > first_applied);
        self.files.schema_changes.retain(|(at, _), _| *at >= below);
        self.files.ledger.trim(below);
        self.read_segments.retain(|id, _| id.span.until > first_applied);
    }

    /// Reads and checks the segments that have changes of these `times`.
    pub async fn read_segments(&mut self, times: Span) -> Result<(), Error> {
        let is_new = |id: &&SegmentId| id.span.overlaps(times) && !self.read_segments.contains_key(id);
        let wanted = Vec::from_iter(self.files.segments.iter().filter(is_new).cloned());
        let location = self.location.clone();
        let owner = self.cluster_id().map(str::to_owned);
        let mut reporter = Reporter::new(&location.env);
        let mut reads = stream::iter(&wanted).map(|id| location.segment(id)).buffered(READS_MAX).enumerate();
        while let Some((done, read)) = reads.next().await {
            let id = &wanted[done];
            let found = match finding(read)?.map(|checked| checked.contents) {
                Ok(segment) if owner.as_ref().is_some_and(|owner| *owner != segment.cluster_id) => {
                    Err(format!("{}: it is of another cluster than the full backups", location.name(&id.file())))
                }
                Ok(segment) => {
                    self.files.learn(&segment);
                    Ok((!segment.roles.is_empty()).then(|| Box::new(Segment { changes: Vec::new(), ..segment })))
                }
                Err(why) => Err(why),
            };
            self.read_segments.insert(id.clone(), found);
            reporter.report(|| format!("verified {done} of {} segments", wanted.len()));
        }
        self.files.segments.retain(|id| self.read_segments.get(id).is_none_or(Result::is_ok));
        Ok(())
    }

    /// A segment that has been read, without its changes; `None` if it has no roles.
    pub(crate) fn roles_in(&self, id: &SegmentId) -> Option<&Segment> {
        self.read_segments.get(id)?.as_ref().ok()?.as_deref()
    }

    /// Reads and checks the parts of the full backup with this index. Returns whether it is intact.
    pub(crate) async fn read_parts(&mut self, index: usize) -> Result<bool, Error> {
        let full = &mut self.files.fulls[index];
        let key = (full.folder.clone(), full.manifest.id);
        if full.damage.is_none() && !self.entry_counts.contains_key(&key) {
            match finding(check_parts(&self.location.join(&full.folder), &full.manifest).await)? {
                Ok(counts) => drop(self.entry_counts.insert(key, counts)),
                Err(why) => full.damage = Some(why),
            }
        }
        Ok(full.damage.is_none())
    }

    /// Reads and checks the last whole full backup that is intact, and the segments after it.
    pub(crate) async fn read_latest(&mut self) -> Result<(), Error> {
        for index in (0..self.files.fulls.len()).rev() {
            if self.files.fulls[index].is_whole() && self.read_parts(index).await? {
                break;
            }
        }
        self.read_segments(Span::since(self.files.first_needed(Hlc(u64::MAX)))).await
    }

    /// Reads what [`Self::refounding`] needs.
    pub(crate) async fn read_restarts(&mut self) -> Result<(), Error> {
        let spans = self.files.restarts().map(|(earlier, later)| Span { from: earlier.point(), until: later.point() });
        for span in Vec::from_iter(spans) {
            self.read_segments(span).await?;
        }
        Ok(())
    }

    /// Describes the [`Files::refounding`], if there is one.
    pub(crate) fn refounding(&self) -> Option<String> {
        let (earlier, later) = self.files.refounding()?;
        let inventory = self.inventory();
        let last = inventory.whole().within(Span { from: Hlc(0), until: later.point() }).last();
        Some(format!(
            "from {} on, the backup is of another cluster, which started without data under the same id; restore the \
             first cluster with --until {}, and give the second another location",
            text::plain(&later.folder),
            text::until(last.unwrap_or(earlier.point()))
        ))
    }

    /// Says so if the loss of the last files would go unnoticed.
    pub(crate) fn warn_without_ledger(&self) {
        if self.is_continuous && !self.has_ledger {
            let name = self.location.name(Ledger::FILE);
            self.location.env.log(&format!(
                "warning: without an intact {name}, nothing shows whether the backup has lost its last files"
            ));
        }
    }

    /// Reads and checks all segments, and the parts of all full backups if it `reads_parts`.
    pub async fn read_all(&mut self, reads_parts: bool) -> Result<(), Error> {
        self.read_segments(Span::since(Hlc(0))).await?;
        if reads_parts {
            for index in 0..self.files.fulls.len() {
                self.read_parts(index).await?;
            }
        }
        self.follow_pruning().await
    }

    /// What the files can restore, as far as they have been read.
    pub fn inventory(&self) -> Inventory {
        Inventory::of(&self.files)
    }

    /// The folders of the full backups that were never complete, in order.
    pub(crate) fn unfinished(&self) -> Vec<&String> {
        let finished = BTreeSet::from_iter(self.files.ledger.fulls.iter().map(|record| &record.folder));
        let unread = self.folders.iter().filter(|(_, point)| point.is_none()).map(|(folder, _)| folder);
        unread.filter(|folder| !finished.contains(folder) && !self.damaged_records.contains_key(*folder)).collect()
    }

    /// One line for each file that is known to be missing or damaged.
    pub fn damage(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.damaged_records.values().cloned());
        lines.extend(self.files.fulls.iter().filter_map(|full| full.damage.clone()));
        for lost in self.files.lost_fulls() {
            let is_named = self.damaged_records.contains_key(&lost.folder)
                || self.files.fulls.iter().any(|full| full.folder == lost.folder && full.damage.is_some());
            if !is_named {
                let name = self.location.join(&lost.folder).name(Manifest::FILE);
                lines.push(format!("{name}: the file is missing, or is that of another backup"));
            }
        }
        lines.extend(self.read_segments.values().filter_map(|read| read.as_ref().err().cloned()));
        let folder = self.location.name(SegmentId::FOLDER);
        for hole in self.files.holes().spans() {
            let times = format!("after {} and up to {}", text::until(hole.from), text::until(hole.until));
            lines.push(format!("{folder}: the changes {times} are missing ({:020}-{:020})", hole.from.0, hole.until.0));
        }
        lines
    }
}

async fn first_missing_part(location: &Location, manifest: &Manifest) -> Result<Option<String>, Error> {
    let mut present = BTreeSet::new();
    for stage in manifest.sections.keys().map(|stage| stage.name()) {
        present.extend(location.list(stage).await?.files.into_iter().map(|file| format!("{stage}/{file}")));
    }
    let missing = parts_of(manifest).map(|id| id.file()).find(|file| !present.contains(file));
    Ok(missing.map(|file| format!("{}: the file is missing", location.name(&file))))
}

/// A backup stores its progress before its first part, and deletes that only after its manifest is stored.
async fn has_lost_manifest(location: &Location) -> Result<bool, Error> {
    let folders = location.list("").await?.folders;
    let has_parts = Stage::ALL.iter().any(|stage| folders.iter().any(|folder| folder == stage.name()));
    Ok(has_parts && !location.has(PROGRESS_FILE).await? && !location.has(Manifest::FILE).await?)
}
