//! Warns of settings that must agree and do not, of an upgrade that is held, and of misplaced keyspaces.

use super::query::NodeStatus;
use std::collections::{BTreeMap, BTreeSet};

const ALLOW_MISSING: &str = "[cluster] allow_missing_replicas";
const HOLD: &str = "[cluster] hold_version";

/// If these differ, an outcome depends on which node acts. Each has the value of a node that lacks the key.
const MUST_AGREE: [(&str, &str); 7] = [
    ("[cluster] default_transactional_mode", "full"),
    (ALLOW_MISSING, "false"),
    ("[cluster] copysets", "unset"),
    (HOLD, "unset"),
    ("[limits] max_clock_skew", "10s"),
    ("[limits] outcome_retention", "10m"),
    ("[auth] enabled", "false"),
];

pub(super) fn warnings(nodes: &[NodeStatus]) -> Vec<String> {
    let mut warnings = Vec::from_iter(hold(nodes));
    for keyspace in BTreeSet::from_iter(nodes.iter().flat_map(|node| &node.misplaced)) {
        warnings.push(node::misplaced_warning(keyspace));
    }
    // A cluster for tests has such keyspaces on purpose.
    let strict = nodes.iter().filter(|node| node.settings.get(ALLOW_MISSING).is_none_or(|value| value != "true"));
    for keyspace in BTreeSet::from_iter(strict.flat_map(|node| &node.lack_data_centres)) {
        warnings.push(format!(
            "keyspace {keyspace} asks for replicas in a data centre that has no nodes; add nodes there, or run ALTER KEYSPACE"
        ));
    }
    for (key, default) in MUST_AGREE {
        let mut by_value: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for node in nodes.iter().filter(|node| !node.settings.is_empty()) {
            by_value.entry(node.settings.get(key).map_or(default, String::as_str)).or_default().push(node.id);
        }
        if by_value.len() > 1 {
            let values = Vec::from_iter(by_value.iter().map(|(value, ids)| format!("{value} on {}", names(ids))));
            // A lying node must not write control characters to the operator's terminal.
            let values = values.join("; ").replace(char::is_control, " ");
            warnings.push(format!("{key} must be the same on all nodes, but is {values}"));
        }
    }
    warnings
}

fn hold(nodes: &[NodeStatus]) -> Option<String> {
    let held = nodes.iter().filter_map(|node| node.settings.get(HOLD)?.parse::<i64>().ok()).min()?;
    let beyond = nodes.iter().filter(|node| node.required_cluster_version > Some(held));
    let beyond = Vec::from_iter(beyond.map(|node| node.id));
    Some(if beyond.is_empty() {
        format!("the cluster version is held at {held}; to finalise the upgrade, remove {HOLD} and reload every node")
    } else {
        format!("{HOLD} = {held} came too late: {} cannot be rolled back; remove the key", names(&beyond))
    })
}

fn names(ids: &[u32]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    format!("node{plural} {}", Vec::from_iter(ids.iter().map(u32::to_string)).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_data_centre_gets_a_warning_unless_the_cluster_allows_it() {
        let mut node = NodeStatus { lack_data_centres: vec!["home".to_owned()], ..NodeStatus::default() };
        let [warning] = &warnings(std::slice::from_ref(&node))[..] else { panic!("not one warning") };
        assert!(warning.starts_with("keyspace home asks for replicas in a data centre that has no nodes"), "{warning}");
        node.settings.insert(ALLOW_MISSING.to_owned(), "true".to_owned());
        assert_eq!(warnings(&[node]), Vec::<String>::new());
    }
}
