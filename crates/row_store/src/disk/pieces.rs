//! Stores a large value in pieces under keys of their own.
//!
//! lsm-tree keeps a value in one block, and a merge or a scan holds a block of every run. Whole values would therefore
//! take their size in memory for each run and thread.
//!
//! ```text
//! head    MARK | length u64                                        stands in for the value
//! piece   0x84 | table u32 | SHA-256 of the value's key | index u32     256 KiB of it, or the rest
//! ```
//!
//! One atomic write changes a head, stores its pieces and deletes the surplus ones of the old value.

use super::spill_file::SpillFiles;
use super::tables::Tables;
use crate::{Change, Cursor, Error, Run, Snapshot, Spill, Summary, key, spill, turn};
use protocol::{Bytes, TableId, invariant};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The largest value that is stored whole.
const WHOLE_MAX: usize = 1 << 20;

const PIECE_BYTES: usize = 256 << 10;

/// A value has at most one piece for this many of its bytes.
pub(super) const BYTES_PER_PIECE_MIN: u64 = (WHOLE_MAX / (WHOLE_MAX / PIECE_BYTES + 1)) as u64;

/// The memory of a waiting change besides its value.
const CHANGE_OVERHEAD: usize = 128;

/// No value starts like this, because each starts with the small number of its format.
const MARK: &[u8; 16] = b"\xffvalue in pieces";

/// The table of a key whose value may be large.
fn owner(key: &[u8]) -> Option<TableId> {
    key::table_of(key).filter(|_| matches!(key[0], key::ENTRY | key::CHANGE))
}

fn length_in(head: &[u8]) -> Option<usize> {
    usize::try_from(u64::from_be_bytes(head.strip_prefix(MARK)?.try_into().ok()?)).ok()
}

/// Whether a stored value may stand in for pieces.
pub(super) fn is_head(stored: &[u8]) -> bool {
    stored.starts_with(MARK)
}

fn piece_keys(table: TableId, key: &[u8]) -> impl Iterator<Item = Bytes> + use<> {
    let prefix = [&key::pieces_prefix(table)[..], &Sha256::digest(key)[..]].concat();
    (0..=u32::MAX).map(move |index| [&prefix[..], &index.to_be_bytes()].concat().into())
}

/// The value that is `stored` under `key`. Returns `None` if its table was dropped, and a merge has removed a piece.
pub(super) fn join(tables: &Tables, key: &[u8], stored: Bytes) -> Result<Option<Bytes>, Error> {
    let Some((length, table)) = length_in(&stored).and_then(|length| Some((length, owner(key)?))) else {
        return Ok(Some(stored));
    };
    turn::take_for(length);
    let (value, is_whole) = Bytes::filled_by(length, |value| {
        for (part, piece_key) in value.chunks_mut(PIECE_BYTES).zip(piece_keys(table, key)) {
            match tables.get(&piece_key)? {
                Some(piece) if piece.len() == part.len() => part.copy_from_slice(&piece),
                _ => return Ok(false),
            }
        }
        Ok::<_, Error>(true)
    });
    if is_whole? {
        Ok(Some(value))
    } else if Summary::read(tables)?.dropped.contains(&table) {
        Ok(None)
    } else {
        Err(Error::damaged(tables.dir(), "a piece of a large value is missing"))
    }
}

/// Collects the pieces of one write. Their keys follow those of all values.
struct Splitter<'a> {
    tables: &'a Tables,
    old_values: Cursor<'a>,
    may_split: bool,
    /// The table of the last change, and whether an old value of it may have pieces.
    last: Option<(TableId, bool)>,
    spill: SpillFiles<'a>,
    waiting: BTreeMap<Bytes, Option<Bytes>>,
    waiting_bytes: usize,
    spilled: Vec<Run<'static>>,
}

