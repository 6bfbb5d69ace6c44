//! Determines which further node failure would stop writes, given the ring and the live nodes.

use super::verdict::{Condition, Observed, Tolerance};
use protocol::{NodeId, NodeSet, Topology, quorum};
use serde::Serialize;

/// The cluster's remaining fault tolerance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Risk {
    /// Some keys have no quorum now.
    pub is_stopped: bool,
    /// Nodes whose failure alone would stop writes to some keys.
    pub next: Vec<u32>,
    /// A one-line summary.
    pub text: String,
}

/// Combines an estimate from the ring with what the ready nodes report. Only those know the actual replicas, moves and
/// hardened tables, but a node notices a failure later than the observer.
pub fn risk(topology: &Topology, nodes: &[Observed]) -> Risk {
    let ids = |has: fn(&Observed) -> bool| -> NodeSet {
        nodes.iter().filter(|node| has(node)).map(|node| NodeId(node.id)).collect()
    };
    let voters: NodeSet = ids(Observed::votes);
    let refusing: NodeSet = ids(Observed::refuses_writes);
    let informed = nodes.iter().filter(|node| node.up).min_by_key(|node| !node.ready);
    let factors = informed.map_or(&[][..], |node| &node.factors);
    let able = voters.without(&refusing);
    let Tolerance { mut is_stopped, mut critical } = estimate(topology, factors, &able);
    // A keyspace whose move has not begun lacks the replicas that its factor suggests.
    let unable = ids(|_| true).without(&able);
    is_stopped &= !nodes.iter().any(|node| node.ready && has_noticed(node, &unable));
    // The ring shows neither copysets nor racks, so its estimate counts only until the nodes' own lists are current.
    let ready = || nodes.iter().filter(|node| node.ready && !is_cut_off(node, nodes));
    let are_current = unable.is_empty() || ready().all(|node| has_noticed(node, &unable));
    if are_current && ready().any(|node| !node.critical.is_empty()) {
        critical = NodeSet::default();
    }
    for node in ready() {
        is_stopped |= node.has(Condition::PartitionsUnavailable);
        critical = critical.union(&node.critical.iter().copied().map(NodeId).collect());
    }
    let next = Vec::from_iter(critical.iter().filter(|node| !is_stopped && voters.contains(*node)).map(|node| node.0));

    // A joining node is not in the ring yet, but the report counts and lists it.
    let down = ids(|node| !node.up).len();
    let idle = ids(|node| node.up && !node.votes()).len();
    let before = counts(nodes.len(), [(down, "down"), (idle, "not voting"), (refusing.len(), "out of space")]);
    let has_majority = 2 * able.len() > nodes.len() && nodes.iter().any(|node| node.ready);
    let writes = if has_majority { stopped_writes(topology, factors, &able) } else { "writes".to_owned() };
    let may_need_several = down > 1 && (has_majority || 2 * (nodes.len() - down + 1) <= nodes.len());
    let text = match (is_stopped, &next[..]) {
        (true, _) if !refusing.is_empty() => format!("{before}{writes} are stopped until a node takes them again"),
        (true, _) if may_need_several => format!("{before}{writes} are stopped until enough nodes come back"),
        (true, _) if down > 0 => format!("{before}{writes} are stopped until a node comes back"),
        (true, _) if idle > 0 => format!("{before}{writes} are stopped until enough nodes vote"),
        (true, _) => "writes to some partitions are stopped".to_owned(),
        (false, []) => format!("{before}no single failure stops writes"),
        (false, next) => format!("{before}losing node {} stops writes", either(next)),
    };
    Risk { is_stopped, next, text }
}

/// Whether `node` reaches none of the others, while some of those reach each other. Its verdict then says nothing about
/// them. Only a node without Accord is ready in that state.
fn is_cut_off(node: &Observed, nodes: &[Observed]) -> bool {
    let is_alone = |node: &Observed| node.subjects(Condition::NodeDown).count() + 1 >= nodes.len();
    is_alone(node) && nodes.iter().any(|other| other.ready && !is_alone(other))
}

