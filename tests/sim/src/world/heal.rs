//! Checks liveness by healing in two steps: first a *core* that holds a majority of every shard, then the other nodes.
//!
//! The core must finish all its transactions on its own, within bounded time, messages and ballots.

use super::{CLOSING_MAX, Event, World};
use crate::faults::{FaultClass, Tail};
use crate::links::{LinkFault, LinkPeriod};
use crate::options::TICK;
use protocol::message::{Message, Verb};
use protocol::{Ballot, NodeId, NodeSet, TxnId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Ticks within which the healed core must become quiescent.
const QUIESCE_TICKS_MAX: u64 = 60_000;

/// Ticks between quiescence checks.
const POLL_TICKS: u64 = 50;

/// Maximum number of ballots per undecided transaction while the core heals.
const BALLOTS_MAX: usize = 64;

/// Maximum number of requests per undecided transaction while the core heals.
const MESSAGES_MAX: u32 = 2000;

/// The failure mode of the nodes outside the core.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Away {
    /// The nodes are down.
    #[default]
    Dead,
    /// The nodes receive from the core but cannot send to it.
    Mute,
    /// The nodes send to the core but cannot receive from it.
    Deaf,
    /// The nodes crash and restart repeatedly.
    Flapping,
}

impl Away {
    pub(crate) const ALL: [Self; 4] = [Self::Dead, Self::Mute, Self::Deaf, Self::Flapping];
}

/// The core's membership, and message and ballot counts while it heals.
#[derive(Default)]
pub(crate) struct Healing {
    core: NodeSet,
    away: Vec<NodeId>,
    effort: BTreeMap<TxnId, (u32, BTreeSet<Ballot>)>,
}

