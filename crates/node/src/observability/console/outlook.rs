//! The problems of the cluster, and what a further failure would cost, by the code that `accordd status` uses.

use crate::health::verdict::{Condition, CriticalSite, Observed, Reported, Verdict, merged_problems, risk};
use crate::observability::observer::Snapshot;
use crate::observability::sites::{Contents, dependences};
use crate::observability::sources::Sources;
use protocol::{Epoch, NodeId, Topology};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// This node's part of the input.
pub(super) fn own(snapshot: &Snapshot) -> Observed {
    let sources = &snapshot.sources;
    let facts = snapshot.facts();
    let verdict = Verdict::of(&facts);
    let cluster = sources.view.cluster.load_full();
    let schema = sources.schema.current();
    let policy = sources.quorum.status().policy;
    let contents = Contents { cluster: &cluster, schema: Some(&schema), policy: policy.as_deref() };
    let factors = BTreeSet::from_iter(schema.keyspaces.values().map(|of| usize::from(of.replication.factor)));
    let problems = verdict.problems.iter().map(|of| Reported {
        condition: of.condition.name().to_owned(),
        level: of.condition.level().name().to_owned(),
        node: of.node.map(|node| node.0),
        detail: of.detail.clone(),
    });
    Observed {
        id: facts.node.0,
        up: true,
        ready: verdict.not_ready().is_none(),
        reason: verdict.not_ready(),
        problems: problems.collect(),
        factors: factors.into_iter().collect(),
        critical: facts.tolerance.critical.iter().map(|node| node.0).collect(),
        dependences: dependences(contents, &facts.unable),
    }
}

/// The input, from the `answers` of all members.
pub(super) fn members(sources: &Sources, answers: &BTreeMap<NodeId, Value>) -> Vec<Observed> {
    let mut nodes = Vec::from_iter(answers.iter().map(|(node, answer)| observed(sources, *node, &answer["report"])));
    let reports_down =
        |node: &Observed, id| node.problems.iter().any(|of| of.is(Condition::NodeDown) && of.node == Some(id));
    let has_verdict = |node: &&Observed| node.ready && answers[&NodeId(node.id)]["report"]["observed"].is_object();
    let witnesses = Vec::from_iter(nodes.iter().filter(has_verdict).cloned());
    for silent in nodes.iter_mut().filter(|node| !node.up) {
        // If some members miss it and others do not, only links are cut.
        let missing = witnesses.iter().filter(|witness| reports_down(witness, silent.id)).count();
        silent.up = 0 < missing && missing < witnesses.len();
        silent.ready = silent.up;
    }
    nodes
}

/// The problems that `nodes` report. The page has another place for why its `own` node is not ready.
pub(super) fn problems(own: NodeId, nodes: &[Observed]) -> Vec<String> {
    let others = nodes.iter().filter(|node| node.id != own.0);
    let unready = others.filter_map(|node| Some(format!("node {} is not ready: {}", node.id, node.reason.as_ref()?)));
    let is_down =
        |id| nodes.iter().flat_map(|node| &node.problems).any(|of| of.is(Condition::NodeDown) && of.node == id);
    unready.chain(merged_problems(nodes, |of, _| of.is(Condition::LinkFailing) && is_down(of.node))).collect()
}

/// The lines for the top of each page.
pub(super) fn lines(sources: &Sources, nodes: &[Observed]) -> Vec<String> {
    let cluster = sources.view.cluster.load();
    let mut is_up_by_data_centre: BTreeMap<&str, bool> = BTreeMap::new();
    for (id, member) in cluster.metadata.nodes() {
        *is_up_by_data_centre.entry(&member.site.data_centre).or_default() |=
            nodes.iter().any(|node| node.id == id.0 && node.up);
    }
    let lost = is_up_by_data_centre.into_iter().filter(|(_, is_up)| !is_up);
    let mut lines = Vec::from_iter(lost.map(|(name, _)| format!("no node of data centre {name} answers")));
    // The estimate needs only one token of each node.
    let ring = Vec::from_iter(BTreeMap::from_iter(cluster.metadata.map.ring.iter().copied()));
    if let Ok(topology) = Topology::ring(Epoch(1), &ring) {
        lines.push(risk(&topology, nodes).text);
    }
    lines.extend(CriticalSite::all(nodes).iter().map(CriticalSite::describe));
    lines
}

fn observed(sources: &Sources, node: NodeId, report: &Value) -> Observed {
    if let Ok(reported) = Observed::deserialize(&report["observed"]) {
        // A peer does not choose its id.
        return Observed { id: node.0, ..reported };
    }
    // Neither a node of an earlier release nor one with only hardened tables reports this part.
    let up = report.is_object() || sources.admission.is_hardened_only(node) && !sources.view.presence.is_down(node);
    Observed { id: node.0, up, ready: up, ..Observed::default() }
}
