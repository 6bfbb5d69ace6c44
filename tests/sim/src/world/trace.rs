//! Hashes and prints what happens in a run.

use protocol::TxnId;
use protocol::message::Message;

/// Rolling hashes of a run, and an optional sink for the text trace.
pub(super) struct Trace<'a> {
    pub(super) hash: u64,
    pub(super) shape: u64,
    pub(super) print: Option<&'a mut dyn FnMut(&str)>,
}

impl Trace<'_> {
    pub(super) fn mix(&mut self, time: u64, parts: &[u64]) {
        let fold = |hash: u64, part: u64| (hash ^ part).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
        self.shape = parts.iter().fold(self.shape, |hash, part| fold(hash, *part));
        self.hash = parts.iter().fold(fold(self.hash, time), |hash, part| fold(hash, *part));
    }

    pub(super) fn say(&mut self, time: u64, text: impl FnOnce() -> String) {
        if let Some(print) = &mut self.print {
            print(&format!("{:>10.3} {}", time as f64 / 1000.0, text()));
        }
    }
}

pub(super) fn shown(message: &Message) -> String {
    match message {
        Message::Request(request) => format!("{} {:?}", request.txn_id, request.verb),
        Message::Reply(reply) => format!("{} {:?} {:?}", reply.txn_id, reply.ballot, reply.verb),
        Message::InformDurable(inform) => format!("{inform:?}"),
        Message::InformTraced(session) => format!("{session:?}"),
        Message::Delegate(request) => format!("{request:?}"),
        Message::InformDelegated(inform) => format!("{inform:?}"),
    }
}

pub(super) fn shown_diff(diff: &protocol::CommandDiff) -> String {
    let mut shown = String::new();
    if let Some(status) = diff.status {
        shown += &format!("{status:?} ");
    }
    if let Some(promised) = diff.promised {
        shown += &format!("promised {promised:?} ");
    }
    if let Some(at) = diff.execute_at {
        shown += &format!("at {at} ");
    }
    if let Some((known, deps)) = &diff.deps {
        let ids: Vec<TxnId> = deps.ids().collect();
        shown += &format!("{known:?} {ids:?} ");
    }
    if let Some(durability) = diff.durability {
        shown += &format!("{durability:?}");
    }
    shown
}
