//! Crash triggers for the exhaustive tests: each kills a node or a coordination at a given protocol step.

use super::{Event, World};
use crate::faults::Tail;
use protocol::message::{Message, Reply, Request};
use protocol::{NodeId, TxnId};

/// The protocol step at which a crash is injected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum KillPoint {
    /// A coordinator sends this request, and only the nodes in the bit set `reached` receive it.
    Sending { verb: &'static str, reached: u8 },
    /// A coordinator knows the outcome and has not yet answered its client.
    Answering,
    /// A replica has received this request and not yet processed it.
    Received { verb: &'static str, node: NodeId },
    /// A replica has appended its record for this request and not yet synced it.
    Appended { verb: &'static str, node: NodeId },
    /// A replica has synced and not yet sent this reply.
    Synced { verb: &'static str, node: NodeId },
    /// A replica has just sent this reply.
    Answered { verb: &'static str, node: NodeId },
}

/// The scope and duration of an injected crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Death {
    /// Only the coordination is killed; its node keeps running.
    Coordination,
    /// The node is down for this many ticks, or permanently if `None`.
    Node(Option<u64>),
}

/// A crash to inject when its kill point is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trap {
    pub(crate) point: KillPoint,
    pub(crate) death: Death,
    /// Whether to match only recovery ballots (true) or only ballot zero (false).
    pub(crate) is_recovery: bool,
}

/// The pending crash triggers in reverse order, and the number that have fired.
#[derive(Default)]
pub(crate) struct Traps {
    pub(crate) waiting: Vec<Trap>,
    pub(crate) sprung: usize,
    /// Whether the request for a pending `Appended` trigger has been delivered.
    is_armed: bool,
}

impl World<'_> {
    /// Returns the next trigger if it matches the ballot kind and `id` was issued by node 1.
    fn trap(&self, id: TxnId, is_live: bool) -> Option<Trap> {
        self.traps.waiting.last().copied().filter(|trap| id.node() == NodeId(1) && trap.is_recovery != is_live)
    }

    fn spring(&mut self, node: NodeId, death: Death) {
        self.traps.waiting.pop();
        self.traps.sprung += 1;
        self.traps.is_armed = false;
        self.trace.say(self.time, || format!("!! injected crash at {node}: {death:?}"));
        if let Death::Node(down) = death {
            self.unnamed.forget_node(node);
            self.node(node).crash(Tail::Torn(0));
            self.node(node).is_lost = down.is_none();
            self.notify_peers(node);
            if let Some(down) = down {
                self.after(down, Event::Restart(node));
            }
        }
    }

    /// Fires a matching `Sending` trigger and returns the nodes that still receive `message`.
    pub(super) fn reached_before_death(&mut self, node: NodeId, message: &Message) -> Option<u8> {
        let Message::Request(request) = message else { return None };
        let trap = self.trap(request.txn_id, request.verb.ballot().is_zero())?;
        match trap.point {
            KillPoint::Sending { verb, reached } if verb == request.verb.name() => {
                if trap.death == Death::Coordination {
                    self.kill_coordination(node, request.txn_id, request.verb.ballot());
                }
                self.spring(node, trap.death);
                Some(reached)
            }
            _ => None,
        }
    }

    /// Fires a matching `Answering` trigger. Returns whether the coordinator crashed.
    pub(super) fn dies_answering(&mut self, node: NodeId, id: Option<TxnId>) -> bool {
        let trap = id
            .and_then(|id| self.trap(protocol::bundle::split_id(id).0, true))
            .filter(|trap| trap.point == KillPoint::Answering);
        trap.inspect(|trap| self.spring(node, trap.death)).is_some()
    }

    /// Fires a matching `Received` trigger or arms an `Appended` one. Returns whether the replica crashed.
    pub(super) fn dies_receiving(&mut self, node: NodeId, request: &Request) -> bool {
        let Some(trap) = self.trap(request.txn_id, request.verb.ballot().is_zero()) else { return false };
        let verb = request.verb.name();
        self.traps.is_armed |= trap.point == KillPoint::Appended { verb, node };
        let is_hit = trap.point == KillPoint::Received { verb, node };
        if is_hit {
            self.spring(node, trap.death);
        }
        is_hit
    }

    /// Fires an armed `Appended` trigger. Called after a store step and before its sync.
    pub(super) fn die_appended(&mut self, node: NodeId) {
        let Some(trap) = self.traps.waiting.last().copied().filter(|_| self.traps.is_armed) else { return };
        if matches!(trap.point, KillPoint::Appended { node: at, .. } if at == node) {
            self.spring(node, trap.death);
        }
    }

    /// Fires a matching `Synced` or `Answered` trigger. Returns whether `reply` is still sent.
    pub(super) fn outlives_until_sent(&mut self, node: NodeId, reply: &Reply) -> bool {
        let Some(trap) = self.trap(reply.txn_id, reply.ballot.is_zero()) else { return true };
        let verb = reply.verb.name();
        let (synced, answered) = (KillPoint::Synced { verb, node }, KillPoint::Answered { verb, node });
        if [synced, answered].contains(&trap.point) {
            self.spring(node, trap.death);
        }
        trap.point != synced
    }
}
