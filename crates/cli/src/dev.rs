//! `accordd dev`: a persistent cluster in one process, for application development and CI.

mod addresses;
mod control;
mod first_start;
mod hardened;
mod login;
mod network;
mod regions;

use super::keygen::files::{NewFile, write_all};
use super::{OK, say};
use addresses::Addresses;
use node::Error;
use node::logging::{self, LogFormat};
use node::{NodeReport, NodeSetup, NodeThread, abort_on_panic};
use protocol::{NodeId, NodeSet};
use regions::Regions;
use settings::{Config, LimitsSection, METRICS_PORT_STEP};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;
use tokio::time::sleep;

const CONFIG_FILE: &str = "cluster.toml";
const DEFAULT_PORT: u16 = 9042;
const NODES_MAX: u16 = 9;

/// Offset of a node's peer port from its client port.
const PEER_PORT_STEP: u16 = 2 * METRICS_PORT_STEP;

/// Replaces the default of `[limits] clock_jump_max`, because a laptop stays off for a holiday of three weeks.
const CLOCK_JUMP_MAX: Duration = Duration::from_secs(24 * 86_400);

/// Scripts wait for this line, which is printed last.
const READY: &str = "ready; press Ctrl-C to stop\n";

/// Interval at which the readiness of the nodes is polled.
const POLL_PERIOD: Duration = Duration::from_millis(5);

/// Options of `dev`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Directory for the data, the keys and the configuration. Delete it to start afresh.
    #[arg(long, value_name = "DIR", default_value = "accordd-dev", global = true)]
    pub dir: PathBuf,
    /// Number of nodes, fixed at the first start [default: 1, or 4 with --hardened]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    pub nodes: Option<u16>,
    /// Client port of the first node; the others follow, or with --regions have it on 127.0.0.2 and so on. Consoles are
    /// 1000 above, and peer ports 2000. --regions also uses those 3000 above [default: 9042, or as at the last start]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - PEER_PORT_STEP - NODES_MAX)))]
    pub port: Option<u16>,
    /// Run this CQL script, or the .cql files of this directory in the order of their names, at the first start. The
    /// ports open after the last one. Repeat for several.
    #[arg(long, value_name = "PATH", env = "ACCORDD_INIT")]
    pub init: Vec<PathBuf>,
    /// Confirm that the system clock is right, after over three weeks without a start. Rows expire by it.
    #[arg(long, env = "ACCORDD_ACCEPT_CLOCK")]
    pub accept_clock: bool,
    #[command(flatten)]
    pub login: login::Args,
    #[command(flatten)]
    pub network: network::Args,
    #[command(flatten)]
    pub regions: regions::Args,
    #[command(flatten)]
    pub hardened: hardened::Args,
    /// Format of the log on standard error.
    #[arg(long, value_enum, value_name = "FORMAT", env = "ACCORDD_LOG_FORMAT", default_value_t)]
    pub log_format: LogFormat,
    #[command(subcommand)]
    pub command: Option<control::Command>,
}

