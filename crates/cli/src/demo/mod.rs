//! `accordd demo`: runs SimpleBank on an in-process cluster and verifies that money is conserved.

mod chaos;
mod hardened;
mod report;
mod screen;

use super::say;
use crate::workload_error;
use chaos::Chaos;
use node::Error;
use node::{LocalCluster, NodeReport, ProtocolCounts, abort_on_panic};
use report::Summary;
use screen::{Screen, Stop};
use settings::Config;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use workload::simplebank::{self, Ledger};
use workload::{CheckArgs, CheckReport, Format, InitArgs, Progress, RunArgs, RunReport};

/// Exit code for a violated invariant, the same as in `accordd workload`.
const EXIT_BROKEN: u8 = 3;

/// Timeout for the nodes to connect to each other.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the workload runs before measurement starts.
const WARM_UP: Duration = Duration::from_secs(1);

/// Replication factor, capped at the number of nodes.
const REPLICAS: u32 = 3;

/// One in this many transactions is traced to find its protocol path.
const TRACE_EVERY: u64 = 4;

/// Parses a nonzero duration.
fn positive(text: &str) -> Result<Duration, String> {
    let time = settings::parse_duration(text)?;
    if time.is_zero() { Err("must be above zero".to_owned()) } else { Ok(time) }
}

/// Options of `demo`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Number of nodes, each with its own thread and data directory.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub nodes: u32,
    /// How long the load runs.
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = positive)]
    pub duration: Duration,
    /// Number of bank customers, each with two accounts.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(4..=10_000_000))]
    pub customers: u64,
    /// Number of clients, each with one transaction in flight.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub clients: u32,
    /// Kill a node at this interval during the run, and restart it two seconds later.
    #[arg(long, value_name = "TIME", value_parser = positive)]
    pub kill_every: Option<Duration>,
    /// Instead of the bank, use a hardened table on four nodes of which one lies.
    #[arg(long, conflicts_with_all = ["nodes", "customers", "kill_every"])]
    pub hardened: bool,
    /// Client address of the first node; the others' ports follow, and the consoles are 1000 above, on 127.0.0.1. The
    /// demo has no logins. By default, free ports on 127.0.0.1.
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<SocketAddr>,
    /// Leave the cluster running after the report until Ctrl-C, and keep its files.
    #[arg(long)]
    pub keep: bool,
    /// Output format: a live table, or one JSON object at the end.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub format: Format,
}

/// Runs the demo. Returns 0 if every invariant holds, otherwise 3.
///
/// # Errors
/// The cluster cannot start, or the workload fails without a report.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    node::logging::start(if args.hardened { "error" } else { "warn" });
    node::logging::expect_link_failures(true);
    abort_on_panic();
    let dir = std::env::temp_dir().join(format!("accordd-demo-{}", std::process::id()));
    let runtime = super::runtime()?;
    let outcome = match args.hardened {
        true => runtime.block_on(hardened::demonstrate(args, &dir)),
        false => runtime.block_on(demonstrate(args, &dir)),
    };
    if args.keep {
        tell(args, &format!("files are kept in {}\n", dir.display()));
    } else if let Err(error) = std::fs::remove_dir_all(&dir) {
        tracing::warn!("{}: cannot remove the demo's directory: {error}", dir.display());
    }
    outcome
}

