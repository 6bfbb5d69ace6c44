//! Limits the terms of one entry in a secondary index.
//!
//! Each term repeats the entry's key, and a collection may have millions. An entry with too many is listed once under
//! [`OVERFLOW`] instead, which every lookup includes. That is safe, because a query filters the rows that an index lists.

use protocol::{Indexer, Key};

/// The term that stands for all terms of an entry that has too many. It is longer than any other term, and sorts after
/// all of them.
pub(crate) const OVERFLOW: &[u8] = &[0xff; 257];

/// The memory for the terms of one entry, each of which counts for the entry's key and `TERM_COST`. These numbers are part
/// of the stored format, because they decide which keys a later change removes.
const BYTES_MAX: usize = 32 << 20;
const TERM_COST: usize = 256;

/// The terms of an entry, or only [`OVERFLOW`].
pub(crate) fn of(indexer: &Indexer, key: &Key, name: &[u8], value: &[u8]) -> Vec<Vec<u8>> {
    let most = (BYTES_MAX / (TERM_COST + key.partition.len() + name.len())).max(1);
    let terms = indexer(key, name, value, most + 1);
    if terms.len() > most { vec![OVERFLOW.to_vec()] } else { terms }
}

/// Whether a lookup lists an entry that has these `terms`.
pub(crate) fn any(terms: &[Vec<u8>], is_wanted: impl Fn(&[u8]) -> bool) -> bool {
    terms.iter().any(|term| is_wanted(term) || term == OVERFLOW)
}
