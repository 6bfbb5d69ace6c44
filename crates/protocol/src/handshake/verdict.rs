//! A dialler's request for admission, and the verdicts that it receives.

use super::{Introduction, Profile, Versions};
use crate::NodeId;
use std::fmt;
use std::time::Duration;

/// An authenticated dialler that waits for a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The dialler's id.
    pub node: NodeId,
    /// A random id of the dialler's process.
    pub incarnation: u64,
    /// The dialler's journal.
    pub introduction: Introduction,
    /// The dialler's versions, founding ring and runs.
    pub profile: Profile,
}

/// The check that a dialler failed. The discriminant is the code on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The dialler's journal may lack votes that the node has cast.
    Journal = 0,
    /// The two nodes have different token rings.
    Placement = 2,
    /// Another running process has the dialler's node id.
    Duplicate = 3,
    /// The acceptor cannot admit a peer at the moment.
    Unavailable = 4,
}

/// Why an acceptor refused a dialler. Both nodes log the reason, so it names nodes by id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The check that failed.
    pub kind: RefusalKind,
    /// The explanation for the operator.
    pub reason: String,
}

impl Refusal {
    /// Refuses `node` because its journal is not the one that it used before.
    pub fn other_journal(node: u32) -> Self {
        let reason =
            format!("node {node} has a different journal than before, or an older copy of it, and may have lost votes");
        Self { kind: RefusalKind::Journal, reason }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Refusal {}

/// The results of a link's handshakes since the process started.
#[derive(Debug, Clone, Default)]
pub struct LinkState {
    /// At least one connection attempt has succeeded or failed.
    pub has_tried: bool,
    /// The peer's versions when it last admitted this node.
    pub admitted_by: Option<Versions>,
    /// Why the peer refused the latest attempt. A refused journal is reported until an attempt succeeds.
    pub refusal: Option<Refusal>,
    /// Time from the first to the latest of the consecutive refusals of this kind.
    pub refused_for: Duration,
}
