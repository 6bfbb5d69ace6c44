//! The command-line options.

use crate::Error;
use crate::plan::{Mode, Wishes};
use clap::value_parser;
use client::{Consistency, Credentials};
use client_args::{Security, SecurityArgs, parse_contact, prompt_password, read_password_file};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOURCE: &str = "Login and TLS at the source";
const PACE: &str = "Speed and failures";
const VERIFY: &str = "Comparing";
const PASSWORD_VARIABLE: &str = "ACCORDD_FROM_PASSWORD";

/// The options of `accordd import`.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("password", |password| password.hide(true)),
    mut_arg("user", |user| user.help(
        "Role to log in as at the target. The password comes from --password-file, ACCORDD_PASSWORD or a prompt"
    ))
)]
pub struct Args {
    /// A node of the source, a running Cassandra. The import finds the others of its data centre.
    #[arg(long, required_unless_present_any = ["finish", "undo"], value_name = "HOST[:PORT]", value_parser = parse_contact)]
    pub(crate) from: Vec<String>,
    /// A node of the target, a running accordd. The import finds the others of its data centre.
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_contact, default_value = "127.0.0.1:9042")]
    pub(crate) contact: Vec<String>,
    /// Take only these keyspaces and tables. Names are case-sensitive and have no quotes.
    #[arg(long, value_name = "KEYSPACE[.TABLE]", value_delimiter = ',')]
    only: Vec<String>,
    /// Leave out these keyspaces and tables.
    #[arg(long, value_name = "KEYSPACE[.TABLE]", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Leave out the roles and grants.
    #[arg(long)]
    no_roles: bool,
    /// The transactional_mode of the tables that the import creates. By default, each keeps the source's.
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// The application makes the rows of these tables with UPDATE, so that a row vanishes with its last value.
    #[arg(long, value_name = "KEYSPACE[.TABLE]", value_delimiter = ',')]
    rows_by_update: Vec<String>,
    /// Print the report of what cannot be carried over, and change nothing.
    #[arg(long, conflicts_with_all = ["schema_only", "verify"])]
    pub(crate) dry_run: bool,
    /// Create the schema, roles and grants, and copy no rows.
    #[arg(long, conflicts_with = "verify")]
    pub(crate) schema_only: bool,
    /// Record at the target that the application has switched to it. Later copies and repairs are refused.
    #[arg(long, conflicts_with_all = ["dry_run", "schema_only", "verify", "repair"])]
    pub(crate) finish: bool,
    /// Go on although the report lists losses.
    #[arg(long)]
    pub(crate) accept_losses: bool,
    /// Copy or repair although the target has newer writes than the source, and so DESTROY those writes.
    #[arg(long)]
    pub(crate) overwrite_newer: bool,
    /// The file from which an interrupted copy continues. A finished copy removes it.
    #[arg(long, value_name = "FILE", default_value = "accordd-import.json")]
    pub(crate) state: PathBuf,

    /// Copy nothing; compare the values, write times and expiry of all rows.
    #[arg(long, help_heading = VERIFY)]
    pub(crate) verify: bool,
    /// Make the rows that differ equal to the source's. This DELETES what only the target has, after saving it.
    #[arg(long, requires = "verify", help_heading = VERIFY)]
    pub(crate) repair: bool,
    /// Where a repair saves what it deletes or overwrites. By default, beside the file of --state.
    #[arg(long, value_name = "DIR", help_heading = VERIFY)]
    undo_dir: Option<PathBuf>,
    /// Put back what repairs have deleted or overwritten, from the files that they saved.
    #[arg(long, value_name = "FILE", num_args = 1.., help_heading = VERIFY)]
    #[arg(conflicts_with_all = ["dry_run", "schema_only", "verify", "repair", "finish", "only", "exclude"])]
    pub(crate) undo: Vec<PathBuf>,
    /// Accept different write times, for an application that gives each cluster its own.
    #[arg(long, help_heading = VERIFY)]
    pub(crate) ignore_write_times: bool,
    /// How far apart the two expiries of a value may be, and the two times of a write that each cluster dates itself.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = humantime::parse_duration, help_heading = VERIFY)]
    pub(crate) expiry_tolerance: Duration,
    /// The most differences or refused rows to print. All are counted.
    #[arg(long, value_name = "COUNT", default_value_t = 100, help_heading = VERIFY)]
    pub(crate) list_max: u64,

    /// Token ranges in work at once.
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = value_parser!(u16).range(1..=128), help_heading = PACE)]
    pub(crate) parallel: u16,
    /// Token ranges for each table.
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = value_parser!(u16).range(1..=16_384), help_heading = PACE)]
    pub(crate) splits: u16,
    /// The most rows to read from the source in a second; 0 is no limit.
    #[arg(long, value_name = "ROWS", default_value_t = 10_000, help_heading = PACE)]
    pub(crate) rate: u32,
    /// The most mebibytes to read from the source in a second; 0 is no limit.
    #[arg(long, value_name = "MIB", default_value_t = 32, help_heading = PACE)]
    pub(crate) bandwidth: u32,
    /// The most rows in a page. Pages of large rows have fewer.
    #[arg(long, value_name = "ROWS", default_value_t = 1000, value_parser = value_parser!(u32).range(1..=100_000), help_heading = PACE)]
    page_rows: u32,
    /// The consistency level at the source.
    #[arg(long, value_enum, value_name = "LEVEL", default_value = "quorum", help_heading = PACE)]
    pub(crate) from_consistency: Level,
    /// The consistency level at the target.
    #[arg(long, value_enum, value_name = "LEVEL", default_value = "quorum", help_heading = PACE)]
    pub(crate) consistency: Level,
    /// How long a request is retried before the import stops.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = humantime::parse_duration, help_heading = PACE)]
    pub(crate) retry_for: Duration,

    /// Role to log in as. The password comes from --from-password-file, ACCORDD_FROM_PASSWORD or a prompt.
    #[arg(long, value_name = "USER", env = "ACCORDD_FROM_USER", help_heading = SOURCE)]
    from_user: Option<String>,
    /// File whose only line is the password for --from-user.
    #[arg(long, value_name = "FILE", requires = "from_user", help_heading = SOURCE)]
    from_password_file: Option<PathBuf>,
    /// Connect over TLS. Every other --from-tls option implies this one.
    #[arg(long, help_heading = SOURCE)]
    from_tls: bool,
    /// CA certificates (PEM) that verify the nodes, instead of the system's.
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    from_tls_ca: Option<PathBuf>,
    /// Client certificate (PEM), for nodes that require one.
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    from_tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --from-tls-cert, unless that file contains it.
    #[arg(long, value_name = "FILE", requires = "from_tls_cert", help_heading = SOURCE)]
    from_tls_key: Option<PathBuf>,
    /// Name to expect in the nodes' certificates, instead of the host of their address.
    #[arg(long, value_name = "NAME", help_heading = SOURCE)]
    from_tls_server_name: Option<String>,

    #[command(flatten)]
    security: SecurityArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Level {
    One,
    LocalQuorum,
    Quorum,
    All,
}

