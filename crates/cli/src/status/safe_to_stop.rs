//! `status --safe-to-stop`: whether every partition keeps a quorum without one node, or without one data centre.
//!
//! The other nodes know the replicas of each shard, so their lists of critical nodes decide. Such a list is complete only
//! if its node has noticed every failure that this command sees. Problems that cost no quorum do not matter.

use super::Report;
use super::query::NodeStatus;
use node::verdict::{Condition, CriticalSite, DATA_CENTRE, Level, Observed, has_noticed, risk};
use protocol::{NodeId, NodeSet, Topology};
use serde::Serialize;

/// What would be stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Subject {
    Node(u32),
    DataCentre(String),
}

/// The answer, which is also the JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct StopCheck {
    #[serde(flatten)]
    subject: Subject,
    pub(super) safe_to_stop: bool,
    /// Why not.
    reasons: Vec<String>,
}

impl StopCheck {
    /// `None` if `id` is no member.
    pub(super) fn of(id: u32, report: &Report, topology: &Topology) -> Option<Self> {
        let subject = report.nodes.iter().find(|node| node.id == id)?;
        Some(Self::new(Subject::Node(id), &objections(subject, &report.nodes, topology)))
    }

    /// `None` if no node of it answers.
    pub(super) fn of_data_centre(name: &str, report: &Report, topology: &Topology) -> Option<Self> {
        report.nodes.iter().find(|node| node.data_centre.as_deref() == Some(name))?;
        Some(Self::new(Subject::DataCentre(name.to_owned()), &site_objections(name, &report.nodes, topology)))
    }

    fn new(subject: Subject, reasons: &[String]) -> Self {
        // A lying node must not write control characters to the operator's terminal.
        let reasons = Vec::from_iter(reasons.iter().map(|line| line.replace(char::is_control, " ")));
        Self { subject, safe_to_stop: reasons.is_empty(), reasons }
    }

    pub(super) fn screen(&self) -> String {
        let subject = match &self.subject {
            Subject::Node(id) => format!("node {id}"),
            Subject::DataCentre(name) => format!("data centre {name}"),
        };
        let mut text = format!("{subject} is {}safe to stop\n", if self.safe_to_stop { "" } else { "not " });
        for reason in &self.reasons {
            text += &format!("  ! {reason}\n");
        }
        text
    }
}

fn objections(subject: &NodeStatus, nodes: &[NodeStatus], topology: &Topology) -> Vec<String> {
    let others = || nodes.iter().filter(|node| node.id != subject.id);
    let unfit: NodeSet = others().filter(|node| !is_fit(node)).map(|node| NodeId(node.id)).collect();
    let is_known = unfit.is_empty() || others().any(|node| node.ready && has_noticed(&node.observed(), &unfit));

    // The node may vote although this command does not reach it. The quorums of its own coordinator end with it.
    let assumed = Observed { id: subject.id, up: true, factors: subject.factors.clone(), ..Observed::default() };
    let writes = risk(topology, &Vec::from_iter(others().map(NodeStatus::observed).chain([assumed])));
    let mut reasons = Vec::new();
    if writes.is_stopped {
        reasons.push("some partitions already have no quorum".to_owned());
    } else if writes.next.contains(&subject.id) {
        reasons.push(format!("some partitions have no quorum without node {}", subject.id));
    } else if is_known {
        return reasons;
    }
    reasons.extend(nodes.iter().filter(|node| !node.ready).map(NodeStatus::describe_unready));
    for problem in others().filter(|node| node.ready).flat_map(|node| &node.problems) {
        let is_named = problem.node.is_some_and(|id| nodes.iter().any(|node| node.id == id && !node.ready));
        let costs_a_vote =
            [Condition::NodeDown, Condition::NodeHung, Condition::NodeRevoked].iter().any(|kind| problem.is(*kind));
        if costs_a_vote && !is_named && !reasons.contains(&problem.detail) {
            reasons.push(problem.detail.clone());
        }
    }
    reasons
}

