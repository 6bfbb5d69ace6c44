//! Timekeepers on a network without delay.

use super::*;
use protocol::{Epoch, Hlc, Micros, NoHooks, NodeClock, NodeId, NodeSet, Now};

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
const START: i64 = 20_000 * DAY;
const TICK: i64 = 50_000;
const MONTH: i64 = 30 * DAY;

fn config(index: usize) -> Config {
    Config {
        node: NodeId(index as u32 + 1),
        max_clock_skew: Micros::from_secs(10),
        interval: Micros::from_millis(500),
        jump_max: Micros::from_secs(4 * 86_400),
        accepts_clock: false,
    }
}

struct Node {
    keeper: Timekeeper<NoHooks>,
    clock: NodeClock,
    /// The error of its system clock.
    error: i64,
    /// The reservation in its journal.
    reserved: Hlc,
    is_steered: bool,
    started_at: i64,
    is_up: bool,
}

impl Node {
    fn start(index: usize, elapsed: i64, error: i64, reserved: Hlc, is_steered: bool) -> Self {
        let config = config(index);
        let clock = NodeClock::new(config.node, Epoch(1), reserved);
        let keeper = Timekeeper::new(config, NoHooks, Now::default(), &clock, is_steered);
        Self { keeper, clock, error, reserved, is_steered, started_at: elapsed, is_up: true }
    }

    fn system(&self, elapsed: i64) -> Now {
        Now { mono: Micros((elapsed - self.started_at) as u64), wall: Micros((START + elapsed + self.error) as u64) }
    }
}

struct Nodes {
    nodes: Vec<Node>,
    elapsed: i64,
}

impl Nodes {
    /// For each node, the error of its system clock and the lead of its journal.
    fn new(leads: &[(i64, i64)]) -> Self {
        let node = |(index, (error, journal)): (usize, &(i64, i64))| {
            Node::start(index, 0, *error, Hlc((START + journal) as u64), false)
        };
        Self { nodes: leads.iter().enumerate().map(node).collect(), elapsed: 0 }
    }

    fn running(count: usize) -> Self {
        let mut nodes = Self::new(&vec![(0, 0); count]);
        nodes.run(2);
        nodes
    }

    fn restart(&mut self, index: usize) {
        let old = &self.nodes[index];
        self.nodes[index] = Node::start(index, self.elapsed, old.error, old.reserved, old.is_steered);
    }

    fn restart_all(&mut self) {
        for index in 0..self.nodes.len() {
            self.restart(index);
        }
    }

    fn restart_accepting(&mut self, index: usize) {
        self.restart(index);
        let node = &mut self.nodes[index];
        let config = Config { accepts_clock: true, ..config(index) };
        node.keeper = Timekeeper::new(config, NoHooks, Now::default(), &node.clock, node.is_steered);
    }

    fn assert_time_is_right(&self) {
        assert!(self.times().iter().all(|lead| (-5..=0).contains(lead)), "{:?}", self.times());
        assert!(self.horizons().iter().all(|lead| *lead <= 0), "{:?}", self.horizons());
        self.assert_no_journal_is_ahead();
    }

    fn shift_all(&mut self, error: i64) {
        for node in &mut self.nodes {
            node.error = error;
        }
    }

    fn run(&mut self, seconds: i64) {
        for _ in 0..seconds * SECOND / TICK {
            self.elapsed += TICK;
            for index in self.up() {
                self.tick(index);
            }
        }
    }

