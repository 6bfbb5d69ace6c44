//! `accordd status`: queries every node over CQL and summarises the cluster's state.
//!
//! Each node judges its own health (`node::verdict`). This command merges those verdicts, and adds what only an outside
//! observer sees: the nodes that do not answer, and what follows from comparing the nodes' reports.

mod agreement;
mod capture;
mod caught;
mod problems;
mod query;
mod safe_to_stop;
mod screen;
mod sites;
mod vitals;

use super::say;
use capture::Capture;
use caught::Caught;
use client_args::SecurityArgs;
use node::Error;
use node::verdict::{Condition, CriticalSite, Risk, risk};
use operator::with_tls_defaults;
use protocol::{Epoch, NodeId, Token, Topology};
use query::{Link, Member, NodeStatus, Peer, Target, query};
use safe_to_stop::StopCheck;
use serde::Serialize;
use settings::Config;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A clock offset above this is reported as a problem. A node that has just restarted may appear ahead by half of a 2.5
/// s clock reservation.
const CLOCK_US: i64 = 1_500_000;

/// What every release says about a link whose two ends derive different keys.
const WRONG_KEY: &str = "does not hold the key of its identity record";

/// Options of `status`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Query the nodes in this configuration file, and the other members that they know.
    #[arg(long, value_name = "FILE", conflicts_with = "contacts")]
    pub config: Option<PathBuf>,
    /// Query the members that the node with this client address knows. Repeat for failover.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact)]
    #[arg(default_value = "127.0.0.1:9042")]
    pub contacts: Vec<String>,
    /// Print one JSON object instead of tables.
    #[arg(long)]
    pub json: bool,
    /// Show the figures of each node, also for a healthy cluster on a terminal.
    #[arg(long, conflicts_with_all = ["json", "safe_to_stop"])]
    pub wide: bool,
    /// Timeout for each node, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub timeout: u64,
    /// Repeat at this interval until interrupted.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub watch: Option<u64>,
    /// Answer only whether all partitions keep a quorum without this node or data centre. Exit code 0: yes, 1: no, 2: it
    /// is unknown, or no node is reachable.
    #[arg(long, value_name = "NODE|DATA_CENTRE", conflicts_with = "watch")]
    pub safe_to_stop: Option<String>,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// The overall health of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    Well,
    Degraded,
    Unreachable,
}

/// The status report, which is also the JSON output.
#[derive(Debug, Clone, Serialize)]
struct Report {
    cluster: String,
    level: Level,
    up: usize,
    down: usize,
    writes: Risk,
    /// A keyspace may live at one site by design, so these do not affect `level`.
    critical_sites: Vec<CriticalSite>,
    problems: Vec<String>,
    /// What is usual during a rolling change, and so does not affect `level`.
    warnings: Vec<String>,
    caught_lying: Vec<Caught>,
    mode_changes: Vec<query::ModeChange>,
    view_builds: Vec<query::ViewBuild>,
    continuous_backup: Option<Capture>,
    nodes: Vec<NodeStatus>,
}

/// Queries all nodes concurrently. Returns 0 if the cluster is healthy, 1 if it is degraded and 2 if no node is
/// reachable.
///
/// # Errors
/// The configuration is invalid, or every node that responds refuses access.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let runtime = super::runtime()?;
    let (cluster, mut topology, mut targets) = match args.config.as_deref().map(Config::read).transpose()? {
        Some(config) => (config.cluster.name.clone(), config.topology()?, targets(&config, &args.security)?),
        None => runtime.block_on(discover(args))?,
    };
    let is_brief = !args.wide && std::io::stdout().is_terminal();
    loop {
        let query = |targets: &mut _| runtime.block_on(query_all(targets, Duration::from_secs(args.timeout)));
        let mut nodes = query(&mut targets);
        let informed = nodes.iter().filter(|node| !node.members.is_empty()).min_by_key(|node| !node.ready);
        if let Some(members) = informed.map(|node| node.members.clone()) {
            topology = ring_of(&members).unwrap_or(topology);
            if follow(&members, &mut targets) {
                nodes = query(&mut targets);
            }
        }
        if let Some(NodeStatus { id, reason: Some(reason), .. }) = nodes.iter().find(|node| node.refuses_role())
            && nodes.iter().all(|node| !node.up)
        {
            return Err(Error::Config(format!("status: node {id} refused access: {reason}")));
        }
        let report = Report::of(cluster.clone(), &topology, nodes);
        if let Some(subject) = &args.safe_to_stop {
            return check_stop(subject, &report, &topology, args.json);
        }
        let text = match args.json {
            true => serde_json::to_string_pretty(&report).map(|text| text + "\n"),
            false if is_brief && report.level == Level::Well => Ok(screen::brief(&report)),
            false => Ok(screen::screen(&report)),
        };
        let text = text.map_err(|error| Error::Failed(format!("status: {error}")))?;
        let Some(period) = args.watch else {
            say(&text);
            return Ok(report.level.exit_code());
        };
        // In text mode, clear the terminal first.
        say(&if args.json { text } else { format!("\x1b[2J\x1b[H{text}") });
        runtime.block_on(async { tokio::time::sleep(Duration::from_secs(period)).await });
    }
}

