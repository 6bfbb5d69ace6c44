//! `accordd cql`: the CQL shell.

use super::status::contacts_in;
use node::Error;
use std::path::PathBuf;

/// Options of `cql`.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Take the contacts and the TLS settings from this configuration file of the cluster.
    #[arg(long, value_name = "FILE", conflicts_with = "contacts")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub shell: cql_shell::Args,
}

/// Runs the shell until its input ends. Returns 1 if a statement in a script failed.
///
/// # Errors
/// The configuration or the script cannot be read, or no node is reachable.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let mut shell = args.shell.clone();
    if let Some(file) = &args.config {
        (shell.contacts, shell.security) = contacts_in(file, shell.security)?;
    }
    let runtime = super::runtime()?;
    runtime.block_on(cql_shell::run(&shell)).map_err(|error| match error {
        cql_shell::Error::Usage(_) => Error::Config(error.to_string()),
        error => Error::Failed(error.to_string()),
    })
}
