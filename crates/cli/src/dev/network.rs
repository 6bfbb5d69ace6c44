//! Opens the nodes of `accordd dev` to other hosts.
//!
//! The advertised addresses are not stored, because those of a container change with every start.

use node::Error;
use protocol::NodeId;
use settings::{Address, Config, MetricsSection, TlsMode};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use tokio::net::TcpSocket;

/// The options of `dev` for clients on other hosts.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "network")]
pub(crate) struct Args {
    /// Serve clients and the console on this IP address, such as 0.0.0.0, or :: for IPv4 and IPv6. Any but a
    /// loopback address needs a password or --allow-anonymous [default: 127.0.0.1]
    #[arg(long, value_name = "IP", env = "ACCORDD_LISTEN")]
    pub listen: Option<IpAddr>,
    /// The address that drivers are told for the first node; the others have the following ports [default: that of
    /// --listen or, for 0.0.0.0, of this host's name]
    #[arg(long, value_name = "HOST:PORT", env = "ACCORDD_ADVERTISE", requires = "listen")]
    pub advertise: Option<Address>,
    /// Serve other hosts without logins. Anyone who reaches the ports can then read and drop all data.
    #[arg(long, env = "ACCORDD_ALLOW_ANONYMOUS")]
    pub allow_anonymous: bool,
}

impl Args {
    /// The configuration with which each node of `stored` runs.
    pub(super) fn node_configs(&self, stored: &Config) -> Result<Vec<(NodeId, Config)>, Error> {
        let shared = self.advertising(stored)?;
        let mut configs = Vec::new();
        for entry in &stored.cluster.nodes {
            let mut config = shared.clone();
            config.auth.allow_anonymous |= self.allow_anonymous;
            // A development cluster has no certificates, and the container image has no file in which to allow that.
            config.auth.allow_cleartext = true;
            if let Some(listen) = self.listen.map(supported) {
                let address = SocketAddr::new(listen, entry.client_address().port());
                config.check_exposure(&address.into()).map_err(|_| exposed(address))?;
                config.client_port.listen = Some(address);
                if config.metrics.address == MetricsSection::default().address {
                    config.metrics.address = listen.to_string();
                    // The client port shows the same data on the same address, and takes passwords unencrypted too.
                    config.auth.shares_console = config.tls.clients == TlsMode::Off;
                }
            } else if let Address::Ip(own) = entry.client_address()
                && own.ip().is_loopback()
                && config.metrics.address == MetricsSection::default().address
            {
                // Nodes with loopback addresses of their own may share a port.
                config.metrics.address = own.ip().to_string();
            }
            configs.push((NodeId(entry.id), config));
        }
        Ok(configs)
    }

    /// `stored` with the client addresses that drivers are told.
    fn advertising(&self, stored: &Config) -> Result<Config, Error> {
        let mut config = stored.clone();
        if let Some(first) = &self.advertise {
            for (entry, index) in config.cluster.nodes.iter_mut().zip(0..) {
                let overflow = || Error::Config(format!("--advertise {first}: the ports of the nodes exceed 65535"));
                let port = first.port().checked_add(index).ok_or_else(overflow)?;
                entry.client_addr = Some(first.with_port(port));
            }
            config.check().map_err(|error| Error::Config(format!("--advertise {first}: {error}")))?;
        } else if let Some(ip) = self.listen.map(supported).and_then(reachable_ip) {
            for entry in &mut config.cluster.nodes {
                entry.client_addr = Some(SocketAddr::new(ip, entry.client_address().port()).into());
            }
        }
        Ok(config)
    }
}

fn exposed(address: SocketAddr) -> Error {
    Error::Config(format!(
        "the client port {address} has no logins, so any host that reaches it could read and drop all data; set \
         ACCORDD_ADMIN_PASSWORD to turn logins on, or pass --allow-anonymous (ACCORDD_ALLOW_ANONYMOUS=true)"
    ))
}

/// The image listens on `::`, and must also start on a kernel without IPv6.
fn supported(listen: IpAddr) -> IpAddr {
    if listen == Ipv6Addr::UNSPECIFIED && TcpSocket::new_v6().is_err() { Ipv4Addr::UNSPECIFIED.into() } else { listen }
}

/// Where other hosts reach a port that is bound to `listen`. Container runtimes enter the host's name in `/etc/hosts`.
fn reachable_ip(listen: IpAddr) -> Option<IpAddr> {
    if !listen.is_unspecified() {
        return Some(listen);
    }
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let found = (name.trim(), 0).to_socket_addrs().ok()?.map(|address| address.ip());
    found.filter(|ip| !ip.is_loopback() && (ip.is_ipv4() || listen.is_ipv6())).min_by_key(IpAddr::is_ipv6)
}
