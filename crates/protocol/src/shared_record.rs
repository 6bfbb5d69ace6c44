//! Journals a transaction's definition and outcome once for all stores of a node.
//!
//! The first store to journal one of them appends a *shared record*. The delta of each store comes later in the journal,
//! and only *refers* to that record.
//!
//! Compaction treats a shared record as a record of every store. It [forgets](Appended::clear) the shared records of a
//! segment before it asks the stores what they need, so no later delta refers to them. If a delta has lost its shared
//! record, its command is therefore garbage-collected, or a later delta has all of it.
//!
//! The keys of a store's deps are in the shared definition too, so its deltas name them [by index](IndexedDeps).

use crate::numbered::numbered;
use crate::{CommandDiff, DepSet, Deps, DepsKnown, Key, Scope, Size, TxnId, invariant};
use rustc_hash::FxHashSet;
use std::sync::Arc;

/// A node remembers between this many shared records and twice as many. A store that lags further appends another.
const REMEMBERED_MIN: Size = Size::new("remembered shared records", 4096, 1);

/// More dependencies than this are shorter in MessagePack, which has each id once.
const INDEXED_DEPS_MAX: usize = 512;

/// What a shared record holds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Content {
    /// The route and the body.
    Definition,
    /// The writes and the result.
    Outcome,
}

numbered! {
    /// How a delta in the journal relates to shared records.
    pub enum Sharing {
        /// The delta is a shared record.
        Shared = 0,
        /// The delta refers to a shared record for the definition.
        LacksDefinition = 1,
        /// The delta refers to a shared record for the outcome.
        LacksOutcome = 2,
        /// The delta refers to shared records for the definition and the outcome.
        LacksBoth = 3,
    }
}

/// The deps of a delta, with the index in the command's route in place of each key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexedDeps {
    pub(crate) known: DepsKnown,
    pub(crate) sets: Vec<(u8, DepSet)>,
}

impl IndexedDeps {
    /// `None` unless all keys of `deps` are among the first 256 of `route`.
    fn of(known: DepsKnown, deps: &Deps, route: &[Key]) -> Option<Self> {
        if deps.is_empty() || deps.ids().nth(INDEXED_DEPS_MAX).is_some() {
            return None;
        }
        let mut sets = Vec::with_capacity(deps.sets().len());
        for (key, set) in deps.sets() {
            let index = route.binary_search(key).ok()?;
            sets.push((u8::try_from(index).ok()?, set.clone()));
        }
        Some(Self { known, sets })
    }

    pub(crate) fn restore(&self, route: &[Key]) -> Deps {
        Deps::from_sets(self.sets.iter().map(|(index, set)| {
            let index = usize::from(*index);
            invariant!(index < route.len(), "the deps of a delta lie within its command's route");
            (route[index].clone(), set.clone())
        }))
    }
}

impl CommandDiff {
    /// Names the keys of the deps by their index in `route`, if possible. The command must have that route once this delta
    /// is folded.
    #[must_use]
    pub fn indexing(mut self, route: &[Key]) -> Self {
        // Only the compact form can hold the indexes, and some scopes have none.
        if self.scope.is_none()
            && let Some(indexed) = self.deps.as_ref().and_then(|(known, deps)| IndexedDeps::of(*known, deps, route))
        {
            self.deps = None;
            self.indexed_deps = Some(Arc::new(indexed));
        }
        self
    }

    /// The shared records to which this delta refers.
    pub fn lacking(&self) -> &'static [Content] {
        match self.sharing {
            None | Some(Sharing::Shared) => &[],
            Some(Sharing::LacksDefinition) => &[Content::Definition],
            Some(Sharing::LacksOutcome) => &[Content::Outcome],
            Some(Sharing::LacksBoth) => &[Content::Definition, Content::Outcome],
        }
    }

    /// This delta without what shared records can hold.
    #[must_use]
    pub fn referring(&self) -> Self {
        let has_definition = self.txn.is_some() && matches!(self.scope, Some(Scope::Full(_)));
        let sharing = match (has_definition, self.outcome.is_some()) {
            (false, false) => None,
            (true, false) => Some(Sharing::LacksDefinition),
            (false, true) => Some(Sharing::LacksOutcome),
            (true, true) => Some(Sharing::LacksBoth),
        };
        let mut own = Self { sharing, outcome: None, excerpts: None, ..self.clone() };
        if has_definition {
            own.scope = None;
            own.txn = None;
        }
        own
    }

    /// The shared record with this delta's `content`.
    #[must_use]
    pub fn shared(&self, content: Content) -> Self {
        let mut record = Self { sharing: Some(Sharing::Shared), ..Self::default() };
        record.copy_content(self, content);
        record
    }

    /// Completes this delta from the shared `records` of its transaction. It stays as it is if one is missing.
    pub fn resolve(&mut self, records: &[Self]) {
        let find = |content: Content| records.iter().find(|record| record.has(content));
        if self.lacking().iter().any(|content| find(*content).is_none()) {
            return;
        }
        for content in self.lacking() {
            if let Some(record) = find(*content) {
                self.copy_content(record, *content);
            }
        }
        self.sharing = None;
    }

    /// After [`Self::resolve`], whether compaction has deleted a shared record of this delta. The earlier deltas of its
    /// command then count as deleted too.
    #[inline]
    pub fn is_dangling(&self) -> bool {
        self.sharing.is_some()
    }

    fn has(&self, content: Content) -> bool {
        match content {
            Content::Definition => self.txn.is_some(),
            Content::Outcome => self.outcome.is_some(),
        }
    }

    fn copy_content(&mut self, from: &Self, content: Content) {
        match content {
            Content::Definition => {
                self.scope = from.scope.clone();
                self.txn = from.txn.clone();
            }
            Content::Outcome => {
                self.outcome = from.outcome.clone();
                self.excerpts = from.excerpts.clone();
            }
        }
    }
}

/// The shared records that a node has appended recently, and to which new deltas may refer.
#[derive(Debug, Default)]
pub struct Appended {
    newer: FxHashSet<(TxnId, Content)>,
    older: FxHashSet<(TxnId, Content)>,
}

impl Appended {
    /// Whether a delta may refer to this record without appending it.
    pub fn contains(&self, id: TxnId, content: Content) -> bool {
        self.newer.contains(&(id, content)) || self.older.contains(&(id, content))
    }

    /// Call it once the record is in the journal.
    pub fn insert(&mut self, id: TxnId, content: Content) {
        if self.newer.len() >= REMEMBERED_MIN.get() {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.insert((id, content));
    }

    /// Ensures that no later delta refers to a record so far.
    pub fn clear(&mut self) {
        self.newer.clear();
        self.older.clear();
    }
}
