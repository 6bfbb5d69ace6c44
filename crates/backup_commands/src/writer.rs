//! The right to write to a location, from the lock to the manifest.
//!
//! A directory is locked through the operating system, for as long as the process lives. A bucket has a
//! [bucket_lock], whose rules this module follows for both.

use crate::create::{PROGRESS_FILE, Progress};
use crate::effects::{Condition, Exclusion, FileVersion, Written};
use crate::{Error, Location, Mutant, archive, race, random_id};
use backup::bucket_lock::{self, BucketLock, Claim, Contender};
use backup::origin::Owner;
use backup::part::PartId;
use backup::{BackupId, Manifest, Stage};
use protocol::Micros;
use std::cell::Cell;

/// The interval at which a contender reads the lock.
const POLL_PERIOD: Micros = Micros::from_millis(250);

/// How often a conditional write is tried, if it loses its reply or meets the late write of another command.
const WRITES_MAX: usize = 5;

const TAKEN_OVER: &str = "another command has taken over this location, because this one seemed to have stopped";

/// A locked location.
pub struct Writer {
    /// A random number of this command.
    pub(crate) id: BackupId,
    pub(crate) location: Location,
    exclusion: Exclusion,
    /// Whether the store has rejected or ignored the condition of a write.
    lacks_conditions: Cell<bool>,
}

pub(crate) fn exists(location: &Location) -> Error {
    let name = location.name(Manifest::FILE);
    Error::Failed(format!("{name} exists; a backup is never overwritten, so choose another location"))
}

/// Fails if the location has a finished or a continuous backup, or belongs to one.
pub async fn check_unused(location: &Location) -> Result<(), Error> {
    if location.get(Manifest::FILE).await?.is_some() {
        return Err(exists(location));
    }
    if archive::is_continuous(location).await? {
        return Err(Error::Failed(format!("{} has a continuous backup; choose another location", location.name(""))));
    }
    if location.folder.is_empty() {
        Box::pin(archive::check_surroundings(location)).await?;
    }
    Ok(())
}

impl Writer {
    /// Creates and locks the location of one backup. Fails if it is in use, or if another command writes to it.
    pub async fn lock(location: &Location) -> Result<Self, Error> {
        check_unused(location).await?;
        let (writer, lock) = Self::acquire(location, random_id(&location.env)?).await?;
        // The previous holder may have finished since the first check, or have stopped just before its last write.
        if location.has(Manifest::FILE).await? {
            location.delete(bucket_lock::FILE).await?;
            return Err(exists(location));
        }
        if let Some(manifest) = lock.committed {
            writer.publish(&manifest).await?;
            return Err(exists(location));
        }
        Ok(writer)
    }

    /// Creates and locks the location, whatever it has.
    pub(crate) async fn acquire(location: &Location, id: BackupId) -> Result<(Self, BucketLock), Error> {
        let name = location.name("");
        let busy = || Error::Contended(format!("another backup is being written to {name}; nothing was changed"));
        let warn = |why: &str| location.env.log(&format!("warning: {why}; run no other backup to {name} meanwhile"));
        let exclusion = location.store.lock(&location.folder)?;
        let writer = Self { id, location: location.clone(), exclusion, lacks_conditions: Cell::new(false) };
        let mut lock = BucketLock::default();
        match &writer.exclusion {
            Exclusion::Locked(_) => {}
            Exclusion::Busy => return Err(busy()),
            Exclusion::Unprotected(why) => warn(why),
            Exclusion::NeedsBucketLock => lock = writer.take_lock().await?.ok_or_else(busy)?,
        }
        if writer.lacks_conditions.get() {
            warn("this store does not support conditional writes");
        }
        Ok((writer, lock))
    }

    /// The progress of an interrupted backup. Fails if that is of another cluster.
    pub async fn unfinished(&self, cluster_id: &str) -> Result<Option<Progress>, Error> {
        let progress = self.location.record::<Progress>(PROGRESS_FILE).await?;
        if progress.as_ref().is_some_and(|progress| progress.manifest.cluster_id != cluster_id) {
            let name = self.location.name(PROGRESS_FILE);
            return Err(Error::Failed(format!("{name} is of another cluster; choose another location")));
        }
        Ok(progress)
    }

    fn has_bucket_lock(&self) -> bool {
        matches!(self.exclusion, Exclusion::NeedsBucketLock)
    }

    /// Creates or replaces a file. Fails with [`Error::Contended`] if this command has lost its lock.
    pub async fn put(&self, file: &str, bytes: Vec<u8>) -> Result<(), Error> {
        if !self.has_bucket_lock() {
            return put_unlocked(&self.location, file, bytes).await;
        }
        for _ in 0..WRITES_MAX {
            // In this order, whatever a later holder writes to the file fails the condition.
            let seen = self.location.store.head(self.location.path(file)).await?;
            self.own_lock().await?;
            if self.put_if(file, bytes.clone(), seen).await? {
                return Ok(());
            }
        }
        Err(self.unwritten(file))
    }

    /// Keeps the lock while `copy` stores the parts, and then stores the manifest that it returns.
    pub async fn write(&self, copy: impl Future<Output = Result<Manifest, Error>>) -> Result<Manifest, Error> {
        let copied = race(copy, async { Err(self.keep_lock(bucket_lock::RENEWAL_PERIOD).await) }).await;
        let Ok(manifest) = copied else {
            self.release().await;
            return copied;
        };
        self.renew(&|lock| lock.committed = Some(Box::new(manifest.clone()))).await?;
        self.publish(&manifest).await.map(|()| manifest)
    }

