//! A part: a few megabytes of entries in order.
//!
//! ```text
//! part    "accordB\n" | version=1 | backup id 8 | stage 1 | number 8 | body size 4 | body, as an LZ4 block | SHA-256
//! body    MessagePack: a list of entries, each with its key, name and value
//! ```

use crate::{BackupId, Stage};
use protocol::{Entry, Key, invariant, paranoid};
use sha2::{Digest, Sha256};

const MAGIC: &[u8] = b"accordB\n";
pub(crate) const VERSION: u8 = 1;

/// The most bytes of a part, and of its body.
pub const BYTES_MAX: usize = 512 << 20;

/// Which part of which backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartId {
    /// The backup.
    pub backup: BackupId,
    /// The kind of its tables.
    pub stage: Stage,
    /// Counts the parts of the stage from zero.
    pub number: u64,
}

/// The approximate size of an entry in memory and in a body.
pub fn weight((key, (name, value)): &(Key, Entry)) -> usize {
    size_of::<(Key, Entry)>() + key.partition.len() + name.len() + value.len()
}

impl PartId {
    /// The name of the file.
    pub fn file(self) -> String {
        format!("{}/{:08}.part", self.stage.name(), self.number)
    }

    /// What binds the contents to this part.
    pub fn label(self) -> Vec<u8> {
        [&self.backup.0.to_be_bytes()[..], &[self.stage as u8], &self.number.to_be_bytes()].concat()
    }

    /// The stored form. Fails if an entry is so large that the part could not be read again.
    pub fn encode(self, entries: &[(Key, Entry)]) -> Result<Vec<u8>, String> {
        paranoid!(
            entries.is_sorted_by_key(|(key, (name, _))| (key.table, key, name)),
            "a part has its entries in the order of the row store"
        );
        seal(VERSION, &self.label(), &entries)
    }

    /// Checks and reads the stored form.
    pub fn decode(self, bytes: &[u8]) -> Result<Vec<(Key, Entry)>, &'static str> {
        open(VERSION, &self.label(), bytes)
    }
}

/// Compresses `contents` and adds a checksum. `label` says which file this is.
pub(crate) fn seal(version: u8, label: &[u8], contents: &impl serde::Serialize) -> Result<Vec<u8>, String> {
    let body = cluster::encode(&[], contents);
    if body.len() > BYTES_MAX / 2 {
        return Err(format!("a row is larger than {} MiB", (BYTES_MAX / 2) >> 20));
    }
    let size = (body.len() as u32).to_be_bytes();
    let mut bytes = [MAGIC, &[version], label, &size, &lz4_flex::block::compress(&body)].concat();
    bytes.extend_from_slice(&Sha256::digest(&bytes));
    invariant!(bytes.len() <= BYTES_MAX, "a restore accepts every part that a backup writes");
    Ok(bytes)
}

pub(crate) fn version_of(bytes: &[u8]) -> Option<u8> {
    bytes.strip_prefix(MAGIC)?.first().copied()
}

/// The inverse of [`seal`].
pub(crate) fn open<T: serde::de::DeserializeOwned>(version: u8, label: &[u8], bytes: &[u8]) -> Result<T, &'static str> {
    let intact = bytes.split_last_chunk::<32>().filter(|(signed, sum)| Sha256::digest(signed)[..] == sum[..]);
    let (signed, _) = intact.ok_or("the file is damaged: its checksum is wrong")?;
    let rest = signed.strip_prefix(MAGIC).and_then(|rest| rest.strip_prefix(&[version]));
    let rest = rest.ok_or("the file has an unknown format; use the accordd that wrote it, or a later one")?;
    let rest = rest.strip_prefix(label).ok_or("the file is another part, or of another backup")?;
    let decode = || {
        let (size, block) = rest.split_first_chunk()?;
        let size = Some(u32::from_be_bytes(*size) as usize).filter(|size| *size <= BYTES_MAX)?;
        cluster::decode(&lz4_flex::block::decompress(block, size).ok()?)
    };
    decode().ok_or("the file is malformed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Bytes, TableId, Token};

    const ID: PartId = PartId { backup: BackupId(0xabc), stage: Stage::Quorum, number: 2 };
    const PINNED: &[u8] = include_bytes!("../tests/golden/00000002.part");

    #[test]
    fn version_1_is_pinned() {
        let key = Key::with_token(11, Token(-2), TableId(64), b"key");
        let entries = vec![(key, (Bytes::copy_of(b"\x01name"), Bytes::copy_of(b"value")))];
        assert_eq!(ID.decode(PINNED), Ok(entries.clone()));
        assert_eq!(ID.decode(&ID.encode(&entries).unwrap()), Ok(entries));
        assert_eq!(ID.file(), "quorum/00000002.part");
    }

    #[test]
    fn a_damaged_truncated_or_misplaced_part_is_refused() {
        for at in 0..PINNED.len() {
            let mut bytes = PINNED.to_vec();
            bytes[at] ^= 1;
            assert!(ID.decode(&bytes).is_err() && ID.decode(&PINNED[..at]).is_err(), "byte {at}");
        }
        for other in
            [PartId { number: 3, ..ID }, PartId { stage: Stage::Hardened, ..ID }, PartId { backup: BackupId(1), ..ID }]
        {
            assert!(other.decode(PINNED).is_err());
        }
    }
}
