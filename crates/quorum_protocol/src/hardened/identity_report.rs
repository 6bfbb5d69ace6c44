//! The request of `accordd keys` on the client port. It needs no login: the administrator has signed each record in it.
//!
//! ```text
//! request   PREFIX | nonce 16 | identity records
//! reply     MessagePack of a `Reply`
//! ```

use protocol::Bytes;
use protocol::message::Service;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The kind and the format of the request.
pub const PREFIX: [u8; 2] = Service::Identities.prefix(1);

/// A report with the node's signature, or the reason for a refusal.
pub type Reply = Result<(Report, Bytes), String>;

/// What a node has, once it has stored the records of the request.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// Its encoded [`auth::Successors`].
    pub successors: Bytes,
    /// The serial number of the identity that it uses for itself and for each peer.
    pub serials: BTreeMap<u32, u64>,
    /// Whether it has a policy of hardened tables.
    pub has_policy: bool,
}

impl Report {
    /// What the node signs.
    pub fn message(&self, nonce: &[u8; 16]) -> Vec<u8> {
        let mut message = [&b"AHC1.identities"[..], nonce].concat();
        crate::encode(self, &mut message);
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signed_report_keeps_its_format() {
        let report = Report { successors: Bytes::copy_of(b"r"), serials: BTreeMap::from([(1, 2)]), has_policy: true };
        assert_eq!(
            report.message(b"0123456789abcdef"),
            b"AHC1.identities0123456789abcdef\x93\xc4\x01r\x81\x01\x02\xc3"
        );
    }
}
