//! The interface to row storage.

use crate::bytes::Bytes;
use crate::key::Key;
use crate::semantics::{Semantics, UnknownFormat};
use crate::timestamp::Timestamp;

/// The opaque partitions of one store. The actor or simulator uses it to perform read and write effects.
pub trait RowStore {
    /// The stored partition of `key`.
    fn get(&self, key: &Key) -> Option<Bytes>;

    /// Replaces the partition of `key`; `None` removes it.
    fn put(&mut self, key: &Key, rows: Option<Bytes>);

    /// Applies the writes of a transaction executing at `at`, in key order. After an error the node must stop.
    fn apply(
        &mut self,
        semantics: &dyn Semantics,
        at: Timestamp,
        writes: &[(Key, Bytes)],
    ) -> Result<(), UnknownFormat> {
        for (key, write) in writes {
            let before = self.get(key);
            let after = semantics.apply(key, at, write, before.as_deref())?;
            self.put(key, after.map(Bytes::from));
        }
        Ok(())
    }
}
