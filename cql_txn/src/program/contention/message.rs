//! What the nodes tell each other about their claims.

use super::{Claim, Owner};
use protocol::message::Service;
use serde::{Deserialize, Serialize};

/// The first bytes of a message: its service, and its format. MessagePack follows.
pub const PREFIX: [u8; 2] = Service::Claims.prefix(1);

/// A message between the [`super::Claims`] of two nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClaimMessage(pub(super) Verb);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Verb {
    /// The sender has this claim, or still has it.
    Announce { claim: Claim, wants_consent: bool },
    /// The sender has nothing before the receiver's claim.
    Consent { owner: Owner, round: u64 },
    /// The sender's claim has ended.
    End(Owner),
    /// The transaction for which the receiver has a claim has ended at the sender.
    Finish(Owner),
}

impl ClaimMessage {
    /// The bytes for a peer.
    pub fn encode(&self) -> Vec<u8> {
        [&PREFIX[..], &crate::program::encode(&self.0)].concat()
    }

    /// `None` if `bytes` are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        crate::program::decode(bytes.strip_prefix(&PREFIX)?).map(Self)
    }
}
