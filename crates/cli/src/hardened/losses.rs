//! Finds what a new policy destroys. It compares the two policies, so it covers every statement that has such an effect.

use quorum::hardened::Policy;

/// The steps from `current` to `next` that no later policy can take back, one on each line, or `None` if there are none.
pub(super) fn between(current: &Policy, next: &Policy) -> Option<String> {
    let mut lines = Vec::new();
    for (keyspace, table) in current.definitions().tables() {
        let name = format!("{}.{}", keyspace.name, table.name);
        // TRUNCATE gives the table a new id.
        let Some((_, kept)) = next.definitions().tables().find(|(_, other)| other.id == table.id) else {
            lines.push(format!("All rows of {name} are deleted."));
            continue;
        };
        for column in table.columns.iter().filter(|column| kept.columns.iter().all(|other| other.id != column.id)) {
            lines.push(format!("Column {} of {name} is deleted from every row.", column.name));
        }
    }
    if let (None, Some(moving)) = (current.moving(), next.moving()) {
        if let Some(node) = moving.leaving {
            lines.push(format!("Node {} hands over its rows of hardened tables, and then erases them.", node.0));
        }
        if moving.leaving.is_none() && moving.joining.is_none() {
            lines.push(
                "Partitions get other replicas. The move cannot be cancelled, and needs every member.".to_owned(),
            );
        }
        if let Some(node) = moving.joining {
            lines.push(format!("The move cannot be cancelled, and ends only once node {} has its rows.", node.0));
        }
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}
