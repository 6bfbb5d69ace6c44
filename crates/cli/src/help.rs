//! The top level of `accordd --help`, which lists the sub-commands by task.

use clap::Command;
use std::fmt::Write;

const GROUPS: [(&str, &[&str]); 8] = [
    ("Try it", &["dev", "cql", "demo"]),
    ("Set up a cluster", &["init", "keygen", "config", "check-config", "serve", "kubernetes"]),
    ("Operate it", &["status", "health", "node", "keys", "rebuild"]),
    ("Copy data", &["backup", "feed", "import"]),
    ("Find and repair damage", &["check", "repair", "journal"]),
    ("Use hardened tables", &["hardened", "gateway", "verify-proof"]),
    ("Measure and test", &["workload", "sim"]),
    ("Get help", &["help", "completions", "man-pages"]),
];

const CHECKS: &str = "\
Which command checks what:
 check-config    a configuration file, without a node
 check           that the replicas of transactional tables agree; it only reads
 repair          the replicas of quorum and hardened tables; it copies what one lacks
 journal verify  the checksums of one node's journal
 backup verify   that a backup is complete and intact, without a cluster
 verify-proof    the signatures of a saved answer, without a cluster";

/// Replaces the list of sub-commands in the help of `line`.
pub(crate) fn grouped(line: Command) -> Command {
    let heading = *line.get_styles().get_header();
    let name_style = *line.get_styles().get_literal();
    let mut list = format!("{heading}Commands:{heading:#}\n");
    for (title, names) in GROUPS {
        let _ = writeln!(list, " {heading}{title}{heading:#}");
        for name in names {
            let _ = writeln!(list, "  {name_style}{name:<12}{name_style:#}  {}", purpose(&line, name));
        }
    }
    let options = format!("{heading}Options:{heading:#}\n{{options}}");
    line.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n{CHECKS}\n\n{options}"))
}

/// The first sentence of a sub-command's description. Its own help has the rest, with the exit codes.
fn purpose(line: &Command, name: &str) -> String {
    let about = line.find_subcommand(name).and_then(Command::get_about);
    let about = about.map_or_else(|| "Print the options and exit codes of a command".to_owned(), ToString::to_string);
    about.split(". ").next().unwrap_or_default().to_owned()
}
