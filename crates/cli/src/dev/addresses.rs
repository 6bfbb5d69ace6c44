//! The addresses of the nodes of `accordd dev`, which its configuration file holds for the other commands.

use super::{Args, DEFAULT_PORT, NODES_MAX, PEER_PORT_STEP, failed};
use node::Error;
use settings::{Config, read_text};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

/// The first line of the file while it has the addresses of `--listen`, which hold for one start only.
const OF_LISTEN: &str = "# --listen has set the client addresses. The next start without it sets them back.\n";

/// The peer and client address of each node.
pub(super) struct Addresses {
    first_port: u16,
    /// `None` if each node has its own loopback address, and all have one port.
    shared_ip: Option<IpAddr>,
}

fn loopback(index: u16) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 1 + index as u8)
}

impl Addresses {
    pub(super) fn new(args: &Args, first_port: Option<u16>) -> Self {
        let shared_ip = match args.network.listen {
            Some(ip) if !ip.is_unspecified() => Some(ip),
            // The Node driver and gocql find the nodes of their own region only at addresses of their own. macOS has
            // only one loopback address.
            None if args.regions.are_in_process() && TcpListener::bind((loopback(1), 0)).is_ok() => None,
            _ => Some(Ipv4Addr::LOCALHOST.into()),
        };
        Self { first_port: first_port.unwrap_or(DEFAULT_PORT), shared_ip }
    }

    pub(super) fn of_node(&self, index: u16) -> [String; 2] {
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, self.first_port + PEER_PORT_STEP + index));
        let client = match self.shared_ip {
            Some(ip) => SocketAddr::new(ip, self.first_port + index),
            None => SocketAddr::from((loopback(index), self.first_port)),
        };
        [peer, client].map(|address| address.to_string())
    }
}

/// Stores the addresses of `--port` and `--listen` in the `file` of `config`. Returns the new configuration.
pub(super) fn store(args: &Args, file: &Path, config: Config) -> Result<Config, Error> {
    let entries = &config.cluster.nodes;
    let stored_port = entries[0].client_address().port();
    let old_text = read_text(file).map_err(failed(file))?;
    let is_of_listen = args.network.listen.is_some();
    let is_moved = args.port.is_some_and(|port| port != stored_port);
    if !is_moved && !is_of_listen && !old_text.starts_with(OF_LISTEN) {
        return Ok(config);
    }
    let addresses = Addresses::new(args, args.port.or(Some(stored_port)));
    let mut moves = Vec::new();
    for (entry, index) in entries.iter().zip(0..NODES_MAX) {
        let [peer, client] = addresses.of_node(index);
        moves.push((entry.client_address().to_string(), client));
        moves.extend(is_moved.then(|| (entry.peer_addr.to_string(), peer)));
    }
    // Replacing the quoted strings keeps the comments and the keys that the user has added.
    let pieces = old_text.trim_start_matches(OF_LISTEN).split('"');
    let pieces = pieces.map(|piece| moves.iter().find(|(old, _)| old == piece).map_or(piece, |(_, new)| new));
    let text = format!("{}{}", if is_of_listen { OF_LISTEN } else { "" }, Vec::from_iter(pieces).join("\""));
    let staged = file.with_extension("new");
    fs::write(&staged, text).map_err(failed(&staged))?;
    let moved = Config::read(&staged)?;
    fs::rename(&staged, file).map_err(failed(file)).map(|()| moved)
}