/// Names the writes that are stopped although most nodes are `able` to take them.
fn stopped_writes(topology: &Topology, factors: &[usize], able: &NodeSet) -> String {
    let stopped = factors.iter().filter(|factor| estimate(topology, &[**factor], able).is_stopped);
    let mut stopped = Vec::from_iter(stopped.map(|factor| *factor as u32));
    stopped.sort_unstable();
    stopped.dedup();
    if stopped.is_empty() {
        return "writes to some partitions".to_owned();
    }
    format!("writes to some partitions with replication factor {}", either(&stopped))
}

/// Formats the numbers of nodes in each state as `1 of 4 nodes down and 2 out of space: `, or as nothing if all are zero.
fn counts(all: usize, states: [(usize, &str); 3]) -> String {
    let mut text = String::new();
    for (count, state) in states.into_iter().filter(|(count, _)| *count > 0) {
        text += &match text.is_empty() {
            true => format!("{count} of {all} nodes {state}"),
            false => format!(" and {count} {state}"),
        };
    }
    if text.is_empty() { text } else { text + ": " }
}

/// Whether the verdict of `node` takes the failure of all `unable` nodes into account.
pub fn has_noticed(node: &Observed, unable: &NodeSet) -> bool {
    let conditions = [Condition::NodeDown, Condition::NodeHung, Condition::NodeFenced, Condition::NodeRefusing];
    let noticed: NodeSet = conditions.into_iter().flat_map(|kind| node.subjects(kind)).flatten().map(NodeId).collect();
    !unable.is_empty() && unable.without(&noticed).is_empty()
}

/// Evaluates the keyspaces' replication `factors`, or the largest possible one if there are none.
fn estimate(topology: &Topology, factors: &[usize], able: &NodeSet) -> Tolerance {
    let largest = topology.nodes().len().min(protocol::GROUP_MAX);
    let factors = if factors.is_empty() { &[largest][..] } else { factors };
    let groups = Vec::from_iter(factors.iter().map(|factor| largest.min(*factor) as u8));
    let mut tolerance = Tolerance::default();
    tolerance.add(topology, &groups, quorum::slow_quorum, |node| able.contains(node));
    tolerance
}

