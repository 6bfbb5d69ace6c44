//! The network, and the faults that involve no lie.

use super::Convergence;
use super::tables::{Event, MILLISECOND, Output, Tables};
use protocol::{NodeId, NodeSet};
use quorum::message::Message;
use quorum::{Input, Outcome, Submission};

impl Tables {
    pub(super) fn latency(&mut self) -> u64 {
        100 + self.rng.below(900)
    }

    /// The delays after which a message arrives: none if it is lost, two if it is duplicated.
    pub(super) fn deliveries(&mut self) -> impl Iterator<Item = u64> + use<> {
        let is_lost = self.rng.percent(self.loss);
        let is_duplicated = self.rng.percent(self.loss / 2);
        self.report.add("messages lost", u64::from(is_lost));
        self.report.add("messages duplicated", u64::from(is_duplicated && !is_lost));
        let first = (!is_lost).then(|| self.latency());
        first.into_iter().chain(is_duplicated.then(|| self.rng.below(400 * MILLISECOND)))
    }

    pub(super) fn send(&mut self, from: NodeId, to: NodeId, message: &Message) {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        self.send_bytes(from, to, &bytes);
    }

    /// A link keeps the order of its messages unless it is losing some.
    pub(super) fn send_bytes(&mut self, from: NodeId, to: NodeId, bytes: &[u8]) {
        if self.isolated.is_some_and(|node| node == from || node == to) {
            return;
        }
        let epoch = self.host(from).metadata.topology.epoch();
        if self.surroundings.is_some() {
            return self.outputs.push(Output::Send(from, to, epoch, bytes.to_vec()));
        }
        for mut delay in self.deliveries() {
            if self.loss == 0 {
                let last = self.links.entry((from, to)).or_default();
                *last = (*last).max(self.time + delay);
                delay = *last - self.time;
            }
            self.schedule(delay, Event::Message(from, to, epoch, bytes.to_vec()));
        }
    }

    pub(super) fn send_request(&mut self, node: NodeId, ticket: u64, submission: &Submission) {
        self.deliveries().for_each(|delay| self.schedule(delay, Event::Request(node, ticket, submission.clone())));
    }

    pub(super) fn send_outcome(&mut self, ticket: u64, outcome: Outcome) {
        if let Some(delay) = self.deliveries().next() {
            self.schedule(delay, Event::Outcome(ticket, Some(outcome)));
        }
    }

    pub(super) fn inject_fault(&mut self) {
        if !self.has_faults {
            return;
        }
        let node = NodeId(self.rng.index(self.hosts.len()) as u32);
        let keeps_hints = node.0 == 0 && self.options.convergence == Convergence::Hints;
        match self.rng.below(10) {
            0..4 => self.loss = [0, 2, 5, 20][self.rng.index(4)],
            4 => self.isolated = Some(node),
            5 | 6 if !keeps_hints => {
                self.report.add("crashes", 1);
                self.stop(node);
                self.announce_links();
                let downtime = self.rng.below(600 * MILLISECOND);
                self.schedule(downtime, Event::Restart(node));
            }
            7 if self.options.convergence == Convergence::Repair => self.begin_repair(node),
            _ => self.isolated = None,
        }
        self.say(|world| format!("!! {} % of the messages are lost; cut off: {:?}", world.loss, world.isolated));
        if self.options.seed % 5 == 4 {
            // These runs have no failure detector, so its advice is random.
            let suspects = self.nodes().filter(|_| self.rng.percent(30)).collect();
            self.step(node, Input::Suspects(suspects));
        }
        let pause = self.rng.below(600 * MILLISECOND);
        self.schedule(pause, Event::Fault);
    }

    /// Tells each node which peers are running. An isolated node still seems connected.
    pub(super) fn announce_links(&mut self) {
        let running: NodeSet = self.nodes().filter(|node| self.host(*node).node.is_some()).collect();
        for node in running.iter() {
            self.step(node, Input::Live(running.iter().filter(|peer| *peer != node).collect()));
        }
    }

    pub(super) fn heal(&mut self) {
        (self.has_faults, self.loss, self.isolated) = (false, 0, None);
        self.nodes().for_each(|node| self.restart(node));
    }
}
