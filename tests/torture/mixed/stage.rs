//! The cluster under load that the schedules share, and the checks that run all the time.

use super::Kind;
use super::rows::RowLoad;
use crate::e2e::cluster::processes::{PROGRAM, Processes};
use crate::e2e::cluster::shifted_clock::ShiftedClock;
use crate::torture::harness::{NODES, ROW_MEMORY_MIN};
use crate::torture::links::Links;
use client::{ConnectOptions, Connection, RequestOptions, Response};
use settings::{Config, NodeEntry};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use workload::list_append::{Load, Options};

/// What a removed node logs when it refuses to start.
pub(super) const REMOVED: &str = "was removed from the cluster";

/// Timeout of every wait. Each step of a move waits for garbage collection, which each fault delays.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// The longest time in which a load may have nothing acknowledged. With fewer than three replicas, a node that stays away
/// blocks all lists for up to 70 s, and another outage may follow.
const STALL_MAX: Duration = Duration::from_secs(120);

const POLL_PERIOD: Duration = Duration::from_millis(250);

/// Who decides about a node's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// The node serves, and any schedule may take it.
    Free,
    /// One schedule has paused or killed it, and will bring it back.
    Taken,
    /// The node runs `accordd rebuild`, whose exit the operator awaits.
    Rebuilding,
    /// The node never runs again.
    Gone,
}

struct Node {
    entry: NodeEntry,
    clock: ShiftedClock,
    state: State,
    /// The operator's file lists it.
    is_member: bool,
    /// The operator has asked for its removal, so it may exit.
    is_removed: bool,
    /// Whether the node is down, or has not reached a majority since its start.
    lacks_time: bool,
}

/// The schedules run on one thread, and hold no borrow while they wait.
pub(super) struct Stage {
    pub(super) processes: RefCell<Processes>,
    pub(super) links: Links,
    /// Set once the operator has made the last change.
    pub(super) is_over: Cell<bool>,
    nodes: RefCell<Vec<Node>>,
    /// The shift of all clocks, in seconds.
    common_shift: Cell<f64>,
    lists: Load,
    rows: RowLoad,
    began: Instant,
    length: Duration,
    counts: RefCell<BTreeMap<Kind, u32>>,
    longest_stalls: Cell<[Duration; 3]>,
}

impl Node {
    fn prepare(processes: &mut Processes, links: &Links, index: usize) -> Self {
        links.add(processes, index);
        let clock = ShiftedClock::of(processes, index);
        let entry = processes.entry(index);
        Self { entry, clock, state: State::Free, is_member: true, is_removed: false, lacks_time: false }
    }
}

impl Stage {
    /// Starts three nodes and the loads.
    pub(super) async fn open(seed: u64, length: Duration) -> Self {
        let mut processes = Processes::prepare_with("mixed", NODES, |config| {
            // Moves and rebuilds wait for the GC watermark, which trails the clock by this deadline.
            config.timeouts.client_deadline = Duration::from_secs(1);
            config.cluster.fence_after = Duration::from_secs(3);
            config.rows.memory_max = 16 * ROW_MEMORY_MIN;
            config.quorum.memory_max = 16 * ROW_MEMORY_MIN;
            config.rows.checkpoint_period = Duration::from_secs(10);
            // Hints can mask a write that a move or a refill has missed, so only half of the seeds have them.
            if seed % 2 == 1 {
                config.quorum.hint_window = Duration::ZERO;
                config.quorum.repair_period = Duration::ZERO;
            }
        });
        processes.dir.keep_if_failed();
        let links = Links::open();
        let nodes = (0..NODES).map(|index| Node::prepare(&mut processes, &links, index)).collect();
        processes.start_all().await;
        let lists = Load::start(Options {
            contacts: processes.contacts.clone(),
            keyspace: "torture".to_owned(),
            clients: 6,
            lists: 6,
            appends_max: 40,
            pause: Duration::from_millis(150),
            seed,
        });
        let lists = lists.await.expect("a load");
        let rows = RowLoad::start(&processes.contacts, seed).await;
        Self {
            processes: RefCell::new(processes),
            links,
            is_over: Cell::new(false),
            nodes: RefCell::new(nodes),
            common_shift: Cell::new(0.0),
            lists,
            rows,
            began: Instant::now(),
            length,
            counts: RefCell::default(),
            longest_stalls: Cell::default(),
        }
    }

