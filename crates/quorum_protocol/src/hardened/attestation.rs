//! What a node signs about its own state, and what the administrator signs for one node.

use super::Policy;
use crate::codec::put_bytes;
use crate::message::Digest;
use auth::{AdminSecret, ClusterId};
use protocol::{Bytes, Micros, NodeId};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The state of a node at the time of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Attestation {
    /// The epoch of its policy, which is durable, or zero.
    pub epoch: u64,
    /// The [`Self::digest_of`] that policy.
    pub digest: Digest,
    /// The epoch that began the move for which it has all rows, or zero.
    pub received: u64,
    /// Its clock, in microseconds since 1970.
    pub wall: u64,
    /// The active cluster version. Zero if it serves only hardened tables.
    pub version: u8,
}

impl Attestation {
    /// Tells apart two policies with one epoch.
    pub fn digest_of(policy: &Policy) -> Digest {
        // The policy has been verified, so its signature stands for all of it.
        Digest(
            Sha256::new_with_prefix(b"AHC1.held")
                .chain_update(&policy.signed()[..auth::SIGNATURE_LEN])
                .finalize()
                .into(),
        )
    }

    /// The bytes that `node` signs.
    pub fn message(&self, cluster: ClusterId, node: NodeId, nonce: &[u8]) -> Vec<u8> {
        let mut out =
            [&b"AHC1.attest"[..], &cluster.0, &node.0.to_be_bytes(), &self.digest.0, &[self.version]].concat();
        for number in [self.epoch, self.received, self.wall] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        put_bytes(&mut out, nonce);
        out
    }
}

/// A request that the administrator has signed for one node, in place of a superuser's login.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Order {
    /// A recent time of the node, above that of every earlier order, so that no order can be replayed.
    pub at: u64,
    /// An encoded [`crate::message::Request`].
    pub request: Bytes,
    /// The administrator's signature.
    pub signature: Bytes,
}

impl Order {
    /// Signs `request` for `node`.
    pub fn new(admin: &AdminSecret, (cluster, node): (ClusterId, NodeId), at: Micros, request: &[u8]) -> Self {
        let order = Self { at: at.0, request: Bytes::copy_of(request), signature: Bytes::default() };
        Self { signature: Bytes::copy_of(&admin.sign(&order.message(cluster, node))), ..order }
    }

    /// The bytes that the administrator signs.
    pub fn message(&self, cluster: ClusterId, node: NodeId) -> Vec<u8> {
        [&b"AHC1.order"[..], &cluster.0, &node.0.to_be_bytes(), &self.at.to_be_bytes(), &self.request].concat()
    }
}
