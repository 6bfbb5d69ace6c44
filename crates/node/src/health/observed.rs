//! What an observer of the whole cluster knows of one member. `accordd status` and the console both judge by it.

use super::verdict::{Condition, Dependence, Level, TAKES_NO_WRITES, not_normal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A row of `accord.health`. The names are text, because a newer node may know further conditions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reported {
    /// The name of its [`Condition`].
    pub condition: String,
    /// The name of its [`Level`].
    pub level: String,
    /// The node that it is about, or `None` for the whole cluster.
    pub node: Option<u32>,
    /// What is wrong, and what helps.
    pub detail: String,
}

impl Reported {
    /// Whether it has this condition.
    pub fn is(&self, condition: Condition) -> bool {
        self.condition == condition.name()
    }
}

/// One member's report. The default is a member that has not answered.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Observed {
    /// Its id.
    pub id: u32,
    /// Whether it has answered.
    pub up: bool,
    /// Whether it is ready for clients.
    pub ready: bool,
    /// Why it is down or not ready.
    pub reason: Option<String>,
    /// The problems that it knows of.
    pub problems: Vec<Reported>,
    /// The replication factors of the users' keyspaces.
    pub factors: Vec<usize>,
    /// The nodes that it needs for a quorum.
    pub critical: Vec<u32>,
    /// The sites that it needs for a quorum.
    pub dependences: Vec<Dependence>,
}

impl Observed {
    /// Whether the node counts towards quorums. A fenced node does not, until it has streamed its rows again.
    pub fn votes(&self) -> bool {
        let is_fenced = ["fencing", "fenced", "rejoining"].iter().any(|state| self.reason == Some(not_normal(state)));
        let is_hung =
            self.has(Condition::CannotServe) || self.subjects(Condition::NodeHung).any(|node| node == Some(self.id));
        self.up && !is_fenced && !is_hung && !self.has(Condition::NotAdmitted)
    }

    /// Whether the node is short of space.
    pub fn refuses_writes(&self) -> bool {
        self.reason.as_ref().is_some_and(|reason| reason.starts_with(TAKES_NO_WRITES))
    }

    pub(super) fn has(&self, condition: Condition) -> bool {
        self.subjects(condition).next().is_some()
    }

    /// For each report of `condition`, the node that it is about, or `None` for the whole cluster.
    pub(super) fn subjects(&self, condition: Condition) -> impl Iterator<Item = Option<u32>> {
        self.problems.iter().filter(move |problem| problem.is(condition)).map(|problem| problem.node)
    }
}

/// One line for each problem of `nodes`, however many report it. It leaves out why each node is not ready, and the
/// problems that the caller shows in another form. `is_shown` gets a problem and its reporter.
pub fn merged_problems(nodes: &[Observed], is_shown: impl Fn(&Reported, &Observed) -> bool) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    for reporter in nodes {
        for problem in &reporter.problems {
            if is_shown(problem, reporter)
                || follows_from_another(problem, reporter, nodes)
                || !seen.insert((&problem.condition, problem.node))
            {
                continue;
            }
            lines.push(match problem.level == Level::NotReady.name() {
                true => format!("node {} is not ready: {}", reporter.id, problem.detail),
                false => problem.detail.clone(),
            });
        }
    }
    lines
}

/// Whether there is a better line about `problem`, from the node concerned or from comparing all nodes.
fn follows_from_another(problem: &Reported, reporter: &Observed, nodes: &[Observed]) -> bool {
    let subject = nodes.iter().find(|node| Some(node.id) == problem.node);
    if problem.is(Condition::NodeDown) {
        // A node that is cut off from a working majority blames all its peers.
        return reporter.has(Condition::NoQuorum) && subject.is_some_and(|node| node.ready);
    }
    if problem.is(Condition::LinkFailing) {
        let repeats = |other: &Reported| other.is(Condition::NodeDown) && other.detail == problem.detail;
        return nodes.iter().flat_map(|node| &node.problems).any(repeats);
    }
    if problem.is(Condition::NodeHung) {
        return subject.is_some_and(|node| node.has(Condition::CannotServe));
    }
    if problem.is(Condition::NodeRefusing) {
        return subject.is_some_and(Observed::refuses_writes);
    }
    // The reason may come from another query than the problem, and so have other figures.
    let words = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    !reporter.ready && reporter.reason.as_deref().map(words) == Some(words(&problem.detail))
}
