//! The statement caches: prepared statements by id, and frequently repeated QUERY texts.

use crate::cache::BoundedCache;
use crate::config::PortConfig;
use crate::error::Error;
use crate::group::PortGroup;
use crate::statement::{Dialect, Plan, Statement, StatementId, Target};
use cql_txn::{Moment, Schema};
use std::cell::{Cell, RefCell};
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The maximum number of cached QUERY texts.
const TEXTS_MAX: usize = 1024;
/// The maximum estimated size of the cached QUERY statements.
const TEXTS_MAX_BYTES: usize = 4 << 20;
/// The number of slots for hashes of recently seen texts; a power of two.
const SEEN: usize = 4096;

/// A statement of this estimated size is in no thread's own cache, because each of those keeps its newest entry.
const LOCAL_BYTES_MAX: usize = 8 << 20;

/// A longer text is compiled on another thread. One of this size takes a few milliseconds at most.
const LONG_TEXT_BYTES: usize = 32 << 10;

/// A text counts once more for this many bytes of the schema's largest type, which each of its words may copy.
const TYPE_BYTES_PER_COUNT: usize = 1 << 10;

type ById = BoundedCache<StatementId, Arc<Statement>>;

/// The prepared statements of a port.
pub(crate) struct PreparedStatements(Mutex<ById>);

impl PreparedStatements {
    pub(crate) fn new(config: &PortConfig) -> Self {
        Self(Mutex::new(BoundedCache::new(config.prepared_max, config.prepared_max_bytes)))
    }

    fn lock(&self) -> MutexGuard<'_, ById> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The caches of one thread of a port. An entry from an older generation is prepared again on its next use.
pub(crate) struct Statements {
    prepared: Arc<PreparedStatements>,
    /// The prepared statements that this thread has used recently, so that it does not contend with others for the lock.
    recent: Option<RefCell<ById>>,
    texts: RefCell<BoundedCache<u64, Arc<Statement>>>,
    /// A text is cached only when it is seen twice, so that one-off texts with literals do not evict others.
    seen: RefCell<Vec<u64>>,
    /// Randomly keyed, so that clients cannot craft colliding texts.
    hasher: RandomState,
    /// Counts calls of [`Self::moment`], to make each result unique.
    moments: Cell<u64>,
    dialect: Dialect,
    /// A version of the schema, and the size of its largest type.
    largest_type: Cell<(u64, usize)>,
}

impl Statements {
    pub(crate) fn new(group: &PortGroup) -> Self {
        let config = &group.config;
        let recent =
            || RefCell::new(BoundedCache::new(config.prepared_max, config.prepared_max_bytes / group.members.len()));
        Self {
            prepared: Arc::clone(&group.prepared),
            recent: (group.members.len() > 1).then(recent),
            texts: RefCell::new(BoundedCache::new(TEXTS_MAX, TEXTS_MAX_BYTES)),
            seen: RefCell::new(vec![0; SEEN]),
            hasher: RandomState::new(),
            moments: Cell::new(0),
            dialect: Dialect::of(config),
            largest_type: Cell::default(),
        }
    }

    /// The time and random bytes for `now()` and `uuid()` in one execution. The bytes are unpredictable without the
    /// hasher's key.
    pub(crate) fn moment(&self, micros: u64) -> Moment {
        let number = self.moments.replace(self.moments.get().wrapping_add(1));
        let [high, low] = ["high", "low"].map(|half| self.hasher.hash_one((half, number, micros)));
        Moment { micros, random: (u128::from(high) << 64 | u128::from(low)).to_be_bytes() }
    }

    /// Whether compiling this many `bytes` of text may take more than a few milliseconds.
    pub(crate) fn is_long(&self, bytes: usize, schema: &Schema) -> bool {
        if self.largest_type.get().0 != schema.version {
            let tables = schema.keyspaces.values().flat_map(|keyspace| keyspace.tables.values());
            let sizes = tables.flat_map(|table| &table.columns).map(|column| column.ty.size());
            self.largest_type.set((schema.version, sizes.max().unwrap_or(0)));
        }
        bytes.saturating_mul(1 + self.largest_type.get().1 / TYPE_BYTES_PER_COUNT) > LONG_TEXT_BYTES
    }