/// Serves until SIGTERM or SIGINT.
///
/// # Errors
/// [`Error::Config`] if the directory holds something else, [`Error::Failed`] if it or a port is in use, or if a script fails.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    if let Some(command) = &args.command {
        if !args.regions.regions.is_empty() {
            return Err(Error::Config("cut and heal change no regions or round trips; pass only --dir".to_owned()));
        }
        return control::send(command, &args.dir);
    }
    logging::start_as(args.log_format, "warn");
    abort_on_panic();
    let password = args.login.password()?;
    let regions = args.regions.of_nodes()?;
    if args.regions.links_only && args.network.listen.is_some() {
        return Err(Error::Config("--listen has no effect with --links-only; leave it out".to_owned()));
    }
    let file = args.dir.join(CONFIG_FILE);
    fs::create_dir_all(&args.dir).map_err(failed(&args.dir))?;
    let lock = fs::File::open(&args.dir).map_err(failed(&args.dir))?;
    if lock.try_lock().is_err() {
        return Err(Error::Failed(format!(
            "another `accordd dev` is using {}; stop it or pass --dir",
            args.dir.display()
        )));
    }
    if !file.exists() {
        create(args, &regions, &file)?;
    }
    let mut config = open(args, &file)?;
    args.regions.check(&config, &args.dir)?;
    args.hardened.check(config.cluster.nodes.len(), &args.dir)?;
    if let Some(password) = &password {
        config = login::turn_on(config, &file, password)?;
    }
    config.cluster.allow_missing_replicas.get_or_insert(true);
    config.limits.accepts_clock = args.accept_clock;
    if config.limits.clock_jump_max == LimitsSection::default().clock_jump_max {
        config.limits.clock_jump_max = CLOCK_JUMP_MAX;
    }
    let configs = without_removed(args.network.node_configs(&config)?, &args.dir)?;
    let is_first_start = first_start::is_due(&config);
    let scripts = if is_first_start { first_start::scripts(&args.init)? } else { Vec::new() };
    // The container image always names a directory, which may be empty.
    if !is_first_start && first_start::scripts(&args.init).is_ok_and(|skipped| !skipped.is_empty()) {
        eprintln!("the init scripts are skipped, because {} already has data", args.dir.display());
    }
    LocalSet::new().block_on(&super::runtime()?, serve(args, configs, &scripts)).map(|()| OK)
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> Error {
    move |error| Error::Failed(format!("{}: {error}", path.display()))
}

/// Writes the configuration and the keys into an empty directory. `regions` has that of each node, or is empty.
fn create(args: &Args, regions: &[&str], file: &Path) -> Result<(), Error> {
    if fs::read_dir(&args.dir).map_err(failed(&args.dir))?.next().is_some() {
        let dir = args.dir.display();
        return Err(Error::Config(format!("{dir} is not empty and has no {CONFIG_FILE}; choose another --dir")));
    }
    let usual = if args.hardened.hardened { hardened::NODES } else { 1 };
    let count = if regions.is_empty() { args.nodes.unwrap_or(usual) } else { regions.len() as u16 };
    args.hardened.check(count.into(), &args.dir)?;
    let addresses = Addresses::new(args, args.port);
    let entries = (0..count).map(|index| {
        let region =
            regions.get(usize::from(index)).map(|name| format!(", data_centre = \"{name}\"")).unwrap_or_default();
        let [peer, client] = addresses.of_node(index);
        format!("  {{ id = {}, peer_addr = \"{peer}\", client_addr = \"{client}\"{region} }},\n", index + 1)
    });
    let text = format!(
        "# The cluster of `accordd dev`. `accordd config` prints the keys that can be added.\n\n\
         [cluster]\nname = \"dev\"\nid = \"{}\"\nnodes = [\n{}]\n",
        super::keygen::new_cluster_id()?,
        String::from_iter(entries)
    );
    // The file gets its name last, so that a directory with it also has the keys.
    let staged = file.with_extension("new");
    write_all(&[NewFile::public(staged.clone(), &text), NewFile::public(args.dir.join(".gitignore"), "*\n")])?;
    super::keygen::write_cluster(&Config::read(&staged)?)?;
    fs::rename(&staged, file).map_err(failed(file))
}

/// Reads the configuration, after it has stored the addresses of this start in it.
fn open(args: &Args, file: &Path) -> Result<Config, Error> {
    let config = Config::read(file)?;
    let entries = &config.cluster.nodes;
    if let Some(asked) = args.nodes.filter(|asked| usize::from(*asked) != entries.len()) {
        return Err(Error::Config(format!(
            "{} was created with --nodes {}, not {asked}; choose another --dir, or delete it and its data",
            args.dir.display(),
            entries.len()
        )));
    }
    addresses::store(args, file, config)
}

/// Leaves out the nodes that `accordd node remove` has removed. Their own directories may be stale or deleted.
fn without_removed(mut configs: Vec<(NodeId, Config)>, dir: &Path) -> Result<Vec<(NodeId, Config)>, Error> {
    let mut removed = NodeSet::new();
    for (id, config) in &configs {
        removed = removed.union(&node::removed_nodes(&config.paths_of(*id).data_dir)?);
    }
    for (id, _) in configs.iter().filter(|(id, _)| removed.contains(*id)) {
        eprintln!("node {} was removed from the cluster, and is not started", id.0);
    }
    configs.retain(|(id, _)| !removed.contains(*id));
    if configs.is_empty() {
        return Err(Error::Failed(format!("no node of {} is left; delete it, or choose another --dir", dir.display())));
    }
    Ok(configs)
}

