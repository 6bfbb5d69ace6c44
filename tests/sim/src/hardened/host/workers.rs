//! The workers of a node, and the backlog in front of its rows.

use crate::hardened::tables::{Event, PARTITIONS, Tables};
use crate::hardened::{Check, Store};
use protocol::{Entry, Key, NodeId};
use quorum::{Backlog, Counts, Done, Effect, Input, Node, Ready, Replay, Sealed, Slices, Verification};
use std::collections::VecDeque;

/// How long an input may wait for a worker, and how long a verification may take, in microseconds.
const TURN_DELAY_MAX: u64 = 300;
const VERIFICATION_DELAY_MAX: u64 = 3000;

/// In a third of the runs with faults, verifications are so slow that a read can follow a write before any has ended.
const SLOW_VERIFICATION_DELAY_MAX: u64 = 40_000;

/// What a running node has besides the machine of its first slice. A crash loses it.
pub(super) struct Workers {
    slices: Slices,
    /// The other slices, each with its queue. The first takes its inputs at once.
    others: Vec<(Node, VecDeque<Input>)>,
    backlog: Backlog<Effect>,
    /// What the node serves. It lacks the writes in the backlog, which the disk has.
    pub(super) rows: Store,
}

impl Workers {
    /// Returns the first slice with the others. `disk` holds what the replay of the journal gives.
    pub(super) fn start(machine: Node, slices: Slices, disk: &Store) -> (Node, Self) {
        let mut machines = machine.split(slices, None).into_iter();
        let first = machines.next().expect("a node has a slice");
        let others = machines.map(|machine| (machine, VecDeque::new())).collect();
        let workers = Self { slices, others, backlog: first.backlog(), rows: disk.clone() };
        (first, workers)
    }

    pub(super) fn machine(&mut self, slice: usize) -> &mut Node {
        &mut self.others[slice - 1].0
    }

    pub(super) fn is_busy(&self) -> bool {
        self.others.iter().any(|(machine, _)| machine.is_busy())
    }

    /// The counters of the backlog and of the slices after the first.
    pub(super) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        counts.add_backlog(&self.backlog);
        for (machine, _) in &self.others {
            counts.add(&machine.counts());
        }
        counts
    }
}

impl Tables {
    fn workers(&mut self, node: NodeId) -> Option<&mut Workers> {
        self.host_mut(node).workers.as_mut()
    }

    /// Gives `input` to the slices that it is for.
    pub(in crate::hardened) fn step(&mut self, node: NodeId, input: Input) {
        let Some(Workers { slices, .. }) = self.workers(node) else { return };
        let mut inputs = Vec::new();
        slices.distribute(input, |slice, input| inputs.push((slice, input)));
        // The first slice acts at once, and what it causes must queue behind the others' copies.
        for (slice, input) in inputs.into_iter().rev() {
            self.queue(node, slice, input);
        }
    }

    pub(super) fn queue(&mut self, node: NodeId, slice: usize, input: Input) {
        if slice == 0 {
            return self.step_slice(node, slice, input);
        }
        let Some(workers) = self.workers(node) else { return };
        let queue = &mut workers.others[slice - 1].1;
        queue.push_back(input);
        if queue.len() == 1 {
            let delay = self.rng.below(TURN_DELAY_MAX);
            self.schedule(delay, Event::Turn(node, slice));
        }
    }

    pub(in crate::hardened) fn take_turn(&mut self, node: NodeId, slice: usize) {
        while let Some(input) = self.workers(node).and_then(|of| of.others.get_mut(slice - 1)?.1.pop_front()) {
            self.step_slice(node, slice, input);
        }
    }

    /// A storage effect on other slices passes through their queues.
    pub(super) fn pass_queues(&mut self, node: NodeId, from: usize, effect: &Effect) {
        let Some(slices) = self.workers(node).map(|workers| workers.slices) else { return };
        let passed = match effect {
            Effect::Write(_, key, _) | Effect::Read(_, key, _) => slices.of_key(key)..slices.of_key(key) + 1,
            Effect::List(..) | Effect::Scan(..) => 0..slices.count(),
            _ => return,
        };
        for slice in passed.filter(|slice| ![0, from].contains(slice)) {
            self.take_turn(node, slice);
        }
    }

