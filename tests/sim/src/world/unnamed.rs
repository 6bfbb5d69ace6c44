//! Finds the client operation behind each new transaction id.

use protocol::{Blob, NodeId, TxnId, TxnKind};
use std::collections::BTreeSet;

struct Operation {
    node: NodeId,
    number: u32,
    kind: TxnKind,
    body: Blob,
    /// Whether it may begin with a near read, which has an id of its own.
    is_near: bool,
}

/// The operations that a coordinator has received and not yet named in a message, oldest first.
#[derive(Default)]
pub(super) struct Unnamed {
    operations: Vec<Operation>,
    claimed: BTreeSet<TxnId>,
}

impl Unnamed {
    pub(super) fn add(&mut self, node: NodeId, number: u32, kind: TxnKind, body: Blob) {
        self.operations.push(Operation { node, number, kind, body, is_near: false });
    }

    /// Lets the operation that was added last claim an ephemeral id and then another.
    pub(super) fn allow_near_read(&mut self) {
        self.operations.last_mut().expect("an operation was added").is_near = true;
    }

    /// Removes and returns the operation that `id` names. Each id claims at most one, because reads can have equal bodies.
    ///
    /// It is `known` if the coordinator still runs it. Otherwise the kind decides between equal bodies. A coordinator may
    /// run an ephemeral read as an ordinary one, so an operation of another kind is the second choice.
    pub(super) fn claim(&mut self, node: NodeId, id: TxnId, body: &Blob, known: Option<u32>) -> Option<u32> {
        if self.claimed.contains(&id) {
            return None;
        }
        let fits = |operation: &Operation| {
            operation.node == node && operation.body == *body && known.is_none_or(|number| operation.number == number)
        };
        let of_kind = self.operations.iter().position(|operation| fits(operation) && operation.kind == id.kind());
        // A near read at the node's own store has ended before its message is seen here.
        let is_ephemeral = id.kind() == TxnKind::EphemeralRead;
        let near = self.operations.iter().position(|operation| fits(operation) && operation.is_near && is_ephemeral);
        let at = near.or(of_kind).or_else(|| self.operations.iter().position(fits))?;
        self.claimed.insert(id);
        if is_ephemeral && std::mem::take(&mut self.operations[at].is_near) {
            return Some(self.operations[at].number);
        }
        Some(self.operations.remove(at).number)
    }

    pub(super) fn forget(&mut self, number: u32) {
        self.operations.retain(|operation| operation.number != number);
    }

    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.operations.retain(|operation| operation.node != node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc, TxnShape};

    #[test]
    fn equal_reads_claim_one_operation_each() {
        let (node, body) = (NodeId(1), Blob::default());
        let id = |hlc, kind| TxnId::new(Epoch(1), Hlc(hlc), node, TxnShape { kind, ..TxnShape::default() });
        let mut unnamed = Unnamed::default();
        for (number, kind) in [(1, TxnKind::EphemeralRead), (2, TxnKind::Read), (3, TxnKind::EphemeralRead)] {
            unnamed.add(node, number, kind, body.clone());
        }
        assert_eq!(unnamed.claim(node, id(1, TxnKind::Read), &body, None), Some(2));
        assert_eq!(unnamed.claim(node, id(2, TxnKind::EphemeralRead), &body, None), Some(1));
        assert_eq!(unnamed.claim(node, id(2, TxnKind::EphemeralRead), &body, None), None);
        assert_eq!(unnamed.claim(node, id(3, TxnKind::Read), &body, None), Some(3));
        for number in [4, 5] {
            unnamed.add(node, number, TxnKind::Read, body.clone());
        }
        assert_eq!(unnamed.claim(node, id(4, TxnKind::Read), &body, Some(5)), Some(5));
    }

    #[test]
    fn equal_near_reads_each_keep_their_operation_for_a_second_id() {
        let node = NodeId(1);
        let body = Blob::default();
        let id = |hlc, kind| TxnId::new(Epoch(1), Hlc(hlc), node, TxnShape { kind, ..TxnShape::default() });
        let mut unnamed = Unnamed::default();
        for number in [1, 2] {
            unnamed.add(node, number, TxnKind::Read, body.clone());
            unnamed.allow_near_read();
        }
        for number in [1, 2] {
            assert_eq!(unnamed.claim(node, id(number.into(), TxnKind::EphemeralRead), &body, None), Some(number));
        }
        assert_eq!(unnamed.claim(node, id(3, TxnKind::Read), &body, Some(1)), Some(1));
    }
}
