//! Which tables the feed captures, and when the schema has changed.

use super::options::parse_boolean;
use super::{Schema, Storage, Table};
use crate::ddl::Change;
use protocol::{Hlc, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const CDC: &str = "cdc";
/// The table option that adds row images to the feed.
pub(crate) const ROW_IMAGES: &str = "cdc_row_images";

/// The stored option which shows that `cdc` has turned the feed on. A stored schema may have `cdc` from a time when that
/// option had no effect. No statement can name this option.
const CAPTURE: &str = "cdc:capture";

/// The part of the schema that concerns the feed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FeedState {
    /// The execution time of the last change to the schema; zero if no table has ever been captured.
    pub changed_at: Hlc,
    /// Whether all transactional tables are captured, for a continuous backup.
    pub captures_all: bool,
    /// Identifies the restore that has filled the cluster, whose id the source of the backup may have too. Cursors depend
    /// on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<u64>,
}

impl FeedState {
    /// The state of a restored schema when it replaces one with the `current` state, whose capture goes on.
    #[must_use]
    pub fn replacing(self, current: Self) -> Self {
        Self {
            changed_at: self.changed_at.max(current.changed_at),
            captures_all: current.captures_all,
            lineage: current.lineage.or(self.lineage),
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether `options` set `cdc = true`.
pub(crate) fn asks_for_feed(options: &BTreeMap<String, String>) -> bool {
    options.get(CDC).and_then(|text| parse_boolean(text)) == Some(true)
}

/// Whether `options` set `cdc_row_images = true`.
pub(crate) fn asks_for_images(options: &BTreeMap<String, String>) -> bool {
    options.get(ROW_IMAGES).and_then(|text| parse_boolean(text)) == Some(true)
}

/// Makes `cdc = true` in `options` take effect. Returns whether that changed them.
pub(crate) fn activate_feed(options: &mut BTreeMap<String, String>) -> bool {
    asks_for_feed(options) && options.insert(CAPTURE.to_owned(), "true".to_owned()).is_none()
}

impl Table {
    /// Whether consumers of the feed get the changes of this table.
    pub fn has_feed(&self) -> bool {
        self.is_marked_for_feed() && self.storage() == Storage::Accord
    }

    /// Whether the feed also gives the whole rows before and after each change.
    pub fn has_row_images(&self) -> bool {
        asks_for_images(&self.options) && self.has_feed()
    }

    /// Sets `cdc = false`.
    pub fn remove_feed(&mut self) {
        self.options.retain(|name, _| name != CDC && name != CAPTURE);
    }

    pub(crate) fn is_marked_for_feed(&self) -> bool {
        self.options.contains_key(CAPTURE) && asks_for_feed(&self.options)
    }
}

impl Schema {
    /// Whether replicas keep the writes to `table` for the feed or for a continuous backup.
    pub fn captures(&self, table: &Table) -> bool {
        table.has_feed() || (self.feed.captures_all && table.storage() == Storage::Accord)
    }

    /// Records the time of the statement that has made `change`, once any table is captured.
    pub fn stamp(&mut self, change: &Change, at: Timestamp) {
        let has_feed = self.table(&change.keyspace, &change.table).is_some_and(Table::is_marked_for_feed);
        if has_feed || !self.feed.is_unused() {
            self.feed.changed_at = at.hlc();
        }
    }
}
