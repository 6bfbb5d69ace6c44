//! Helpers for matching messages and running scripts.

use protocol::message::{Message, PreAccept, ReplyVerb, Request, Verb};
use protocol::{Ballot, Command, Epoch, Hlc, NodeId, TxnId};
use sim::{Mutant, Ruling, Script, Sent, Setting};
use std::cell::Cell;

/// Settings with a long progress delay and no eviction, so that the test controls recovery and can inspect commands.
pub(crate) fn quiet() -> Setting {
    Setting { progress: 20_000, is_evicted: false, ..setting() }
}

pub(crate) fn setting() -> Setting {
    Setting { mutant: INJECTED.get(), ..Setting::default() }
}

thread_local! {
    /// The bug injected into the scenarios that run on this thread.
    pub(crate) static INJECTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// The properties of a message that rules match on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) name: &'static str,
    /// The transaction's original coordinator, or zero if the message has no transaction.
    pub(crate) owner: u32,
    /// Whether the message has ballot zero.
    pub(crate) is_live: bool,
}

impl Seen {
    pub(crate) fn is(&self, names: &[&str]) -> bool {
        names.contains(&self.name)
    }
}

pub(crate) fn seen(from: NodeId, to: NodeId, message: &Message) -> Seen {
    let is_live = match message {
        Message::Request(request) => request.verb.ballot().is_zero(),
        Message::Reply(reply) => reply.ballot.is_zero(),
        Message::InformDurable(_) | Message::InformTraced(_) | Message::Delegate(_) | Message::InformDelegated(_) => {
            false
        }
    };
    let id = message.subject().unwrap_or(TxnId::NONE);
    Seen { from: from.0, to: to.0, name: message.name(), owner: id.node().0, is_live }
}

pub(crate) fn rule(script: &mut Script, mut rule: impl FnMut(Seen) -> Ruling + 'static) {
    script.rule(move |from, to, message| rule(seen(from, to, message)));
}

pub(crate) fn release(script: &mut Script, which: impl Fn(Seen) -> bool) {
    script.release_where(|from, to, message| which(seen(from, to, message)));
}

pub(crate) fn hold_if(is_held: bool) -> Ruling {
    if is_held { Ruling::Hold } else { Ruling::Pass }
}

pub(crate) fn drop_if(is_lost: bool) -> Ruling {
    if is_lost { Ruling::Drop } else { Ruling::Pass }
}

/// Runs until `is_done` and returns the elapsed ticks, or `None` after `ticks`.
pub(crate) fn run_until(script: &mut Script, ticks: u64, is_done: impl Fn(&Script) -> bool) -> Option<u64> {
    (0..=ticks).find(|tick| {
        if *tick > 0 {
            script.run_for(1);
        }
        is_done(script)
    })
}

/// The command of a single-key transaction at `node`.
pub(crate) fn command(script: &Script, node: u32, number: u32) -> Command {
    script.commands(node, number).into_iter().next().unwrap_or_default()
}

pub(crate) fn id_of(script: &Script, number: u32) -> TxnId {
    script.txn_id(number).expect("the transaction has started")
}

/// The replies that `from` has sent for `id`, in order.
pub(crate) fn replies(script: &Script, from: u32, id: TxnId) -> Vec<ReplyVerb> {
    let reply = |sent: &Sent| match &sent.message {
        Message::Reply(reply) if sent.from.0 == from && reply.txn_id == id => Some(reply.verb.clone()),
        _ => None,
    };
    script.sent().iter().filter_map(reply).collect()
}

/// Number of replies of kind `name` that `from` has sent for `id`.
pub(crate) fn count(script: &Script, from: u32, id: TxnId, name: &str) -> usize {
    replies(script, from, id).iter().filter(|verb| verb.name() == name).count()
}

/// The first PreAccept sent for `id`.
pub(crate) fn pre_accept_of(script: &Script, id: TxnId) -> (Request, PreAccept) {
    let found = script.sent().iter().find_map(|sent| match &sent.message {
        Message::Request(request) if request.txn_id == id => match &request.verb {
            Verb::PreAccept(pre_accept) => Some((request.clone(), pre_accept.clone())),
            _ => None,
        },
        _ => None,
    });
    found.expect("a PreAccept was sent")
}

/// A ballot of node 3 that is below any that a coordinator issues.
pub(crate) fn ballot(number: u64) -> Ballot {
    Ballot::new(Epoch(1), Hlc(number), NodeId(3))
}