impl Splitter<'_> {
    /// The number of pieces that the stored value of `key` has. Most tables have none, and need no lookup.
    fn old_count(&mut self, table: TableId, key: &[u8]) -> Result<usize, Error> {
        if self.last.is_none_or(|(last, _)| last != table) {
            self.last = Some((table, self.tables.has_had(&key::pieces_prefix(table))?));
        }
        if self.last == Some((table, false)) {
            return Ok(0);
        }
        Ok((self.old_values)(key)?.and_then(|old| length_in(&old)).map_or(0, |length| length.div_ceil(PIECE_BYTES)))
    }

    /// Returns the change that takes the place of this one.
    fn split(&mut self, (key, value): Change) -> Result<Change, Error> {
        let Some(table) = owner(&key) else { return Ok((key, value)) };
        invariant!(value.as_deref().and_then(length_in).is_none(), "no value has the form of a head");
        let large = value.as_deref().filter(|value| self.may_split && value.len() > WHOLE_MAX);
        let mut pieces = large.unwrap_or_default().chunks(PIECE_BYTES);
        let count = pieces.len().max(self.old_count(table, &key)?);
        if count > 0 {
            for piece_key in piece_keys(table, &key).take(count) {
                self.add(piece_key, pieces.next().map(Bytes::copy_of))?;
            }
        }
        let head = large.map(|large| [&MARK[..], &(large.len() as u64).to_be_bytes()].concat().into());
        Ok((key, head.or(value)))
    }

    fn add(&mut self, key: Bytes, piece: Option<Bytes>) -> Result<(), Error> {
        self.waiting_bytes += CHANGE_OVERHEAD + piece.as_ref().map_or(0, |piece| piece.len());
        self.waiting.insert(key, piece);
        // Each run keeps a file open. Growing runs keep their number and their memory near the root of the write's size.
        if self.waiting_bytes > self.spill.memory_max() * (1 + self.spilled.len() / 8) {
            self.spilled.push(self.spill.store(std::mem::take(&mut self.waiting))?);
            self.waiting_bytes = 0;
        }
        Ok(())
    }

    fn into_runs(mut self) -> Vec<Run<'static>> {
        self.spilled.push(Box::new(self.waiting.into_iter().map(Ok)));
        self.spilled
    }
}

/// The sorted `changes` to `tables` as they are stored. Without `may_split`, old pieces are only deleted.
pub(super) fn split<'a>(
    tables: &'a Tables,
    may_split: bool,
    changes: impl Iterator<Item = Result<Change, Error>> + 'a,
) -> impl Iterator<Item = Result<Change, Error>> + 'a {
    let mut changes = changes.fuse().peekable();
    let mut splitter = Some(Splitter {
        tables,
        old_values: tables.stored_cursor(),
        may_split,
        last: None,
        spill: SpillFiles(tables.dir()),
        waiting: BTreeMap::new(),
        waiting_bytes: 0,
        spilled: Vec::new(),
    });
    let mut pieces = spill::merge(Vec::new());
    std::iter::from_fn(move || {
        let precedes_pieces = |change: &Result<Change, Error>| !matches!(change, Ok((key, _)) if key[0] > key::PIECE);
        if let Some(splitter) = &mut splitter
            && let Some(change) = changes.next_if(precedes_pieces)
        {
            return Some(change.and_then(|change| splitter.split(change)));
        }
        if let Some(splitter) = splitter.take() {
            pieces = spill::merge(splitter.into_runs());
        }
        pieces.next().or_else(|| changes.next())
    })
}

#[cfg(test)]
mod tests {
    use super::super::compactor::merge_all;
    use super::super::testing::{TestTree, noise};
    use super::*;
    use crate::LargeRows;
    use lsm_tree::AbstractTree;

    fn tree(name: &str, may_split: bool) -> TestTree {
        let test = TestTree::new(name, 1 << 20);
        if may_split {
            test.tree.sizes.get_or_init(|| LargeRows::new(usize::MAX, Box::new(|| {})).of_tree(0));
        }
        test
    }

