//! The statements that begin, advance and end a table's change from `'off'` to `'full'`.

use super::{Ddl, TableChange};
use crate::options::KEEP_DELETIONS;
use crate::{ModeChange, Schema, Storage, Table, TransactionalMode};
use cql_value::error::Error;
use protocol::{Blob, TableId, Token};
use std::collections::BTreeMap;

impl Ddl {
    /// The stored form of an ALTER that sets the mode. Its effect must not depend on the coordinator's schema, which may
    /// be older than the change.
    pub(super) fn with_online_mode(&self) -> Option<Self> {
        let Self::AlterTable { keyspace, name, if_exists, change: TableChange::With { mode: Some(mode), options } } =
            self
        else {
            return None;
        };
        let options = options.clone();
        let change = match mode {
            TransactionalMode::Full => TableChange::BeginModeChange { options },
            // The validation has found the table in this mode.
            TransactionalMode::Off => TableChange::With { mode: None, options },
        };
        Some(Self::AlterTable { keyspace: keyspace.clone(), name: name.clone(), if_exists: *if_exists, change })
    }

    pub(super) fn changes_mode_online(&self) -> bool {
        matches!(
            self,
            Self::AlterTable { change: TableChange::BeginModeChange { .. } | TableChange::ModeStep { .. }, .. }
        )
    }
}

impl Table {
    pub(super) fn begin_mode_change(&mut self, options: &BTreeMap<String, String>) {
        if self.storage() == Storage::Quorum && self.mode_change().is_none() {
            self.set_mode_change(Some(ModeChange::default()));
            // A quorum table retains every deletion, and applications rely on that.
            self.options.insert(KEEP_DELETIONS.to_owned(), "true".to_owned());
        }
        self.options.extend(options.clone());
    }

    /// Changes nothing unless `next` follows the stored step of the table with this id.
    pub(super) fn take_mode_step(&mut self, id: TableId, next: ModeChange) {
        let Some(current) = self.mode_change().filter(|_| self.id == id) else { return };
        if current.step.checked_add(1) != Some(next.step) || next.converted < current.converted {
            return;
        }
        if next.converted == Some(Token(i64::MAX)) {
            self.end_mode_change();
        } else {
            self.set_mode_change(Some(next));
        }
    }

    /// Makes a table that is changing its mode transactional.
    pub(super) fn end_mode_change(&mut self) {
        if self.mode_change().is_some() {
            self.set_mode_change(None);
            self.transactional_mode = TransactionalMode::Full;
        }
    }
}

/// The body of the transaction on the schema that replaces a table's [`ModeChange`], if that is at the step before `next`.
pub fn step_body(schema: &Schema, keyspace: &str, table: &Table, next: ModeChange) -> Result<Blob, Error> {
    let change = TableChange::ModeStep { table: table.id, next };
    let ddl = Ddl::AlterTable { keyspace: keyspace.to_owned(), name: table.name.clone(), if_exists: true, change };
    ddl.encode(schema)
}
