//! The progress of a table's change from `'off'` to `'full'`, stored in an option that no statement can name.
//!
//! ```text
//! option     step | rows | converted token | frozen token | owner         decimal, separated by spaces; `-` is absent
//! ```

use super::{Keyspace, Schema, Storage, Table};
use protocol::{NodeId, TableId, Token};
use serde::{Deserialize, Serialize};

const OPTION: &str = "mode:change";

/// How far a quorum table has become transactional. The change goes through the ring in token order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ModeChange {
    /// Counts the updates of this value. Each is a compare-and-set on it.
    pub step: u64,
    /// The rows in the converted ranges when they were copied, including deleted ones.
    pub rows: u64,
    /// Accord serves the partitions up to and including this token. It never falls.
    pub converted: Option<Token>,
    /// The range after `converted` that is being copied.
    pub frozen: Option<Frozen>,
}

/// A token range that neither protocol serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Frozen {
    /// Its last token.
    pub through: Token,
    /// The node that copies it.
    pub owner: NodeId,
}

impl ModeChange {
    /// The share of the ring that is converted, rounded down.
    pub fn percent(&self) -> u8 {
        let tokens = self.converted.map_or(0, |last| i128::from(last.0) - i128::from(i64::MIN) + 1);
        ((tokens * 100) >> 64) as u8
    }

    fn encode(&self) -> String {
        let text = |number: Option<i64>| number.map_or("-".to_owned(), |number| number.to_string());
        let converted = text(self.converted.map(|token| token.0));
        let through = text(self.frozen.map(|frozen| frozen.through.0));
        let owner = text(self.frozen.map(|frozen| frozen.owner.0.into()));
        format!("{} {} {converted} {through} {owner}", self.step, self.rows)
    }

    fn decode(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        let step = fields.next()?.parse().ok()?;
        let rows = fields.next()?.parse().ok()?;
        let converted = fields.next()?.parse().ok().map(Token);
        let through = fields.next()?.parse().ok().map(Token);
        let owner = fields.next()?.parse().ok().map(NodeId);
        let frozen = through.zip(owner).map(|(through, owner)| Frozen { through, owner });
        Some(Self { step, rows, converted, frozen })
    }
}

impl Table {
    /// Present while the table changes from `'off'` to `'full'`. It counts as a quorum table until that ends.
    pub fn mode_change(&self) -> Option<ModeChange> {
        ModeChange::decode(self.options.get(OPTION)?)
    }

    pub(crate) fn set_mode_change(&mut self, change: Option<ModeChange>) {
        match change {
            Some(change) => self.options.insert(OPTION.to_owned(), change.encode()),
            None => self.options.remove(OPTION),
        };
    }

    /// Whether `other` is this table at another step of its change of mode, of a view's build or of a job, which
    /// drivers cannot tell apart.
    pub fn differs_only_in_progress(&self, other: &Self) -> bool {
        let mut advanced = self.clone();
        if let (Some(_), Some(change)) = (self.mode_change(), other.mode_change()) {
            advanced.set_mode_change(Some(change));
        }
        advanced.copy_view_state(other);
        let mut later = other.clone();
        advanced.remove_job_state();
        later.remove_job_state();
        advanced == later && self.is_failed_index() == other.is_failed_index()
    }

    /// Whether `storage` holds rows of this table. Two do while it changes its mode.
    pub fn is_stored_in(&self, storage: Storage) -> bool {
        self.storage() == storage || storage == Storage::Accord && self.mode_change().is_some()
    }
}

impl Schema {
    /// The tables that are changing their mode.
    pub fn mode_changes(&self) -> impl Iterator<Item = (&Keyspace, &Table, ModeChange)> {
        self.tables().filter_map(|(keyspace, table)| Some((keyspace, table, table.mode_change()?)))
    }

    /// Whether `id` is that of a transactional table or of one of its indexes. Quorum stores erase its entries.
    pub fn is_transactional(&self, id: TableId) -> bool {
        let has_id = |table: &Table| table.id == id || table.indexes.iter().any(|index| index.id == id);
        self.tables().any(|(_, table)| has_id(table) && table.storage() == Storage::Accord)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_is_pinned() {
        let frozen = Some(Frozen { through: Token(9), owner: NodeId(2) });
        let running = ModeChange { step: 3, rows: 40, converted: Some(Token(-1)), frozen };
        for (change, text, percent) in [(ModeChange::default(), "0 0 - - -", 0), (running, "3 40 -1 9 2", 50)] {
            assert_eq!(change.encode(), text);
            assert_eq!(ModeChange::decode(text), Some(change));
            assert_eq!(change.percent(), percent);
        }
    }
}
