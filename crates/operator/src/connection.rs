//! Connects to a node and sends it the operator's requests.

use client::Connection;
use client_args::{Security, SecurityArgs};
use node::Error;
use protocol::NodeId;
use quorum::message::{Reply, Request};
use settings::{Config, TlsMode};
use std::path::Path;

/// Fills in the TLS options that the configuration implies. A node's certificate is also valid as a client's.
pub fn with_tls_defaults(mut args: SecurityArgs, config: &Config, node: NodeId) -> SecurityArgs {
    let uses_tls = match config.tls.clients {
        TlsMode::Off => false,
        // During a rolling restart, some nodes do not accept TLS yet.
        TlsMode::Optional => args.tls_options().is_some(),
        TlsMode::Required => true,
    };
    if uses_tls {
        args.tls_ca.get_or_insert_with(|| config.tls_settings(node).ca_file);
    }
    if config.tls.client_certificates == TlsMode::Required && args.tls_cert.is_none() {
        let mut nodes = config.cluster.nodes.iter().map(|entry| config.tls_settings(NodeId(entry.id)));
        if let Some(local) = nodes.find(|settings| settings.key_file.exists()) {
            (args.tls_cert, args.tls_key) = (Some(local.cert_file), Some(local.key_file));
        }
    }
    args
}

/// The `addresses` and those of the nodes in the file `config`, each with its login and TLS settings. Errors name `command`.
pub fn contacts(
    command: &str,
    config: Option<&Path>,
    addresses: &[String],
    security: &SecurityArgs,
) -> Result<Vec<(String, Security)>, Error> {
    let mut nodes: Vec<_> = addresses.iter().map(|address| (address.clone(), security.clone())).collect();
    if let Some(config) = config.map(Config::read).transpose()? {
        let security = |id| with_tls_defaults(security.clone(), &config, NodeId(id));
        nodes.extend(config.cluster.nodes.iter().map(|entry| (entry.client_address().to_string(), security(entry.id))));
    }
    let mut resolved = Vec::new();
    for (address, security) in nodes {
        resolved.push((address, security.resolve().map_err(|error| Error::Config(format!("{command}: {error}")))?));
    }
    Ok(resolved)
}

/// Sends a request to a node. A refusal is an error.
pub async fn ask(connection: &Connection, request: &Request) -> Result<Reply, String> {
    let mut bytes = Vec::new();
    quorum::encode(request, &mut bytes);
    match quorum::decode(&connection.relay(&bytes, None).await.map_err(|error| error.to_string())?) {
        Some(Reply::Refused(why)) => Err(why),
        Some(reply) => Ok(reply),
        None => Err("the reply is malformed".to_owned()),
    }
}
