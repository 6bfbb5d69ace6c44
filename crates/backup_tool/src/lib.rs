//! `accordd backup`: takes, verifies, restores and salvages backups. The `backup` crate has the rules and the formats.

mod archive;
mod continuous;
mod copy;
mod create;
mod graft;
mod location;
mod losses;
mod nodes;
mod parts;
mod point;
mod restore;
mod salvage;
mod source;
mod trust;
mod verify;

use backup::storage::{Options, Storage};
use client_args::SecurityArgs;
use node::Error;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Interval between progress lines.
const REPORT_PERIOD: Duration = Duration::from_secs(2);

/// Ends the error of a command that lacks a majority.
const SALVAGE_ADVICE: &str = "if a majority is lost for good, see `accordd backup salvage --help`";

/// Options of `backup`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
}

/// The sub-commands of `backup`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Copy all tables, the schema and the roles of a running cluster. Run it again to continue after an interruption.
    Create(create::Args),
    /// Keep storing the changes of all transactional tables, with a full backup at intervals, until it is interrupted.
    Continuous(continuous::Args),
    /// End the capture of all tables that `continuous` has begun.
    Stop(Target),
    /// Show what a continuous backup holds, and which times it can restore.
    List(archive::ListArgs),
    /// Delete the parts of a continuous backup that only older times need.
    Prune(archive::PruneArgs),
    /// Read a whole backup and check it, without a cluster.
    Verify(Location),
    /// Verify a backup and load it into a new, running cluster, or one table into any. Run it again to continue after an interruption.
    Restore(restore::Args),
    /// After a majority is lost for good: take a backup from the data directories of the stopped nodes that remain.
    ///
    /// It first says what may be lost, and asks for confirmation. It changes nothing in the directories. Restore the
    /// backup into a new cluster with a new id, which the lost nodes can never join.
    Salvage(salvage::Args),
}

/// Where a backup is.
#[derive(Debug, clap::Args)]
pub(crate) struct Location {
    /// A directory, or s3://BUCKET/PREFIX with the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
    /// AWS_ENDPOINT_URL.
    pub location: String,
    /// Without keys in the environment, get credentials for S3 from the cloud's instance or container metadata service.
    #[arg(long)]
    pub instance_credentials: bool,
}

/// How to reach the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// A configuration file of the cluster. Hardened tables need it.
    #[arg(long, value_name = "FILE", required_unless_present = "contacts")]
    pub config: Option<PathBuf>,
    /// The client address of a member to ask, instead of the nodes in the file. Repeat for several.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact)]
    pub contacts: Vec<String>,
    /// Leave out the hardened tables.
    #[arg(long)]
    pub skip_hardened: bool,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// Runs a sub-command.
///
/// # Errors
/// [`Error::Config`] for an invalid option or location, [`Error::Failed`] for a damaged backup or too few nodes.
pub async fn run(args: &Args) -> Result<(), Error> {
    match &args.action {
        Action::Create(args) => create::run(args).await,
        Action::Continuous(args) => continuous::run(args).await,
        Action::Stop(target) => continuous::stop(target).await,
        Action::List(args) => archive::list(args).await,
        Action::Prune(args) => archive::prune(args).await,
        Action::Verify(location) => match archive::Archive::find(location).await? {
            Some(archive) => archive.verify(location).await,
            None => verify::run(&location.open(false)?).await,
        },
        Action::Restore(args) => restore::run(args).await,
        Action::Salvage(args) => salvage::run(args).await,
    }
}

impl Location {
    fn join(&self, folder: &str) -> Self {
        Self { location: format!("{}/{folder}", self.location.trim_end_matches('/')), ..*self }
    }

    fn is_missing_directory(&self) -> bool {
        !self.location.contains("://") && !Path::new(&self.location).exists()
    }

    fn open(&self, creates: bool) -> Result<Storage, Error> {
        Storage::open(&self.location, Options { creates, instance_credentials: self.instance_credentials })
            .map_err(Error::Config)
    }
}

/// Prints progress to standard error, at most once per period.
struct Reporter(Instant);

impl Reporter {
    fn new() -> Self {
        Self(Instant::now())
    }

    fn report(&mut self, line: impl FnOnce() -> String) {
        if self.0.elapsed() >= REPORT_PERIOD {
            self.0 = Instant::now();
            eprintln!("{}", line());
        }
    }
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Parts hold deletions and partition headers beside the rows, so the number of entries is no row count.
fn counted_entries(count: u64) -> String {
    format!("{count} {}", if count == 1 { "entry" } else { "entries" })
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// A time in microseconds since 1970, in RFC 3339.
fn date(micros: u64) -> String {
    /// The end of the year 9999, the last that the format has.
    const LAST: u64 = 253_402_300_799_999_999;
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(micros.min(LAST))).to_string()
}

/// Text from a node or a backup, made safe for a terminal.
fn plain(text: impl ToString) -> String {
    text.to_string().replace(char::is_control, " ")
}
