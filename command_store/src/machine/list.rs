//! Read-only handlers that list keys for scans and return pages of rows for a rebuild.

use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{KeysListed, ListKeys, ReplyVerb, RowsFetched};
use protocol::{Hooks, Range};

impl<H: Hooks> CommandStore<H> {
    /// Replies with the keys that have rows or entries. An unapplied write has only an entry, and a garbage-collected
    /// one only rows.
    pub(super) fn on_rows_listed(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, list: &ListKeys, rows: KeysListed) {
        let conflicts = KeysListed::of(self.keys.keys(), list);
        self.answer(turn, reply_to, ReplyVerb::KeysListed(conflicts.join(rows)), false);
    }

    /// Replies with a page of rows, the GC watermark, and the time of the latest write that the page may contain.
    pub(super) fn on_rows_fetched(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, ranges: &[Range], rows: RowsFetched) {
        let gc_before = self.watermarks.gc_before_in(ranges);
        let rows = RowsFetched { gc_before, latest: self.latest_write.max(gc_before), ..rows };
        self.answer(turn, reply_to, ReplyVerb::RowsFetched(rows), false);
    }
}