/// Prints whether a node or a data centre is safe to stop, and returns the exit code.
fn check_stop(subject: &str, report: &Report, topology: &Topology, is_json: bool) -> Result<u8, Error> {
    if report.level == Level::Unreachable {
        return Err(Error::Config(format!("status: no node answers: {}", report.problems.join("; "))));
    }
    let check = match subject.parse::<u32>() {
        Ok(id) => StopCheck::of(id, report, topology)
            .ok_or_else(|| format!("node {id} is not a member; `accordd node list` shows the ids")),
        Err(_) => StopCheck::of_data_centre(subject, report, topology)
            .ok_or_else(|| format!("no node of data centre {subject:?} answers; `accordd node list` shows the names")),
    };
    let check = check.map_err(|why| Error::Config(format!("status: {why}")))?;
    say(&if is_json { format!("{:#}\n", serde_json::json!(check)) } else { check.screen() });
    Ok(u8::from(!check.safe_to_stop))
}

fn ring_of(members: &[Member]) -> Option<Topology> {
    let ring = members.iter().filter_map(|member| Some((NodeId(member.id), Token(member.token?))));
    Topology::ring(Epoch(1), &Vec::from_iter(ring)).ok()
}

/// The cluster's name, ring and members, as the first contact that answers knows them.
async fn discover(args: &Args) -> Result<(String, Topology, Vec<Target>), Error> {
    let security = args.security.resolve().map_err(|error| Error::Config(format!("status: {error}")))?;
    let target = |id, address: &str, cluster: &str| Target {
        id,
        address: address.to_owned(),
        cluster: cluster.to_owned(),
        security: security.clone(),
        link: Link::Closed,
    };
    let mut failures = Vec::new();
    for contact in &args.contacts {
        match query::members(&mut target(0, contact, ""), Duration::from_secs(args.timeout)).await {
            Ok((cluster, members)) => match ring_of(&members) {
                Some(ring) => {
                    let targets = members.iter().map(|member| target(member.id, &member.address, &cluster)).collect();
                    return Ok((cluster, ring, targets));
                }
                None => failures.push(format!("{contact} does not list the members' tokens; use --config")),
            },
            Err(error) => failures.push(error.to_string().replace(char::is_control, " ")),
        }
    }
    Err(Error::Config(format!("status: {}", failures.join("; "))))
}

/// The client addresses in a configuration file, and `security` with the TLS options that the file implies.
pub(super) fn contacts_in(file: &Path, security: SecurityArgs) -> Result<(Vec<String>, SecurityArgs), Error> {
    let config = Config::read(file)?;
    let nodes = &config.cluster.nodes;
    let node = config.node.id.or(nodes.first().map(|entry| entry.id)).unwrap_or_default();
    let contacts = nodes.iter().map(|entry| entry.client_address().to_string()).collect();
    Ok((contacts, with_tls_defaults(security, &config, NodeId(node))))
}

fn targets(config: &Config, args: &SecurityArgs) -> Result<Vec<Target>, Error> {
    let mut targets = Vec::new();
    for entry in &config.cluster.nodes {
        let args = with_tls_defaults(args.clone(), config, NodeId(entry.id));
        let security = args.resolve().map_err(|error| Error::Config(format!("status: {error}")))?;
        let (id, address) = (entry.id, entry.client_address().to_string());
        targets.push(Target { id, address, cluster: config.cluster.name.clone(), security, link: Link::Closed });
    }
    Ok(targets)
}

