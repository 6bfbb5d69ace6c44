//! `accordd serve` processes on this machine, with keys from `keygen`.

use super::TempDir;
use client::{ConnectOptions, Connection};
use settings::{Config, NodeEntry};
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_accordd");
/// Cargo builds it only with the feature `simulator`.
pub(crate) const SIMULATOR: &str = env!("CARGO_BIN_EXE_accordd-sim");

/// Environment variable with the path of another accordd binary to run on all nodes.
const OTHER_PROGRAM: &str = "ACCORDD_PROGRAM";

/// Timeout for a node to start serving. It is generous because test machines can stall.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// `[timeouts] gc_margin`. Each step of a move or a rebuild waits for it.
const GC_MARGIN: Duration = Duration::from_millis(500);

/// `[quorum] timeout`. A request that waits for a new store can outlast the default on busy cores.
pub(crate) const QUORUM_TIMEOUT: Duration = Duration::from_secs(8);

/// First port of the first block. All blocks are below the ephemeral range, and the metrics ports, at an offset of
/// [`METRICS`], are above all blocks.
const PORTS: u16 = 22_000;
const BLOCK: u16 = 8;
const BLOCKS: u16 = 125;
const METRICS: u16 = 1_000;

/// The program that [`Processes::start`] runs.
pub(crate) fn node_program() -> PathBuf {
    std::env::var_os(OTHER_PROGRAM).unwrap_or(PROGRAM.into()).into()
}

