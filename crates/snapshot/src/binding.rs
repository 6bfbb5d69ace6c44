//! Binds a token to its role, its tables and their definitions.
//!
//! The secret of the snapshot's id is a digest of the role and the tables. A client that changes either must change the
//! id too, and no replica has a snapshot with that id. So the nodes need no common key.

use cql_txn::{Keyspace, Table};
use protocol::message::SnapshotId;
use protocol::{TableId, murmur3};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The low half of the number of a snapshot with a binding, so that a client cannot simply leave the binding out.
const MARK: u32 = 0xb0d1_0006;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Binding {
    /// Keeps the secret from the readers of a listing, who can guess all else.
    pub(crate) nonce: u64,
    /// `None` if logins are off.
    pub(crate) role_id: Option<u64>,
    pub(crate) schema_version: u64,
    /// One for each table of the token.
    pub(crate) definitions: Vec<Definition>,
}

impl Binding {
    /// The id of the snapshot of `tables`. Only the high half of `number` is used.
    pub(crate) fn id(&self, number: u64, tables: &[TableId]) -> SnapshotId {
        let number = number >> 32 << 32 | u64::from(MARK);
        let digest = Sha256::digest(crate::token::encoded(&(number, self.nonce, self.role_id, tables)));
        SnapshotId { number, secret: u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes")) }
    }

    pub(crate) fn is_required(id: SnapshotId) -> bool {
        id.number as u32 == MARK
    }
}

/// A digest of all that the schema says about `table`. See [`crate::Wanted::tables`].
pub fn digest_of(table: &Table) -> u64 {
    murmur3(&crate::token::encoded(table)).cast_unsigned()
}

/// What decides the answers that the stored rows of a table give.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Definition {
    /// Columns with higher ids were added later.
    pub(crate) last_column: u16,
    digest: u32,
}

impl Definition {
    pub(crate) fn of(keyspace: &Keyspace, table: &Table) -> Self {
        Self::through(keyspace, table, table.visible_columns().map(|column| column.id).max().unwrap_or(0))
    }

    /// Whether `table` differs at most by added columns.
    pub(crate) fn describes(self, keyspace: &Keyspace, table: &Table) -> bool {
        Self::through(keyspace, table, self.last_column) == self
    }

    fn through(keyspace: &Keyspace, table: &Table, last_column: u16) -> Self {
        let columns = Vec::from_iter(table.visible_columns().filter(|column| column.id <= last_column));
        // An index changes an answer only by its options, which say how it compares text or vectors.
        let indexes = table.indexes.iter().filter(|index| !index.options.is_empty());
        let indexes = Vec::from_iter(indexes.map(|index| (index.column, &index.options)));
        let unique = keyspace.unique_indexes_of(table).flat_map(|(.., index)| index.columns());
        let analyzed = Vec::from_iter(unique.filter(|(_, analyzer)| analyzer.0 != 0));
        // A row that has only cells of dropped columns no longer exists.
        let bytes = crate::token::encoded(&(columns, table.dropped_ids(), indexes, analyzed));
        Self { last_column, digest: murmur3(&bytes) as u32 }
    }
}