async fn demonstrate(args: &Args, dir: &Path) -> Result<u8, Error> {
    let mut cluster = LocalCluster::prepare_at(Config::default(), args.nodes, dir, args.listen)?;
    tell(args, &format!("starting {} nodes in {}\n", args.nodes, dir.display()));
    cluster.start_all().await?;
    cluster.wait_linked(LINK_TIMEOUT).await?;
    // With --kill-every, links fail on purpose.
    node::logging::expect_link_failures(args.kill_every.is_some());
    let contacts = cluster.contacts();
    tell(args, &report::how_to_connect(&contacts));
    tell(args, &report::console(&cluster.reports().await));
    let stop = Stop::on_signal();
    let loaded = load(args, &contacts, &mut cluster, &stop).await;
    let code = match &loaded {
        Ok(summary) => {
            say(&summary.print(args.format));
            if summary.is_ok() { super::OK } else { EXIT_BROKEN }
        }
        Err(_) => super::FAILED,
    };
    if args.keep && loaded.is_ok() {
        tell(args, &format!("{}still running; press Ctrl-C to stop\n", report::how_to_connect(&contacts)));
        Stop::again().await;
    }
    let stopped = spawn_blocking(move || cluster.stop()).await;
    let in_time = stopped.map_err(|error| Error::Failed(format!("stopping the nodes: {error}")))??;
    if !in_time {
        tracing::warn!("some clients were still waiting for an answer when the nodes stopped");
    }
    loaded.map(|_| code)
}

/// Creates the accounts, runs the workload and verifies the balances.
async fn load(args: &Args, contacts: &[String], cluster: &mut LocalCluster, stop: &Stop) -> Result<Summary, Error> {
    let (init, run, check) = workloads(args, contacts);
    let mut screen = Screen::new(args.format, stop.clone());
    let loading = simplebank::init(&init, &mut screen);
    tokio::select! {
        loaded = loading => loaded.map_err(workload_error)?,
        () = stop.wait() => return Err(Error::Failed("stopped before the bank was loaded".to_owned())),
    };
    let ledger = Arc::new(run.target.ledger().map_err(workload_error)?);
    let chaos = args.kill_every.map(|period| Chaos::new(period, cluster));
    let (run, kills) = run_under(&run, &ledger, &mut screen, chaos).await?;
    screen.close();
    let check = check_balances(&check, &ledger, &mut screen).await?;
    let figures = figures(&cluster.reports().await);
    Ok(Summary { run, check, kills, figures })
}

/// Runs the measured workload, killing nodes if `chaos` is set. All nodes are running on return.
async fn run_under(
    args: &RunArgs,
    ledger: &Arc<Ledger>,
    screen: &mut Screen,
    chaos: Option<Chaos<'_>>,
) -> Result<(RunReport, u32), Error> {
    let Some(mut chaos) = chaos else {
        return Ok((simplebank::run(args, ledger, screen).await.map_err(workload_error)?, 0));
    };
    let report = {
        let running = simplebank::run(args, ledger, screen);
        tokio::pin!(running);
        loop {
            tokio::select! {
                report = &mut running => break report.map_err(workload_error)?,
                () = chaos.wait() => {}
            }
            // The clients keep running. This is outside `select!` because a cancelled start would keep the data
            // directory locked.
            chaos.act().await?;
        }
    };
    chaos.heal().await?;
    Ok((report, chaos.kills()))
}

async fn check_balances(
    args: &CheckArgs,
    ledger: &Arc<Ledger>,
    progress: &mut dyn Progress,
) -> Result<CheckReport, Error> {
    simplebank::check(args, Some(ledger), progress).await.map_err(workload_error)
}

fn workloads(args: &Args, contacts: &[String]) -> (InitArgs, RunArgs, CheckArgs) {
    let mut init = InitArgs::default();
    init.target.cluster.contacts = contacts.to_vec();
    init.target.customers = args.customers;
    init.target.cluster.rf = args.nodes.min(REPLICAS) as u8;
    let target = init.target.clone();
    let run = RunArgs {
        target: target.clone(),
        clients: args.clients,
        duration: args.duration,
        warmup: WARM_UP,
        trace_every: TRACE_EVERY,
        ..RunArgs::default()
    };
    let check = CheckArgs { target, ..CheckArgs::default() };
    (init, run, check)
}

fn figures(reports: &[NodeReport]) -> ProtocolCounts {
    reports.iter().fold(ProtocolCounts::default(), |sum, report| sum + report.figures)
}

/// Prints only in text mode, so that JSON output stays a single object.
fn tell(args: &Args, text: &str) {
    if args.format == Format::Text {
        say(text);
    }
}
