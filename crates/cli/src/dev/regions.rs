//! The regions of `accordd dev`: data centres on one machine, with delay on the links between them.

use super::{NODES_MAX, failed};
use crate::links::Links;
use node::Error;
use protocol::NodeId;
use settings::{Address, Config, METRICS_PORT_STEP, TlsMode, read_text};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROUND_TRIP_DEFAULT: Duration = Duration::from_millis(60);

/// Twice the round trip between the most distant regions of a cloud.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(800);

/// The options of `dev` for regions.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "region_options")]
pub(crate) struct Args {
    /// Data centres with their numbers of nodes, such as east=2,west=2,north=1, fixed at the first start. Their links
    /// are delayed whenever this option is given.
    #[arg(long, value_name = "NAME[=N],...", value_delimiter = ',', value_parser = parse_region, conflicts_with = "nodes")]
    pub regions: Vec<Region>,
    /// The round trip between all regions, such as 80ms, or between two, such as east:west=20ms. Repeat for several
    /// [default: 60ms]
    #[arg(long, value_name = "[A:B=]TIME", value_parser = parse_round_trip, requires = "regions")]
    pub round_trip: Vec<RoundTrip>,
    /// Run only the links between the regions, and write a file for `accordd serve` for each node. Each node is then a
    /// process that you can kill or freeze.
    #[arg(long, requires = "regions")]
    pub links_only: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Region {
    name: String,
    nodes: u16,
}

#[derive(Debug, Clone)]
pub(crate) struct RoundTrip {
    /// `None` for all pairs that no other round trip names.
    between: Option<[String; 2]>,
    time: Duration,
}

fn parse_region(text: &str) -> Result<Region, String> {
    let (name, count) = text.split_once('=').unwrap_or((text, "1"));
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(is_plain) {
        return Err("a region needs a name of letters, digits, - and _ that starts with a letter, as in east=2".into());
    }
    match count.parse() {
        Ok(nodes @ 1..=NODES_MAX) => Ok(Region { name: name.to_owned(), nodes }),
        _ => Err(format!("a region has 1 to {NODES_MAX} nodes")),
    }
}

fn parse_round_trip(text: &str) -> Result<RoundTrip, String> {
    let mut between = None;
    let mut time = text;
    if let Some((pair, rest)) = text.split_once('=') {
        let names = pair.split_once(':').filter(|(one, other)| one != other);
        let (one, other) = names.ok_or("name two different regions, as in east:west=20ms")?;
        between = Some([one.to_owned(), other.to_owned()]);
        time = rest;
    }
    match humantime::parse_duration(time) {
        Ok(time) if time <= ROUND_TRIP_MAX => Ok(RoundTrip { between, time }),
        _ => Err(format!("give a time of at most {ROUND_TRIP_MAX:?} with its unit, such as 80ms")),
    }
}

impl Args {
    /// Whether this process runs the nodes of several regions.
    pub(super) fn are_in_process(&self) -> bool {
        !self.regions.is_empty() && !self.links_only
    }

    /// The region of each node, in the order of their ids. Empty without regions.
    pub(super) fn of_nodes(&self) -> Result<Vec<&str>, Error> {
        let mut names = Vec::new();
        for Region { name, nodes } in &self.regions {
            if names.contains(&name.as_str()) {
                return Err(Error::Config(format!("--regions names {name} twice")));
            }
            names.extend(std::iter::repeat_n(name.as_str(), usize::from(*nodes)));
        }
        if names.len() > usize::from(NODES_MAX) {
            return Err(Error::Config(format!("--regions has {} nodes, and the limit is {NODES_MAX}", names.len())));
        }
        let mut named = self.round_trip.iter().flat_map(|trip| trip.between.iter().flatten());
        match named.find(|name| !names.contains(&name.as_str())) {
            Some(name) => Err(Error::Config(format!("--round-trip names {name}, which is not in --regions"))),
            None => Ok(names),
        }
    }

    /// Fails if the cluster in `dir` was created with other regions, or cannot run behind the proxies.
    pub(super) fn check(&self, config: &Config, dir: &Path) -> Result<(), Error> {
        let stored = Vec::from_iter(config.cluster.nodes.iter().map(|entry| entry.data_centre.as_deref()));
        let runs = stored.chunk_by(|one, other| one == other);
        let option = Vec::from_iter(runs.filter_map(|run| Some(format!("{}={}", run[0]?, run.len())))).join(",");
        if self.regions.is_empty() {
            if option.contains(',') {
                eprintln!("the links between the regions have no delay; to add it, pass --regions {option}");
            }
            return Ok(());
        }
        if stored != Vec::from_iter(self.of_nodes()?.into_iter().map(Some)) {
            let created = if option.is_empty() { "no regions".to_owned() } else { format!("--regions {option}") };
            return Err(Error::Config(format!(
                "{} was created with {created}; keep that, choose another --dir, or delete it and its data",
                dir.display()
            )));
        }
        if config.tls.peers != TlsMode::Off {
            return Err(Error::Config("--regions cannot delay encrypted links; turn [tls] peers off".to_owned()));
        }
        Ok(())
    }

