//! Compares the rows of one page with each view and unique index of their table, or with its base, in batches.

use crate::Kind;
use crate::findings::{Fault, Findings};
use crate::scope::Target;
use cql_txn::program::{Mismatch, Pairs};
use cql_txn::{Bound, Keyspace, Schema, Table};
use protocol::message::EntryPosition;
use protocol::{Blob, NodeSet, TableId};
use std::collections::BTreeSet;

/// A batch grows while it reads less than half of this. Writes to its partitions wait while it executes.
const BATCH_BYTES: usize = 512 << 10;

#[derive(Debug)]
pub(crate) struct Views {
    /// The views that were built when the check began, without those that have been unavailable for too long.
    comparable: BTreeSet<TableId>,
    rows: Vec<EntryPosition>,
    /// The views that remain for `rows`, the current one last.
    pending: Vec<Target>,
    /// The number of rows that are done for the current view.
    done: usize,
    /// The batch in progress, and its number of rows.
    batch: Option<(Pairs, usize)>,
    batch_rows: usize,
    batch_rows_max: usize,
}

impl Views {
    pub(crate) fn new(comparable: BTreeSet<TableId>, batch_rows_max: usize) -> Self {
        Self { comparable, rows: Vec::new(), pending: Vec::new(), done: 0, batch: None, batch_rows: 1, batch_rows_max }
    }

    /// Takes the rows of the next page of `table`.
    pub(crate) fn begin(&mut self, (keyspace, table): (&Keyspace, &Table), rows: Vec<EntryPosition>) {
        protocol::invariant!(self.pending.is_empty(), "a page is compared with its views before the next is read");
        if self.rows.first().is_none_or(|last| last.key.table != table.id) {
            // The rows of this table may be far larger.
            self.batch_rows = self.batch_rows.min(4);
        }
        let views = keyspace.views_of(table).map(|(view, _)| view).chain([table]);
        let views = views.filter(|view| self.comparable.contains(&view.id));
        self.pending = views.map(|view| Target::of(keyspace, view)).collect();
        self.rows = rows;
    }

    /// The next read; `None` once the page is done.
    pub(crate) fn next_txn(&mut self, schema: &Schema, findings: &mut Findings) -> Option<Bound> {
        while self.batch.is_none() {
            let rest = &self.rows[self.done..];
            let Some((keyspace, view)) = self.pending.last()?.find(schema).filter(|_| !rest.is_empty()) else {
                self.next_view();
                continue;
            };
            let count = rest.len().min(self.batch_rows);
            match Pairs::new(schema, keyspace, view, rest[..count].to_vec()) {
                Ok(pairs) => self.batch = Some((pairs, count)),
                Err(error) => self.abandon(&error.message, schema, findings),
            }
        }
        self.batch.as_ref().map(|(pairs, _)| pairs.txn())
    }

    fn next_view(&mut self) {
        self.pending.pop();
        self.done = 0;
        self.batch = None;
    }

    /// Leaves the current view out of the rest of the check.
    pub(crate) fn abandon(&mut self, why: &str, schema: &Schema, findings: &mut Findings) {
        if let Some((keyspace, view)) = self.pending.last().and_then(|target| target.find(schema)) {
            self.comparable.remove(&view.id);
            add_gap(keyspace, view, why, findings);
        }
        self.next_view();
    }

    /// The read has failed. The batch may have been too large.
    pub(crate) fn on_failure(&mut self) {
        self.batch = None;
        self.batch_rows = self.batch_rows.div_ceil(4);
    }

    pub(crate) fn on_result(&mut self, result: &Blob, schema: &Schema, findings: &mut Findings) {
        let Some((mut pairs, count)) = self.batch.take() else { return };
        let Some((keyspace, view)) = self.pending.last().and_then(|target| target.find(schema)) else { return };
        match pairs.on_result(result) {
            Ok(None) => self.batch = Some((pairs, count)),
            Ok(Some(mismatches)) => {
                for (row, mismatch) in mismatches {
                    add_mismatch(keyspace, view, &row, mismatch, findings);
                }
                self.done += count;
                if result.bytes.len() > BATCH_BYTES {
                    self.batch_rows = self.batch_rows.div_ceil(2);
                } else if 2 * result.bytes.len() < BATCH_BYTES {
                    self.batch_rows = self.batch_rows_max.min(self.batch_rows.max(2 * count));
                }
            }
            Err(_) if count > 1 => self.on_failure(),
            Err(error) => {
                add_gap(keyspace, view, &error.message, findings);
                self.done += 1;
            }
        }
    }
}

/// The title of a view, and its base. Findings belong to the base, whose keys they name.
fn describe<'k>(keyspace: &'k Keyspace, view: &Table) -> Option<(String, &'k Table)> {
    let view = view.view()?;
    Some((view.title(&keyspace.name), keyspace.tables.get(view.base)?))
}

pub(crate) fn add_gap(keyspace: &Keyspace, view: &Table, why: &str, findings: &mut Findings) {
    if let Some((title, base)) = describe(keyspace, view) {
        findings.add_gap(base.id, format!("{title} was not fully compared with its base: {why}"));
    }
}

fn add_mismatch(keyspace: &Keyspace, view: &Table, row: &EntryPosition, mismatch: Mismatch, findings: &mut Findings) {
    let kind = match mismatch {
        Mismatch::Missing => Kind::Missing,
        Mismatch::Changed => Kind::Changed,
        Mismatch::Extra => Kind::Extra,
    };
    if let Some((title, base)) = describe(keyspace, view) {
        findings.add((keyspace, base), row, Fault { kind, nodes: NodeSet::new(), index: Some(title) });
    }
}