    fn up(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].is_up).collect()
    }

    fn tick(&mut self, index: usize) {
        let voters: NodeSet = (1..=self.nodes.len() as u32).map(NodeId).collect();
        let node = &mut self.nodes[index];
        let system = node.system(self.elapsed);
        let probe = node.keeper.tick(system, &node.clock, &voters);
        if let Some(upto) = node.clock.reservation_due(node.keeper.offsets().now(system)) {
            node.is_steered |= node.keeper.steers(system, &node.clock);
            node.reserved = upto;
            node.clock.reserved(upto);
        }
        let Some(probe) = probe else { return };
        for peer in self.up().into_iter().filter(|peer| *peer != index) {
            let reply = self.deliver(index, peer, probe).expect("a probe is answered");
            self.deliver(peer, index, reply);
        }
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) -> Option<Message> {
        let node = &mut self.nodes[to];
        let system = node.system(self.elapsed);
        node.keeper.on_message(system, &node.clock, NodeId(from as u32 + 1), message)
    }

    /// How far `time` is ahead of the true time on each node that is up, to the nearest second.
    fn leads(&self, time: impl Fn(Offsets, Now) -> u64) -> Vec<i64> {
        let lead = |node: &Node| time(node.keeper.offsets(), node.system(self.elapsed)) as i64 - START - self.elapsed;
        self.up().into_iter().map(|index| (lead(&self.nodes[index]) + SECOND / 2).div_euclid(SECOND)).collect()
    }

    fn times(&self) -> Vec<i64> {
        self.leads(|offsets, system| offsets.now(system).wall.0)
    }

    fn calendars(&self) -> Vec<i64> {
        self.leads(|offsets, system| offsets.calendar(system).wall.0)
    }

    fn horizons(&self) -> Vec<i64> {
        self.leads(|offsets, system| offsets.purge_horizon(system).0)
    }

    fn ready(&self) -> Vec<bool> {
        self.up().into_iter().map(|index| self.nodes[index].keeper.status().objection().is_none()).collect()
    }

    fn assert_no_journal_is_ahead(&self) {
        for node in &self.nodes {
            assert!((node.reserved.0 as i64) < START + self.elapsed + 5 * SECOND, "{:?}", node.keeper);
        }
    }
}

#[test]
fn synchronized_system_clocks_are_followed_exactly() {
    let nodes = Nodes::running(3);
    for node in &nodes.nodes {
        let system = node.system(nodes.elapsed);
        assert_eq!(node.keeper.offsets().now(system), system);
        assert_eq!(node.keeper.status(), ClockStatus::default());
    }
}

#[test]
fn one_wrong_clock_moves_nothing_and_its_node_is_not_ready() {
    for (error, words) in [(DAY, "86400 s ahead of"), (-3600 * SECOND, "3600 s behind")] {
        let mut nodes = Nodes::running(3);
        nodes.nodes[0].error = error;
        nodes.run(700);
        nodes.restart(0);
        nodes.run(3);
        assert_eq!((nodes.times(), nodes.calendars()), (vec![0; 3], vec![0; 3]));
        assert_eq!(nodes.ready(), [false, true, true]);
        assert!(nodes.nodes[0].keeper.status().objection().is_some_and(|why| why.contains(words)));
        nodes.assert_no_journal_is_ahead();
        nodes.nodes[0].error = 0;
        nodes.run(1);
        assert_eq!(nodes.ready(), [true; 3]);
    }
}

#[test]
fn a_small_error_is_a_warning() {
    let mut nodes = Nodes::running(3);
    nodes.nodes[2].error = 3 * SECOND;
    nodes.run(3);
    assert_eq!(nodes.ready(), [true; 3]);
    assert!(nodes.nodes[2].keeper.status().warning().is_some_and(|why| why.contains("3 s ahead of")));
}

#[test]
fn a_jump_of_all_clocks_enters_no_journal_even_through_restarts() {
    for error in [DAY, -DAY, 20 * SECOND] {
        let mut nodes = Nodes::running(3);
        nodes.shift_all(error);
        for index in 0..3 {
            nodes.restart(index);
            nodes.run(3);
            assert_eq!(nodes.ready(), [true; 3]);
        }
        assert_eq!((nodes.times(), nodes.calendars()), (vec![0; 3], vec![0; 3]));
        assert!(nodes.nodes[0].keeper.status().warning().is_some());
        nodes.assert_no_journal_is_ahead();
    }
}

