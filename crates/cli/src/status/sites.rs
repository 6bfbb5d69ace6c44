//! Reads what a node's metrics say about data centres and racks.

use super::query::{Sample, label};
use node::verdict::Dependence;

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

#[cfg(test)]
mod tests {
    use super::*;
    use node::verdict::{CriticalSite, Observed};

    #[test]
    fn the_reports_of_the_ready_nodes_are_merged_whatever_a_site_is_called() {
        let node = |ready, keyspace: &str| {
            let labels = format!(r#"keyspace="{keyspace}",kind="data_centre",site="a",kind="rack""#);
            let samples =
                [("accordd_sites".to_owned(), String::new(), 3), ("accordd_critical_site".to_owned(), labels, 1)];
            Observed { ready, dependences: dependences(&samples).unwrap(), ..Observed::default() }
        };
        let nodes = [node(true, "k"), node(true, "system_auth"), node(true, "j"), node(false, "i")];
        let lines = Vec::from_iter(CriticalSite::all(&nodes).iter().map(CriticalSite::describe));
        assert_eq!(lines, [r#"losing data centre a",kind="rack stops logins and DDL, and writes to j, k"#]);
        assert_eq!(dependences(&[]), None);
    }
}
