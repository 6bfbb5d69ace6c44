//! Checks progress in the midst of the faults, whenever a majority of a shard is healthy and connected (T-LIVE).
//!
//! Faults are briefer than the longest recovery, so no bound on time could be checked between two of them. The fault plan
//! is held instead: what is down, paused, slow or cut off stays so, and no planned fault or client starts. Messages are
//! still lost and coordinations killed, except among the healthy nodes. Those must then serve every key of which they
//! have a majority. The plan goes on afterwards where it stopped, so no fault is left out.

use super::{Event, Queued, World};
use crate::list_append::key_of;
use crate::node::SimNode;
use crate::options::{Language, TICK};
use protocol::{Key, NodeId, NodeSet, Replicas, TxnId};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// In ticks: for how long a set of nodes must be healthy before it is checked, and the step of a check.
const WATCH_TICKS: u64 = 50;
const POLL_TICKS: u64 = 10;

/// A check looks this often whether a key still has its majority, which a move can change.
const REVIEW_TICKS: u64 = 500;

/// Ticks within which each key must be served.
const SERVED_TICKS_MAX: u64 = 60_000;

#[derive(Default)]
pub(super) struct Progress {
    /// The length of all finished holds.
    held_for: u64,
    hold: Option<Hold>,
    /// The healthy nodes at the last poll, and at the last check.
    seen: NodeSet,
    checked: NodeSet,
}

struct Hold {
    since: u64,
    healthy: NodeSet,
    /// The events of the plan, with the times at which they were due.
    postponed: Vec<(u64, Event)>,
}

/// The attempts to use one key.
struct Probe {
    number: u32,
    key: Key,
    tries: u64,
    /// The operation of the last attempt, and the earliest time of the next.
    last: Option<u32>,
    next_at: u64,
}

impl Probe {
    /// The node that gets the next attempt.
    fn node_in(&self, healthy: &NodeSet) -> NodeId {
        let nth = (u64::from(self.number) + self.tries) as usize % healthy.len();
        healthy.iter().nth(nth).expect("an index of the set")
    }
}

fn is_planned(event: &Event) -> bool {
    use Event::{Change, Client, Crash, Fault, List, Restart, Settle};
    matches!(event, Fault(_) | Crash(..) | Restart(_) | Client(..) | Change | List | Settle(_))
        || matches!(event, Event::Driver(super::drivers::DriverEvent::Write(_)))
        || matches!(event, Event::Feed(event) if event.is_planned())
        || matches!(event, Event::Programs(event) if event.is_planned())
        || matches!(event, Event::Tables(event) if event.is_planned())
}

