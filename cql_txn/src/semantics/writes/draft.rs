//! The write to one partition while it is being built. Its rows may arrive in any order.

use crate::row::{RowWrite, Write};
use protocol::Bytes;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(super) struct Draft {
    /// Its rows are in the order of their first use.
    pub(super) write: Write,
    /// The positions of all rows but the first, so that a write of one row needs no map.
    later: BTreeMap<Vec<u8>, usize>,
}

impl Draft {
    fn position(&self, clustering: &[u8]) -> Option<usize> {
        if *self.write.rows.first()?.clustering == *clustering {
            return Some(0);
        }
        self.later.get(clustering).copied()
    }

    pub(super) fn get(&self, clustering: &[u8]) -> Option<&RowWrite> {
        self.position(clustering).map(|position| &self.write.rows[position])
    }

    /// The changes to a row. Adds it if necessary.
    pub(super) fn row(&mut self, clustering: &[u8]) -> &mut RowWrite {
        if let Some(position) = self.position(clustering) {
            return &mut self.write.rows[position];
        }
        let position = self.write.rows.len();
        if position > 0 {
            self.later.insert(clustering.to_vec(), position);
        }
        self.write.rows.push(RowWrite { clustering: Bytes::copy_of(clustering), ..RowWrite::default() });
        &mut self.write.rows[position]
    }

    pub(super) fn encode(mut self, format: u8) -> Vec<u8> {
        self.write.rows.sort_unstable_by(|one, other| (*one.clustering).cmp(&other.clustering));
        for row in &mut self.write.rows {
            row.cells.sort_by_key(|cell| cell.column);
            row.collections.sort_by_key(|cells| cells.column);
        }
        self.write.encode(format)
    }
}
