//! Passes messages and deltas through the forms in which a node sends and journals them.

use super::World;
use crate::node::Record;
use protocol::message::Message;
use protocol::{CommandDiff, NodeId, StoreId, TxnId, codec, excerpt};

/// The simulated values are short.
const EXCERPT_LENGTH_MIN: usize = 4;

impl World<'_> {
    pub(super) fn check_encoding(&mut self, message: &Message) {
        let mut bytes = Vec::new();
        codec::encode_compact(message, &mut bytes);
        if codec::decode(&bytes).as_ref() != Ok(message) {
            self.ghost.violate("I12", format!("{message:?} does not survive its encoding"));
        }
    }

    /// What a replay or a load reads in place of `diff`. Appends the shared records to which that refers.
    pub(super) fn journalled(&mut self, node: NodeId, store: StoreId, id: TxnId, diff: &CommandDiff) -> CommandDiff {
        let machine = &self.node(node).stores[usize::from(store.0)].machine;
        if !machine.is_shared(id, diff) {
            return self.recoded(node, store, id, diff);
        }
        let own = diff.referring().indexing(machine.journalled_route(id, diff));
        self.counters.add("deps refer to their route", u64::from(own.indexed_deps.is_some()));
        for content in own.lacking() {
            if self.node(node).shared.contains(id, *content) {
                self.counters.add("record shared", 1);
            } else {
                let record = self.recoded(node, store, id, &diff.shared(*content));
                self.node(node).log.push(Record::Shared(id, Box::new(record)));
                self.node(node).shared.insert(id, *content);
            }
        }
        self.recoded(node, store, id, &own)
    }

    fn recoded(&mut self, node: NodeId, store: StoreId, id: TxnId, diff: &CommandDiff) -> CommandDiff {
        let body = self.node(node).stores[usize::from(store.0)].machine.journalled_body(id, diff);
        let mut bytes = Vec::new();
        codec::encode_diff_compact(id, diff, &[], &mut bytes);
        let decoded = codec::decode_diff(id, &bytes).expect("an encoded delta decodes");
        let shortened = excerpt::shorten(&decoded, body, EXCERPT_LENGTH_MIN);
        self.counters.add("outcome refers to its body", u64::from(shortened.is_some()));
        shortened.unwrap_or(decoded)
    }
}
