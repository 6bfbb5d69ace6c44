//! Chooses the moment of a restore, and compares the restored tables with the history.

use super::World;
use super::history::{History, TableRows};
use super::promises::only;
use backup::{Span, Subject, Times};
use backup_commands::restore::{NewName, Options, Restored};
use cql_txn::{Keyspace, Table};
use protocol::{Hlc, first_time_at};
use std::collections::BTreeMap;

/// The names of the columns and the rows, by keyspace and table.
pub(super) type Tables = BTreeMap<backup::TableName, (Vec<String>, TableRows)>;

pub(super) fn columns_of(table: &Table) -> Vec<String> {
    table.columns.iter().map(|column| column.name.clone()).collect()
}

/// What the operator has asked a restore for.
#[derive(Clone, Debug)]
pub(super) struct Order {
    pub(super) options: Options,
    /// Those that the restore may give.
    moments: Span,
}

impl Order {
    /// Without `until`, the restore must give at least what the capture had `reported` at its first attempt.
    pub(super) fn new(options: Options, reported: Hlc) -> Self {
        // The simulated backups have no rows of quorum tables. Every other loss must still be refused.
        let options = Options { accept_older_rows: true, ..options };
        Self { moments: options.until.map_or(Span::since(reported), only), options }
    }

    /// The restore may leave out the rows of a view that has had a build, to build it again. `found` tells whether it has.
    fn expected(&self, history: &History, moment: Hlc, found: &Tables) -> Tables {
        let until = first_time_at(moment);
        let mut tables = Tables::new();
        for (keyspace, table) in history.schema_before(until).tables() {
            let name = (keyspace.name.clone(), table.name.clone());
            let base = (keyspace.name.clone(), table.view().map_or(&*table.name, |view| view.base).to_owned());
            if Keyspace::staged_by(&keyspace.name).is_some() || !self.options.choice.has(&Subject::Table(base)) {
                continue;
            }
            let name = match &self.options.new_name {
                None => name,
                Some(NewName::Table(name)) => name.clone(),
                Some(NewName::Keyspace(keyspace)) => (keyspace.clone(), name.1),
            };
            let is_transactional = backup::Stage::of(table) == backup::Stage::Transactional;
            let is_empty_view = table.view().is_some() && found.get(&name).is_some_and(|(_, rows)| rows.is_empty());
            let is_rebuilt = is_empty_view && history.has_had_build(table.id);
            let rows =
                if is_transactional && !is_rebuilt { history.rows_before(table.id, until) } else { TableRows::new() };
            tables.insert(name, (columns_of(table), rows));
        }
        tables
    }
}

/// The tables that a restore has published.
pub(super) struct RestoredState {
    /// If it was interrupted during its last step, it may be the result of any of several orders.
    pub(super) orders: Vec<Order>,
    pub(super) tables: Tables,
}

impl RestoredState {
    pub(super) fn check(&self, history: &History) -> Result<(), String> {
        for order in &self.orders {
            let later = history.moments().filter(|moment| order.moments.contains(*moment));
            if [order.moments.from]
                .into_iter()
                .chain(later)
                .any(|moment| order.expected(history, moment, &self.tables) == self.tables)
            {
                return Ok(());
            }
        }
        let order = self.orders.last().expect("a restore has an order");
        let expected = order.expected(history, order.moments.from, &self.tables);
        let differs = |name: &&backup::TableName| expected.get(*name) != self.tables.get(*name);
        let name = expected.keys().chain(self.tables.keys()).find(differs).expect("the states differ");
        Err(format!(
            "{order:?} gives {name:?} as {:?}, and the history has {:?}",
            self.tables.get(name),
            expected.get(name)
        ))
    }
}

impl World<'_> {
    /// The option `until` for a restore, unless nothing is `offered`. It is often right beside a write.
    pub(super) fn draw_until(&mut self, offered: &Times) -> Option<Option<Hlc>> {
        let capture = self.capture();
        let rng = &mut capture.rng;
        let span = *offered.spans().get(rng.index(offered.spans().len().max(1)))?;
        let mut moments = vec![span.from, span.last(), Hlc(span.from.0 + rng.below(span.until.0 - span.from.0))];
        let beside_writes = capture.history.moments().map(|after| Hlc(after.0 - rng.below(2)));
        moments.extend(beside_writes.filter(|moment| span.contains(*moment)));
        Some(rng.percent(65).then(|| moments[rng.index(moments.len())]))
    }

    /// Narrows `order` to the moment that its command has named.
    pub(super) fn on_restored(&mut self, order: &mut Order, restored: &Restored) {
        if !order.moments.contains(restored.moment) || !restored.left_out.is_empty() {
            self.ghost.violate("T-CAPTURE", format!("a restore succeeds with {restored:?} for {order:?}"));
        }
        order.moments = only(restored.moment);
    }
}