fn site_objections(name: &str, nodes: &[NodeStatus], topology: &Topology) -> Vec<String> {
    let others = || nodes.iter().filter(|node| node.data_centre.as_deref() != Some(name));
    let unfit: NodeSet = others().filter(|node| !is_fit(node)).map(|node| NodeId(node.id)).collect();
    let informed =
        Vec::from_iter(others().filter(|node| node.ready && node.dependences.is_some()).map(NodeStatus::observed));
    let critical = CriticalSite::all(&informed).into_iter();
    let mut reasons = Vec::from_iter(
        critical.filter(|site| site.kind == DATA_CENTRE && site.name == name).map(|site| site.describe()),
    );
    if risk(topology, &Vec::from_iter(nodes.iter().map(NodeStatus::observed))).is_stopped {
        reasons.push("some partitions already have no quorum".to_owned());
    }
    if informed.is_empty() {
        reasons.push("no node of another data centre is ready and runs a release that can tell".to_owned());
    } else if reasons.is_empty() && (unfit.is_empty() || informed.iter().any(|node| has_noticed(node, &unfit))) {
        return reasons;
    }
    reasons.extend(others().filter(|node| !node.ready).map(NodeStatus::describe_unready));
    reasons
}

/// Whether a quorum may rely on `node`. One that is joining or leaving is not ready, but votes on its shards.
fn is_fit(node: &NodeStatus) -> bool {
    let mut obstacles = node.problems.iter().filter(|problem| problem.level == Level::NotReady.name());
    let only_moves = node.has(Condition::NotNormal) && obstacles.all(|problem| problem.is(Condition::NotNormal));
    (node.ready || only_moves) && node.observed().votes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::problems::Problem;
    use protocol::Epoch;

    fn problem(condition: Condition, node: u32) -> Problem {
        let level = condition.level().name().to_owned();
        Problem { condition: condition.name().to_owned(), level, node: Some(node), detail: String::new() }
    }

    /// Those of `count` ready nodes that are safe to stop, after `change` to each.
    fn safe(count: u32, change: impl Fn(&mut NodeStatus)) -> Vec<u32> {
        let ring = Vec::from_iter((1..=count).map(NodeId).zip(Topology::even_tokens(count as usize)));
        let topology = Topology::ring(Epoch(1), &ring).expect("a ring");
        let mut nodes =
            Vec::from_iter((1..=count).map(|id| NodeStatus { id, up: true, ready: true, ..NodeStatus::default() }));
        for node in &mut nodes {
            change(node);
        }
        nodes.iter().filter(|node| objections(node, &nodes, &topology).is_empty()).map(|node| node.id).collect()
    }

    #[test]
    fn a_problem_that_costs_no_quorum_does_not_matter() {
        assert_eq!(safe(3, |node| node.problems = vec![problem(Condition::ViewBuildFailed, 1)]), [1, 2, 3]);
    }

    #[test]
    fn a_low_factor_needs_every_node() {
        assert!(safe(3, |node| node.factors = vec![3, 2]).is_empty());
        assert!(safe(1, |_| {}).is_empty());
    }

    #[test]
    fn only_the_node_that_is_not_ready_may_stop() {
        assert_eq!(safe(3, |node| node.ready = node.id != 2), [2]);
    }

    #[test]
    fn five_replicas_spare_a_second_node_once_they_have_noticed_the_first() {
        let with = |problems: &[Problem]| {
            safe(5, |node| {
                node.up = node.id != 5;
                node.ready = node.up;
                node.problems = problems.to_vec();
            })
        };
        assert_eq!(with(&[]), [5]);
        assert_eq!(with(&[problem(Condition::NodeDown, 5)]), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_node_of_another_copyset_may_stop_once_the_others_have_noticed_the_first() {
        let with = |problems: &[Problem]| {
            safe(6, |node| {
                node.up = node.id != 6;
                node.ready = node.up;
                node.factors = vec![3];
                node.critical = vec![4, 5];
                node.problems = problems.to_vec();
            })
        };
        assert_eq!(with(&[]), [6]);
        assert_eq!(with(&[problem(Condition::NodeDown, 6)]), [1, 2, 3, 6]);
    }

    #[test]
    fn either_end_of_a_cut_link_may_stop_but_not_the_node_between() {
        assert_eq!(safe(3, |node| node.critical = if node.id < 3 { vec![node.id, 3] } else { Vec::new() }), [1, 2]);
    }
}
