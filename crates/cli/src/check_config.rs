//! `accordd check-config FILE`: validates a configuration as `serve` would, without starting a node.

use super::{OK, say};
use cluster::Copysets;
use node::Error;
use node::expiry_warnings;
use protocol::NodeId;
use settings::{Config, Mac, Sync, TlsMode};
use std::fmt::Write;
use std::path::PathBuf;

/// Options of `check-config`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The configuration file.
    #[arg(value_name = "FILE", required_unless_present = "config")]
    pub file: Option<PathBuf>,
    /// The configuration file, named as for the other commands.
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    pub config: Option<PathBuf>,
    /// Also check that the configuration is valid for this node.
    #[arg(long, value_name = "ID", env = "ACCORDD_NODE")]
    pub node: Option<u32>,
}

/// Validates the file and prints a summary.
///
/// # Errors
/// The file, or a TLS file that it names, is unreadable or invalid.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let file = args.file.as_ref().or(args.config.as_ref()).expect("clap requires one of the two");
    let mut config = Config::read(file)?;
    if args.node.is_some() {
        config.choose_node(args.node)?;
    }
    for id in checked_nodes(&config) {
        if let Some(listen) = config.client_listen(NodeId(id)) {
            config.check_exposure(&listen)?;
        }
    }
    let tls = check_tls(&config)?;
    say(&(summary(&file.display().to_string(), &config) + &tls));
    Ok(OK)
}

/// The chosen node, or else all nodes.
fn checked_nodes(config: &Config) -> Vec<u32> {
    let all = || config.cluster.nodes.iter().map(|node| node.id).collect();
    config.node.id.map_or_else(all, |id| vec![id])
}

/// Checks the TLS files of the chosen node. If none is chosen, checks every node whose key is on this machine.
fn check_tls(config: &Config) -> Result<String, Error> {
    let ids = checked_nodes(config);
    let has_key = |id: &u32| config.tls_settings(NodeId(*id)).key_file.exists();
    // The administrator keeps the nodes' certificates, but not their keys.
    let has_certificate = |id: &u32| config.tls_settings(NodeId(*id)).cert_file.exists();
    let is_administrator = config.node.id.is_none() && config.tls.ca_file.exists() && ids.iter().any(has_certificate);
    let may_skip = config.tls.is_on() && (is_administrator || ids.iter().any(has_key));
    let mut text = String::new();
    for id in ids {
        if may_skip && !has_key(&id) {
            let _ = writeln!(text, "warning: node {id}: its TLS key is not on this machine, so it was not checked");
        } else if let Some(tls) = config.load_tls(NodeId(id))? {
            let _ = writeln!(text, "  node {id}: TLS certificate valid until {}", tls::date(tls.expiry().node));
            text.extend(expiry_warnings(tls.expiry()).map(|warning| format!("warning: node {id}: {warning}\n")));
        }
    }
    for (key, mode) in [("clients", config.tls.clients), ("peers", config.tls.peers)] {
        if mode == TlsMode::Optional {
            let _ = writeln!(text, "warning: [tls] {key} = \"optional\": unencrypted connections are still allowed");
        }
    }
    Ok(text)
}

fn summary(name: &str, config: &Config) -> String {
    let cluster = &config.cluster;
    let mut text = format!("{name}: valid; cluster {:?}, {} nodes\n", cluster.name, cluster.nodes.len());
    for (node, (_, token)) in cluster.nodes.iter().zip(config.tokens()) {
        let (peers, clients) = (&node.peer_addr, node.client_address());
        let _ = writeln!(text, "  node {}: peers {peers}, clients {clients}, token {}", node.id, token.0);
    }
    if cluster.nodes.len() >= Copysets::NODES_MIN && config.agent_config(NodeId(cluster.nodes[0].id)).copysets.is_some()
    {
        text.push_str("  these tokens are replaced if the nodes form copysets\n");
    }
    if config.security.mac == Mac::Off {
        text.push_str("warning: [security] mac = \"off\": any host on the network can impersonate a node\n");
    }
    if config.journal.sync == Sync::Periodic {
        text.push_str(
            "warning: [journal] sync = \"periodic\": a power cut loses the writes acknowledged since the last sync\n",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_that_copysets_may_replace_are_marked() {
        let mut config = Config::from_text("a", include_str!("../../../config/three-node.toml")).expect("valid");
        assert!(!summary("a", &config).contains("copysets"));
        for id in 4..=6 {
            let mut entry = config.cluster.nodes[0].clone();
            entry.id = id;
            config.cluster.nodes.push(entry);
        }
        assert!(summary("a", &config).contains("copysets"));
        config.cluster.copysets = Some(false);
        assert!(!summary("a", &config).contains("copysets"));
    }

    #[test]
    fn risky_settings_produce_warnings() {
        let text = include_str!("../../../config/three-node.toml");
        let config = Config::from_text("a", text).expect("valid");
        assert!(!summary("a", &config).contains("warning"));
        let risky = text.replace("[security]", "[journal]\nsync = \"periodic\"\n[security]\nmac = \"off\"");
        let summary = summary("a", &Config::from_text("a", &risky).expect("valid"));
        assert_eq!(summary.matches("warning: ").count(), 2, "{summary}");
        assert!(summary.contains("node 2: peers 127.0.0.1:7402, clients 127.0.0.1:9043"), "{summary}");
    }
}
