//! The right to write one backup to a location, from the lock to the manifest.
//!
//! A directory is locked through the operating system, for as long as the process lives. A bucket has a
//! [lease](backup::lease), whose rules this module follows for both.

use super::Location;
use super::create::{PROGRESS_FILE, Progress};
use super::verify::read_sealed;
use backup::lease::{self, Claim, Contender};
use backup::part::PartId;
use backup::storage::Storage;
use backup::{BackupId, Manifest, Stage};
use journal::DirLock;
use node::Error;
use node::clock::Clock;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const RENEWAL_PERIOD: Duration = Duration::from_micros(lease::RENEWAL_PERIOD.0);

/// The interval at which a contender reads the lease.
const POLL_PERIOD: Duration = Duration::from_millis(250);

/// A locked location.
pub(super) struct Writer {
    /// A random number of this command.
    pub(super) id: BackupId,
    storage: Storage,
    _lock: Option<DirLock>,
}

fn exists(storage: &Storage) -> Error {
    let name = storage.name(Manifest::FILE);
    Error::Failed(format!("{name} exists; a backup is never overwritten, so choose another location"))
}

/// Fails if the location has a finished backup.
pub(super) async fn check_unused(storage: &Storage) -> Result<(), Error> {
    if storage.get(Manifest::FILE).await.map_err(Error::Failed)?.is_some() { Err(exists(storage)) } else { Ok(()) }
}

/// A finished backup deletes its lock file, which is empty. That of a node holds a process id.
fn check_lock_is_ours(dir: &Path) -> Result<(), Error> {
    let file = dir.join(lease::FILE);
    if file.metadata().is_ok_and(|metadata| metadata.len() > 0) {
        let file = file.display();
        return Err(Error::Failed(format!(
            "{file} belongs to a node's data directory or to another program; choose another location"
        )));
    }
    Ok(())
}

impl Writer {
    /// Creates and locks the location. Fails if it has a finished backup, or if another command writes to it.
    pub(super) async fn lock(location: &Location) -> Result<Self, Error> {
        let mut storage = location.open(true)?;
        check_unused(&storage).await?;
        let id = BackupId(node::entropy::number()?);
        let name = &location.location;
        let busy = || Error::Failed(format!("another backup is being written to {name}; nothing was changed"));
        let unprotected = |why: String| eprintln!("warning: {why}; run no other backup to {name} meanwhile");
        let mut lock = None;
        let mut committed = None;
        if storage.is_directory() {
            check_lock_is_ours(Path::new(name))?;
            match DirLock::acquire(Path::new(name)) {
                Ok(acquired) => lock = Some(acquired),
                Err(journal::Error::Locked { .. }) => return Err(busy()),
                Err(error) => unprotected(error.to_string()),
            }
        } else {
            committed = take_lease(&mut storage, id).await?.ok_or_else(busy)?.committed;
            if storage.lacks_conditions() {
                unprotected("this store does not support conditional writes".to_owned());
            }
        }
        let writer = Self { id, storage, _lock: lock };
        // The previous holder may have finished since the first check, or have stopped just before its last write.
        if writer.storage.has(Manifest::FILE).await.map_err(Error::Failed)? {
            writer.delete(lease::FILE).await?;
            return Err(exists(&writer.storage));
        }
        if let Some(manifest) = committed {
            writer.publish(&manifest).await?;
            return Err(exists(&writer.storage));
        }
        Ok(writer)
    }

    /// The progress of an interrupted backup. Fails if that is of another cluster.
    pub(super) async fn unfinished(&self, cluster_id: &str) -> Result<Option<Progress>, Error> {
        let progress = read_sealed::<Progress>(&self.storage, PROGRESS_FILE).await?;
        if progress.as_ref().is_some_and(|progress| progress.manifest.cluster_id != cluster_id) {
            let name = self.storage.name(PROGRESS_FILE);
            return Err(Error::Failed(format!("{name} is of another cluster; choose another location")));
        }
        Ok(progress)
    }

    pub(super) async fn put(&self, file: &str, bytes: Vec<u8>) -> Result<(), Error> {
        self.storage.put(file, bytes).await.map_err(Error::Failed)
    }

    pub(super) async fn delete(&self, file: &str) -> Result<(), Error> {
        self.storage.delete(file).await.map_err(Error::Failed)
    }

    /// Keeps the lease while `copy` stores the parts, and then stores the manifest that it returns.
    pub(super) async fn write(&self, copy: impl Future<Output = Result<Manifest, Error>>) -> Result<Manifest, Error> {
        let copied = tokio::select! {
            copied = copy => copied,
            why = self.keep_lease() => return Err(Error::Failed(why)),
        };
        let Ok(manifest) = copied else {
            self.release().await;
            return copied;
        };
        self.storage.renew(|lease| lease.committed = Some(Box::new(manifest.clone()))).await.map_err(Error::Failed)?;
        self.publish(&manifest).await.map(|()| manifest)
    }

    pub(super) async fn release(&self) {
        // A lease that cannot be released expires.
        let _ = self.storage.renew(|lease| lease.holder = None).await;
    }

    /// Returns why the lease is lost.
    pub(super) async fn keep_lease(&self) -> String {
        loop {
            sleep(RENEWAL_PERIOD).await;
            if let Err(why) = self.storage.renew(|_| ()).await {
                return why;
            }
        }
    }

    /// Stores the manifest, and deletes what it does not list: the further parts of earlier attempts, and the lock.
    async fn publish(&self, manifest: &Manifest) -> Result<(), Error> {
        self.put(Manifest::FILE, manifest.encode()).await?;
        self.delete(PROGRESS_FILE).await?;
        for stage in Stage::ALL {
            let first = manifest.sections.get(&stage).map_or(0, |section| section.parts);
            for file in (first..).map(|number| PartId { backup: manifest.id, stage, number }.file()) {
                if !self.storage.has(&file).await.map_err(Error::Failed)? {
                    break;
                }
                self.delete(&file).await?;
            }
        }
        self.delete(lease::FILE).await
    }
}

/// `None` if another command renews the lease.
async fn take_lease(storage: &mut Storage, id: BackupId) -> Result<Option<lease::Lease>, Error> {
    let clock = Clock::start();
    let mut contender = Contender::new(id);
    let mut has_waited = false;
    loop {
        match storage.claim(&mut contender, clock.now().mono).await.map_err(Error::Failed)? {
            Claim::Take(lease) => return Ok(Some(lease)),
            Claim::Refused => return Ok(None),
            Claim::Wait if has_waited => {}
            Claim::Wait => eprintln!(
                "waiting up to {} s to see whether another backup renews {}",
                lease::DURATION.0 / 1_000_000,
                storage.name(lease::FILE)
            ),
        }
        has_waited = true;
        sleep(POLL_PERIOD).await;
    }
}