    pub(super) fn into_parts(self) -> (Processes, Links, Load, RowLoad) {
        (self.processes.into_inner(), self.links, self.lists, self.rows)
    }

    pub(super) fn is_shortest(&self) -> bool {
        self.length.is_zero()
    }

    /// Whether the run's length has not passed yet. The shortest run has no time for long faults.
    pub(super) fn has_time(&self) -> bool {
        self.began.elapsed() < self.length
    }

    /// Prints a line of the timeline. The nodes' logs get it too, because their own times jump with their clocks.
    pub(super) fn note(&self, text: &str) {
        let line = format!("mixed: {:.1?}: {text}\n", self.began.elapsed());
        print!("{line}");
        for node in self.members() {
            self.processes.borrow().open_log(node).write_all(line.as_bytes()).expect("written");
        }
    }

    pub(super) fn record(&self, kind: Kind) {
        *self.counts.borrow_mut().entry(kind).or_default() += 1;
    }

    pub(super) fn count(&self, kind: Kind) -> u32 {
        self.counts.borrow().get(&kind).copied().unwrap_or(0)
    }

    pub(super) fn summary(&self) -> String {
        let [lists, writes, reads] = self.longest_stalls.get();
        format!(
            "{:?}\nmixed: longest time without a transaction {lists:.1?}, a QUORUM write {writes:.1?}, a QUORUM read \
             {reads:.1?}",
            self.counts.borrow()
        )
    }

    /// Polls `condition` until it holds.
    pub(super) async fn wait(&self, what: &str, mut condition: impl AsyncFnMut() -> bool) {
        let began = Instant::now();
        while !condition().await {
            if began.elapsed() > WAIT_TIMEOUT {
                self.fail(&format!("timed out while waiting for {what}")).await;
            }
            sleep(POLL_PERIOD).await;
        }
    }

    async fn fail(&self, why: &str) {
        let (Ok(status) | Err(status)) = self.command(&["status"]).await;
        let (Ok(members) | Err(members)) = self.command(&["node", "list"]).await;
        panic!("{why}\n{status}\n{members}");
    }