    fn value(length: usize) -> Bytes {
        let blocks = Vec::from_iter((0..=length >> 10).map(|nth| noise((length + nth) as u32)));
        Bytes::copy_of(&blocks.concat()[..length])
    }

    fn write(test: &TestTree, changes: &[Change], summary: &Summary) {
        test.tree.write(changes.iter().cloned().chain([summary.to_change()]).map(Ok), None).unwrap();
    }

    fn piece_count(test: &TestTree) -> usize {
        test.tree.current().tables.scan(&key::with_prefix(&[key::PIECE]), false).count()
    }

    #[test]
    fn a_value_has_just_its_own_pieces_and_reads_the_same_on_every_path() {
        let test = tree("pieces", true);
        let long_key = [&TestTree::key(2)[..], &[7; 70_000]].concat().into();
        let keys = [TestTree::key(1), long_key, key::of_change(b"change")];
        let steps = [(WHOLE_MAX, 0), (6 << 20, 24), (WHOLE_MAX + 1, 5), (9, 0), (2 << 20, 8), (0, 0)];
        for (length, pieces) in steps {
            let new = (length > 0).then(|| value(length));
            let before = test.tree.current().tables;
            let old = before.get(&keys[0]).unwrap();
            write(&test, &keys.clone().map(|key| (key, new.clone())), &Summary::default());
            if pieces == 5 {
                merge_all(&test.tree).unwrap();
            }
            assert_eq!(piece_count(&test), 3 * pieces);
            assert_eq!(before.get(&keys[0]).unwrap(), old);
            let tables = Tables::read(&test.tree.dir, super::super::Verify::Metadata).unwrap();
            let mut cursor = tables.cursor();
            for key in &keys {
                let scan = |backwards| tables.scan(&key::with_prefix(key), backwards).next().map(|of| of.unwrap().1);
                for found in [tables.get(key).unwrap(), cursor(key).unwrap(), scan(false), scan(true)] {
                    assert_eq!(found, new);
                }
            }
        }
    }

    #[test]
    fn a_head_and_the_key_of_a_piece_are_pinned() {
        assert_eq!(length_in(b"\xffvalue in pieces\0\0\0\0\0\x20\0\x01"), Some((2 << 20) + 1));
        let key = piece_keys(TableId(70), b"abc").nth(3).unwrap();
        assert_eq!((&key[..7], &key[36..]), (&b"\x84\0\0\0\x46\xba\x78"[..], &b"\xad\0\0\0\x03"[..]));
    }

    #[test]
    fn values_stay_whole_until_pieces_are_allowed() {
        let test = tree("whole", false);
        write(&test, &[(TestTree::key(1), Some(value(2 << 20)))], &Summary::default());
        assert_eq!(piece_count(&test), 0);
    }

    #[test]
    fn pieces_are_no_garbage() {
        let test = tree("garbage", true);
        let mut summary = Summary::default();
        let large = value(4 << 20);
        summary.replace(TableId(1), &TestTree::key(1), None, Some(&large));
        write(&test, &[(TestTree::key(1), Some(large))], &summary);
        assert!(!test.tree.current().has_much_garbage(0));
    }

    #[test]
    fn a_missing_piece_is_damage_unless_its_table_was_dropped() {
        let test = tree("missing", true);
        write(&test, &[(TestTree::key(1), Some(value(4 << 20)))], &Summary::default());
        merge_all(&test.tree).unwrap();
        let span = key::with_prefix(&key::pieces_prefix(TableId(1)));
        assert!(test.tree.compact(false, |lsm| lsm.drop_range::<&[u8], _>(span.bounds())).unwrap());
        assert!(matches!(test.tree.current().tables.get(&TestTree::key(1)), Err(Error::Damaged { .. })));

        write(&test, &[], &Summary { dropped: [TableId(1)].into(), ..Summary::default() });
        assert_eq!(test.tree.current().tables.scan(&key::all_entries(), false).count(), 0);
        merge_all(&test.tree).unwrap();
        assert_eq!(piece_count(&test), 0);
    }
}
