use super::*;
use protocol::{Key, TableId};

fn keys(names: &str) -> Vec<Key> {
    names.bytes().map(|name| Key::new(3, TableId(64), &[name])).collect()
}

/// Three nodes with instant links.
struct Nodes {
    all: Vec<Claims>,
    now: Micros,
    frozen: Option<usize>,
    started: Vec<WriteId>,
    /// That of the next claims.
    hold: Micros,
}

impl Nodes {
    fn new() -> Self {
        let node = |id| {
            let mut claims = Claims::new(NodeId(id));
            claims.set_peers((1..=3).filter(|peer| *peer != id).map(NodeId).collect());
            claims
        };
        Self { all: (1..=3).map(node).collect(), now: Micros(0), frozen: None, started: Vec::new(), hold: HOLD_MIN }
    }

    fn deliver(&mut self) {
        while let Some(sender) = self.all.iter_mut().find(|claims| !claims.effects.is_empty()) {
            let from = sender.node;
            match sender.effects.remove(0) {
                ClaimEffect::Send(peers, message) => {
                    for peer in peers.iter().map(|peer| peer.0 as usize - 1).filter(|peer| self.frozen != Some(*peer)) {
                        self.all[peer].on_message(from, message.clone());
                    }
                }
                ClaimEffect::Start(ids) => self.started.extend(ids),
                ClaimEffect::Wake(_) => {}
            }
        }
    }

    /// Returns how long it takes.
    fn until(&mut self, is_reached: impl Fn(&Self) -> bool) -> Micros {
        let began = self.now;
        self.deliver();
        while !is_reached(self) {
            self.now = self.now + TICK;
            assert!(self.now < Micros::from_secs(20));
            for node in (0..3).filter(|node| self.frozen != Some(*node)) {
                self.all[node].tick(self.now);
            }
            self.deliver();
        }
        self.now - began
    }

    fn join(&mut self, node: usize, owner: Owner, names: &str, losses: u32) {
        let keys = KeySet::of(&keys(names));
        let ask = Ask { keys, losses, hold: self.hold, is_dry_run: owner.is_transaction(), program: None };
        assert!(self.all[node].join(owner, ask));
        self.deliver();
    }

    fn claim(&mut self, node: usize, names: &str) -> Owner {
        let owner = self.all[node].new_owner();
        self.join(node, owner, names, 2);
        owner
    }

    fn leave(&mut self, node: usize, owner: Owner) {
        assert!(self.all[node].take_admission(owner).is_some());
        self.all[node].leave(owner);
        self.deliver();
    }

    /// Returns how long the write is held back.
    fn write(&mut self, node: usize, names: &str) -> Micros {
        let Some(id) = self.all[node].enter(&keys(names), None) else { return Micros(0) };
        self.started.clear();
        let time = self.until(|nodes| nodes.started.contains(&id));
        self.all[node].on_answered(id);
        time
    }
}

#[test]
fn nodes_and_plain_writes_take_turns_and_nothing_is_left() {
    let mut nodes = Nodes::new();
    let first = nodes.claim(0, "a");
    let last = nodes.claim(0, "a");
    let write = nodes.all[2].enter(&keys("a"), None).unwrap();
    assert_eq!(nodes.write(2, "z"), Micros(0));
    let second = nodes.claim(2, "ab");
    assert_eq!(nodes.started, []);
    nodes.leave(0, first);
    assert!(nodes.started == [write] && nodes.all[2].is_waiting(second));
    nodes.all[2].on_answered(write);
    nodes.deliver();
    assert!(nodes.all[0].is_waiting(last));
    nodes.leave(2, second);
    nodes.leave(0, last);
    nodes.until(|nodes| nodes.all.iter().all(|claims| claims.next_wakeup().is_none()));
    assert!(nodes.all.iter().all(|of| of.recent.is_empty() && of.requests.is_empty() && of.writes.is_empty()));
}

#[test]
fn a_frozen_node_delays_the_others_once() {
    let mut nodes = Nodes::new();
    nodes.claim(0, "a");
    nodes.frozen = Some(0);
    assert_eq!(nodes.write(1, "a"), SILENCE_MAX);

    let mut nodes = Nodes { frozen: Some(0), ..Nodes::new() };
    for wait in [CONSENT_WAIT, Micros(0)] {
        let owner = nodes.claim(1, "a");
        assert_eq!(nodes.until(|nodes| !nodes.all[1].is_waiting(owner)), wait);
        nodes.leave(1, owner);
    }
}

