use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use auth::{IdentityRecord, KeyRing, NodeSecrets, Party};

use crate::{Error, FrameStatus, Introduction, Profile, RunPosition, Settings, Versions};

/// A source of random bytes for handshake nonces and reconnect jitter.
pub trait Entropy: Send + Sync {
    fn fill(&self, bytes: &mut [u8]);
}

impl<F: Fn(&mut [u8]) + Send + Sync> Entropy for F {
    fn fill(&self, bytes: &mut [u8]) {
        self(bytes);
    }
}

/// State shared by a node's links and its listener. `incarnation` is a random id of the current process.
pub struct Endpoint {
    pub(crate) ring: KeyRing,
    pub(crate) incarnation: u64,
    pub(crate) settings: Settings,
    entropy: Box<dyn Entropy>,
    epoch: AtomicU64,
    epoch_floor: AtomicU64,
    revision: AtomicU64,
    revised_at: Mutex<Instant>,
    directory: Mutex<Arc<[u8]>>,
    removed: Mutex<Vec<u32>>,
    introduction: Mutex<(Introduction, Profile)>,
    synced: OnceLock<Box<dyn Fn() -> RunPosition + Send + Sync>>,
}

impl Endpoint {
    /// Fails if the settings are inconsistent.
    pub fn new(
        ring: KeyRing,
        incarnation: u64,
        settings: Settings,
        entropy: impl Entropy + 'static,
    ) -> Result<Arc<Self>, Error> {
        settings.validate()?;
        let epoch = AtomicU64::new(0);
        let epoch_floor = AtomicU64::new(0);
        Ok(Arc::new(Self {
            ring,
            incarnation,
            settings,
            entropy: Box::new(entropy),
            epoch,
            epoch_floor,
            revision: AtomicU64::new(0),
            revised_at: Mutex::new(Instant::now()),
            introduction: Mutex::default(),
            directory: Mutex::default(),
            removed: Mutex::default(),
            synced: OnceLock::new(),
        }))
    }

    /// Id of this node.
    pub const fn own(&self) -> u32 {
        self.ring.own()
    }

    pub const fn ring(&self) -> &KeyRing {
        &self.ring
    }

    /// See [`KeyRing::learn`]. The links pass new records on, and reconnect if their keys have changed.
    pub fn learn(&self, records: &[u8]) {
        if self.ring.learn(records) {
            self.revise();
        }
    }

    /// Like [`Self::learn`], for [`KeyRing::adopt`].
    pub fn adopt(&self, record: &IdentityRecord, secrets: NodeSecrets) -> Result<(), auth::Error> {
        self.ring.adopt(record, secrets)?;
        self.revise();
        Ok(())
    }

    fn revise(&self) {
        *self.revised_at.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        self.revision.fetch_add(1, Ordering::Release);
    }

    /// Rises from zero with each change of the identities.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(crate) fn since_revision(&self) -> Duration {
        self.revised_at.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }

    /// Sets the epoch of outgoing frames.
    pub fn set_epoch(&self, epoch: u64) {
        self.epoch.store(epoch, Ordering::Relaxed);
    }

    /// Sets the metadata that a member without data can ask for.
    pub fn set_directory(&self, metadata: Arc<[u8]>) {
        *self.directory.lock().unwrap_or_else(PoisonError::into_inner) = metadata;
    }

    /// Sets the nodes that are told of their removal when they ask for the metadata.
    pub fn set_removed(&self, nodes: Vec<u32>) {
        *self.removed.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    pub(crate) fn has_removed(&self, node: u32) -> bool {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner).contains(&node)
    }

    pub(crate) fn directory(&self) -> Arc<[u8]> {
        Arc::clone(&self.directory.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the oldest epoch accepted in incoming frames. Raising it disconnects every peer that has not learned the
    /// epoch in another way, so use it for key revocation and not for topology changes.
    pub fn set_epoch_floor(&self, epoch: u64) {
        self.epoch_floor.store(epoch, Ordering::Relaxed);
    }

    /// Sets what this node reports about itself in later handshakes and frames.
    pub fn introduce_as(&self, introduction: Introduction, profile: Profile) {
        *self.introduction.lock().unwrap_or_else(PoisonError::into_inner) = (introduction, profile);
    }

    /// Sets the source of [`FrameStatus::synced`], which is read for every frame. Only the first call has an effect.
    pub fn report_synced(&self, source: impl Fn() -> RunPosition + Send + Sync + 'static) {
        self.synced.get_or_init(|| Box::new(source));
    }

    pub(crate) fn introduction(&self) -> (Introduction, Profile) {
        self.introduction.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn versions(&self) -> Versions {
        self.introduction.lock().unwrap_or_else(PoisonError::into_inner).1.versions
    }

    pub(crate) fn status(&self) -> FrameStatus {
        FrameStatus { versions: self.versions(), synced: self.synced.get().map(|source| source()).unwrap_or_default() }
    }

    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    pub(crate) fn epoch_floor(&self) -> u64 {
        self.epoch_floor.load(Ordering::Relaxed)
    }

    pub(crate) const fn party(&self) -> Party {
        Party { node: self.ring.own(), incarnation: self.incarnation }
    }

    pub(crate) fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.entropy.fill(&mut bytes);
        bytes
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint")
            .field("own", &self.own())
            .field("incarnation", &self.incarnation)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
