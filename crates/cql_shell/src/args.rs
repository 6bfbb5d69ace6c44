//! Command-line options.

use std::path::PathBuf;

use clap::ValueEnum;
use client_args::SecurityArgs;

/// Options of `accordd cql`.
#[derive(Clone, clap::Args)]
pub struct Args {
    /// Client address of a node. Repeat for failover; the first reachable node is used.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact, default_values_t = ["127.0.0.1:9042".to_owned()])]
    pub contacts: Vec<String>,
    /// Initial keyspace.
    #[arg(long, short)]
    pub keyspace: Option<String>,
    #[command(flatten)]
    pub security: SecurityArgs,
    /// Client key with which to sign and verify the statements on hardened tables.
    #[arg(long, value_name = "FILE", env = "ACCORDD_KEY")]
    pub key: Option<PathBuf>,
    /// Refuse the statements that the key does not verify, except USE and reads of system tables.
    #[arg(long, requires = "key")]
    pub verified_only: bool,
    /// Save the proof of the last SELECT on a hardened table, for `accordd verify-proof`.
    #[arg(long, value_name = "FILE", requires = "key")]
    pub save_proof: Option<PathBuf>,
    /// Run these statements and exit.
    #[arg(long, short, value_name = "TEXT", conflicts_with = "file", allow_hyphen_values = true)]
    pub execute: Option<String>,
    /// Run the statements in this file (UTF-8, or UTF-16 with a byte-order mark) and exit.
    #[arg(long, short, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Continue after a failed statement; the exit code is still 1.
    #[arg(long = "continue")]
    pub keep_going: bool,
    /// Output format: an aligned table, one JSON object per row, or comma-separated values.
    #[arg(long, value_enum, default_value_t = Format::Table)]
    pub format: Format,
    /// With --format csv, prefix ' to text that a spreadsheet would evaluate as a formula, such as =1+1.
    #[arg(long)]
    pub escape_formulas: bool,
    /// Omit the row count, consensus path and latency below each result.
    #[arg(long)]
    pub no_footer: bool,
    /// Version of the native protocol.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(4..=5))]
    pub protocol: u8,
    /// Request timeout in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
}

impl std::fmt::Debug for Args {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The text of --execute may contain a password.
        f.debug_struct("Args")
            .field("contacts", &self.contacts)
            .field("security", &self.security)
            .finish_non_exhaustive()
    }
}

/// Output format for rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    #[default]
    Table,
    Json,
    Csv,
}
