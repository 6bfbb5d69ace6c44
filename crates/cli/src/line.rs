//! The command line and its dispatch to the sub-commands.
//!
//! Exit code 0 means success, 1 a failure, and 2 invalid arguments or configuration. Some sub-commands define other
//! codes in their help.

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use node::Error;
use std::process::ExitCode;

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
    Serve(crate::serve::Args),
    /// Run a persistent local cluster for development, without configuration or keys to set up.
    Dev(crate::dev::Args),
    /// Write a folder with the configuration and keys for each machine of a new cluster, with logins and TLS on.
    Init(crate::init::Args),
    /// Restore a node's lost data from the other nodes. The node must be stopped and all others running.
    /// Exit code 3: some rows had no other replica, or only a fenced one.
    Rebuild(crate::rebuild::Args),
    /// Run a bank workload on an in-process cluster and verify the balances. Exit code 3: an invariant is violated.
    Demo(crate::demo::Args),
    /// Load, run or verify a benchmark workload. Exit code 3: an invariant is violated.
    Workload(Box<workload::Args>),
    /// Show how to run the simulator, which is the separate program accordd-sim.
    Sim {
        #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Show the state of the cluster. Exit code 0: healthy, 1: degraded, 2: no node is reachable, or an option is wrong.
    Status(crate::status::Args),
    /// Ask one node whether it is ready for clients, as a container's health check. Exit code 1: it is not.
    Health(crate::health::Args),
    /// Run the controller of the Helm chart, which adds new pods to the cluster and replaces outdated ones.
    Kubernetes(crate::kubernetes::Args),
    /// Add, remove, replace and list the nodes of a running cluster. Exit code 1: the change was refused.
    Node(Box<crate::members::Args>),
    /// Take, verify and restore backups. Exit code 1: the backup is damaged or incomplete, or was refused.
    Backup(Box<backup_tool::Args>),
    /// Print the committed changes of tables with cdc = true, one JSON line for each transaction.
    /// Exit code 1: a table has no feed, or changes after the cursor are gone.
    Feed(Box<crate::feed::Args>),
    /// Copy schema, roles and rows from a running Cassandra, or compare both clusters.
    /// Exit code 3: something cannot be carried over, or the clusters differ.
    Import(Box<crate::import::Args>),
    /// Start a CQL shell or run a script. Exit code 1: a statement in the script failed.
    Cql(Box<crate::cql::Args>),
    /// Define hardened tables, and create and revoke the keys of their clients.
    Hardened(Box<crate::hardened::Args>),
    /// Sign and verify the statements on hardened tables for any driver on this machine.
    Gateway(Box<crate::gateway::Args>),
    /// Check a saved answer of a hardened table without the cluster. Exit code 1: the proof is not valid.
    VerifyProof(crate::verify_proof::Args),
    /// Make nodes fetch what they lack of quorum and hardened tables. Exit code 1: a replica could not be compared.
    Repair(Box<crate::repair::Args>),
    /// Compare the replicas of transactional tables, and views and indexes with their tables.
    /// Exit code 1: something differs, 3: not everything could be compared.
    Check(Box<crate::check::Args>),
    /// Generate the keys of a new cluster or node, or create and renew TLS certificates.
    Keygen(crate::keygen::Args),
    /// Renew the identities of running nodes, replace a node's key, or show what expires when.
    Keys(Box<crate::keys::Args>),
    /// Validate a configuration file without starting a node.
    CheckConfig(crate::check_config::Args),
    /// Print every configuration key with its default and description.
    Config(crate::config::Args),
    /// Inspect or verify a node's journal without changing it. Exit code 1: the journal is damaged.
    Journal(crate::journal::Args),
    /// Print a completion script for a shell.
    Completions(crate::manual::CompletionArgs),
    /// Write a manual page for each sub-command into a directory.
    ManPages(crate::manual::PageArgs),
    #[command(hide = true)]
    ProbeRows(crate::probe_rows::Args),
    #[command(hide = true)]
    ProbeHints(crate::probe_hints::Args),
}

