//! The `accordd` binary: parses the command line and runs a sub-command.
//!
//! Exit code 0 means success, 1 a failure, and 2 invalid arguments or configuration. Some sub-commands define other
//! codes in their help.

use accordd::{Error, command, memory};
use clap::{CommandFactory, Parser, Subcommand};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: memory::Allocator = memory::Allocator;

/// A leaderless, strictly serializable transactional store that speaks CQL.
#[derive(Debug, Parser)]
#[command(name = "accordd", version, propagate_version = true)]
struct Line {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one node of a cluster. Exit code 3: requests were still in flight at shutdown.
    Serve(command::serve::Args),
    /// Run a persistent local cluster for development, without configuration or keys to set up.
    Dev(command::dev::Args),
    /// Write a folder with the configuration and keys for each machine of a new cluster, with logins and TLS on.
    Init(command::init::Args),
    /// Restore a node's lost data from the other nodes. The node must be stopped and all others running.
    Rebuild(command::rebuild::Args),
    /// Run a bank workload on an in-process cluster and verify the balances. Exit code 3: an invariant is violated.
    Demo(command::demo::Args),
    /// Load, run or verify a benchmark workload. Exit code 3: an invariant is violated.
    Workload(Box<workload::Args>),
    /// Test the protocol in a deterministic simulation with injected faults.
    Sim(command::sim::Args),
    /// Show the state of the cluster. Exit code 0: healthy, 1: degraded, 2: no node is reachable.
    Status(command::status::Args),
    /// Add, remove, replace and list the nodes of a running cluster. Exit code 1: the change was refused.
    Node(Box<command::node::Args>),
    /// Take, verify and restore backups. Exit code 1: the backup is damaged or incomplete, or was refused.
    Backup(Box<command::backup::Args>),
    /// Start a CQL shell or run a script. Exit code 1: a statement in the script failed.
    Cql(Box<command::cql::Args>),
    /// Define hardened tables, and create and revoke the keys of their clients.
    Hardened(Box<command::hardened::Args>),
    /// Sign and verify the statements on hardened tables for any driver on this machine.
    Gateway(Box<command::gateway::Args>),
    /// Check a saved answer of a hardened table without the cluster. Exit code 1: the proof is not valid.
    VerifyProof(command::verify_proof::Args),
    /// Make nodes fetch what they lack of quorum and hardened tables. Exit code 1: a replica could not be compared.
    Repair(Box<command::repair::Args>),
    /// Generate the keys of a new cluster or node, or create and renew TLS certificates.
    Keygen(command::keygen::Args),
    /// Validate a configuration file without starting a node.
    CheckConfig(command::check_config::Args),
    /// Print every configuration key with its default and description.
    Config(command::config::Args),
    /// Inspect or verify a node's journal without changing it. Exit code 1: the journal is damaged.
    Journal(command::journal::Args),
    /// Print a completion script for a shell.
    Completions(command::manual::CompletionArgs),
    /// Write a manual page for each sub-command into a directory.
    ManPages(command::manual::PageArgs),
    #[command(hide = true)]
    ProbeRows(command::probe_rows::Args),
    #[command(hide = true)]
    ProbeHints(command::probe_hints::Args),
}

fn main() -> ExitCode {
    memory::keep_pages_whole();
    let line = Line::parse();
    match run(&line.command) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("accordd: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

fn run(command: &Command) -> Result<u8, Error> {
    match command {
        Command::Serve(args) => command::serve::run(args),
        Command::Dev(args) => command::dev::run(args),
        Command::Init(args) => command::init::run(args),
        Command::Rebuild(args) => command::rebuild::run(args),
        Command::Demo(args) => command::demo::run(args),
        Command::Workload(args) => command::workload::run(args),
        Command::Sim(args) => command::sim::run(args),
        Command::Status(args) => command::status::run(args),
        Command::Node(args) => command::node::run(args),
        Command::Backup(args) => command::backup::run(args),
        Command::Cql(args) => command::cql::run(args),
        Command::Hardened(args) => command::hardened::run(args),
        Command::Gateway(args) => command::gateway::run(args),
        Command::VerifyProof(args) => command::verify_proof::run(args),
        Command::Repair(args) => command::repair::run(args),
        Command::ProbeHints(args) => command::probe_hints::run(args),
        Command::Keygen(args) => command::keygen::run(args),
        Command::CheckConfig(args) => command::check_config::run(args),
        Command::Config(args) => command::config::run(args),
        Command::Journal(args) => command::journal::run(args),
        Command::Completions(args) => Ok(command::manual::completions(args, Line::command())),
        Command::ManPages(args) => command::manual::pages(args, Line::command()),
        Command::ProbeRows(args) => command::probe_rows::run(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Line::command().debug_assert();
    }
}
