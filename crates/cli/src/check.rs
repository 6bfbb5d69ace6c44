//! `accordd check`: has a node compare the replicas of transactional tables, and views and indexes with their bases.

mod screen;

use super::{FAILED, OK, say};
use ::check::Report;
use ::check::wire::{PREFIX, Reply, Request};
use client::{ConnectOptions, Connection};
use client_args::{Security, SecurityArgs};
use node::Error;
use settings::{CheckSection, parse_duration};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Exit code of a check that has found no difference, but has not compared everything.
const INCOMPLETE: u8 = 3;

const POLL_PERIOD: Duration = Duration::from_millis(100);
const REPORT_PERIOD: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How often a check starts again after its node has failed.
const RESTARTS_MAX: u32 = 10;

/// Options of `check`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// A configuration file of the cluster. The first of its nodes that is ready runs the check.
    #[arg(long, value_name = "FILE", conflicts_with = "contacts")]
    pub config: Option<PathBuf>,
    /// The client address of a node to run the check, which still covers all nodes. Repeat for several.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact)]
    #[arg(default_value = "127.0.0.1:9042")]
    pub contacts: Vec<String>,
    /// What to check; all transactional tables by default. A table is checked with its views and indexes.
    #[arg(value_name = "KEYSPACE[.TABLE]")]
    pub scopes: Vec<String>,
    /// Bytes that each replica reads in a second, such as 8MiB. The default is the node's `[check] rate`.
    #[arg(long, value_name = "SIZE", value_parser = CheckSection::parse_rate)]
    pub rate: Option<u64>,
    /// How long to wait for a node that does not answer, before the check goes on without it.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1m")]
    pub wait: Duration,
    /// Print the report as JSON, which also has the clustering keys of all listed rows.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// Why a node has returned no report.
enum Failure {
    /// No node would start the check.
    Refused(String),
    Unreachable(String),
    NotReady(String),
    /// The node had started the check.
    Interrupted(String),
}

/// Returns 0 if everything was compared and is equal, 1 if something differs, and otherwise 3.
///
/// # Errors
/// The configuration, the login or a name is invalid.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let addresses = if args.config.is_some() { &[] } else { &args.contacts[..] };
    let nodes = operator::contacts("check", args.config.as_deref(), addresses, &args.security)?;
    let report = super::runtime()?.block_on(run_on_any(&nodes, args))?;
    if args.json {
        say(&format!("{}\n", serde_json::to_string(&report).expect("a report has only text and numbers")));
    } else {
        say(&screen::report(&report));
    }
    if report.differing_rows > 0 {
        return Ok(FAILED);
    }
    Ok(if report.gaps.is_empty() { OK } else { INCOMPLETE })
}

async fn run_on_any(nodes: &[(String, Security)], args: &Args) -> Result<Report, Error> {
    let mut waiting_since = Instant::now();
    let mut has_reached_any = false;
    let mut restarts = 0;
    let mut failures = BTreeMap::new();
    loop {
        for (address, security) in nodes {
            let why = match run_on(address, security, args).await {
                Ok(report) => return Ok(report),
                Err(Failure::Refused(why)) => return Err(Error::Config(format!("check: {}", screen::plain(&why)))),
                Err(Failure::Unreachable(why)) => why,
                Err(Failure::NotReady(why)) => {
                    has_reached_any = true;
                    why
                }
                Err(Failure::Interrupted(why)) => {
                    has_reached_any = true;
                    restarts += 1;
                    waiting_since = Instant::now();
                    format!("{why}; the check must start again")
                }
            };
            let why = format!("{address}: {}", why.strip_prefix(&format!("{address}: ")).unwrap_or(&why));
            if failures.insert(address, why.clone()).as_ref() != Some(&why) {
                eprintln!("{}", screen::plain(&why));
            }
        }
        // If no node has ever answered, the address is more likely wrong than the whole cluster about to start.
        if !has_reached_any || restarts > RESTARTS_MAX || waiting_since.elapsed() >= args.wait {
            return Ok(Report { gaps: failures.into_values().collect(), ..Report::default() });
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn run_on(address: &str, security: &Security, args: &Args) -> Result<Report, Failure> {
    let options = ConnectOptions { credentials: security.credentials.clone(), ..ConnectOptions::default() };
    let connection = Connection::connect_with_tls(address, &options, security.tls.as_ref()).await;
    let connection = connection.map_err(|error| match error {
        client::Error::Auth { .. } => Failure::Refused(error.to_string()),
        _ => Failure::Unreachable(error.to_string()),
    })?;
    let timeout_ms = u32::try_from(args.wait.as_millis()).unwrap_or(u32::MAX);
    let mut request = Request::Start { scopes: args.scopes.clone(), rate: args.rate, timeout_ms };
    let mut reported = Instant::now();
    loop {
        let failure = if request == Request::Poll { Failure::Interrupted } else { Failure::NotReady };
        let reply = connection.relay(&cluster::encode(&PREFIX, &request), None).await;
        let reply = reply.map_err(|error| failure(error.to_string()))?;
        match reply.strip_prefix(&PREFIX).and_then(cluster::decode) {
            Some(Reply::Done(report)) => return Ok(report),
            Some(Reply::Running(progress)) if reported.elapsed() >= REPORT_PERIOD => {
                eprintln!("{}", screen::progress(&progress));
                reported = Instant::now();
            }
            Some(Reply::Running(_)) => {}
            Some(Reply::Refused(why)) => return Err(Failure::Refused(why)),
            Some(Reply::Unavailable(why)) => return Err(failure(why)),
            None => {
                let why = "the node cannot run a check: it serves only hardened tables";
                return Err(Failure::Unreachable(why.to_owned()));
            }
        }
        request = Request::Poll;
        sleep(POLL_PERIOD).await;
    }
}