/// Makes `targets` the members, which may differ from the nodes in the file. Returns whether that changed them.
fn follow(members: &[Member], targets: &mut Vec<Target>) -> bool {
    let Some((cluster, security)) = targets.first().map(|first| (first.cluster.clone(), first.security.clone())) else {
        return false;
    };
    let before = targets.len();
    targets.retain(|target| members.iter().any(|member| member.id == target.id));
    let kept = targets.len();
    for Member { id, address, .. } in members.iter().cloned() {
        if targets.iter().all(|target| target.id != id) {
            targets.push(Target {
                id,
                address,
                cluster: cluster.clone(),
                security: security.clone(),
                link: Link::Closed,
            });
        }
    }
    before != kept || kept != targets.len()
}

async fn query_all(targets: &mut Vec<Target>, timeout: Duration) -> Vec<NodeStatus> {
    let mut asked = tokio::task::JoinSet::new();
    for mut target in targets.drain(..) {
        asked.spawn(async move { (query(&mut target, timeout).await, target) });
    }
    let mut nodes: Vec<NodeStatus>;
    (nodes, *targets) = asked.join_all().await.into_iter().unzip();
    nodes.sort_by_key(|node| node.id);
    nodes
}

impl Level {
    const fn exit_code(self) -> u8 {
        match self {
            Self::Well => 0,
            Self::Degraded => 1,
            Self::Unreachable => 2,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Well => "all well",
            Self::Degraded => "degraded",
            Self::Unreachable => "not reachable",
        }
    }
}

impl Report {
    fn of(cluster: String, topology: &Topology, nodes: Vec<NodeStatus>) -> Self {
        let up = nodes.iter().filter(|node| node.up).count();
        let observed = Vec::from_iter(nodes.iter().map(NodeStatus::observed));
        let writes = risk(topology, &observed);
        let level = if up == 0 { Level::Unreachable } else { Level::Well };
        let (down, caught_lying) = (nodes.len() - up, Caught::all(&nodes));
        // The lowest node that is up copies, so it knows best what a change waits for.
        let mode_changes = nodes.iter().find(|node| node.up).map(|node| node.mode_changes.clone()).unwrap_or_default();
        let mut report = Self {
            cluster,
            level,
            up,
            down,
            writes,
            critical_sites: CriticalSite::all(&observed),
            problems: Vec::new(),
            warnings: agreement::warnings(&nodes),
            caught_lying,
            mode_changes,
            view_builds: nodes.iter().find(|node| node.up).map(|node| node.view_builds.clone()).unwrap_or_default(),
            continuous_backup: Capture::latest(&nodes),
            nodes,
        };
        report.problems = report.find_problems();
        if report.level == Level::Well && !report.problems.is_empty() {
            report.level = Level::Degraded;
        }
        report
    }