#[test]
fn a_lasting_jump_forward_is_followed_by_the_calendar_and_later_by_the_cluster() {
    let mut nodes = Nodes::running(1);
    nodes.shift_all(DAY);
    nodes.run(100);
    assert_eq!((nodes.times(), nodes.calendars(), nodes.horizons()), (vec![5], vec![86_400], vec![5]));
    nodes.run(501);
    assert_eq!(nodes.times(), [86_400]);
}

#[test]
fn a_lasting_jump_back_only_slows_the_cluster_time() {
    let mut nodes = Nodes::running(3);
    nodes.shift_all(-100 * SECOND);
    nodes.run(1000);
    assert_eq!((nodes.times(), nodes.calendars()), (vec![-50; 3], vec![-100; 3]));
    nodes.run(1100);
    assert_eq!((nodes.times(), nodes.ready()), (vec![-100; 3], vec![true; 3]));
}

#[test]
fn two_journals_in_the_future_raise_the_cluster_time_but_not_the_calendar() {
    let lead = DAY + 5 * SECOND / 2;
    let mut nodes = Nodes::new(&[(0, lead), (0, lead), (0, 0), (0, 0), (0, 0)]);
    nodes.run(2);
    assert_eq!((nodes.times(), nodes.calendars(), nodes.horizons()), (vec![86_400; 5], vec![0; 5], vec![0; 5]));
    assert_eq!(nodes.ready(), [true; 5]);
}

#[test]
fn one_journal_in_the_future_raises_no_time_even_if_its_node_starts_first() {
    let mut nodes = Nodes::new(&[(DAY, DAY), (0, 0), (0, 0)]);
    nodes.nodes[1].is_up = false;
    nodes.nodes[2].is_up = false;
    nodes.run(5);
    for index in [1, 2] {
        nodes.restart(index);
        nodes.run(5);
    }
    assert_eq!((nodes.times(), nodes.ready()), (vec![0; 3], vec![false, true, true]));
    assert!(nodes.nodes[0].keeper.status().refusal().is_some_and(|why| why.contains("accordd rebuild")));
    nodes.restart(0);
    nodes.run(5);
    assert_eq!(nodes.times(), [0; 3], "running beside the cluster time does not make the journal steered");
}

#[test]
fn the_only_journal_that_has_reserved_the_cluster_time_raises_it_after_a_jump_back() {
    let mut nodes = Nodes::running(3);
    for node in &mut nodes.nodes[1..] {
        node.reserved = Hlc(0);
    }
    nodes.shift_all(-DAY);
    for index in 0..3 {
        nodes.restart(index);
    }
    nodes.run(2);
    assert_eq!((nodes.ready(), nodes.calendars()), (vec![true; 3], vec![-86_400; 3]));
    assert!(nodes.times().iter().all(|lead| (-3..=0).contains(lead)), "{:?}", nodes.times());
}

#[test]
fn a_minority_continues_from_its_latest_journal_unless_that_may_be_from_a_fast_clock() {
    for (is_steered, error, is_followed) in [(true, -DAY, true), (false, 0, true), (false, -DAY, false)] {
        let mut nodes = Nodes::new(&[(error, 0), (error, -2 * DAY), (0, 0), (0, 0), (0, 0)]);
        nodes.nodes[0].is_steered = is_steered;
        nodes.restart(0);
        for node in &mut nodes.nodes[2..] {
            node.is_up = false;
        }
        nodes.run(5);
        let times = nodes.times();
        assert_eq!(times[0].abs_diff(times[1]) <= 2, is_followed, "{times:?}");
        assert_eq!(nodes.nodes[1].is_steered, is_steered);
    }
}

