//! The replication of a keyspace.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The replication of a keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Replication {
    /// The number of replicas in all data centres.
    pub factor: u8,
    /// The entries of the `replication` option, with `class` as a short name.
    pub options: BTreeMap<String, String>,
    /// Absent, also from the encoding, if the keyspace was last defined by DDL of version 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
}

/// How the cluster's metadata places a keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Layout {
    /// The replication group of the keyspace's keys. It never changes. It is zero in a statement.
    pub group: u8,
    /// The `fast_path` option.
    pub electorate: Electorate,
}

/// The replicas whose votes count on the fast path. The default is all of them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Electorate {
    /// Their number, which is raised to a majority. Zero takes all replicas in `data_centres`.
    pub size: u8,
    /// The data centres to choose from, the preferred one first.
    pub data_centres: Vec<String>,
}

impl Replication {
    /// The option that gives the factor of all data centres, or of SimpleStrategy.
    pub const FACTOR: &str = "replication_factor";

    /// The replication group of the keyspace's keys. In the first release, it was the factor.
    pub fn group(&self) -> u8 {
        self.layout.as_ref().map_or(self.factor, |layout| layout.group)
    }

    /// The `fast_path` option.
    pub fn electorate(&self) -> Electorate {
        self.layout.as_ref().map(|layout| layout.electorate.clone()).unwrap_or_default()
    }

    /// Whether the class is NetworkTopologyStrategy.
    pub fn is_per_data_centre(&self) -> bool {
        self.options.get("class").is_some_and(|class| class == "NetworkTopologyStrategy")
    }

    /// The data centres that the options name, with their factors.
    pub fn data_centres(&self) -> impl Iterator<Item = (&str, u8)> {
        let named = self.options.iter().filter(|(name, _)| !["class", Self::FACTOR].contains(&name.as_str()));
        named.map(|(name, factor)| (name.as_str(), factor.parse().unwrap_or(0)))
    }

    /// Replaces the `replication_factor` of NetworkTopologyStrategy by an entry for each of `data_centres`. As in
    /// Cassandra, a data centre that the statement or `previous` names keeps its factor.
    pub fn expand<'n>(&mut self, data_centres: impl Iterator<Item = &'n str>, previous: Option<&Self>) {
        let is_per_data_centre = self.is_per_data_centre();
        let Some(factor) = is_per_data_centre.then(|| self.options.remove(Self::FACTOR)).flatten() else { return };
        let kept =
            previous.into_iter().flat_map(Self::data_centres).map(|(name, of)| (name.to_owned(), of.to_string()));
        for (name, factor) in kept.chain(data_centres.map(|name| (name.to_owned(), factor.clone()))) {
            self.options.entry(name).or_insert(factor);
        }
        self.factor = self.data_centres().fold(0, |sum, (_, factor)| factor.saturating_add(sum));
    }
}