#[test]
fn a_node_whose_transactions_hang_makes_no_claim_for_a_while() {
    let mut nodes = Nodes::new();
    nodes.claim(0, "a");
    let next = nodes.claim(0, "a");
    assert_eq!([nodes.write(1, "a"), nodes.write(1, "a")], [HOLD_MIN, Micros(0)]);
    assert_eq!(nodes.until(|nodes| !nodes.all[0].is_waiting(next)), LAPSED_WAIT);
}

#[test]
fn the_claim_of_a_transaction_lapses_or_ends_through_any_node() {
    let mut nodes = Nodes::new();
    let owner = Owner::of_transaction(7u128.to_be_bytes());
    for (is_finished, wait) in [(false, HOLD_MIN), (true, Micros(0))] {
        nodes.join(0, owner, "a", 2);
        nodes.leave(0, owner);
        if is_finished {
            nodes.all[1].finish_transaction(owner);
        }
        assert_eq!(nodes.write(2, "a"), wait);
    }
}

#[test]
fn of_two_transactions_that_read_crosswise_the_one_with_more_losses_goes_on() {
    let mut nodes = Nodes::new();
    let [junior, senior] = [1u128, 2].map(|id| Owner::of_transaction(id.to_be_bytes()));
    for (owner, name, losses) in [(junior, "a", 2), (senior, "b", 3)] {
        nodes.join(0, owner, name, losses);
        nodes.leave(0, owner);
    }
    nodes.join(1, junior, "b", 2);
    nodes.join(2, senior, "a", 3);
    assert!(nodes.all[1].is_waiting(junior) && !nodes.all[2].is_waiting(senior));
}

#[test]
fn writes_wait_for_one_long_turn_and_start_before_the_next() {
    let mut nodes = Nodes { hold: Micros::from_secs(5), ..Nodes::new() };
    let [first, second] = [1u128, 2].map(|id| Owner::of_transaction(id.to_be_bytes()));
    nodes.join(0, first, "a", 12);
    nodes.leave(0, first);
    nodes.join(1, second, "a", 12);
    nodes.until(|nodes| nodes.now >= Micros::from_secs(1));
    assert_eq!(nodes.write(2, "a"), Micros::from_secs(4));
    assert!(nodes.all[1].is_waiting(second));
    nodes.until(|nodes| !nodes.all[1].is_waiting(second));
    nodes.leave(1, second);
    assert_eq!(nodes.write(2, "a"), nodes.hold);
}

#[test]
fn a_statement_waits_for_only_one_of_the_slow_transactions_on_its_node() {
    let mut nodes = Nodes { hold: LONG_HOLD, ..Nodes::new() };
    let owners = [1u128, 2, 3].map(|id| Owner::of_transaction(id.to_be_bytes()));
    for owner in owners {
        nodes.join(0, owner, "a", 8);
    }
    nodes.leave(0, owners[0]);
    let statement = nodes.claim(0, "a");
    assert_eq!(nodes.until(|nodes| !nodes.all[0].is_waiting(statement)), LONG_HOLD);
}

#[test]
fn a_write_that_waits_early_keeps_its_place_and_is_not_held_again() {
    let mut nodes = Nodes::new();
    let first = nodes.claim(0, "a");
    let (write, waiter) = nodes.all[1].enter_early(&keys("a"), None).unwrap();
    let second = nodes.claim(1, "a");
    assert!(nodes.all[1].is_waiting(waiter));
    nodes.leave(0, first);
    assert!(!nodes.all[1].is_waiting(waiter) && nodes.all[1].is_waiting(second));
    assert_eq!(nodes.all[1].enter(&keys("a"), Some(Owner::PASSED)), None);
    nodes.all[1].on_answered(write);
    nodes.leave(1, second);
}

#[test]
fn the_messages_are_pinned() {
    let owner = Owner::of_transaction(3u128.to_be_bytes());
    let position = Position { seniority: Reverse(1), time: 2, node: NodeId(3) };
    let claim = Claim { owner, round: 4, position, keys: vec![6, 5].into(), hold: Micros(9) };
    for (verb, bytes) in [
        (
            Verb::Announce { claim, wants_consent: true },
            &b"\xa8Announce\x92\x95\x07\x04\x93\x01\x02\x03\x92\x05\x06\x09\xc3"[..],
        ),
        (Verb::Consent { owner, round: 4 }, b"\xa7Consent\x92\x07\x04"),
        (Verb::End(owner), b"\xa3End\x07"),
        (Verb::Finish(owner), b"\xa6Finish\x07"),
    ] {
        let message = ClaimMessage(verb);
        let bytes = [b"\xd8\x01\x81", bytes].concat();
        assert_eq!(message.encode(), bytes);
        assert_eq!(ClaimMessage::decode(&bytes), Some(message));
        assert!((0..bytes.len()).all(|length| ClaimMessage::decode(&bytes[..length]).is_none()));
    }
}