    fn round_trip(&self, one: &str, other: &str) -> Duration {
        let is_pair = |names: &[String; 2]| *names == [one, other] || *names == [other, one];
        let own = self.round_trip.iter().rfind(|trip| trip.between.as_ref().is_some_and(is_pair));
        let general = self.round_trip.iter().rfind(|trip| trip.between.is_none());
        own.or(general).map_or(ROUND_TRIP_DEFAULT, |trip| trip.time)
    }
}

/// The running links between the regions.
pub(super) struct Regions {
    links: Links,
    names: BTreeMap<NodeId, String>,
}

impl Regions {
    /// Puts a proxy at the peer address of each node, and makes the node listen on another port.
    pub(super) fn start(args: &Args, configs: &mut [(NodeId, Config)]) -> Result<Self, Error> {
        let links = Links::open().map_err(|error| Error::Failed(format!("cannot start the links: {error}")))?;
        let mut names = BTreeMap::new();
        for (node, config) in configs {
            let entry = config.entry(*node).expect("a node of the file has an entry");
            let Address::Ip(listed) = entry.peer_addr else {
                return Err(Error::Config(format!(
                    "--regions needs an IP address as the peer_addr of node {}",
                    node.0
                )));
            };
            let Some(port) = listed.port().checked_add(METRICS_PORT_STEP) else {
                return Err(Error::Config("--regions also uses the ports 3000 above; pass a lower --port".to_owned()));
            };
            let moved = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            links.add(*node, listed, moved).map_err(|error| {
                Error::Failed(format!(
                    "cannot listen on {listed}: {error}; stop the process that uses it, or pass --port"
                ))
            })?;
            names.insert(*node, entry.data_centre.clone().expect("the regions have been checked"));
            config.peer_port.listen = Some(moved);
        }
        for (from, one) in &names {
            for (to, other) in names.iter().filter(|(_, other)| *other != one) {
                links.set_latency((*from, *to), args.round_trip(one, other) / 2);
            }
        }
        Ok(Self { links, names })
    }

    /// Stops all data between `region` and the `other`, or else all others. Its clients still reach it.
    pub(super) fn cut(&self, region: &str, other: Option<&str>) -> Result<(), String> {
        let known = BTreeSet::from_iter(self.names.values().map(String::as_str));
        if let Some(name) = std::iter::once(region).chain(other).find(|name| !known.contains(name)) {
            return Err(format!("there is no region {name:?}; the regions are {}", Vec::from_iter(known).join(", ")));
        }
        if other == Some(region) {
            return Err(format!("name two different regions, or only {region} to cut it off from all others"));
        }
        if known.len() == 1 {
            return Err("there is no other region to cut it off from".to_owned());
        }
        for (inside, _) in self.names.iter().filter(|(_, name)| *name == region) {
            for (outside, _) in
                self.names.iter().filter(|(_, name)| other.map_or(*name != region, |other| *name == other))
            {
                self.links.silence((*inside, *outside));
                self.links.silence((*outside, *inside));
            }
        }
        Ok(())
    }

    pub(super) fn heal(&self) {
        self.links.heal();
    }

    /// Lines that list the nodes of each region, and the round trips.
    pub(super) fn describe(&self, args: &Args) -> String {
        let mut regions: Vec<(&str, Vec<String>)> = Vec::new();
        for (node, name) in &self.names {
            match regions.last_mut() {
                Some((last, nodes)) if *last == name.as_str() => nodes.push(node.0.to_string()),
                _ => regions.push((name, vec![node.0.to_string()])),
            }
        }
        let members = Vec::from_iter(regions.iter().map(|(name, nodes)| format!("{name}: {}", nodes.join(", "))));
        let mut text = format!("regions  {}\n", members.join("; "));
        for (index, (one, _)) in regions.iter().enumerate() {
            for (other, _) in &regions[index + 1..] {
                text += &format!("         {one} to {other} and back: {:?}\n", args.round_trip(one, other));
            }
        }
        text
    }
}

/// Copies the cluster's `file` for one node, with the port on which it listens behind its proxy. Returns the copy's path.
pub(super) fn write_node_file(file: &Path, node: NodeId, config: &Config) -> Result<PathBuf, Error> {
    let invalid = |error: String| Error::Config(format!("{}: {error}", file.display()));
    let text = read_text(file).map_err(failed(file))?;
    let mut table: toml::Table = text.parse().map_err(|error| invalid(format!("{error}")))?;
    let listen = config.peer_port.listen.expect("the node is behind a proxy").to_string();
    let own: [(&str, &str, toml::Value); 4] = [
        ("metrics", "address", config.metrics.address.as_str().into()),
        ("node", "id", node.0.into()),
        ("peer_port", "listen", listen.into()),
        ("cluster", "allow_missing_replicas", config.cluster.allow_missing_replicas.unwrap_or(true).into()),
    ];
    for (section, key, value) in own {
        let section = table.entry(section).or_insert_with(|| toml::Table::new().into());
        section.as_table_mut().expect("the file has been read as a configuration").insert(key.to_owned(), value);
    }
    let copy = file.with_file_name(format!("node-{}.toml", node.0));
    let text =
        format!("# `accordd dev --links-only` rewrites this file at each start. Edit cluster.toml instead.\n\n{table}");
    std::fs::write(&copy, text).map_err(failed(&copy))?;
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_trip_of_a_pair_overrides_the_general_one_in_both_directions() {
        let args = |trips: &[&str]| Args {
            regions: Vec::new(),
            round_trip: trips.iter().map(|text| parse_round_trip(text).unwrap()).collect(),
            links_only: false,
        };
        let millis = |args: Args| [("a", "b"), ("b", "a"), ("a", "c")].map(|(x, y)| args.round_trip(x, y).as_millis());
        assert_eq!(millis(args(&[])), [60, 60, 60]);
        assert_eq!(millis(args(&["a:b=20ms", "100ms"])), [20, 20, 100]);
        for text in ["80", "1s", "a=20ms", "a:a=20ms", "a:b="] {
            assert!(parse_round_trip(text).is_err(), "{text}");
        }
        for text in ["", "3", "a=0", "a=10", "a b", "a\"=1"] {
            assert!(parse_region(text).is_err(), "{text}");
        }
    }
}