    /// Prepares `text` and caches it under its id.
    pub(crate) fn prepare(
        &self,
        text: &str,
        keyspace: Option<&str>,
        target: Target<'_>,
    ) -> Result<Arc<Statement>, Error> {
        self.keep(Statement::of(text, keyspace, target, self.dialect)?)
    }

    /// Caches `statement` under its id.
    pub(crate) fn keep(&self, statement: Statement) -> Result<Arc<Statement>, Error> {
        // EXECUTE counts its values in two bytes.
        if statement.marker_count() > usize::from(u16::MAX) {
            let count = statement.marker_count();
            let most = u16::MAX;
            return Err(Error::Invalid(format!("the statement has {count} bind markers; the protocol allows {most}")));
        }
        let mut prepared = self.prepared.lock();
        let statement = match prepared.get(&statement.id()) {
            Some(known) if known.generation() == statement.generation() => return Ok(self.note(Arc::clone(known))),
            Some(known) => Arc::new(statement.replacing(known)),
            None => Arc::new(statement),
        };
        prepared.insert(statement.id(), Arc::clone(&statement), statement.weight());
        Ok(self.note(statement))
    }

    fn note(&self, statement: Arc<Statement>) -> Arc<Statement> {
        if let Some(recent) = self.recent.as_ref().filter(|_| statement.weight() <= LOCAL_BYTES_MAX) {
            recent.borrow_mut().insert(statement.id(), Arc::clone(&statement), statement.weight());
        }
        statement
    }

    /// The prepared statement `id`, updated to `target` unless its text [is long](Self::is_long).
    ///
    /// *Errors*: Unprepared if it is not cached; a prepare error if it is no longer valid for `target`.
    pub(crate) fn prepared(&self, id: &[u8], target: Target<'_>) -> Result<Arc<Statement>, Error> {
        let key = StatementId::try_from(id).map_err(|_| Error::Unprepared(id.to_vec()))?;
        let recent = self.recent.as_ref().and_then(|recent| recent.borrow().get(&key).cloned());
        if let Some(recent) = recent.filter(|recent| recent.generation() == target.generation()) {
            return Ok(recent);
        }
        let known = self.prepared.lock().get(&key).cloned().ok_or_else(|| Error::Unprepared(id.to_vec()))?;
        if known.generation() == target.generation() {
            Ok(self.note(known))
        } else if self.is_long(known.text().len(), target.schema) {
            Ok(known)
        } else {
            self.prepare(known.text(), known.keyspace(), target)
        }
    }

    /// The statement for the text of a QUERY, from the cache if possible.
    pub(crate) fn text(&self, text: &str, keyspace: Option<&str>, target: Target<'_>) -> Result<Arc<Statement>, Error> {
        let hash = self.hash(text, keyspace);
        match self.cached(hash, text, keyspace, target) {
            Some(known) => Ok(known),
            None => Ok(self.offer(hash, Statement::of(text, keyspace, target, self.dialect)?)),
        }
    }

    /// The key of a text. It is never zero, which marks an empty slot in `seen`.
    pub(crate) fn hash(&self, text: &str, keyspace: Option<&str>) -> u64 {
        self.hasher.hash_one((keyspace, text)) | 1
    }

    pub(crate) fn cached(
        &self,
        hash: u64,
        text: &str,
        keyspace: Option<&str>,
        target: Target<'_>,
    ) -> Option<Arc<Statement>> {
        let known = self.texts.borrow().get(&hash).cloned();
        known.filter(|known| known.generation() == target.generation() && known.is_of(text, keyspace))
    }

    /// Caches `statement` if its text was seen before.
    pub(crate) fn offer(&self, hash: u64, statement: Statement) -> Arc<Statement> {
        let statement = Arc::new(statement);
        let mut seen = self.seen.borrow_mut();
        let slot = &mut seen[(hash >> 32) as usize % SEEN];
        // A role statement may contain a password, which should not stay in memory.
        if *slot == hash && !matches!(statement.plan(), Plan::Roles(_)) && statement.weight() <= LOCAL_BYTES_MAX {
            self.texts.borrow_mut().insert(hash, Arc::clone(&statement), statement.weight());
        }
        *slot = hash;
        statement
    }
}