impl From<Level> for Consistency {
    fn from(level: Level) -> Self {
        match level {
            Level::One => Self::One,
            Level::LocalQuorum => Self::LocalQuorum,
            Level::Quorum => Self::Quorum,
            Level::All => Self::All,
        }
    }
}

impl Args {
    pub(crate) fn wishes(&self) -> Wishes {
        Wishes {
            only: self.only.clone(),
            exclude: self.exclude.clone(),
            rows_by_update: self.rows_by_update.clone(),
            mode: self.mode,
            has_roles: !self.no_roles,
        }
    }

    /// The first pages of all ranges are read at once, so together they must not exceed the rate.
    pub(crate) fn page_rows(&self) -> u32 {
        match self.rate {
            0 => self.page_rows,
            rate => (rate / u32::from(self.parallel)).clamp(1, self.page_rows),
        }
    }

    /// The places to try for the undo file. A script for an earlier release may repair from a read-only directory.
    pub(crate) fn undo_dirs(&self) -> Vec<PathBuf> {
        if let Some(dir) = &self.undo_dir {
            return vec![dir.clone()];
        }
        let beside_state = self.state.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        // Unlike /tmp, it survives a reboot.
        vec![beside_state.to_owned(), PathBuf::from("/var/tmp")]
    }

    pub(crate) fn target_security(&self) -> Result<Security, Error> {
        if self.security.password.is_some() {
            let message = "an import runs for long, and process listings show --password; \
                           use --password-file or ACCORDD_PASSWORD";
            return Err(Error::Usage(message.to_owned()));
        }
        self.security.resolve().map_err(usage)
    }

    /// Takes nothing from the target's options or variables: its password must not reach the source.
    pub(crate) fn source_security(&self) -> Result<Security, Error> {
        let mut encryption = SecurityArgs::default();
        encryption.tls = self.from_tls;
        encryption.tls_ca.clone_from(&self.from_tls_ca);
        encryption.tls_cert.clone_from(&self.from_tls_cert);
        encryption.tls_key.clone_from(&self.from_tls_key);
        encryption.tls_server_name.clone_from(&self.from_tls_server_name);
        let tls = encryption.resolve().map_err(usage)?.tls;
        let Some(user) = self.from_user.clone().filter(|user| !user.is_empty()) else {
            return Ok(Security { credentials: None, tls });
        };
        let password = match (&self.from_password_file, std::env::var(PASSWORD_VARIABLE)) {
            (Some(file), _) => read_password_file(file).map_err(usage)?,
            (None, Ok(password)) => password,
            (None, Err(_)) => prompt_password(&format!("{user} at the source"))
                .map_err(|error| usage(format!("{error}; use --from-password-file or set {PASSWORD_VARIABLE}")))?,
        };
        Ok(Security { credentials: Some(Credentials { user, password }), tls })
    }
}

fn usage(error: impl ToString) -> Error {
    Error::Usage(error.to_string())
}