    /// Runs a sub-command with the operator's file. Returns its output, as an error unless it has succeeded.
    pub(super) async fn command(&self, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(PROGRAM);
        command.args(args).arg("--config").arg(&self.processes.borrow().file).stdin(Stdio::null());
        let ran = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic").expect("runs");
        let [out, err] = [&ran.stdout, &ran.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        if ran.status.success() { Ok(out) } else { Err(out + &err) }
    }

    pub(super) fn contact(&self, node: usize) -> String {
        self.processes.borrow().contacts[node].clone()
    }

    pub(super) async fn query(&self, node: usize, text: &str) -> Result<Response, client::Error> {
        let options = ConnectOptions { connect_timeout: Duration::from_secs(2), ..ConnectOptions::default() };
        Connection::connect(&self.contact(node), &options).await?.query(text, &[], &RequestOptions::default()).await
    }

    /// The conditions of `accord.health`, each with whether it makes the node not ready. `None` without an answer.
    pub(super) async fn problems(&self, node: usize) -> Option<Vec<(String, bool)>> {
        let response = self.query(node, "SELECT condition, level FROM accord.health").await.ok()?;
        let mut problems = Vec::new();
        for row in response.rows().expect("rows").iter() {
            let [condition, level] = [0, 1].map(|column| row.text(column).ok().flatten().expect("a text"));
            problems.push((condition.to_owned(), level == "not_ready"));
        }
        Some(problems)
    }

    pub(super) async fn reports(&self, node: usize, conditions: &[&str]) -> bool {
        let problems = self.problems(node).await.unwrap_or_default();
        problems.iter().any(|(condition, _)| conditions.contains(&condition.as_str()))
    }

    fn progress(&self) -> [u64; 3] {
        [self.lists.applied_count(), self.rows.write_count(), self.rows.read_count()]
    }

    /// Waits for a further transaction, QUORUM write and QUORUM read.
    pub(super) async fn wait_progress(&self) {
        let before = self.progress();
        self.wait("the loads", async || self.progress().iter().zip(before).all(|(now, before)| *now > before)).await;
    }

    /// Fails the test as soon as a node exits, a load stalls, a QUORUM read is wrong or the schedules do not end.
    pub(super) async fn supervise(&self) {
        let mut seen = self.progress().map(|count| (count, Instant::now()));
        loop {
            sleep(POLL_PERIOD).await;
            self.reap();
            assert_eq!(self.rows.anomaly(), None);
            let mut longest = self.longest_stalls.get();
            for (index, count) in self.progress().into_iter().enumerate() {
                if count > seen[index].0 {
                    seen[index] = (count, Instant::now());
                }
                longest[index] = longest[index].max(seen[index].1.elapsed());
            }
            self.longest_stalls.set(longest);
            if longest.iter().any(|stall| *stall > STALL_MAX) {
                self.fail(&format!("a load has stalled: {}", self.summary())).await;
            }
            if self.began.elapsed() > self.length + 2 * WAIT_TIMEOUT {
                self.fail(&format!("the schedules have not ended: {}", self.summary())).await;
            }
        }
    }

    /// Notices the nodes that have exited. Only a removed one may, once it has left or when it starts after that.
    fn reap(&self) {
        let mut processes = self.processes.borrow_mut();
        for (index, node) in self.nodes.borrow_mut().iter_mut().enumerate() {
            if node.state == State::Rebuilding {
                continue;
            }
            let Some(ended) = processes.ended(index) else { continue };
            let log = processes.log(index);
            let last_lines = Vec::from_iter(log.lines().rev().filter(|line| !line.starts_with("mixed:")).take(5));
            let is_refused = ended.code() == Some(1) && last_lines.iter().any(|line| line.contains(REMOVED));
            let is_expected = node.is_removed && (ended.success() || is_refused);
            assert!(
                is_expected,
                "node {} has ended with {ended}; its last lines, newest first: {last_lines:#?}",
                index + 1
            );
            node.state = State::Gone;
            node.lacks_time = false;
        }
    }

    fn select(&self, condition: impl Fn(&Node) -> bool) -> Vec<usize> {
        self.nodes.borrow().iter().enumerate().filter(|(_, node)| condition(node)).map(|(index, _)| index).collect()
    }

    pub(super) fn members(&self) -> Vec<usize> {
        self.select(|node| node.is_member)
    }

    pub(super) fn free_nodes(&self) -> Vec<usize> {
        self.reap();
        self.select(|node| node.state == State::Free)
    }

    pub(super) fn state(&self, node: usize) -> State {
        self.nodes.borrow()[node].state
    }

    pub(super) fn set_state(&self, node: usize, state: State) {
        self.nodes.borrow_mut()[node].state = state;
    }

    /// Whether `count` more nodes may be killed now. Nodes that start together while all clocks are ahead, and reach no
    /// running peer, cannot but adopt that time. The cluster then works, but reports its lead for up to 20 days.
    pub(super) fn may_kill(&self, count: usize) -> bool {
        self.common_shift.get() <= 0.0 || self.select(|node| node.lacks_time).len() + count <= 1
    }

    /// The other side of [`Self::may_kill`].
    pub(super) fn may_advance_all_clocks(&self) -> bool {
        self.select(|node| node.lacks_time).len() <= 1
    }

    /// Shifts the clock of one node or of all, including those that join meanwhile.
    pub(super) fn shift_clocks(&self, node: Option<usize>, seconds: f64) {
        let nodes = self.nodes.borrow();
        if let Some(node) = node {
            return nodes[node].clock.set(seconds);
        }
        self.common_shift.set(seconds);
        for node in nodes.iter() {
            node.clock.set(seconds);
        }
    }

    /// Takes free nodes and kills them together.
    pub(super) fn kill(&self, victims: &[usize]) {
        for victim in victims {
            let node = &mut self.nodes.borrow_mut()[*victim];
            assert_eq!(node.state, State::Free);
            node.state = State::Taken;
            node.lacks_time = true;
        }
        self.processes.borrow_mut().kill_together(victims);
    }

    /// Makes the kill of a node final.
    pub(super) fn abandon(&self, node: usize) {
        let node = &mut self.nodes.borrow_mut()[node];
        node.state = State::Gone;
        node.lacks_time = false;
    }

    /// Starts killed nodes, and frees them once they have reached a majority.
    pub(super) async fn restart(&self, nodes: &[usize]) {
        for node in nodes {
            self.start(*node);
        }
        for node in nodes.iter().copied() {
            let mut key = 0;
            let is_back = async || {
                // Some shards may have no quorum for a long time, so each attempt reads another unused list.
                key -= 1;
                self.state(node) == State::Gone
                    || self.query(node, &format!("SELECT id FROM torture.lists WHERE id = {key}")).await.is_ok()
                    || self.reports(node, &["not_normal"]).await
            };
            self.wait(&format!("node {} to serve", node + 1), is_back).await;
            self.nodes.borrow_mut()[node].lacks_time = false;
            self.release(node);
        }
    }

    fn start(&self, node: usize) {
        self.update_file(node);
        self.processes.borrow_mut().start(node);
    }

    /// Takes a free node and suspends it.
    pub(super) fn pause(&self, node: usize) {
        assert_eq!(self.state(node), State::Free);
        self.set_state(node, State::Taken);
        self.processes.borrow().signal(node, "STOP");
    }

    pub(super) fn resume(&self, node: usize) {
        if self.state(node) != State::Gone {
            self.processes.borrow().signal(node, "CONT");
        }
        self.release(node);
    }

    fn release(&self, node: usize) {
        if self.state(node) == State::Taken {
            self.set_state(node, State::Free);
        }
    }

    /// Prepares and starts a new node, which waits until the operator adds it.
    pub(super) fn start_joiner(&self) -> usize {
        let index = self.processes.borrow_mut().prepare_joiner();
        let node = Node::prepare(&mut self.processes.borrow_mut(), &self.links, index);
        node.clock.set(self.common_shift.get());
        self.nodes.borrow_mut().push(node);
        self.publish_members();
        self.start(index);
        index
    }

    pub(super) fn allow_exit(&self, node: usize) {
        self.nodes.borrow_mut()[node].is_removed = true;
    }

    /// Deletes a node that has left from the operator's file and from the clients' contacts.
    pub(super) fn forget(&self, node: usize) {
        self.nodes.borrow_mut()[node].is_member = false;
        self.publish_members();
    }

    fn entries(&self) -> Vec<NodeEntry> {
        self.members().into_iter().map(|node| self.nodes.borrow()[node].entry.clone()).collect()
    }

    fn publish_members(&self) {
        let contacts = Vec::from_iter(self.members().into_iter().map(|node| self.contact(node)));
        self.lists.set_contacts(&contacts);
        self.rows.set_contacts(&contacts);
        let file = &self.processes.borrow().file;
        let mut config = Config::read(file).expect("a configuration");
        config.cluster.nodes = self.entries();
        // A command may be reading the file.
        let next = file.with_extension("next");
        std::fs::write(&next, config.to_text()).and_then(|()| std::fs::rename(&next, file)).expect("written");
    }

    /// Lists the members in the file of a stopped node. The seeds keep it from founding a cluster while it is cut off.
    pub(super) fn update_file(&self, node: usize) {
        let entries = self.entries();
        let others = entries.iter().filter(|entry| entry.id as usize != node + 1);
        let seeds = others.map(|entry| entry.peer_addr.clone()).collect();
        self.processes.borrow_mut().configure(node, |config| {
            config.cluster.seeds = seeds;
            config.cluster.nodes = entries;
        });
    }
}
