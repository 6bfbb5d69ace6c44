//! Tracks which peers take no writes.
//!
//! A node that is short of space tells its peers. Its agent's status cannot serve for that,
//! because the node stays able to change the metadata. The notice affects only the verdict on health.
//!
//! ```text
//! notice   0xdf 1 | 1 if the sender takes no writes, else 0
//! ```

use protocol::message::Service;
use protocol::{Micros, NodeId, NodeSet};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The kind and version bytes that start a notice on a peer link.
pub(crate) const REFUSAL_PREFIX: [u8; 2] = Service::Notice.prefix(1);

/// A notice that its sender has not repeated for this long is void.
const NOTICE_LIFETIME: Micros = Micros::from_secs(5);

pub(crate) fn notice(is_refusing: bool) -> [u8; 3] {
    [REFUSAL_PREFIX[0], REFUSAL_PREFIX[1], u8::from(is_refusing)]
}

/// When each peer last said that it takes no writes. Only admitted peers have an entry.
#[derive(Debug, Default)]
pub(crate) struct PeerRefusals(RefCell<BTreeMap<NodeId, Micros>>);

impl PeerRefusals {
    /// Takes a peer's notice.
    pub(crate) fn take(&self, from: NodeId, bytes: &[u8], now: Micros) {
        if bytes == notice(true) {
            self.0.borrow_mut().insert(from, now);
        } else {
            self.0.borrow_mut().remove(&from);
        }
    }

    pub(crate) fn refusing(&self, now: Micros) -> NodeSet {
        self.0.borrow().iter().filter(|(_, at)| now - **at < NOTICE_LIFETIME).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_holds_until_it_is_withdrawn_or_expires() {
        let refusals = PeerRefusals::default();
        assert_eq!(notice(true), [0xdf, 1, 1]);
        for node in [2, 3] {
            refusals.take(NodeId(node), &notice(true), Micros(0));
        }
        refusals.take(NodeId(3), &notice(false), Micros(1));
        assert_eq!(refusals.refusing(Micros(2)), NodeSet::from_iter([NodeId(2)]));
        assert!(refusals.refusing(NOTICE_LIFETIME).is_empty());
    }
}
