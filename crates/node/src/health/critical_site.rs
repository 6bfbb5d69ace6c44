//! The data centres and racks whose loss would stop writes, as the nodes report them.

use super::verdict::Observed;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The keyspace that stands for the metadata, the schema and the roles, as in Cassandra.
pub(crate) const LOGINS: &str = "system_auth";

/// The most keyspaces that a line of text names.
const NAMED_MAX: usize = 8;

/// The `kind` of a data centre.
pub const DATA_CENTRE: &str = "data_centre";

/// A data centre or rack that the cluster would not survive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CriticalSite {
    /// `data_centre` or `rack`.
    pub kind: String,
    /// A rack has its data centre and a slash before its name.
    pub name: String,
    /// Whether logins, DDL and changes of the members would stop.
    logins: bool,
    /// Those with partitions that would have no quorum.
    keyspaces: BTreeSet<String>,
}

/// The kind and name of a site, and a keyspace that needs it.
pub type Dependence = (String, String, String);

impl CriticalSite {
    /// All that the ready ones of `nodes` report.
    pub fn all(nodes: &[Observed]) -> Vec<Self> {
        let mut sites: BTreeMap<(&str, &str), BTreeSet<String>> = BTreeMap::new();
        for (kind, name, keyspace) in nodes.iter().filter(|node| node.ready).flat_map(|node| &node.dependences) {
            sites.entry((kind, name)).or_default().insert(keyspace.clone());
        }
        let site = |((kind, name), mut keyspaces): ((&str, &str), BTreeSet<String>)| {
            let logins = keyspaces.remove(LOGINS);
            Self { kind: kind.to_owned(), name: name.to_owned(), logins, keyspaces }
        };
        sites.into_iter().map(site).collect()
    }

    /// One line that says what would stop.
    pub fn describe(&self) -> String {
        let mut stopped = Vec::from_iter(self.logins.then(|| "logins and DDL".to_owned()));
        if !self.keyspaces.is_empty() {
            let named = Vec::from_iter(self.keyspaces.iter().take(NAMED_MAX).map(String::as_str));
            let others = self.keyspaces.len() - named.len();
            let others = if others == 0 { String::new() } else { format!(" and {others} more") };
            stopped.push(format!("writes to {}{others}", named.join(", ")));
        }
        let text = format!("losing {} {} stops {}", self.kind.replace('_', " "), self.name, stopped.join(", and "));
        // A lying node must not write control characters to the operator's terminal.
        text.replace(char::is_control, " ")
    }
}
