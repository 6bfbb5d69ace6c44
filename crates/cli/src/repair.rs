//! `accordd repair`: makes nodes compare their quorum and hardened tables with their peers, and fetch what they lack.

use super::{FAILED, OK, say};
use client::{ConnectOptions, Connection};
use client_args::{Security, SecurityArgs};
use node::Error;
use operator::administrator_of;
use operator::ask;
use protocol::NodeId;
use quorum::message::{RepairProgress, Reply, Request};
use settings::Config;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_PERIOD: Duration = Duration::from_millis(100);
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// Options of `repair`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Repair every node in this configuration file, one at a time.
    #[arg(long, value_name = "FILE", required_unless_present = "contacts", conflicts_with = "contacts")]
    pub config: Option<PathBuf>,
    /// Repair only the node with this client address. Repeat for several.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact)]
    pub contacts: Vec<String>,
    /// What to repair; all quorum and hardened tables by default.
    #[arg(value_name = "KEYSPACE[.TABLE]")]
    pub scopes: Vec<String>,
    /// Sign the requests with the administrator's key instead of logging in, as a `hardened_only` node requires.
    #[arg(long, value_name = "FILE", requires = "config", conflicts_with = "contacts")]
    pub admin_secret: Option<PathBuf>,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// Returns 0 if every node has compared its data with every peer's, otherwise 1.
///
/// # Errors
/// The configuration or the login options are invalid.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    if let Some((config, secret_file)) = args.config.as_deref().zip(args.admin_secret.clone()) {
        let config = Config::read(config)?;
        let (admin, _) = administrator_of(&config, Some(secret_file), &args.security)?;
        let runtime = super::runtime()?;
        let mut code = OK;
        for entry in &config.cluster.nodes {
            let address = entry.client_address().to_string();
            let order = async |request: &Request| admin.order(NodeId(entry.id), request).await;
            code = code.max(report(&address, runtime.block_on(follow(&address, &args.scopes, order))));
        }
        return Ok(code);
    }
    let resolved = operator::contacts("repair", args.config.as_deref(), &args.contacts, &args.security)?;
    let runtime = super::runtime()?;
    let mut code = OK;
    for (address, security) in resolved {
        code = code.max(report(&address, runtime.block_on(repair(&address, security, &args.scopes))));
    }
    Ok(code)
}

/// Prints the result of one node, and returns the exit code for it.
fn report(address: &str, result: Result<RepairProgress, String>) -> u8 {
    let failures = match result {
        Ok(RepairProgress { compared, fetched, failures, .. }) => {
            say(&format!("{address}: compared {compared} entries, fetched {fetched}\n"));
            failures
        }
        Err(why) => vec![why],
    };
    for why in &failures {
        let why = why.strip_prefix(&format!("{address}: ")).unwrap_or(why);
        eprintln!("{address}: {}", why.replace(char::is_control, " "));
    }
    if failures.is_empty() { OK } else { FAILED }
}

/// Repairs one node, and waits until it has finished.
pub(super) async fn repair(
    address: &str,
    Security { credentials, tls }: Security,
    scopes: &[String],
) -> Result<RepairProgress, String> {
    let options = ConnectOptions { credentials, ..ConnectOptions::default() };
    let connection =
        Connection::connect_with_tls(address, &options, tls.as_ref()).await.map_err(|error| error.to_string())?;
    follow(address, scopes, async |request| ask(&connection, request).await).await
}

async fn follow(
    address: &str,
    scopes: &[String],
    ask: impl AsyncFn(&Request) -> Result<Reply, String>,
) -> Result<RepairProgress, String> {
    let mut request = Request::Repair(scopes.to_vec());
    let mut reported = Instant::now();
    loop {
        let progress = match ask(&request).await? {
            Reply::Repair(progress) if progress.remaining == 0 => return Ok(progress),
            Reply::Repair(progress) => progress,
            _ => return Err("the reply is not about a repair".to_owned()),
        };
        if reported.elapsed() >= REPORT_PERIOD {
            let RepairProgress { compared, fetched, remaining, .. } = progress;
            say(&format!(
                "{address}: compared {compared}, fetched {fetched}; {remaining} pairs of a table and a peer remain\n"
            ));
            reported = Instant::now();
        }
        request = Request::RepairProgress;
        sleep(POLL_PERIOD).await;
    }
}