/// Formats a list as `2`, `2 or 3` or `1, 2 or 3`.
fn either(nodes: &[u32]) -> String {
    let names: Vec<String> = nodes.iter().map(u32::to_string).collect();
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} or {last}", rest.join(", ")),
        _ => names.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::Epoch;

    fn of(count: u32, up: &[u32]) -> Risk {
        with_factors(count, &[], up)
    }

    fn with_factors(count: u32, factors: &[usize], up: &[u32]) -> Risk {
        after(count, |node| {
            node.up = up.contains(&node.id);
            node.ready = node.up;
            node.factors = factors.to_vec();
        })
    }

    /// The risk of `count` ready nodes after `change` to each.
    fn after(count: u32, change: impl Fn(&mut Observed)) -> Risk {
        let ring = Vec::from_iter((1..=count).map(NodeId).zip(Topology::even_tokens(count as usize)));
        let mut nodes =
            Vec::from_iter((1..=count).map(|id| Observed { id, up: true, ready: true, ..Observed::default() }));
        for node in &mut nodes {
            change(node);
        }
        risk(&Topology::ring(Epoch(1), &ring).expect("a ring"), &nodes)
    }

    #[test]
    fn nodes_without_space_count_for_no_quorum() {
        let with_full = |count| {
            after(3, |node| node.reason = (node.id <= count).then(|| "this node takes no writes: full".to_owned())).text
        };
        assert_eq!(with_full(1), "1 of 3 nodes out of space: losing node 2 or 3 stops writes");
        assert_eq!(with_full(3), "3 of 3 nodes out of space: writes are stopped until a node takes them again");
    }

    #[test]
    fn a_joining_node_is_counted() {
        let ring = Vec::from_iter((1..=3).map(NodeId).zip(Topology::even_tokens(3)));
        let topology = Topology::ring(Epoch(1), &ring).expect("a ring");
        let without = |down| {
            let node = |id| Observed { id, up: id != down, ready: id != down && id != 4, ..Observed::default() };
            risk(&topology, &[1, 2, 3, 4].map(node)).text
        };
        assert_eq!(without(1), "1 of 4 nodes down: losing node 2 or 3 stops writes");
        assert_eq!(without(4), "1 of 4 nodes down: no single failure stops writes");
    }

    #[test]
    fn the_nodes_add_what_the_ring_does_not_show() {
        assert_eq!(after(5, |node| node.critical = vec![2, 1]).text, "losing node 1 or 2 stops writes");
    }

    #[test]
    fn a_keyspace_in_one_data_centre_makes_only_its_own_replica_critical() {
        let risk = after(3, |node| {
            node.factors = vec![1];
            node.critical = vec![3];
        });
        assert_eq!(risk.text, "losing node 3 stops writes");
    }

    #[test]
    fn a_node_that_has_noticed_the_failure_knows_better_than_the_factors() {
        let is_stopped = |conditions: &[Condition]| {
            let problem = |condition: &Condition| crate::health::observed::Reported {
                condition: condition.name().to_owned(),
                level: "critical".to_owned(),
                node: Some(3),
                detail: String::new(),
            };
            let risk = after(3, |node| {
                node.up = node.id != 3;
                node.ready = node.up;
                node.factors = vec![2];
                node.problems = conditions.iter().map(problem).collect();
            });
            risk.is_stopped
        };
        assert!(is_stopped(&[]));
        assert!(!is_stopped(&[Condition::NodeDown]));
        assert!(is_stopped(&[Condition::NodeDown, Condition::PartitionsUnavailable]));
    }

    #[test]
    fn three_nodes_tolerate_one_failure() {
        assert_eq!(of(3, &[1, 2, 3]).text, "no single failure stops writes");
        let one_down = of(3, &[3, 2]);
        assert_eq!(one_down.text, "1 of 3 nodes down: losing node 2 or 3 stops writes");
        assert_eq!(one_down.next, [2, 3]);
        assert_eq!(of(3, &[]).text, "3 of 3 nodes down: writes are stopped until enough nodes come back");
        let stopped = of(3, &[2]);
        assert!(stopped.is_stopped && stopped.text.contains("writes are stopped"), "{}", stopped.text);
    }

    #[test]
    fn the_factors_of_the_keyspaces_decide() {
        assert_eq!(with_factors(3, &[3, 1], &[1, 2, 3]).next, [1, 2, 3]);
        assert!(with_factors(3, &[1], &[1, 2]).is_stopped);
        assert_eq!(with_factors(6, &[3], &[2, 3, 4, 5, 6]).next, [2, 3, 5, 6]);
    }

    #[test]
    fn a_minority_stops_only_the_writes_with_low_factors() {
        assert_eq!(
            with_factors(3, &[3, 1, 1], &[1, 2]).text,
            "1 of 3 nodes down: writes to some partitions with replication factor 1 are stopped until a node comes back"
        );
        assert!(with_factors(3, &[2, 3, 1], &[1, 2]).text.contains("factor 1 or 2 are stopped"));
        assert_eq!(
            with_factors(3, &[3, 1], &[1]).text,
            "2 of 3 nodes down: writes are stopped until a node comes back"
        );
    }

    #[test]
    fn single_node_tolerates_no_failure() {
        assert_eq!(of(1, &[1]).text, "losing node 1 stops writes");
        assert_eq!(either(&[1, 2, 3]), "1, 2 or 3");
    }
}
