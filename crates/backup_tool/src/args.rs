//! The sub-commands of `accordd backup`, and their options.

use crate::{salvage, until};
use backup::{BackupId, Choice, TableName};
use backup_commands::Error;
use backup_commands::restore::{self, NewName};
use client_args::SecurityArgs;
use protocol::{Hlc, Micros};
use std::path::PathBuf;

/// Options of `backup`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    pub(crate) action: Action,
}

/// The sub-commands of `backup`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Copy all tables, the schema and the roles of a running cluster.
    Create {
        #[command(flatten)]
        create: CreateArgs,
        /// Leave out the tables that cannot be read, as when the only region of a keyspace is lost, and name them.
        #[arg(long)]
        skip_unavailable: bool,
        /// Continue an interrupted backup instead of starting over. It then lacks the transactions since it first began.
        #[arg(long)]
        resume: bool,
        /// Read a replica that a check has blamed for wrong rows, if the others are no majority.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Keep storing the changes of all transactional tables, with a full backup at intervals, until it is interrupted.
    Continuous(ContinuousArgs),
    /// End the capture of all tables that `continuous` has begun.
    Stop(TargetArgs),
    /// End the alarm about one of several continuous backups that has ended for good. The others go on.
    Retire {
        /// The id that `accordd status` gives in the alarm.
        #[arg(value_parser = parse_id)]
        id: BackupId,
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Read a backup, and show which tables and times it can restore.
    List(ListArgs),
    /// Delete the parts of a continuous backup that only older times need.
    Prune(PruneArgs),
    /// Read a whole backup without a cluster, and fail if a file is missing or damaged.
    Verify(ReadArgs),
    /// Verify a backup and load it into a new, running cluster, or one table or keyspace into any. Run it again to continue
    /// after an interruption.
    Restore(RestoreArgs),
    /// After a majority is lost for good: take a backup from the data directories of the stopped nodes that remain.
    ///
    /// It first says what may be lost, and asks for confirmation. It changes nothing in the directories. Restore the
    /// backup into a new cluster with a new id, which the lost nodes can never join.
    Salvage(salvage::Args),
    /// Store a new secret key for encrypted backups, and print its public key for --encrypt-for.
    Keygen {
        /// The new file for the secret key.
        file: PathBuf,
    },
}

/// Where a backup is.
#[derive(Debug, clap::Args)]
pub(crate) struct LocationArgs {
    /// A directory, or s3://BUCKET/PREFIX with the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
    /// AWS_ENDPOINT_URL.
    pub location: String,
    /// Without keys in the environment, get credentials for S3 from the cloud's instance or container metadata service.
    #[arg(long)]
    pub instance_credentials: bool,
}

/// How to reach the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct TargetArgs {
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

/// Options of `backup create`.
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    pub location: LocationArgs,
    /// The share of the time that a full backup spends copying, in percent. The pauses leave the nodes to their clients.
    #[arg(long, value_name = "PERCENT", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub pace: u32,
    /// Encrypt the rows and the roles for this public key from `accordd backup keygen`.
    #[arg(long, value_name = "KEY")]
    pub encrypt_for: Option<String>,
    #[command(flatten)]
    pub target: TargetArgs,
}

/// Options of `backup continuous`.
#[derive(Debug, clap::Args)]
pub(crate) struct ContinuousArgs {
    /// The longest time between two segments of changes. A lost cluster loses about that much.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_positive_time)]
    pub period: Micros,
    /// The time between two full backups. A restore applies the changes since the last one.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_positive_time)]
    pub full_period: Micros,
    #[command(flatten)]
    pub create: CreateArgs,
}

/// Options of `backup list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub location: LocationArgs,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
    /// Check only that the parts of the full backups exist, without reading them.
    #[arg(long)]
    pub quick: bool,
}

/// Options of `backup prune`.
#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    pub location: LocationArgs,
    /// Every moment of this last period stays restorable, for example 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub keep: Micros,
    /// Only print what would be deleted.
    #[arg(long)]
    pub dry_run: bool,
}

/// Options of `backup verify`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReadArgs {
    #[command(flatten)]
    pub location: LocationArgs,
    /// The file from `accordd backup keygen` that decrypts the backup.
    #[arg(long, value_name = "FILE")]
    pub secret_key: Option<PathBuf>,
}

