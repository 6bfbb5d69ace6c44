//! The encrypted form of a part or a segment.
//!
//! An envelope is sealed like a [part](crate::part), with version 2, and has the ordinary file inside. Its checksum and
//! its outline are not encrypted, so a capture, `list`, `verify` and `prune` need no secret key.

use crate::part;
use protocol::Bytes;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 2;

/// A public key, perhaps with its secret key.
pub trait Cipher {
    /// The public key as text.
    fn public_key(&self) -> String;

    /// Whether it can decrypt.
    fn has_secret(&self) -> bool;

    /// The result decrypts only under the same `label`.
    fn encrypt(&self, label: &[u8], plain: &[u8]) -> Result<Vec<u8>, String>;

    /// `None` without the secret key, or if the bytes or the label have changed.
    fn decrypt(&self, label: &[u8], encrypted: &[u8]) -> Option<Vec<u8>>;
}

/// An encrypted file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// See [`Cipher::public_key`].
    pub public_key: String,
    /// For a segment, the stored form of its [outline](crate::Segment::outline). Empty for a part.
    pub outline: Bytes,
    /// The ordinary file, encrypted.
    pub contents: Bytes,
}

impl Envelope {
    /// The stored form, for the file with this label.
    pub fn encode(&self, label: &[u8]) -> Result<Vec<u8>, String> {
        part::seal(VERSION, label, self)
    }

    /// Checks and reads the stored form; `None` if the file is not encrypted.
    pub fn decode(label: &[u8], bytes: &[u8]) -> Result<Option<Self>, &'static str> {
        if part::version_of(bytes) != Some(VERSION) {
            return Ok(None);
        }
        part::open(VERSION, label, bytes).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_is_pinned_and_opens_only_under_its_label() {
        let envelope =
            Envelope { public_key: "k".to_owned(), outline: Bytes::copy_of(b"o"), contents: Bytes::copy_of(b"c") };
        let bytes = envelope.encode(b"label").unwrap();
        assert!(bytes.starts_with(b"accordB\n\x02label\0\0\0\x09\x90\x93\xa1k\xc4\x01o\xc4\x01c"));
        assert_eq!(Envelope::decode(b"label", &bytes), Ok(Some(envelope)));
        assert!(Envelope::decode(b"other", &bytes).is_err());
    }
}