/// Parses the command line and runs its sub-command.
pub fn main() -> ExitCode {
    let matches = crate::help::grouped(Line::command()).try_get_matches().unwrap_or_else(|error| advise(error).exit());
    let line = Line::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match run(&line.command) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("accordd: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

/// Other clients have `--host` and `--port`. For `--port`, clap would suggest `--protocol`.
fn advise(mut error: clap::Error) -> clap::Error {
    if matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(given)) if given == "--port" || given == "--host")
    {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        let tip = "a command that connects to a node takes its address as '--contact HOST:PORT'";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Whether the command may write rows or password hashes to files. The others write files that nodes of another user must
/// read, such as certificates, and set the modes of their secrets themselves.
fn writes_user_data(command: &Command) -> bool {
    use Command::{Backup, Cql, Demo, Dev, Feed, Import, Rebuild, Serve};
    matches!(command, Serve(_) | Dev(_) | Rebuild(_) | Demo(_) | Backup(_) | Feed(_) | Import(_) | Cql(_))
}

fn run(command: &Command) -> Result<u8, Error> {
    if writes_user_data(command) {
        node::keep_files_private();
    }
    match command {
        Command::Serve(args) => crate::serve::run(args),
        Command::Dev(args) => crate::dev::run(args),
        Command::Init(args) => crate::init::run(args),
        Command::Rebuild(args) => crate::rebuild::run(args),
        Command::Demo(args) => crate::demo::run(args),
        Command::Workload(args) => crate::workload::run(args),
        Command::Sim { arguments } => Err(Error::Config(format!(
            "the simulator is the program accordd-sim; in a checkout of accordd, run\n  \
             cargo run --profile ci --features simulator --bin accordd-sim -- {}",
            if arguments.is_empty() { "--help".to_owned() } else { arguments.join(" ") }
        ))),
        Command::Status(args) => crate::status::run(args),
        Command::Health(args) => crate::health::run(args),
        Command::Kubernetes(args) => crate::kubernetes::run(args),
        Command::Node(args) => crate::members::run(args),
        Command::Backup(args) => crate::backup::run(args),
        Command::Feed(args) => crate::feed::run(args),
        Command::Import(args) => crate::import::run(args),
        Command::Cql(args) => crate::cql::run(args),
        Command::Hardened(args) => crate::hardened::run(args),
        Command::Gateway(args) => crate::gateway::run(args),
        Command::VerifyProof(args) => crate::verify_proof::run(args),
        Command::Repair(args) => crate::repair::run(args),
        Command::Check(args) => crate::check::run(args),
        Command::ProbeHints(args) => crate::probe_hints::run(args),
        Command::Keygen(args) => crate::keygen::run(args),
        Command::Keys(args) => crate::keys::run(args),
        Command::CheckConfig(args) => crate::check_config::run(args),
        Command::Config(args) => crate::config::run(args),
        Command::Journal(args) => crate::journal::run(args),
        Command::Completions(args) => Ok(crate::manual::completions(args, Line::command())),
        Command::ManPages(args) => crate::manual::pages(args, Line::command()),
        Command::ProbeRows(args) => crate::probe_rows::run(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Line::command().debug_assert();
    }

    #[test]
    fn the_help_lists_each_command_once() {
        let help = crate::help::grouped(Line::command()).render_help().to_string();
        let list = help.split("\n\n").find(|part| part.starts_with("Commands:")).expect("a list of commands");
        let rows = list.lines().filter_map(|row| row.strip_prefix("  "));
        let mut listed = Vec::from_iter(rows.filter_map(|row| row.split(' ').next()));
        let mut line = Line::command();
        line.build();
        let visible = line.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands = Vec::from_iter(visible.map(clap::Command::get_name));
        listed.sort_unstable();
        commands.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn status_asks_the_first_node_of_dev_by_default() {
        let line = Line::try_parse_from(["accordd", "status"]).expect("it needs no option");
        assert!(matches!(line.command, Command::Status(args) if args.contacts == ["127.0.0.1:9042"]));
    }

    #[test]
    fn the_options_of_other_clients_point_to_the_contact() {
        for option in ["--port", "--host", "--port=9042"] {
            let message = advise(Line::try_parse_from(["accordd", "cql", option]).expect_err(option)).to_string();
            assert!(message.contains("--contact HOST:PORT") && !message.contains("--protocol"), "{message}");
        }
    }

    #[test]
    fn every_contact_gets_the_default_port() {
        for command in [
            "cql",
            "status",
            "repair",
            "check",
            "node list",
            "backup create b",
            "feed k",
            "gateway --key k",
            "import --from a",
            "workload simplebank init",
        ] {
            let words = format!("accordd {command} --contact db");
            let line = Line::try_parse_from(words.split(' ')).expect(command);
            assert!(format!("{line:?}").contains("\"db:9042\""), "{line:?}");
        }
    }
}