/// Options of `backup restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub read: ReadArgs,
    /// Restore the state at this time, such as 2026-03-01T14:30:00+02:00. A time without an offset is in UTC. It needs a
    /// continuous backup, whose latest time is the default.
    #[arg(long, value_name = "TIME", value_parser = until::parse)]
    pub until: Option<Hlc>,
    /// Restore only this transactional or quorum table. Repeat for several.
    #[arg(long = "table", value_name = "KEYSPACE.TABLE", value_parser = parse_table)]
    pub tables: Vec<TableName>,
    /// Restore only the transactional and quorum tables of this keyspace. Repeat for several.
    #[arg(long = "keyspace", value_name = "KEYSPACE")]
    pub keyspaces: Vec<String>,
    /// Load the one --table or --keyspace under this new name into a cluster that is in use. For a table, give
    /// KEYSPACE.TABLE with a keyspace that exists.
    #[arg(long = "as", value_name = "NAME", conflicts_with = "admin_secret")]
    pub new_name: Option<String>,
    /// If the backup has less than is asked for, restore the last earlier time that it has, or the tables that it has.
    /// Quorum and hardened tables may then be as old as the last full backup before that time.
    #[arg(long)]
    pub accept_loss: bool,
    /// Give every keyspace SimpleStrategy with this factor, for a cluster with fewer nodes or other data centres.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=protocol::GROUP_MAX as i64))]
    pub replication_factor: Option<u8>,
    /// Keep the new cluster's roles, instead of replacing them by those of the backup.
    #[arg(long)]
    pub skip_roles: bool,
    /// For hardened tables: the administrator's secret key; admin.secret beside `[security] admin_public_file` by default.
    #[arg(long, value_name = "FILE")]
    pub admin_secret: Option<PathBuf>,
    #[command(flatten)]
    pub target: TargetArgs,
}

impl RestoreArgs {
    pub(crate) fn options(&self) -> Result<restore::Options, Error> {
        let new_name = self.new_name.as_deref().map(|name| self.parse_new_name(name)).transpose();
        Ok(restore::Options {
            until: self.until,
            choice: Choice {
                tables: self.tables.clone(),
                keyspaces: self.keyspaces.iter().map(|name| cql_name(name)).collect(),
            },
            new_name: new_name.map_err(|why| Error::Config(why.to_owned()))?,
            replication_factor: self.replication_factor,
            skip_roles: self.skip_roles,
            skip_hardened: self.target.skip_hardened,
            accept_loss: self.accept_loss,
            accept_older_rows: self.accept_loss,
        })
    }

    fn parse_new_name(&self, name: &str) -> Result<NewName, &'static str> {
        match (self.tables.len(), self.keyspaces.len()) {
            (1, 0) if self.replication_factor.is_some() => {
                Err("a table gets the replication of its new keyspace; leave out --replication-factor")
            }
            (1, 0) => parse_table(name).map(NewName::Table).map_err(|_| "with --table, --as takes KEYSPACE.TABLE"),
            (0, 1) if name.contains('.') => Err("with --keyspace, --as takes the name of a keyspace"),
            (0, 1) => Ok(NewName::Keyspace(cql_name(name))),
            _ => Err("--as takes one --table or one --keyspace; run the command once for each"),
        }
    }
}

fn parse_id(text: &str) -> Result<BackupId, &'static str> {
    BackupId::try_from(text.to_owned()).map_err(|_| "give the 16 hexadecimal digits that `accordd status` shows")
}

fn parse_time(text: &str) -> Result<Micros, String> {
    let time = humantime::parse_duration(text).map_err(|error| match text.parse::<u64>() {
        Ok(number) => format!("add a unit: {number}d for days, {number}h for hours or {number}s for seconds"),
        Err(_) => error.to_string(),
    })?;
    Ok(Micros(u64::try_from(time.as_micros()).unwrap_or(u64::MAX)))
}

fn parse_positive_time(text: &str) -> Result<Micros, String> {
    let time = parse_time(text)?;
    if time == Micros(0) { Err("must be above zero".to_owned()) } else { Ok(time) }
}

/// A name is in lower case, unless it is quoted.
fn cql_name(text: &str) -> String {
    match text.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None => text.to_ascii_lowercase(),
    }
}

fn parse_table(text: &str) -> Result<TableName, &'static str> {
    let (keyspace, table) = text.split_once('.').ok_or("give KEYSPACE.TABLE")?;
    Ok((cql_name(keyspace), cql_name(table)))
}