#[test]
fn a_node_reports_that_it_is_behind_until_a_majority_is_up() {
    let mut nodes = Nodes::new(&[(0, -DAY); 5]);
    for node in &mut nodes.nodes {
        node.is_up = false;
    }
    for (index, is_behind) in [true, true, false].into_iter().enumerate() {
        nodes.restart(index);
        nodes.run(2);
        assert_eq!(nodes.nodes[0].keeper.status().is_behind, is_behind);
        assert_eq!(nodes.times()[0] < 0, is_behind);
    }
}

#[test]
fn two_clocks_that_disagree_run_on_the_lower_until_a_third_decides() {
    for error in [DAY, -DAY] {
        let mut nodes = Nodes::new(&[(error, 0), (0, 0), (0, 0)]);
        nodes.nodes[2].is_up = false;
        nodes.run(5);
        assert!(nodes.nodes[..2].iter().all(|node| !node.clock.is_held()));
        nodes.assert_no_journal_is_ahead();
        nodes.restart(2);
        nodes.run(5);
        assert_eq!(nodes.times(), [0; 3]);
    }
}

#[test]
fn a_slow_clock_does_not_shut_out_the_only_recent_journal() {
    let mut nodes = Nodes::new(&[(-DAY, 0), (0, -DAY), (0, 0)]);
    nodes.nodes[2].is_up = false;
    nodes.run(5);
    assert_eq!(nodes.ready(), [true; 2]);
    assert!(nodes.times().iter().all(|lead| (-5..=0).contains(lead)), "{:?}", nodes.times());
}

#[test]
fn three_clocks_that_disagree_run_on_the_middle_one() {
    let mut nodes = Nodes::new(&[(-DAY, -DAY), (0, -DAY), (DAY, -DAY)]);
    nodes.nodes[2].is_up = false;
    nodes.run(5);
    nodes.restart(2);
    nodes.run(5);
    assert_eq!(nodes.times(), [0; 3]);
}

#[test]
fn a_reply_out_of_range_or_to_no_probe_is_ignored() {
    let mut nodes = Nodes::running(3);
    let reading = |time| Reading { system: time, time: Some(time), calendar: Some(time), floor: time, reached: None };
    let now = nodes.elapsed as u64;
    nodes.deliver(1, 0, Message::Reply(now, reading(u64::MAX)));
    nodes.deliver(1, 0, Message::Reply(now + 1, reading((START + DAY) as u64)));
    nodes.run(1);
    assert_eq!(nodes.times(), [0; 3]);
}

#[test]
fn the_bytes_of_the_messages_are_pinned() {
    let reading = Reading { system: 2, time: Some(3), calendar: None, floor: 4, reached: Some(5) };
    let pinned: [(Message, &[u8]); 2] = [
        (Message::Probe(1), b"\xd3\x01\x81\xa5Probe\x01"),
        (Message::Reply(1, reading), b"\xd3\x01\x81\xa5Reply\x92\x01\x95\x02\x03\xc0\x04\x05"),
    ];
    for (message, bytes) in pinned {
        assert_eq!(message.encode(), bytes);
        assert_eq!(Message::decode(bytes), Some(message));
    }
}

#[test]
fn a_late_reply_sets_back_the_calendar_of_a_starting_node_only_if_its_clock_is_wrong() {
    for (error, expected) in [(0, 0), (DAY, -3), (-DAY, -3)] {
        let mut nodes = Nodes::running(3);
        nodes.nodes[0].error = error;
        nodes.restart(0);
        let node = &mut nodes.nodes[0];
        let voters = (1..=3).map(NodeId).collect();
        let probe = node.keeper.tick(node.system(nodes.elapsed), &node.clock, &voters).unwrap();
        let reply = nodes.deliver(0, 1, probe).unwrap();
        nodes.elapsed += 3 * SECOND;
        nodes.deliver(1, 0, reply);
        assert_eq!(nodes.calendars(), [expected, 0, 0]);
    }
}