impl World<'_> {
    /// Heals the core, checks its liveness, then heals the other nodes. Returns the ticks until the core was quiescent.
    pub(super) fn heal(&mut self) -> u64 {
        let start = self.fault_end() / TICK;
        self.time = self.time.max(start * TICK);
        let core = self.draw_core();
        self.counters.add(&format!("healed {:?}", self.options.storm.away), 1);
        self.trace.say(self.time, || format!("++ {core:?} heal, the others are {:?}", self.options.storm.away));
        let away = self.options.node_ids().into_iter().filter(|node| !core.contains(*node)).collect();
        for node in core.iter() {
            self.end_stall(node);
            self.start_node(node);
        }
        self.healing = Some(Healing { core, away, effort: BTreeMap::new() });
        self.keep_away();
        let rest = self.await_quiescence(start);
        self.ask_core();
        self.heal_remaining();
        rest
    }

    /// Chooses a minimal set of surviving nodes that holds a majority of every shard.
    fn draw_core(&mut self) -> NodeSet {
        let mut core: NodeSet = self.nodes.iter().filter(|node| !node.is_lost).map(|node| node.id).collect();
        let has_quorum = |core: &NodeSet| {
            self.options.topology.shards().iter().all(|shard| core.count_in(shard.nodes()) * 2 > shard.nodes().len())
        };
        for node in &self.options.storm.leaving {
            if core.remove(*node) && !has_quorum(&core) {
                core.insert(*node);
            }
        }
        core
    }

    /// The checkers still need to know that the node has been paused until now.
    fn end_stall(&mut self, node: NodeId) {
        let time = self.time;
        let stall = &mut self.node(node).stall;
        stall.until = stall.until.min(time);
    }

    fn start_node(&mut self, node: NodeId) {
        if !self.node(node).is_up && !self.node(node).is_lost {
            self.restart(node);
        }
    }

    fn keep_away(&mut self) {
        let Some(Healing { core, away, .. }) = &self.healing else { return };
        let (core, away) = (core.clone(), away.clone());
        let pairs = away.iter().flat_map(|out| core.iter().map(|within| (*out, within)));
        let links: BTreeSet<(NodeId, NodeId)> = match self.options.storm.away {
            Away::Mute => pairs.collect(),
            Away::Deaf => pairs.map(|(out, within)| (within, out)).collect(),
            Away::Dead | Away::Flapping => BTreeSet::new(),
        };
        let from = self.fault_time() / TICK;
        let class = FaultClass::Partition;
        self.options.storm.links.push(LinkPeriod { from, until: u64::MAX, fault: LinkFault::Cut, links, class });
        for node in away {
            match self.options.storm.away {
                Away::Dead => self.stop_node(node),
                Away::Mute | Away::Deaf => self.start_node(node),
                Away::Flapping => self.flap(node),
            }
        }
    }

    fn stop_node(&mut self, node: NodeId) {
        if self.node(node).is_up {
            self.unnamed.forget_node(node);
            self.node(node).crash(Tail::Kept);
            self.notify_peers(node);
        }
    }

    /// Crashes or restarts `node`, and schedules the next toggle while the core is healing.
    pub(super) fn flap(&mut self, node: NodeId) {
        if self.healing.is_none() || self.node(node).is_lost {
            return;
        }
        if self.node(node).is_up {
            self.stop_node(node)
        } else {
            self.start_node(node)
        }
        let delay = self.tape.number(|| format!("flap {node}"), 20, || 20 + self.schedule.below(400));
        self.after(delay, Event::Flap(node));
    }

    /// Whether a scheduled restart of `node` is suppressed because it is outside the core.
    pub(super) fn is_kept_down(&self, node: NodeId) -> bool {
        self.healing.as_ref().is_some_and(|healing| healing.away.contains(&node))
    }

    fn await_quiescence(&mut self, start: u64) -> u64 {
        loop {
            let ticks = self.time / TICK - start;
            if self.ghost.violation.is_some() || self.unfinished_in_core().is_none() {
                return ticks;
            }
            if ticks > QUIESCE_TICKS_MAX {
                let open = self.unfinished_in_core().unwrap_or_default();
                self.ghost.violate(
                    "T-LIVE",
                    format!("{open}, {QUIESCE_TICKS_MAX} ticks after a quorum of every shard healed"),
                );
                return ticks;
            }
            self.run_until(self.time + POLL_TICKS * TICK);
        }
    }

    /// Describes unfinished work in the core, or returns `None` if it is quiescent.
    fn unfinished_in_core(&self) -> Option<String> {
        let core = &self.healing.as_ref()?.core;
        let mut nodes = self.nodes.iter().filter(|node| core.contains(node.id));
        nodes.find_map(|node| {
            if node.coordination_count() > 0 {
                return Some(format!("{} coordinates {} transactions", node.id, node.coordination_count()));
            }
            let watched: usize = node.stores.iter().map(|store| store.machine.watched_count()).sum();
            (watched > 0).then(|| format!("{} has {watched} transactions in its progress log", node.id))
        })
    }

    /// Checks that every key can be read using only the core.
    fn ask_core(&mut self) {
        let Some(core) = self.healing.as_ref().map(|healing| healing.core.iter().collect::<Vec<_>>()) else { return };
        for key in self.options.key_numbers() {
            let mut tries = 0;
            while self.ghost.violation.is_none() {
                if tries == CLOSING_MAX && self.options.recovery_can_starve() {
                    break;
                }
                if tries == CLOSING_MAX {
                    return self
                        .ghost
                        .violate("T-LIVE", format!("key {key} cannot be read although a quorum is healthy"));
                }
                let begun = self.workload.closing_read(&self.options, key, self.events);
                let number = begun.request.0 as u32;
                self.begin(core[tries as usize % core.len()], begun);
                let deadline = self.time + 2 * self.options.deadline * TICK;
                while !self.answers.contains_key(&number) && self.time < deadline && self.ghost.violation.is_none() {
                    self.run_until(self.time + 10 * TICK);
                }
                if self.workload.is_ok(number) {
                    break;
                }
                tries += 1;
                // Back off, because the read may have been rejected immediately.
                self.run_until(self.time + POLL_TICKS * TICK);
            }
        }
    }

    fn heal_remaining(&mut self) {
        self.options.storm.links.pop();
        for node in self.healing.take().map(|healing| healing.away).unwrap_or_default() {
            self.end_stall(node);
            self.start_node(node);
        }
    }

    /// Counts and bounds the requests and ballots of undecided transactions while the core heals.
    pub(super) fn count_effort(&mut self, message: &Message) {
        let Some(healing) = &mut self.healing else { return };
        let Message::Request(request) = message else { return };
        let id = request.txn_id;
        let is_decided = self.ghost.txns.get(&id).is_some_and(|txn| txn.decided.is_some());
        if is_decided {
            return;
        }
        let (messages, ballots) = healing.effort.entry(id).or_default();
        *messages += 1;
        // CheckStatus does not compete with other ballots.
        if !matches!(request.verb, Verb::CheckStatus(_)) {
            ballots.insert(request.verb.ballot());
        }
        let is_too_much = *messages > MESSAGES_MAX || ballots.len() > BALLOTS_MAX;
        if is_too_much {
            let verdict = format!("{id} took {messages} messages and {} ballots and is not decided", ballots.len());
            self.trace.say(self.time, || format!("the last message was of kind {}", message.kind()));
            self.ghost.violate("T-LIVE", verdict);
        }
    }
}