impl World<'_> {
    /// The time of the fault plan, which stands still during a hold.
    pub(super) fn fault_time(&self) -> u64 {
        self.progress.hold.as_ref().map_or(self.time, |hold| hold.since) - self.progress.held_for
    }

    /// The virtual time at which the faults end, unless they are held again.
    pub(super) fn fault_end(&self) -> u64 {
        self.options.fault_end * TICK + self.progress.held_for
    }

    /// Whether random faults may hit a message between these nodes.
    pub(super) fn is_faulty_between(&self, from: NodeId, to: NodeId) -> bool {
        let is_healthy = |hold: &Hold| hold.healthy.contains(from) && hold.healthy.contains(to);
        self.is_faulty() && !self.progress.hold.as_ref().is_some_and(is_healthy)
    }

    pub(super) fn unless_postponed(&mut self, event: Event) -> Option<Event> {
        let Some(hold) = self.progress.hold.as_mut().filter(|_| is_planned(&event)) else { return Some(event) };
        hold.postponed.push((self.time, event));
        None
    }

    /// Runs until the faults end.
    pub(super) fn run_storm(&mut self) {
        while self.is_faulty() && self.ghost.violation.is_none() {
            self.run_until((self.time + WATCH_TICKS * TICK).min(self.fault_end()));
            self.watch_progress();
        }
    }

    /// Checks progress if the nodes that were healthy at the last call still are, and are not those of the last check.
    pub(super) fn watch_progress(&mut self) {
        if !self.has_holds() || !self.is_faulty() {
            return;
        }
        let healthy = self.healthy_nodes();
        if std::mem::replace(&mut self.progress.seen, healthy.clone()) == healthy && healthy != self.progress.checked {
            self.check_progress();
        }
    }

    fn has_holds(&self) -> bool {
        self.options.has_holds && !self.options.recovery_can_starve() && self.ghost.violation.is_none()
    }

    /// Holds the faults until the healthy nodes have served every key that they must.
    pub(super) fn check_progress(&mut self) {
        if !self.has_holds() {
            return;
        }
        let healthy = self.healthy_nodes();
        self.progress.checked = healthy.clone();
        let mut probes = self.probes();
        self.keep_due(&mut probes, &healthy);
        if probes.is_empty() {
            return;
        }
        self.trace.say(self.time, || format!("++ the faults are held, and {healthy:?} are healthy"));
        self.counters.add("progress checked during faults", 1);
        self.counters.add("progress checked beside faulty nodes", (healthy.len() < self.nodes.len()).into());
        let since = self.time;
        self.begin_hold(healthy.clone());
        self.accompany(&probes, &healthy);
        while !probes.is_empty() && self.ghost.violation.is_none() {
            for probe in &mut probes {
                self.retry(probe, &healthy);
            }
            for node in self.nodes.iter_mut().filter(|node| node.stall.until > self.time) {
                node.stall.until += POLL_TICKS * TICK;
            }
            self.run_until(self.time + POLL_TICKS * TICK);
            probes.retain(|probe| !probe.last.is_some_and(|op| self.workload.is_ok(op)));
            let ticks = (self.time - since) / TICK;
            if ticks.is_multiple_of(REVIEW_TICKS) {
                self.keep_due(&mut probes, &healthy);
            }
            if let Some(Probe { number, .. }) = probes.first().filter(|_| ticks >= SERVED_TICKS_MAX) {
                let verdict = format!("key {number} is not served while {healthy:?} are healthy and the faults last");
                self.ghost.violate("T-LIVE", verdict);
                break;
            }
        }
        self.end_hold();
    }

    pub(super) fn begin_hold(&mut self, healthy: NodeSet) {
        let queued = std::mem::take(&mut self.queue).into_sorted_vec().into_iter().rev();
        let (planned, others): (Vec<_>, Vec<_>) = queued.partition(|Reverse(queued)| is_planned(&queued.event));
        self.queue = others.into();
        let postponed = planned.into_iter().map(|Reverse(Queued { time, event, .. })| (time, event)).collect();
        self.progress.hold = Some(Hold { since: self.time, healthy, postponed });
    }

    pub(super) fn end_hold(&mut self) {
        let Some(Hold { since, postponed, .. }) = self.progress.hold.take() else { return };
        self.trace.say(self.time, || "++ the faults go on".to_owned());
        let length = self.time - since;
        self.progress.held_for += length;
        for (time, event) in postponed {
            self.at(time + length, event);
        }
    }

    fn probes(&self) -> Vec<Probe> {
        let key = |number: u32| match &self.options.language {
            Language::Cql(cql) => cql.keys()[number as usize].clone(),
            Language::ListAppend | Language::Reshape(_) => key_of(number, &self.options),
        };
        let probe = |number| Probe { number, key: key(number), tries: 0, last: None, next_at: 0 };
        self.options.key_numbers().into_iter().map(probe).collect()
    }

    /// Uses each excused key that has a majority together with the first attempts, so that they may share a bundle.
    fn accompany(&mut self, due: &[Probe], healthy: &NodeSet) {
        let mut blocked = self.probes();
        blocked.retain(|probe| self.has_majority(healthy, &probe.key) && due.iter().all(|due| due.key != probe.key));
        if blocked.is_empty() || !self.options.has_bundles {
            return;
        }
        self.counters.add("progress checked beside a blocked key", 1);
        for (probe, beside) in blocked.iter().zip(due.iter().cycle()) {
            self.attempt(probe.number, beside.node_in(healthy));
        }
    }

    /// Tries the next healthy node once the last attempt has failed.
    fn retry(&mut self, probe: &mut Probe, healthy: &NodeSet) {
        if self.time < probe.next_at || probe.last.is_some_and(|op| !self.answers.contains_key(&op)) {
            return;
        }
        probe.last = Some(self.attempt(probe.number, probe.node_in(healthy)));
        probe.tries += 1;
        probe.next_at = self.time + probe.tries * WATCH_TICKS * TICK;
    }

    /// Appends to the list with this number, or reads the partition. Returns the operation.
    fn attempt(&mut self, number: u32, node: NodeId) -> u32 {
        let begun = match self.options.language {
            Language::Cql(_) => self.workload.closing_read(&self.options, number, self.events),
            _ => self.workload.scripted(&self.options, self.events, 1 << number, 1 << number),
        };
        let operation = begun.request.0 as u32;
        self.begin(node, begun);
        operation
    }

    /// Of the sets of faultless nodes whose links all work, the one with a majority of the most keys.
    fn healthy_nodes(&self) -> NodeSet {
        let is_well = |node: &&SimNode| {
            let can_persist = self.hosts.get(node.id.0 as usize - 1).is_none_or(|host| !host.cannot_persist);
            let can_sync = !node.is_stalled && node.hung_until <= self.time && node.next_sync_fails.is_none();
            node.is_up && node.stall.until <= self.time && can_persist && can_sync
        };
        let mut sets = vec![NodeSet::from_iter(self.nodes.iter().filter(is_well).map(|node| node.id))];
        let tick = self.fault_time() / TICK;
        let periods = self.options.storm.links.iter().filter(|period| (period.from..period.until).contains(&tick));
        for (one, other) in periods.flat_map(|period| &period.links) {
            for set in std::mem::take(&mut sets) {
                let is_broken = set.contains(*one) && set.contains(*other);
                let parts = [*one, *other].map(|node| set.iter().filter(|of| !is_broken || *of != node).collect());
                for part in parts {
                    if !sets.contains(&part) {
                        sets.push(part);
                    }
                }
            }
        }
        let probes = self.probes();
        let served = |set: &NodeSet| probes.iter().filter(|probe| self.has_majority(set, &probe.key)).count();
        sets.into_iter().max_by_key(|set| (served(set), set.len())).unwrap_or_default()
    }

    /// Whether `nodes` have a majority of every set of replicas that one of them takes to decide on `key`.
    fn has_majority(&self, nodes: &NodeSet, key: &Key) -> bool {
        let is_majority = |set: &Replicas| 2 * set.voters().count_in(nodes) > set.nodes.len();
        let agrees = |node: NodeId| {
            let shard = self.nodes[node.0 as usize - 1].topology.shard_of(key.routing);
            shard.is_some_and(|shard| shard.placements.iter().flat_map(|of| of.deciding_sets()).all(is_majority))
        };
        !nodes.is_empty() && nodes.iter().all(agrees)
    }

    /// Keeps the keys that `healthy` must serve. A key is excused if it lacks a majority, or if it may wait for a
    /// client's unfinished transaction that also has such a key. A bundle links no keys that its members do not.
    fn keep_due(&self, probes: &mut Vec<Probe>, healthy: &NodeSet) {
        let routes = self.ghost.txns.iter().filter(|(id, _)| !id.kind().is_sync_point());
        let routes = routes.flat_map(|(id, txn)| txn.client_keys().map(|keys| (*id, keys)));
        let routes = Vec::from_iter(routes.filter(|(_, keys)| keys.len() > 1));
        let known = BTreeSet::from_iter(routes.iter().flat_map(|(_, keys)| *keys));
        let mut excused = BTreeSet::from_iter(known.into_iter().filter(|key| !self.has_majority(healthy, key)));
        let is_finished = |id: TxnId, key: &Key| {
            let store = usize::from(self.options.slices().store_of(key.routing).0);
            let nodes = healthy.iter().map(|node| &self.nodes[node.0 as usize - 1]);
            nodes.filter(|node| node.topology.replicates(node.id, key)).all(|node| {
                let machine = &node.stores[store].machine;
                let entry = machine.commands_for_key(key).and_then(|cfk| cfk.get(id));
                entry.is_some_and(|entry| entry.status.is_done())
                    || machine.command(id).is_some_and(|command| command.status().is_terminal())
                    || machine.has_truncated(id, std::slice::from_ref(key))
            })
        };
        let mut count = 0;
        while excused.len() > std::mem::replace(&mut count, excused.len()) {
            for (id, keys) in &routes {
                if keys.iter().any(|key| excused.contains(key)) {
                    excused.extend(keys.iter().filter(|key| !is_finished(*id, key)));
                }
            }
        }
        probes.retain(|probe| self.has_majority(healthy, &probe.key) && !excused.contains(&probe.key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::{Fault, FaultClass, Leftover, Planned, Tail};
    use crate::options::{Generator, Options};
    use crate::script::Setting;
    use protocol::Mutant;

    /// Node 1 begins an append, whose replicas then promise a ballot from tomorrow. It is down for 300 ticks.
    fn storm(mutant: Option<Mutant>) -> World<'static> {
        let calm = Setting { mutant, ..Setting::default() }.options();
        let mut options = Options { generator: Generator::Storm, has_holds: true, fault_end: 500, ..calm };
        let planned = |at, fault| Planned { at, node: NodeId(1), fault, class: FaultClass::Kill };
        options.storm.planned = vec![
            planned(1, Fault::Leftover(Leftover::Promise, 86_400_000_000)),
            planned(2, Fault::Crash { tail: Tail::Kept, down: Some(300) }),
            planned(450, Fault::Pause(10)),
        ];
        let mut world = World::new(7, options, None);
        world.begin_scripted(NodeId(1), 1, 1);
        world.run_storm();
        world
    }

    #[test]
    fn a_majority_serves_its_keys_while_a_node_stays_down_and_the_plan_then_goes_on() {
        let world = storm(None);
        assert_eq!(world.ghost.violation, None);
        assert_eq!(world.counters.get("progress checked beside faulty nodes"), 1);
        assert_eq!(world.counters.get("progress checked during faults"), 2);
        assert_eq!(world.counters.get(&FaultClass::Kill.counter()), 3);
        assert!(world.progress.held_for > 0 && world.nodes[0].is_up);
    }

    #[test]
    #[cfg(feature = "mutants")]
    fn a_blocked_majority_is_found_before_the_node_returns() {
        let world = storm(Some(Mutant::BallotBoundByClock));
        let verdict = world.ghost.violation.map(|found| found.verdict);
        assert!(verdict.as_ref().is_some_and(|verdict| verdict.starts_with("key 0 is not served")), "{verdict:?}");
        assert!(!world.nodes[0].is_up);
    }
}