/// Runs `accordd check` with extra arguments. Returns its exit code and its report.
pub(crate) fn check_through(contacts: &[String], more: &[&str]) -> (i32, String) {
    let contacts = contacts.iter().map(|contact| format!("--contact={contact}"));
    let ran = Command::new(PROGRAM).arg("check").args(contacts).args(more).output().expect("runs");
    eprint!("{}", String::from_utf8_lossy(&ran.stderr));
    (ran.status.code().expect("an exit code"), String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// The processes of one cluster. Dropping it kills them.
pub(crate) struct Processes {
    pub(crate) dir: TempDir,
    pub(crate) file: PathBuf,
    pub(crate) contacts: Vec<String>,
    /// Each node's configuration file: the shared one, unless [`Processes::configure`] replaced it.
    files: Vec<PathBuf>,
    /// Extra environment variables of each node.
    environments: Vec<Vec<(String, String)>>,
    nodes: Vec<Option<Child>>,
    /// Reserves the cluster's ports, including those of stopped nodes.
    guards: Vec<TcpListener>,
    /// The reserved ports that no node has yet.
    spare_ports: Vec<u16>,
}

impl Processes {
    /// Three nodes.
    pub(crate) fn prepare(name: &str) -> Self {
        Self::prepare_with(name, 3, |_| {})
    }

    /// `count` founding nodes, whose shared configuration has `change` applied.
    pub(crate) fn prepare_with(name: &str, count: usize, change: impl FnOnce(&mut Config)) -> Self {
        let dir = TempDir::new(name);
        let file = dir.path().join("cluster.toml");
        let (contacts, files, environments, nodes, guards, spare_ports) = Default::default();
        let mut this = Self { dir, file, contacts, files, environments, nodes, guards, spare_ports };
        let mut config = Config::default();
        config.cluster.id = Some("00112233445566778899aabbccddeeff".into());
        // Cover reply merging across stores and threads, whatever the number of cores.
        let workers = std::env::var("ACCORDD_TEST_WORKERS").map_or(2, |text| text.parse().expect("a number"));
        (config.node.stores, config.node.workers) = (2, Some(workers));
        config.timeouts.gc_margin = GC_MARGIN;
        config.quorum.timeout = QUORUM_TIMEOUT;
        config.cluster.nodes = (0..count).map(|_| this.next_entry()).collect();
        change(&mut config);
        fs::write(&this.file, config.to_text()).expect("written");
        this.keygen(0, &[]);
        this
    }

    fn next_entry(&mut self) -> NodeEntry {
        if self.spare_ports.len() < 2 {
            let (guard, ports) = claim_ports();
            self.guards.push(guard);
            self.spare_ports = ports;
        }
        let [peer, client] = [(); 2].map(|()| local(self.spare_ports.remove(0)));
        self.contacts.push(client.to_string());
        self.files.push(self.file.clone());
        self.environments.push(Vec::new());
        self.nodes.push(None);
        NodeEntry::new(self.nodes.len() as u32, peer.into(), Some(client.into()))
    }

    fn keygen(&self, index: usize, more: &[&str]) {
        let made = Command::new(PROGRAM)
            .arg("keygen")
            .arg("--config")
            .arg(&self.files[index])
            .args(more)
            .output()
            .expect("runs");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }

    /// Prepares a further node, which knows only itself and its seeds, the first two nodes. Returns its index.
    pub(crate) fn prepare_joiner(&mut self) -> usize {
        let (index, entry) = (self.nodes.len(), self.next_entry());
        self.configure(index, |config| {
            config.cluster.seeds = config.cluster.nodes.iter().take(2).map(|seed| seed.peer_addr.clone()).collect();
            config.cluster.nodes = vec![entry];
        });
        self.keygen(index, &["--add", &(index + 1).to_string()]);
        index
    }

    /// Runs `accordd node` with the configuration of a node, against any node. Returns its output or its error.
    pub(crate) fn node_command(&self, index: usize, args: &[&str]) -> Result<String, String> {
        let contacts = self.contacts.iter().map(|contact| format!("--contact={contact}"));
        let ran = Command::new(PROGRAM)
            .arg("node")
            .arg("--config")
            .arg(&self.files[index])
            .args(contacts)
            .args(args)
            .output()
            .expect("runs");
        let [out, err] = [ran.stdout, ran.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if ran.status.success() { Ok(out) } else { Err(err) }
    }

    /// The members as any node lists them.
    pub(crate) fn listing(&self) -> Option<::cluster::Listing> {
        serde_json::from_str(&self.node_command(0, &["list", "--json"]).ok()?).ok()
    }

    /// Waits until no data is left to move, and the nodes have these states in the order of their ids.
    pub(crate) async fn wait_stable(&self, states: &[&str]) {
        let is_reached = |listing: ::cluster::Listing| {
            listing.phase == "stable" && listing.nodes.iter().map(|node| &node.state).eq(states)
        };
        self.wait_until(|| self.listing().is_some_and(is_reached)).await;
    }

    /// Sets environment variables for all later starts of a node.
    pub(crate) fn surround(&mut self, index: usize, environment: Vec<(String, String)>) {
        self.environments[index] = environment;
    }

    /// Gives a node its own configuration file, with `change` applied.
    pub(crate) fn configure(&mut self, index: usize, change: impl FnOnce(&mut Config)) {
        let mut config = Config::read(&self.files[index]).expect("a configuration");
        change(&mut config);
        self.files[index] = self.dir.path().join(format!("node-{}.toml", index + 1));
        fs::write(&self.files[index], config.to_text()).expect("written");
    }

    /// A node's addresses, as its own file has them.
    pub(crate) fn entry(&self, index: usize) -> NodeEntry {
        let config = Config::read(&self.files[index]).expect("a configuration");
        config.cluster.nodes.into_iter().find(|entry| entry.id as usize == index + 1).expect("its own entry")
    }

    /// Makes a node listen for its peers on another port, which frees its peer address for a proxy. Returns that
    /// address and the new one.
    pub(crate) fn move_peer_port(&mut self, index: usize) -> (SocketAddr, SocketAddr) {
        let listed: SocketAddr = self.entry(index).peer_addr.to_string().parse().expect("a numeric address");
        // The block reserves this port too, and only a client port has a metrics port.
        let moved = local(listed.port() + METRICS);
        self.configure(index, |config| config.peer_port.listen = Some(moved));
        (listed, moved)
    }

    /// The data directory of a node.
    pub(crate) fn data_dir(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("data/node-{}", index + 1))
    }

    pub(crate) fn start(&mut self, index: usize) {
        self.start_with(index, &[]);
    }

    /// Starts a node with extra environment variables.
    pub(crate) fn start_with(&mut self, index: usize, environment: &[(&str, &str)]) {
        let mut node = Command::new(node_program());
        node.envs(environment.iter().copied());
        self.spawn(index, node, "serve", &[]);
    }

    /// Starts a node with extra flags of `serve`.
    pub(crate) fn start_with_flags(&mut self, index: usize, flags: &[&str]) {
        self.spawn(index, Command::new(PROGRAM), "serve", flags);
    }

    /// Starts a node with a limit of `files_max` open files.
    pub(crate) fn start_with_files(&mut self, index: usize, files_max: u32) {
        let mut shell = Command::new("sh");
        shell.args(["-c", "ulimit -n \"$0\" && exec \"$@\"", &files_max.to_string(), PROGRAM]);
        self.spawn(index, shell, "serve", &[]);
    }

    /// Starts `accordd rebuild` in the place of a node, with its configuration, environment and log.
    pub(crate) fn start_rebuild(&mut self, index: usize) {
        let mut rebuild = Command::new(PROGRAM);
        rebuild.stdout(Stdio::null());
        self.spawn(index, rebuild, "rebuild", &[]);
    }

    fn spawn(&mut self, index: usize, mut node: Command, action: &str, flags: &[&str]) {
        let log = self.open_log(index);
        node.envs(self.environments[index].iter().map(|(name, value)| (name, value)));
        node.args([action, "--node", &(index + 1).to_string(), "--config"]).arg(&self.files[index]).stderr(log);
        self.nodes[index] = Some(node.args(flags).spawn().expect("starts"));
    }

    /// Opens a node's log for appending.
    pub(crate) fn open_log(&self, index: usize) -> File {
        let log = self.dir.path().join(format!("node-{}.log", index + 1));
        File::options().create(true).append(true).open(log).expect("a log file")
    }

    /// The current and peak resident memory of a node, in bytes. Linux only.
    pub(crate) fn memory(&self, index: usize) -> (u64, u64) {
        let id = self.nodes[index].as_ref().expect("running").id();
        let status = fs::read_to_string(format!("/proc/{id}/status")).expect("a status");
        let of = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("a line of the status");
            line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).expect("a number") << 10
        };
        (of("VmRSS"), of("VmHWM"))
    }

    /// Where a node serves its metrics.
    pub(crate) fn metrics(&self, index: usize) -> SocketAddr {
        let mut address: SocketAddr = self.contacts[index].parse().expect("an address");
        address.set_port(address.port() + METRICS);
        address
    }

    /// Runs `accordd status` with extra arguments.
    pub(crate) fn status(&self, more: &[&str]) -> Output {
        // The long timeout costs nothing for a dead node, whose port refuses connections immediately.
        let mut status = Command::new(PROGRAM);
        status.args(["status", "--timeout", "20", "--config"]).arg(&self.file).args(more).output().expect("runs")
    }

    /// See [`check_through`].
    pub(crate) fn check(&self, more: &[&str]) -> (i32, String) {
        check_through(&self.contacts, more)
    }

    /// The report of `accordd check`, unless that has compared everything and found no difference.
    pub(crate) fn failed_check(&self) -> Option<String> {
        let (code, report) = self.check(&[]);
        (code != 0).then_some(report)
    }

    /// Starts all nodes and waits until the cluster is healthy.
    pub(crate) async fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|index| self.start(index));
        self.wait_healthy().await;
    }

    /// Waits until all nodes are up, ready and linked.
    pub(crate) async fn wait_healthy(&self) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let polled_at = Instant::now();
            let status = self.status(&[]);
            if status.status.success() {
                return;
            }
            let shown = String::from_utf8_lossy(&status.stdout).into_owned();
            assert!(Instant::now() < deadline, "{shown}\n{}", self.logs());
            pause_after(polled_at).await;
        }
    }

    /// Polls `condition` until it holds.
    pub(crate) async fn wait_until(&self, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let polled_at = Instant::now();
            if condition() {
                return;
            }
            assert!(Instant::now() < deadline, "timed out\n{}", self.logs());
            pause_after(polled_at).await;
        }
    }

    /// A connection to a node. It waits for one that has only just been started.
    pub(crate) async fn connect(&self, index: usize) -> Connection {
        self.connect_with(index, &ConnectOptions::default()).await
    }

    pub(crate) async fn connect_with(&self, index: usize, options: &ConnectOptions) -> Connection {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match Connection::connect(&self.contacts[index], options).await {
                Ok(connection) => return connection,
                Err(error) => assert!(Instant::now() < deadline, "node {}: {error}\n{}", index + 1, self.log(index)),
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn logs(&self) -> String {
        (0..self.nodes.len()).map(|index| format!("node {}:\n{}", index + 1, self.log(index))).collect()
    }

    pub(crate) async fn wait_serving(&self, index: usize) {
        self.connect(index).await;
    }

    pub(crate) fn log(&self, index: usize) -> String {
        fs::read_to_string(self.dir.path().join(format!("node-{}.log", index + 1))).unwrap_or_default()
    }

    /// The exit status of a node, or `None` while it is running.
    pub(crate) fn ended(&mut self, index: usize) -> Option<ExitStatus> {
        let ended = self.nodes[index].as_mut()?.try_wait().expect("a child of this process");
        if ended.is_some() {
            self.nodes[index] = None;
        }
        ended
    }

    /// The process id of a running node.
    pub(crate) fn pid(&self, index: usize) -> u32 {
        self.nodes[index].as_ref().expect("running").id()
    }

    /// Sends a signal such as `STOP` to a node.
    pub(crate) fn signal(&self, index: usize, name: &str) {
        let id = self.nodes[index].as_ref().expect("running").id();
        let sent = Command::new("kill").args([&format!("-{name}"), &id.to_string()]).status().expect("kill runs");
        assert!(sent.success());
    }

    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(mut node) = self.nodes[index].take() {
            node.kill().expect("SIGKILL");
            node.wait().expect("ended");
        }
    }

    /// Waits until a node exits.
    pub(crate) async fn wait_ended(&mut self, index: usize) -> ExitStatus {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(ended) = self.ended(index) {
                return ended;
            }
            assert!(Instant::now() < deadline, "node {} did not exit\n{}", index + 1, self.log(index));
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Starts a node that is expected to exit. Returns its exit code and the log of this run.
    pub(crate) async fn start_refused(&mut self, index: usize) -> (Option<i32>, String) {
        let before = self.log(index).len();
        self.start(index);
        let ended = self.wait_ended(index).await;
        (ended.code(), self.log(index)[before..].to_owned())
    }

    /// Returns a node's log and deletes the file.
    pub(crate) fn take_log(&self, index: usize) -> String {
        let log = self.log(index);
        fs::remove_file(self.dir.path().join(format!("node-{}.log", index + 1))).expect("a log file");
        log
    }

    /// Sends SIGKILL to all given nodes before it waits for any of them.
    pub(crate) fn kill_together(&mut self, indexes: &[usize]) {
        for index in indexes {
            self.nodes[*index].as_mut().expect("running").kill().expect("SIGKILL");
        }
        indexes.iter().for_each(|index| self.kill(*index));
    }

    /// Stops all nodes with SIGTERM and returns their exit statuses.
    pub(crate) fn terminate(&mut self) -> Vec<ExitStatus> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].is_some()).for_each(|index| self.signal(index, "TERM"));
        let nodes: Vec<Child> = self.nodes.iter_mut().filter_map(Option::take).collect();
        nodes.into_iter().map(|mut node| node.wait().expect("ended")).collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        (0..self.nodes.len()).for_each(|index| self.kill(index));
    }
}

/// Pauses longer after a costly poll, such as one that runs a command, so that polling leaves the CPU to the nodes.
async fn pause_after(polled_at: Instant) {
    sleep((10 * polled_at.elapsed()).clamp(Duration::from_millis(50), Duration::from_millis(500))).await;
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Reserves a block of ports by listening on its first port.
fn claim_ports() -> (TcpListener, Vec<u16>) {
    let first = (std::process::id() % u32::from(BLOCKS)) as u16;
    let blocks = (0..BLOCKS).map(|nth| PORTS + (first + nth) % BLOCKS * BLOCK);
    let claimed = blocks.filter_map(|guard| Some((TcpListener::bind(local(guard)).ok()?, guard))).find_map(claim);
    claimed.expect("free ports")
}

/// Returns the block's other ports if they and their metrics ports are free.
fn claim((listener, guard): (TcpListener, u16)) -> Option<(TcpListener, Vec<u16>)> {
    let ports: Vec<u16> = (guard + 1..guard + BLOCK).collect();
    let is_free = |port: &u16| [0, METRICS].iter().all(|above| TcpListener::bind(local(port + above)).is_ok());
    ports.iter().all(is_free).then_some((listener, ports))
}
