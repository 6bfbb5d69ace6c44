//! The data centres and racks whose loss would stop writes, as the nodes report them.

use super::query::{NodeStatus, Sample, label};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The keyspace that stands for the metadata, the schema and the roles.
const LOGINS: &str = "system_auth";

/// The most keyspaces that a line of text names.
const NAMED_MAX: usize = 8;

/// The `kind` of a data centre.
pub(super) const DATA_CENTRE: &str = "data_centre";

/// A data centre or rack that the cluster would not survive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct CriticalSite {
    /// `data_centre` or `rack`.
    pub(super) kind: String,
    /// A rack has its data centre and a slash before its name.
    pub(super) name: String,
    /// Whether logins, DDL and changes of the members would stop.
    logins: bool,
    /// Those with partitions that would have no quorum.
    keyspaces: BTreeSet<String>,
}

/// The kind and name of a site, and a keyspace that needs it.
pub(super) type Dependence = (String, String, String);

/// `None` for a node of an earlier release.
pub(super) fn dependences(samples: &[Sample]) -> Option<Vec<Dependence>> {
    samples.iter().find(|(name, ..)| name == "accordd_sites")?;
    let dependence = |labels: &str| {
        // The name of a site may have any character, so its label is the last.
        let (others, site) = labels.split_once(",site=\"")?;
        let [kind, keyspace] = ["kind", "keyspace"].map(|name| label(others, name).map(str::to_owned));
        Some((kind?, site.strip_suffix('"')?.to_owned(), keyspace?))
    };
    let critical = samples.iter().filter(|(name, ..)| name == "accordd_critical_site");
    Some(critical.filter_map(|(_, labels, _)| dependence(labels)).collect())
}

/// The keyspaces that have a sample of `metric`.
pub(super) fn keyspaces_with(samples: &[Sample], metric: &str) -> Vec<String> {
    let names =
        samples.iter().filter(|(name, ..)| name == metric).filter_map(|(_, labels, _)| label(labels, "keyspace"));
    // The advice has the name in a command, and the node may lie.
    names.filter(|name| name.chars().all(|of| of.is_ascii_alphanumeric() || of == '_')).map(str::to_owned).collect()
}

impl CriticalSite {
    /// All that the ready ones of `nodes` report.
    pub(super) fn all<'n>(nodes: impl Iterator<Item = &'n NodeStatus>) -> Vec<Self> {
        let mut sites: BTreeMap<(&str, &str), BTreeSet<String>> = BTreeMap::new();
        for (kind, name, keyspace) in nodes.filter(|node| node.ready).flat_map(|node| node.dependences.iter().flatten())
        {
            sites.entry((kind, name)).or_default().insert(keyspace.clone());
        }
        let site = |((kind, name), mut keyspaces): ((&str, &str), BTreeSet<String>)| {
            let logins = keyspaces.remove(LOGINS);
            Self { kind: kind.to_owned(), name: name.to_owned(), logins, keyspaces }
        };
        sites.into_iter().map(site).collect()
    }

    pub(super) fn describe(&self) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reports_of_the_ready_nodes_are_merged_whatever_a_site_is_called() {
        let node = |ready, keyspace: &str| {
            let labels = format!(r#"keyspace="{keyspace}",kind="data_centre",site="a",kind="rack""#);
            let samples =
                [("accordd_sites".to_owned(), String::new(), 3), ("accordd_critical_site".to_owned(), labels, 1)];
            NodeStatus { ready, dependences: dependences(&samples), ..NodeStatus::default() }
        };
        let nodes = [node(true, "k"), node(true, LOGINS), node(true, "j"), node(false, "i")];
        let lines = Vec::from_iter(CriticalSite::all(nodes.iter()).iter().map(CriticalSite::describe));
        assert_eq!(lines, [r#"losing data centre a",kind="rack stops logins and DDL, and writes to j, k"#]);
        assert_eq!(dependences(&[]), None);
    }
}