async fn serve(args: &Args, mut configs: Vec<(NodeId, Config)>, scripts: &[PathBuf]) -> Result<(), Error> {
    let dir = &args.dir;
    let listen = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")));
    let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    if !scripts.is_empty() {
        let interrupted =
            || Error::Failed("the scripts were interrupted; the next start runs them all again".to_owned());
        tokio::select! {
            outcome = first_start::run(&configs[0].1, dir, scripts) => outcome?,
            _ = terminate.recv() => return Err(interrupted()),
            _ = interrupt.recv() => return Err(interrupted()),
        }
    }
    let mut layout = String::new();
    if !args.regions.regions.is_empty() {
        let regions = Regions::start(&args.regions, &mut configs)?;
        layout = regions.describe(&args.regions);
        tokio::spawn(control::serve(control::listen(dir)?, regions));
    }
    if args.regions.links_only {
        for (node, config) in &configs {
            let file = regions::write_node_file(&dir.join(CONFIG_FILE), *node, config)?;
            layout += &format!("node {}   accordd serve --config {}\n", node.0, file.display());
        }
        say(&format!("{layout}{READY}"));
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        }
    }
    let nodes = start_nodes(configs).await?;
    let mut gateway = None;
    let announced = tokio::select! {
        announced = announce(&nodes, args, layout, &mut gateway) => announced,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    NodeThread::stop_all(nodes).and(announced)
}

async fn start_nodes(configs: Vec<(NodeId, Config)>) -> Result<Vec<NodeThread>, Error> {
    logging::expect_link_failures(true);
    let mut nodes = Vec::new();
    for (id, config) in configs {
        let setup = NodeSetup::from_files(Arc::new(config), id)?;
        nodes.push(NodeThread::start(setup).await.map_err(with_port_advice)?);
    }
    Ok(nodes)
}

fn with_port_advice(error: Error) -> Error {
    match error.to_string().split_once("; stop the process that uses the port") {
        Some((conflict, _)) => Error::Failed(format!("{conflict}; stop the process that uses it, or pass --port")),
        None => error,
    }
}

/// Returns the reports of the nodes that still run. Fails if they do not trust the clock, which they share.
async fn wait_until_ready(nodes: &[NodeThread]) -> Result<Vec<NodeReport>, Error> {
    let mut reports = Vec::new();
    loop {
        // A node whose removal was in progress may stop meanwhile.
        for node in nodes {
            reports.extend(node.report().await);
        }
        if let Some(refusal) = reports.iter().find_map(|report| report.clock_refusal.clone()) {
            return Err(Error::Config(refusal));
        }
        if reports.iter().all(|report| report.is_ready && report.connected_count + 1 >= reports.len()) {
            return Ok(reports);
        }
        reports.clear();
        sleep(POLL_PERIOD).await;
    }
}

/// Starts any gateway once every node is ready, and prints the addresses. Returns only if that fails, or if all nodes have
/// been removed by then.
async fn announce(
    nodes: &[NodeThread],
    args: &Args,
    mut layout: String,
    gateway: &mut Option<crate::gateway::Running>,
) -> Result<(), Error> {
    let dir = &args.dir;
    let reports = wait_until_ready(nodes).await?;
    let Some(first) = reports.first() else { return Ok(()) };
    logging::expect_link_failures(false);
    if args.hardened.hardened {
        let (running, lines) = args.hardened.start(&dir.join(CONFIG_FILE)).await?;
        *gateway = Some(running);
        layout += &lines;
    } else if dir.join(hardened::KEY_FILE).exists() {
        layout += "gateway  none; pass --hardened to start it\n";
    }
    let clients = Vec::from_iter(reports.iter().map(|report| report.client_address.to_string())).join(", ");
    let console = first.metrics_address.map(|address| format!("console  http://{address}/console\n"));
    say(&format!("clients  {clients}\n{layout}{}data     {}\n{READY}", console.unwrap_or_default(), dir.display()));
    std::future::pending().await
}