    /// The rows from which `node` answers. A liar's accomplices write to its disk directly.
    pub(super) fn rows(&self, node: NodeId) -> &Store {
        let host = self.host(node);
        host.workers.as_ref().filter(|_| !self.is_liar(node)).map_or(&host.store, |workers| &workers.rows)
    }

    /// Performs an effect on the store, behind the writes that it must see.
    pub(super) fn enter_backlog(&mut self, node: NodeId, effect: Effect, sealed: Option<Sealed>) {
        let Some(Workers { backlog, .. }) = self.workers(node) else { return };
        match effect {
            Effect::Write(ticket, ..) if backlog.is_full() => self.step(node, Input::Done(ticket, Done::Refused)),
            Effect::Write(ticket, key, entries) => {
                let is_journalled = sealed.as_ref().is_none_or(|sealed| sealed.is_trusted);
                let is_unverified = sealed.is_some();
                let ready = backlog.write(ticket, key.clone(), entries.clone(), sealed);
                self.advance_backlog(node, ready);
                if is_journalled {
                    self.journal(node, &key, &entries, is_unverified);
                    self.step(node, Input::Done(ticket, Done::Stored));
                }
            }
            effect => {
                let partition = if let Effect::Read(_, key, _) = &effect { Some(key.routing.token) } else { None };
                let ready = backlog.read(partition, effect);
                self.report.add("reads behind a verification", u64::from(ready.is_none()));
                self.advance_backlog(node, ready);
            }
        }
    }

    /// The disk holds what a replay would give, so a crash needs no further step.
    fn journal(&mut self, node: NodeId, key: &Key, entries: &[Entry], is_unverified: bool) {
        let policy = self.host(node).node.as_ref().and_then(Node::policy).cloned().filter(|_| is_unverified);
        let is_kept = policy.is_none_or(|policy| {
            self.replay.get_or_insert_with(|| Replay::new(&policy, None)).keeps(&policy, key, entries)
        });
        if is_kept {
            self.check_stored(node, key, entries);
            self.host_mut(node).store.write(key, entries);
        }
    }

    pub(in crate::hardened) fn on_verification(&mut self, node: NodeId, incarnation: u64, verification: Verification) {
        if self.host(node).incarnation == incarnation
            && let Some(workers) = self.workers(node)
        {
            let ready = workers.backlog.on_verified(verification.run());
            self.advance_backlog(node, ready);
        }
    }

    fn advance_backlog(&mut self, node: NodeId, ready: impl IntoIterator<Item = Ready<Effect>>) {
        for ready in ready {
            match ready {
                Ready::Merge(key, entries) => self.merge(node, &key, &entries),
                Ready::Write(ticket, key, entries) => {
                    self.journal(node, &key, &entries, false);
                    self.merge(node, &key, &entries);
                    self.step(node, Input::Done(ticket, Done::Stored));
                }
                Ready::Forged(forgery) => {
                    self.report.add("forged writes dropped", 1);
                    self.step(node, Input::Forged(forgery));
                }
                Ready::Start(effect) => self.read_rows(node, effect),
            }
        }
        if let Some(verification) = self.workers(node).and_then(|workers| workers.backlog.verification()) {
            let is_slow = self.has_faults && self.options.seed.is_multiple_of(3);
            let delay = self.rng.below(if is_slow { SLOW_VERIFICATION_DELAY_MAX } else { VERIFICATION_DELAY_MAX });
            self.schedule(delay, Event::Verification(node, self.host(node).incarnation, verification));
        }
    }

    fn merge(&mut self, node: NodeId, key: &Key, entries: &[Entry]) {
        self.check_stored(node, key, entries);
        if let Some(workers) = self.workers(node) {
            workers.rows.write(key, entries);
        }
    }

    /// Fails if a node whose backlog is empty would serve other rows after a restart.
    pub(in crate::hardened) fn check_replay(&mut self, node: NodeId) {
        let is_idle = |workers: &mut Workers| workers.backlog.is_empty();
        if !self.workers(node).is_some_and(is_idle) {
            return;
        }
        for partition in 0..PARTITIONS {
            let key = self.key(partition);
            let content = |store: &Store| store.content(&key, self.now(0).wall);
            if self.placement().replicates(node, &key) && content(self.rows(node)) != content(&self.host(node).store) {
                self.fail(Check::Durability, format!("a restart of node {} changes partition {partition}", node.0));
            }
        }
    }
}