#[test]
fn a_start_a_month_ahead_moves_no_time_and_ends_when_the_clocks_are_corrected() {
    for count in [1, 3] {
        let mut nodes = Nodes::running(count);
        nodes.shift_all(MONTH);
        nodes.restart_all();
        nodes.run(700);
        nodes.assert_time_is_right();
        assert_eq!(nodes.ready(), vec![false; count]);
        assert!(nodes.nodes[0].keeper.status().start_refusal().is_some_and(|why| why.contains("30 days")));
        nodes.shift_all(0);
        nodes.run(2);
        assert_eq!((nodes.times(), nodes.calendars()), (vec![0; count], vec![0; count]));
        assert_eq!(nodes.ready(), vec![true; count]);
    }
}

#[test]
fn a_node_that_starts_a_month_ahead_runs_no_statement_until_a_majority_agrees() {
    let mut nodes = Nodes::running(3);
    nodes.nodes[0].error = MONTH;
    for node in &mut nodes.nodes {
        node.is_up = false;
    }
    for (index, is_refused) in [true, true, false].into_iter().enumerate() {
        nodes.restart(index);
        nodes.run(2);
        nodes.assert_time_is_right();
        assert_eq!(nodes.nodes[0].keeper.status().start_refusal().is_some(), is_refused);
    }
    assert_eq!(nodes.calendars(), [0; 3]);
}

#[test]
fn a_weekend_needs_no_operator_and_one_node_accepts_a_month_for_all() {
    for (downtime, needs_operator) in [(3 * DAY, false), (MONTH, true)] {
        let mut nodes = Nodes::running(3);
        nodes.elapsed += downtime;
        nodes.restart_all();
        nodes.run(2);
        assert_eq!(nodes.ready(), [!needs_operator; 3]);
        if needs_operator {
            nodes.restart_accepting(1);
            nodes.run(2);
        }
        assert_eq!((nodes.times(), nodes.calendars(), nodes.ready()), (vec![0; 3], vec![0; 3], vec![true; 3]));
    }
}

#[test]
fn a_node_that_was_away_for_a_month_needs_no_operator() {
    let mut nodes = Nodes::running(3);
    nodes.nodes[0].reserved = Hlc((START - MONTH) as u64);
    nodes.nodes[2].is_up = false;
    nodes.restart(0);
    nodes.restart(1);
    nodes.run(3);
    assert_eq!((nodes.times(), nodes.ready()), (vec![0; 2], vec![true; 2]));
}

#[test]
fn a_running_cluster_follows_a_jump_of_a_month_only_once_for_each_acceptance() {
    let mut nodes = Nodes::running(3);
    for jumps in 1..=2 {
        let before = nodes.times();
        nodes.shift_all(jumps * MONTH);
        nodes.run(700);
        assert_eq!((&nodes.times(), &nodes.calendars(), nodes.ready()), (&before, &before, vec![true; 3]));
        assert!(nodes.nodes[0].keeper.status().warning().is_some_and(|why| why.contains("--accept-clock")));
        nodes.restart_accepting(0);
        nodes.run(70);
        let after = vec![jumps * MONTH / SECOND; 3];
        assert_eq!((&nodes.times(), &nodes.calendars()), (&after, &after));
    }
}

#[test]
fn a_time_that_has_followed_a_wrong_clock_is_ahead_from_the_correction_on() {
    let mut nodes = Nodes::running(3);
    nodes.shift_all(DAY);
    nodes.restart_all();
    nodes.run(2);
    assert!(!nodes.nodes[0].keeper.status().is_ahead);
    nodes.shift_all(0);
    nodes.run(2);
    assert!(nodes.nodes.iter().all(|node| node.keeper.status().is_ahead));
    nodes.run(70);
    for node in &mut nodes.nodes[1..] {
        node.is_up = false;
    }
    nodes.run(10);
    assert!(nodes.nodes[0].keeper.status().is_ahead, "also without a majority");
    nodes.restart(0);
    nodes.run(2);
    assert!(nodes.nodes[0].keeper.status().is_ahead, "also after a start without one");
}
