//! Keeps large hints in files. sled loads and copies many values at once, however large they are.
//!
//! ```text
//! value in sled   0xc1 | length u64 | XXH3 u64        the file is `large/KEY`, with the hint's key in hex
//! ```
//!
//! No file is synced. One that is missing or damaged is a lost hint.

use auth::keygen::to_hex;
use protocol::Reader;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};
use xxhash_rust::xxh3::xxh3_64;

/// A larger hint gets a file.
pub(super) const INLINE_BYTES_MAX: usize = 16 << 10;

/// MessagePack never uses this byte, so no hint starts with it.
const MARK: u8 = 0xc1;

/// The length and the checksum, if `value` stands for a file.
fn reference(value: &[u8]) -> Option<(u64, u64)> {
    let mut from = Reader(value.strip_prefix(&[MARK])?);
    Some((from.u64()?, from.u64()?))
}

pub(super) fn has_file(value: &[u8]) -> bool {
    reference(value).is_some()
}

/// The size of the hint that has this value in sled.
pub(super) fn size(value: &[u8]) -> u64 {
    reference(value).map_or(value.len() as u64, |(length, _)| length)
}

pub(super) struct HintFiles(PathBuf);

impl HintFiles {
    pub(super) fn within(hints_dir: &Path) -> Self {
        Self(hints_dir.join("large"))
    }

    fn path(&self, key: &[u8]) -> PathBuf {
        self.0.join(to_hex(key))
    }

    /// Returns the value for sled.
    pub(super) fn write(&self, key: &[u8], hint: &[u8]) -> io::Result<Vec<u8>> {
        fs::create_dir_all(&self.0)?;
        fs::write(self.path(key), hint).inspect_err(|_| self.remove(key))?;
        Ok([&[MARK][..], &(hint.len() as u64).to_be_bytes(), &xxh3_64(hint).to_be_bytes()].concat())
    }

    /// The hint that has this key and value in sled.
    pub(super) fn read(&self, key: &[u8], value: &[u8]) -> io::Result<Vec<u8>> {
        let Some((_, checksum)) = reference(value) else { return Ok(value.to_vec()) };
        let hint = fs::read(self.path(key))?;
        if xxh3_64(&hint) == checksum { Ok(hint) } else { Err(io::Error::other("its checksum is wrong")) }
    }

    /// If that fails, the next start removes the file.
    pub(super) fn remove(&self, key: &[u8]) {
        let _ = fs::remove_file(self.path(key));
    }

    /// Removes the files of all other keys, which a crash has left.
    pub(super) fn retain(&self, keys: impl Iterator<Item = impl AsRef<[u8]>>) {
        let Ok(files) = fs::read_dir(&self.0) else { return };
        let kept: BTreeSet<PathBuf> = keys.map(|key| self.path(key.as_ref())).collect();
        for path in files.flatten().map(|file| file.path()).filter(|path| !kept.contains(path)) {
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_comes_back_whole_or_not_at_all() {
        let dir = std::env::temp_dir().join(format!("accordd-hint-files-{}", std::process::id()));
        let files = HintFiles::within(&dir);
        let value = files.write(b"a", b"hint").unwrap();
        assert_eq!((&value[..9], size(&value)), (&[0xc1, 0, 0, 0, 0, 0, 0, 0, 4][..], 4));
        files.write(b"b", b"hint").unwrap();
        files.retain([b"a"].iter());
        assert_eq!(files.read(b"a", &value).unwrap(), b"hint");
        assert!(files.read(b"b", &value).is_err());
        fs::write(dir.join("large/61"), b"hunt").unwrap();
        assert!(files.read(b"a", &value).is_err());
        assert_eq!(files.read(b"c", b"\x93inline").unwrap(), b"\x93inline");
        fs::remove_dir_all(dir).unwrap();
    }
}
