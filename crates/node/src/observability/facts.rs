//! Collects the facts of a verdict. It waits for no actor, so a node whose stores are busy still answers its probes.

use super::quorum::HardenedSources;
use super::sources::Sources;
use crate::counters::WriteOutcomes;
use crate::health::verdict::{Facts, TAKES_NO_WRITES};
use crate::peers::detection::Detection;
use crate::quorum_service::QuorumService;
use cluster::Cluster;
use protocol::{Hlc, Micros, NodeId, NodeSet, Now};
use quorum::hardened::quorum_size;

/// All facts but [`Facts::oldest_blocked`], which only the stores know and which does not affect readiness.
pub(crate) fn facts(sources: &Sources) -> Facts {
    let Sources { view, health, admission, .. } = sources;
    let now = sources.time.now();
    let config = view.config.agent_config(view.node);
    let writes = sources.worker.workers.handles.iter().map(|worker| worker.counters().writes.get());
    let mut facts = Facts {
        node: view.node,
        uptime: now.mono,
        gc_lag: config.sync_point.0,
        fence_after: config.fence_after,
        fatal: health.fatal(),
        is_stopping: sources.worker.is_stopping(),
        hang: view.detection.refusal().map(|(_, why)| why),
        not_admitted: admission.not_joined(),
        refuses_logins: view.security.access.as_ref().is_some_and(|access| !access.roles.is_usable()),
        lacks_logins: view.security.anonymous.verdict() == access::AnonymousVerdict::Refuse,
        has_stale_roles: view.security.access.as_ref().is_some_and(|access| !access.roles.is_fresh()),
        clock_objection: sources.time.objection(),
        clock_warning: sources.time.warning(),
        lag: health.lag_reason(),
        stuck: health.stuck.borrow().clone(),
        writes_failed: writes.fold(WriteOutcomes::default(), WriteOutcomes::join).failing_at().map(|at| now.mono - at),
        is_disk_full: !sources.rows.has_space(0),
        are_rows_behind: admission.slows_writes(),
        full_tables: sources.quorum.row_limit.full_tables(&sources.schema.current()),
        journal_bytes: sources.log.stats().map_or(0, |stats| stats.live_bytes),
        journal_max_bytes: view.config.journal.max_bytes,
        unfinished_restore: backup::unfinished_restore(&sources.schema.current()),
        capture: crate::backups::reports::facts(&sources.backups),
        mode_change: sources.mode_changes.reports.idle(now.mono),
        ..Facts::default()
    };
    if facts.not_admitted.is_none() {
        facts.shortage = admission.shortage();
    }
    facts.findings = view.detection.detector().findings();
    let cluster = view.cluster.load_full();
    add_members(&mut facts, sources, &cluster, now);
    add_progress(&mut facts, sources, now);
    add_view_builds(&mut facts, sources, now);
    crate::checks::schedule::add_facts(&sources.checks, &mut facts);
    add_quorum_tables(&mut facts, &sources.quorum);
    facts
}

/// The facts of a node that serves only hardened tables.
pub(crate) fn hardened_only_facts(sources: &HardenedSources) -> Facts {
    let HardenedSources { service, backups, detection, trouble, .. } = sources;
    let mut facts = Facts { node: service.id, fatal: trouble.clone(), ..Facts::default() };
    facts.unfinished_restore = backups.unfinished_restore();
    facts.hang = detection.refusal().map(|(_, why)| why);
    facts.findings = detection.detector().findings();
    let lost = lost_peers(&facts, detection);
    let members = service.policy_members();
    facts.down = members.iter().filter(|node| !service.reaches(*node) || lost.contains(*node)).collect();
    add_quorum_tables(&mut facts, service);
    let uncounted = [&facts.hung(), &facts.revoked, &facts.expired, &facts.with_other_key];
    facts.unable = uncounted.into_iter().fold(facts.down.clone(), |all, nodes| all.union(nodes));
    facts
}

/// The peers that have been lost for long enough to have a finding.
fn lost_peers(facts: &Facts, detection: &Detection) -> NodeSet {
    let lost = detection.detector().lost().clone();
    facts.findings.iter().map(|finding| finding.node).filter(|node| lost.contains(*node)).collect()
}