    fn find_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for node in &self.nodes {
            let id = node.id;
            if !node.ready {
                problems.push(node.describe_unready());
            }
            problems.extend(self.missing_links(node));
            if let Some(us) = self.clock_offset_us(id).filter(|us| us.abs() > CLOCK_US) {
                problems.push(format!("the clock of node {id} is {us} us from the others'"));
            }
        }
        problems.extend(problems::merge(&self.nodes));
        problems.extend(self.caught_lying.iter().map(Caught::describe));
        // A majority that is only waiting for its admission is not lost.
        let is_starting = self.up > self.down && self.nodes.iter().any(|node| node.has(Condition::NotAdmitted));
        if is_starting || self.nodes.iter().any(NodeStatus::waits_for_nodes) {
            for node in self.nodes.iter().filter(|node| !node.up && !node.refused) {
                problems.push(format!("start node {}; the other nodes wait for it", node.id));
            }
        } else if self.writes.is_stopped && self.nodes.iter().any(|node| !node.up && !node.refused) {
            let advice = "start or rebuild the nodes that are down; if a majority is lost for good, see `accordd backup salvage --help`";
            problems.push(advice.to_owned());
        }
        // A lying node must not write control characters to the operator's terminal.
        problems.iter().map(|line| line.replace(char::is_control, " ")).collect()
    }

    fn missing_links(&self, node: &NodeStatus) -> Vec<String> {
        let id = node.id;
        let unlinked = Vec::from_iter(node.peers.iter().filter(|peer| !peer.connected && self.is_up(peer.id)));
        // Each end of such a link blames the other's key, so only the links among the others tell which is wrong.
        let has_other_key = |peer: &&Peer| peer.failure.as_ref().is_some_and(|why| why.contains(WRONG_KEY));
        let has_link = |node: &NodeStatus| node.peers.iter().any(|peer| peer.connected);
        if !has_link(node) && unlinked.iter().any(has_other_key) && self.nodes.iter().any(has_link) {
            let cure = "restart it with its current key and identity files";
            return vec![format!("node {id} runs with a key that the other nodes do not accept: {cure}")];
        }
        let describe = |peer: &&Peer| {
            let why = peer.failure.as_deref().unwrap_or("no reason known");
            format!("node {id} has no link to node {}: {why}", peer.id)
        };
        unlinked.iter().map(describe).collect()
    }

    fn is_up(&self, id: u32) -> bool {
        self.nodes.iter().any(|node| node.id == id && node.up)
    }

    /// How far the clock of `id` is ahead of the first live node's. Each node sees the other's clock delayed by the
    /// network latency, so half the difference of the two readings cancels a symmetric latency. `None` unless both
    /// nodes have seen recent transactions, whose ids tell the time.
    fn clock_offset_us(&self, id: u32) -> Option<i64> {
        // The ids of a node whose journal is ahead say nothing about its clock, and its verdict has the true lead.
        let mut comparable = self.nodes.iter().filter(|node| node.up && !node.has(Condition::ClockRefused));
        let first = comparable.next()?;
        if first.id == id {
            return Some(0);
        }
        let node = comparable.find(|node| node.id == id)?;
        let seen = |by: &NodeStatus, of: u32| by.peers.iter().find(|peer| peer.id == of).and_then(lead);
        let ahead = seen(first, id)?;
        let behind = seen(node, first.id)?;
        // Readings of two clocks cancel out. A peer remembers ids for a minute, also those from before a rebuild.
        if ahead.saturating_add(behind) > CLOCK_US {
            return None;
        }
        // The ids have waited in a link that was cut.
        if ahead.saturating_add(behind) < -CLOCK_US {
            return None;
        }
        Some(ahead.saturating_sub(behind) / 2)
    }
}

fn lead(peer: &Peer) -> Option<i64> {
    peer.clock_lead_us
}

#[cfg(test)]
mod tests {
    use super::*;

    use query::Metrics;

    fn node(id: u32) -> NodeStatus {
        let peers = (1..=3).filter(|peer| *peer != id).map(|peer| Peer {
            id: peer,
            connected: true,
            clock_lead_us: Some(-100),
            queued_bytes: 0,
            dropped_messages: 0,
            failure: None,
        });
        let figures = Metrics { journal_max_bytes: 1000, row_max_bytes: 1000, ..Metrics::default() };
        NodeStatus {
            id,
            up: true,
            ready: true,
            figures: Some(figures),
            peers: peers.collect(),
            ..NodeStatus::default()
        }
    }

    fn report(nodes: Vec<NodeStatus>) -> Report {
        let ring: Vec<_> = (1..=3).map(NodeId).zip(Topology::even_tokens(3)).collect();
        Report::of("c".into(), &Topology::ring(Epoch(1), &ring).expect("a ring"), nodes)
    }

    fn not_ready(id: u32, condition: Condition) -> NodeStatus {
        let problem = problems::Problem {
            condition: condition.name().to_owned(),
            level: condition.level().name().to_owned(),
            node: Some(id),
            detail: "why".to_owned(),
        };
        NodeStatus { ready: false, reason: Some("why".to_owned()), problems: vec![problem], ..node(id) }
    }

    #[test]
    fn nodes_that_are_not_admitted_take_no_writes_and_need_no_salvage() {
        let waiting = |id| not_ready(id, Condition::NotAdmitted);
        let down = |id| NodeStatus { id, ..NodeStatus::default() };
        let advises_salvage = |report: &Report| report.problems.iter().any(|line| line.contains("salvage"));
        let two = report(vec![waiting(1), down(2), waiting(3)]);
        assert_eq!(two.writes.text, "1 of 3 nodes down and 2 not voting: writes are stopped until a node comes back");
        assert!(two.writes.is_stopped && two.writes.next.is_empty() && !advises_salvage(&two), "{two:?}");
        let all = report(vec![waiting(1), waiting(2), waiting(3)]);
        assert_eq!(all.writes.text, "3 of 3 nodes not voting: writes are stopped until enough nodes vote");
        assert!(advises_salvage(&report(vec![waiting(1), down(2), down(3)])));
    }

