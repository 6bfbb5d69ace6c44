//! What a base table waits for after a change of its views or row images, and when it takes no writes.
//!
//! Nodes learn of a DROP at different times. If one of them wrote the base without the view at once, another could still
//! read the view, or check a unique value in it. So writers wait until no transaction on the view can commit any more.

use crate::{Build, Keyspace, Table};
use protocol::TableId;
use serde::{Deserialize, Serialize};

/// The options of a base that hold its [`Fence`] of each kind.
pub(crate) const READERS: &str = "views:readers";
pub(crate) const WRITERS: &str = "views:writers";
/// Marks a unique index that was built, and that a restore builds again.
pub(crate) const REBUILT: &str = "view:rebuilt";

/// The transactions that enough replicas must refuse before a change is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fence {
    /// Those on this dropped view, and on any that was dropped before.
    Readers(TableId),
    /// The writes that lack this generation, which has brought row images.
    Writers(u32),
}

impl Fence {
    fn option(self) -> (&'static str, u32) {
        match self {
            Self::Readers(view) => (READERS, view.0),
            Self::Writers(generation) => (WRITERS, generation),
        }
    }
}

/// Why the writes to a table must wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    /// See [`Fence::Readers`].
    Drop,
    /// Clients rely on a unique index that lacks entries.
    Restore,
}

impl Pause {
    /// For clients.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Drop => "the table takes no writes until enough replicas confirm the DROP of its view or index",
            Self::Restore => "the restored table takes no writes until its unique indexes are built again",
        }
    }
}

impl Table {
    /// The more urgent of the fences that no node has confirmed yet.
    pub fn fence(&self) -> Option<Fence> {
        let number = |name: &str| self.options.get(name)?.parse::<u32>().ok();
        number(READERS).map(|id| Fence::Readers(TableId(id))).or_else(|| number(WRITERS).map(Fence::Writers))
    }

    /// Replaces a fence of the same kind, which the new one includes.
    pub(crate) fn begin_fence(&mut self, fence: Fence) {
        let (name, number) = fence.option();
        self.options.insert(name.to_owned(), number.to_string());
    }

    pub(crate) fn end_fence(&mut self, fence: Fence) {
        self.options.remove(fence.option().0);
    }

    /// For a restored table, on which no older transaction can run.
    pub fn remove_fences(&mut self) {
        self.options.retain(|name, _| name != READERS && name != WRITERS);
    }

    /// Whether a node may read this view, or refuse a write because of it.
    pub(crate) fn may_be_in_use(&self) -> bool {
        if self.is_hidden() { self.build() != Build::Announced } else { self.build() == Build::Done }
    }
}

impl Keyspace {
    /// Present while the writes to `base` must wait.
    pub fn pause_of(&self, base: &Table) -> Option<Pause> {
        // Only its restore writes a staged table, before any build begins.
        if Self::staged_by(&self.name).is_some() {
            return None;
        }
        if base.options.contains_key(READERS) {
            return Some(Pause::Drop);
        }
        self.views_of(base).any(|(view, _)| view.options.contains_key(REBUILT)).then_some(Pause::Restore)
    }
}