fn add_members(facts: &mut Facts, sources: &Sources, cluster: &Cluster, now: Now) {
    let view = &sources.view;
    let responds = |node: NodeId| !view.presence.is_down(node);
    let peers: NodeSet = cluster.metadata.nodes().map(|(node, _)| node).filter(|node| *node != view.node).collect();
    facts.down = peers.iter().filter(|node| !responds(*node)).collect();
    let shards = cluster.topology.shards().iter();
    let in_use = shards.filter(|shard| !shard.is_closed);
    let fenced = in_use.fold(cluster.metadata.map.fenced.clone(), |all, of| all.union(&of.latest().current.fenced));
    facts.fenced = peers.iter().filter(|node| fenced.contains(*node)).collect();
    if !facts.fenced.is_empty() {
        let statuses = sources.topology.statuses().into_iter();
        facts.rejoins = statuses.filter_map(|(node, status)| Some((node, status.rejoin_progress()?))).collect();
    }
    facts.leaving = peers.iter().filter(|node| cluster.state_of(*node) == "leaving").collect();
    let refusing = sources.health.peer_refusals.refusing(now.mono);
    facts.refusing = peers.without(&facts.down).iter().filter(|node| refusing.contains(*node)).collect();
    facts.abnormal_state = Some(cluster.state_of(view.node)).filter(|state| *state != "normal");
    facts.lacks_quorum = !view.has_metadata_quorum(responds);
    facts.lacks_write_quorum = !view.has_metadata_quorum(|node| responds(node) && !facts.refusing.contains(node));

    let mut unable = facts.down.union(&facts.refusing).union(&facts.hung());
    if facts.shortage.is_some() {
        unable.insert(view.node);
    }
    let schema = sources.schema.current();
    let groups = distinct(schema.keyspaces.values().map(|keyspace| keyspace.replication.group()));
    facts.tolerance.add(&cluster.topology, &groups, protocol::quorum::slow_quorum, |node| !unable.contains(node));
    if facts.tolerance.is_stopped {
        facts.outage = sources.topology.outage();
    }
    // Without a quorum for the metadata, no node is ready.
    if view.has_metadata_quorum(|node| !unable.contains(node)) {
        for (member, _) in cluster.metadata.nodes() {
            if !view.has_metadata_quorum(|node| node != member && !unable.contains(node)) {
                facts.tolerance.critical.insert(member);
            }
        }
    }
    facts.unable = unable;
}

fn add_progress(facts: &mut Facts, sources: &Sources, now: Now) {
    let statuses = sources.topology.statuses();
    facts.behind = statuses.iter().filter(|(_, status)| status.is_behind).map(|(node, _)| *node).collect();
    facts.gc_age = match statuses.get(&facts.node).and_then(|own| own.stores.gc_before) {
        None => Micros(0),
        // No sync point has ended yet.
        Some(Hlc(0)) => now.mono,
        Some(watermark) => now.wall - Micros(watermark.0),
    };
    facts.move_idle = sources.health.move_progress.borrow().idle(now.mono);
    if facts.move_idle > Micros(0) {
        // The agent sees every node, but only this node knows what its own quorum tables lack.
        let awaited = sources.topology.waits_for().unwrap_or_else(|| "the next step".to_owned());
        let own = sources.quorum.move_wait().map(|why| format!("; on node {}, {why}", facts.node.0));
        facts.move_waits_for = format!("it waits for {awaited}{}", own.unwrap_or_default());
    }
}

fn add_view_builds(facts: &mut Facts, sources: &Sources, now: Now) {
    let mut builds = sources.health.view_builds.borrow_mut();
    builds.observe(&sources.schema.current(), now.mono);
    facts.view_build_idle = builds.idle(now.mono);
    facts.fenced_tables = builds.fenced_tables(now.mono);
    facts.failed_views.clone_from(&builds.failed);
}

fn add_quorum_tables(facts: &mut Facts, service: &QuorumService) {
    let now = service.clock.calendar();
    let status = service.status();
    facts.quorum_shortage = status.shortage.map(|why| format!("{TAKES_NO_WRITES} to quorum or hardened tables: {why}"));
    facts.are_rows_behind |= status.slows_writes;
    facts.refill = service.refill_wait();
    facts.file_state = service.file_state.borrow().clone();
    facts.caught_lying = status.caught.len();
    facts.stalled_batches = status.counts.batches_stalled;
    let Some(policy) = status.policy else { return };
    facts.full_tables.extend(service.row_limit.full_tables(policy.definitions()));
    let invalid: NodeSet = policy.members().keys().copied().filter(|node| !policy.is_member(*node, now.wall)).collect();
    facts.revoked = invalid.iter().filter(|node| policy.is_revoked(*node)).collect();
    facts.expired = invalid.without(&facts.revoked);
    facts.with_other_key = service.identities.differing_from(&policy).without(&invalid);
    facts.hardened_move = policy.moving().map(|moving| moving.since);
    facts.frozen_clients = policy.frozen_clients().map(str::to_owned).collect();
    let groups = distinct(policy.definitions().tables().filter_map(|(_, table)| Some(policy.rules(table.id)?.group)));
    // A member that serves only hardened tables is down for Accord, but has no finding.
    let silent = facts.findings.iter().map(|finding| finding.node).filter(|node| facts.down.contains(*node));
    let unable = facts.hung().union(&silent.collect()).union(&facts.with_other_key);
    let counts = |node| policy.is_member(node, now.wall) && service.reaches(node) && !unable.contains(node);
    facts.tolerance.add(policy.topology(), &groups, quorum_size, counts);
}

fn distinct(groups: impl Iterator<Item = u8>) -> Vec<u8> {
    let mut groups = Vec::from_iter(groups);
    groups.sort_unstable();
    groups.dedup();
    groups
}