    pub(crate) async fn release(&self) {
        // A lock that cannot be released expires.
        let _ = self.renew(&|lock| lock.holder = None).await;
    }

    /// Ends once the lock is lost. A renewal that fails does no harm, because every write checks the lock.
    pub(crate) async fn keep_lock(&self, period: Micros) -> Error {
        loop {
            self.location.env.sleep(period).await;
            if let Err(lost @ Error::Contended(_)) = self.renew(&|_| ()).await {
                return lost;
            }
        }
    }

    /// Stores the manifest, with which the backup is complete.
    async fn publish(&self, manifest: &Manifest) -> Result<(), Error> {
        self.put(Manifest::FILE, manifest.encode()).await?;
        let env = &self.location.env;
        match self.clean_up(manifest).await {
            Err(error) if env.mutant(Mutant::FinishedFolderReused) => return Err(error),
            Err(error) => env.log(&format!("warning: a file that the backup no longer needs remains: {error}")),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Deletes what the manifest does not list: the progress and its owner, the further parts of earlier attempts, and the lock.
    async fn clean_up(&self, manifest: &Manifest) -> Result<(), Error> {
        self.location.delete(PROGRESS_FILE).await?;
        self.location.delete(Owner::FILE).await?;
        for stage in Stage::ALL {
            let first = manifest.sections.get(&stage).map_or(0, |section| section.parts);
            for file in (first..).map(|number| PartId { backup: manifest.id, stage, number }.file()) {
                if !self.location.has(&file).await? {
                    break;
                }
                self.location.delete(&file).await?;
            }
        }
        self.location.delete(bucket_lock::FILE).await
    }

    /// Writes a file unless it has changed since it was `seen`. Returns false if it has, or if the reply was lost.
    async fn put_if(&self, file: &str, bytes: Vec<u8>, seen: Option<FileVersion>) -> Result<bool, Error> {
        let condition = match seen {
            _ if self.lacks_conditions.get() => Condition::Always,
            Some(version) => Condition::Unchanged(version),
            None => Condition::Missing,
        };
        let written = self.location.store.put(self.location.path(file), bytes, condition).await?;
        if written == Written::Unsupported {
            self.lacks_conditions.set(true);
        }
        Ok(written == Written::Stored)
    }

    fn unwritten(&self, file: &str) -> Error {
        Error::Unavailable(format!(
            "{}: the store has not confirmed any of {WRITES_MAX} conditional writes; if it mishandles them, set \
             AWS_CONDITIONAL_PUT=disabled",
            self.location.name(file)
        ))
    }

    async fn read_lock(&self) -> Result<(BucketLock, Option<FileVersion>), Error> {
        Ok(match self.location.store.get(self.location.path(bucket_lock::FILE)).await? {
            // A directory that was copied into the bucket may have brought its empty lock file.
            Some((bytes, version)) => (BucketLock::decode(&bytes).unwrap_or_default(), Some(version)),
            None => (BucketLock::default(), None),
        })
    }

    async fn own_lock(&self) -> Result<(BucketLock, Option<FileVersion>), Error> {
        let (lock, seen) = self.read_lock().await?;
        if lock.holder != Some(self.id) {
            return Err(Error::Contended(format!("{}: {TAKEN_OVER}", self.location.name(""))));
        }
        Ok((lock, seen))
    }

    /// Shows that this command still runs, and makes a change to its lock. Does nothing without one.
    async fn renew(&self, change: &dyn Fn(&mut BucketLock)) -> Result<(), Error> {
        if !self.has_bucket_lock() {
            return Ok(());
        }
        for _ in 0..WRITES_MAX {
            let (mut lock, seen) = self.own_lock().await?;
            lock.renewals += 1;
            change(&mut lock);
            if self.put_if(bucket_lock::FILE, lock.encode(), seen).await? {
                return Ok(());
            }
        }
        Err(self.unwritten(bucket_lock::FILE))
    }

    /// `None` if another command renews the lock.
    async fn take_lock(&self) -> Result<Option<BucketLock>, Error> {
        let env = &self.location.env;
        let mut contender = Contender::new(self.id);
        let mut has_waited = false;
        loop {
            let (found, seen) = self.read_lock().await?;
            match contender.step(env.now().mono, &found) {
                Claim::Refused => return Ok(None),
                Claim::Take(lock) => {
                    if self.put_if(bucket_lock::FILE, lock.encode(), seen).await? {
                        // The file exists, so only a store that ignores conditions creates it again.
                        if self.put_if(bucket_lock::FILE, lock.encode(), None).await? {
                            self.lacks_conditions.set(true);
                        }
                        return Ok(Some(lock));
                    }
                    if !contender.on_failed_write() {
                        return Err(self.unwritten(bucket_lock::FILE));
                    }
                }
                Claim::Wait if has_waited => {}
                Claim::Wait => {
                    let seconds = bucket_lock::DURATION.0 / 1_000_000;
                    let file = self.location.name(bucket_lock::FILE);
                    env.log(&format!("waiting up to {seconds} s to see whether another backup renews {file}"));
                    has_waited = true;
                }
            }
            env.sleep(POLL_PERIOD).await;
        }
    }
}

/// Creates or replaces a file without a condition.
pub(crate) async fn put_unlocked(location: &Location, file: &str, bytes: Vec<u8>) -> Result<(), Error> {
    match location.store.put(location.path(file), bytes, Condition::Always).await? {
        Written::Stored => Ok(()),
        _ => Err(Error::Unavailable(format!("{}: the store has not confirmed the write", location.name(file)))),
    }
}