    #[test]
    fn ids_from_a_journal_that_is_ahead_are_no_reading_of_a_clock() {
        let with_first = |first: NodeStatus| {
            let mut nodes = vec![first, node(2), node(3)];
            for node in &mut nodes[1..] {
                node.peers[0].clock_lead_us = Some(3_600_000_000);
            }
            report(nodes)
        };
        let ahead = with_first(not_ready(1, Condition::ClockRefused));
        assert_eq!([1, 2, 3].map(|id| ahead.clock_offset_us(id)), [None, Some(0), Some(0)]);
        assert_eq!(ahead.problems, ["node 1 is not ready: why"]);
        assert_eq!(with_first(node(1)).level, Level::Well, "after its rebuild");
    }

    #[test]
    fn exit_code_is_zero_if_healthy_one_if_degraded_and_two_if_unreachable() {
        let well = report(vec![node(1), node(2), node(3)]);
        assert_eq!((well.level.exit_code(), &well.problems), (0, &Vec::new()));
        let down = NodeStatus { id: 3, reason: Some("refused".into()), ..NodeStatus::default() };
        let degraded = report(vec![node(1), node(2), down.clone()]);
        assert_eq!((degraded.level.exit_code(), degraded.up, degraded.down), (1, 2, 1));
        assert_eq!(degraded.problems, ["node 3 is down: refused"]);
        assert_eq!(degraded.writes.text, "1 of 3 nodes down: losing node 1 or 2 stops writes");
        let shown = screen::screen(&degraded);
        assert!(shown.starts_with("cluster \"c\": 2 up, 1 down; degraded\nwrites: 1 of 3"), "{shown}");
        let all_down = (1..=3).map(|id| NodeStatus { id, ..down.clone() }).collect();
        assert_eq!(report(all_down).level.exit_code(), 2);
    }

    #[test]
    fn a_rejoining_node_is_up_but_no_voter() {
        let rejoining = NodeStatus { ready: false, reason: Some(node::verdict::not_normal("rejoining")), ..node(3) };
        let report = report(vec![node(1), node(2), rejoining]);
        assert_eq!(report.writes.text, "1 of 3 nodes not voting: losing node 1 or 2 stops writes");
        assert_eq!((report.up, report.writes.next), (3, vec![1, 2]));
    }

    #[test]
    fn a_node_with_a_replaced_key_does_not_blame_the_others() {
        let mut nodes = vec![node(1), node(2), node(3)];
        for node in &mut nodes {
            for peer in node.peers.iter_mut().filter(|peer| peer.id == 1 || node.id == 1) {
                peer.connected = false;
                peer.failure = Some(format!("node {} {WRONG_KEY}", peer.id));
            }
        }
        let problems = report(nodes).problems;
        assert!(problems[0].starts_with("node 1 runs with a key that the other nodes do not accept"), "{problems:?}");
        assert!(problems[1..].iter().all(|line| line.ends_with(&format!("node 1 {WRONG_KEY}"))), "{problems:?}");
    }

    #[test]
    fn clock_offset_excludes_network_latency() {
        let mut nodes = vec![node(1), node(2), node(3)];
        // Node 2 is 2 s ahead, and a message takes 100 us.
        nodes[0].peers[0].clock_lead_us = Some(2_000_000 - 100);
        nodes[1].peers[0].clock_lead_us = Some(-2_000_000 - 100);
        nodes[2].peers[0].clock_lead_us = None;
        let report = report(nodes);
        assert_eq!([1, 2, 3].map(|id| report.clock_offset_us(id)), [Some(0), Some(2_000_000), None]);
        assert_eq!(report.problems, ["the clock of node 2 is 2000000 us from the others'"]);
    }

    #[test]
    fn ids_that_arrive_after_a_cut_are_no_reading_of_a_clock() {
        let mut nodes = vec![node(1), node(2), node(3)];
        nodes[0].peers[0].clock_lead_us = Some(-47_000_000);
        assert_eq!(report(nodes).level, Level::Well);
    }
}
