//! Runs the [`Barrier`] on the nodes, until they have frozen snapshots at a consistent point.

use crate::closing::close_below;
use crate::copy::{Plan, Reader};
use crate::nodes::Nodes;
use crate::omissions::{self, Tolerance, Troubled};
use crate::parts::Screen;
use crate::quorum_snapshot::{QuorumSnapshot, may_have_batches};
use crate::random_id;
use crate::text::date;
use crate::{Error, Mutant};
use backup::wire::{Reply, Request};
use backup::{BackupId, Barrier, BarrierStep, Coverage, Manifest, Round, Stage};
use cql_txn::roles::ROLES_TABLE;
use cql_txn::{Keyspace, SCHEMA_TABLE, Schema};
use protocol::{Bytes, ClusterVersion, Hlc, Micros, NoHooks, NodeSet, TableId};
use std::collections::{BTreeMap, BTreeSet};

const PROBE_PAUSE: Micros = Micros::from_millis(50);
const RETRY_PAUSE: Micros = Micros::from_secs(1);

/// How long the search for a consistent point may take.
const POINT_TIMEOUT: Micros = Micros::from_secs(120);

/// Ends the error of a command that lacks a majority.
const SALVAGE_ADVICE: &str = "if a majority is lost for good, see `accordd backup salvage --help`";

/// What a full backup is taken for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Single,
    /// Changes continue it.
    Capture,
}

/// A backup that has no parts yet.
pub(crate) struct Point {
    pub(crate) manifest: Manifest,
    /// The shards of the transactional tables, and the nodes that have a snapshot of them.
    pub(crate) coverage: Coverage,
    pub(crate) frozen: NodeSet,
    pub(crate) quorum: Option<QuorumSnapshot>,
}

/// Tries to find a point until it succeeds, or too few nodes are left.
pub(crate) async fn find(nodes: &mut Nodes, purpose: Purpose, tolerance: Option<&Tolerance>) -> Result<Point, Error> {
    let deadline = nodes.env.now().mono + POINT_TIMEOUT;
    let mut reported = String::new();
    loop {
        let id = random_id(&nodes.env)?;
        let attempt = attempt(nodes, id, deadline, purpose, tolerance).await;
        if !matches!(attempt, Ok(Ok(_))) {
            nodes.abandon(id).await;
        }
        match attempt? {
            Ok(point) => {
                nodes.env.log(&format!("backup {id} has its point at {}", date(point.manifest.point_us)));
                return Ok(point);
            }
            Err(why) if nodes.env.now().mono >= deadline => return Err(refusal(nodes, &why)),
            Err(why) if why == reported => {}
            Err(why) => {
                nodes.env.log(&format!("waiting: {why}"));
                reported = why;
            }
        }
        nodes.env.sleep(RETRY_PAUSE).await;
        nodes.describe().await?;
    }
}

/// The start of a backup of nodes that serve only hardened tables, which are read as they are.
pub(crate) fn without_snapshots(nodes: &Nodes) -> Result<Point, Error> {
    // The median of the clocks, because a node may lie about its own.
    let mut times = Vec::from_iter(nodes.descriptions.values().map(|of| of.now));
    times.sort_unstable();
    let manifest = first_manifest(nodes, random_id(&nodes.env)?, times[times.len() / 2], &nodes.schema);
    Ok(Point { manifest, coverage: Coverage::default(), frozen: NodeSet::new(), quorum: None })
}

/// A manifest without roles and parts.
fn first_manifest(nodes: &Nodes, id: BackupId, point: Hlc, schema: &Schema) -> Manifest {
    let source = nodes.descriptions.values().next();
    Manifest {
        id,
        cluster_id: nodes.cluster_id.clone(),
        cluster_name: source.map(|of| of.cluster_name.clone()).unwrap_or_default(),
        started_at_us: nodes.env.now().wall.0,
        point_us: point.0,
        sections: BTreeMap::new(),
        schema: schema.redacted().encode().into(),
        roles: Bytes::default(),
        policy: Bytes::default(),
        salvage: None,
        omitted: Vec::new(),
        encrypted_for: None,
        unread_batch_logs: Vec::new(),
    }
}

/// Fails if too few nodes are up for any attempt to succeed.
pub(crate) fn check_quorums(nodes: &Nodes) -> Result<(), Error> {
    let Ok(coverage) = Coverage::of_transactions(&nodes.cluster, &nodes.schema) else { return Ok(()) };
    let Err(why) = coverage.check(&nodes.available()) else { return Ok(()) };
    let readable = omissions::without(&nodes.schema, &Tolerance::default().troubled(nodes));
    let has_others =
        Coverage::of_transactions(&nodes.cluster, &readable).is_ok_and(|of| of.check(&nodes.available()).is_ok());
    let advice = if has_others { "; --skip-unavailable backs up the other keyspaces" } else { "" };
    Err(refusal(nodes, &format!("{why}{advice}")))
}

/// Whether a restore may have ended between the schema from before the snapshots and that of the point. The nodes do not
/// record the rows that a restore loads, so the backup would have its tables without them.
fn may_have_restored(before: &Schema, after: &Schema) -> bool {
    let has_ended = |name: &String| Keyspace::staged_by(name).is_some() && !after.keyspaces.contains_key(name);
    // A restore that has also begun meanwhile has taken an id for its staging keyspace.
    before.keyspaces.keys().any(has_ended) || after.has_added_keyspaces_since(before)
}

fn refusal(nodes: &Nodes, why: &str) -> Error {
    nodes.error(&format!("no backup was taken: {why}; {SALVAGE_ADVICE}"))
}

/// The inner error is a reason to try again.
async fn attempt(
    nodes: &mut Nodes,
    id: BackupId,
    deadline: Micros,
    purpose: Purpose,
    tolerance: Option<&Tolerance>,
) -> Result<Result<Point, String>, Error> {
    let started_at_us = nodes.env.now().wall.0;
    let troubled = tolerance.map_or_else(Troubled::new, |tolerance| tolerance.troubled(nodes));
    let coverage = match Coverage::of_transactions(&nodes.cluster, &omissions::without(&nodes.schema, &troubled)) {
        Ok(coverage) => coverage,
        Err(why) => return Ok(Err(why)),
    };
    coverage.check(&nodes.available()).map_err(|why| refusal(nodes, &why))?;
    let version = nodes.version().await?;
    let mut barrier = Barrier::new(coverage.clone(), nodes.cluster.epoch(), &NoHooks);
    // The changes that continue a backup begin at its point, and would never bring a transaction that it lacks.
    if !troubled.is_empty() && purpose == Purpose::Single && version >= ClusterVersion::V7 {
        barrier = barrier.leaving_out_stuck();
    }
    let pin = if troubled.is_empty() {
        Request::Pin(id)
    } else {
        Request::PinWithout(id, troubled.keys().copied().collect())
    };
    let mut quorum = if may_have_batches(&nodes.schema) { Some(QuorumSnapshot::begin(nodes, id).await) } else { None };
    nodes.pin(&pin, &coverage).await;
    let closes = purpose == Purpose::Capture && !nodes.env.mutant(Mutant::PointLeftOpen);
    let closing = closes.then_some(&troubled);
    let (point, frozen) = match freeze(nodes, id, barrier, deadline, closing).await? {
        Ok(frozen) => frozen,
        Err(why) => return Ok(Err(why)),
    };
    let mut registers = registers(nodes, id, &coverage, &frozen).await?;
    // A manifest has the schema as one snapshot, which every release can read.
    let schema = match registers.remove(&SCHEMA_TABLE) {
        Some(stored) => Schema::decode(&stored).map_err(|error| Error::Failed(error.to_string()))?,
        None => Schema::new(nodes.cluster.metadata.group),
    };
    let roles = registers.remove(&ROLES_TABLE).unwrap_or_default();
    let mut manifest = Manifest { started_at_us, roles, ..first_manifest(nodes, id, point, &schema) };
    if tolerance.is_some() {
        omissions::record(&mut manifest, &schema, Stage::Transactional, &troubled);
    }
    // The coverage was computed for the keyspaces that the nodes had described.
    let groups = |schema: &Schema| BTreeSet::from_iter(schema.keyspaces.values().map(|of| of.replication.group()));
    if !groups(&schema).is_subset(&groups(&nodes.schema)) {
        return Ok(Err("a keyspace is being created".to_owned()));
    }
    if may_have_restored(&nodes.schema, &schema) {
        return Ok(Err("a keyspace is being created or restored".to_owned()));
    }
    let ended = match &mut quorum {
        Some(quorum) => quorum.end(nodes, &mut manifest, &schema, tolerance.is_some()).await,
        None if may_have_batches(&schema) => Err("a table is being created".to_owned()),
        None => Ok(()),
    };
    Ok(ended.map(|()| Point { manifest, coverage, frozen, quorum }))
}

/// Returns the point and the frozen nodes. A node that fails a round is left out of this attempt only. `closing` has
/// the arguments of [`close_below`], whose failure is the outer error: the capture must decide again what to leave out.
async fn freeze(
    nodes: &mut Nodes,
    id: BackupId,
    mut barrier: Barrier,
    deadline: Micros,
    closing: Option<&Troubled>,
) -> Result<Result<(Hlc, NodeSet), String>, Error> {
    let mut round = barrier.first_round();
    let mut asked = nodes.available();
    let mut failures = String::new();
    let (point, counts) = loop {
        let mut probes = BTreeMap::new();
        for (node, reply) in nodes.try_each(asked.iter().map(|node| (node, Request::of_round(id, round.clone())))).await
        {
            match reply {
                Ok(Reply::Probed(probe)) => drop(probes.insert(node, probe)),
                Ok(_) => failures += &format!("; node {}: its reply is malformed", node.0),
                Err(why) => failures += &format!("; node {}: {why}", node.0),
            }
        }
        match barrier.step(nodes.env.now().mono, probes) {
            Err(why) => return Ok(Err(why + &failures)),
            Ok(BarrierStep::Freeze(point, counts)) => break (point, counts),
            Ok(BarrierStep::Ask(_, _)) if nodes.env.now().mono >= deadline => {
                return Ok(Err("earlier transactions do not finish; see `accordd status`".to_owned()));
            }
            Ok(BarrierStep::Ask(next, remaining)) => {
                nodes.release_soon(id, &asked.without(&remaining));
                if let (Round::Resume(point), Some(omitted)) = (&round, closing) {
                    close_below(nodes, *point, omitted).await?;
                }
                round = next;
                asked = remaining;
            }
        }
        // Clients wait until the nodes are resumed.
        if !matches!(round, Round::Resume(_)) {
            nodes.env.sleep(PROBE_PAUSE).await;
        }
    };
    if let [first, others @ ..] = &barrier.left_out()[..] {
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        nodes.env.log(&format!(
            "warning: the backup lacks transaction {first}{others}, which cannot finish while a keyspace is unavailable; \
             `accordd status` says what ends that"
        ));
    }
    nodes.release_soon(id, &asked.without(&counts.keys().copied().collect()));
    let frozen = nodes.ask_each(counts.into_iter().map(|(node, writes)| (node, Request::Freeze(id, writes)))).await;
    Ok(Ok((point, frozen.into_keys().collect())))
}

/// The schema and the roles at the point. Their tables sort before all others.
async fn registers(
    nodes: &mut Nodes,
    backup: BackupId,
    coverage: &Coverage,
    frozen: &NodeSet,
) -> Result<BTreeMap<TableId, Bytes>, Error> {
    let routing = cql_txn::schema_key(nodes.cluster.metadata.group).routing;
    let coverage = &Coverage(coverage.0.iter().filter(|(range, ..)| range.contains(routing)).cloned().collect());
    let plan = Plan {
        backup,
        stage: Stage::Transactional,
        coverage,
        sources: frozen.clone(),
        has_quorum_snapshot: false,
        signers: None,
        pace: 100,
        // The copy of the rows decides that.
        accepts_blamed: true,
    };
    let mut reader = Reader::new(plan, nodes, None)?;
    let mut screen = Screen::of_registers(&nodes.env);
    let mut found = BTreeMap::new();
    while let Some((at, value)) = reader.next(nodes, &mut screen).await?
        && at.key.table <= ROLES_TABLE
    {
        found.insert(at.key.table, value);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_that_ends_after_the_snapshots_is_noticed() {
        let empty = Schema::new(1);
        let text = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &empty, None).unwrap();
        let cql_txn::Action::Ddl(ddl) = prepared.action() else { unreachable!("it is DDL") };
        let before = cql_txn::apply_ddl(&empty, ddl).unwrap().0;

        let mut staged = Keyspace::clone(&before.keyspaces["k"]);
        staged.name = Keyspace::staging_prefix(7) + "k";
        let mut loading = before.clone();
        loading.add_staged(staged.clone(), true).unwrap();
        let mut ended = loading.clone();
        ended.keyspaces.remove(&staged.name);

        assert!(may_have_restored(&loading, &ended));
        assert!(may_have_restored(&before, &ended));
        assert!(!may_have_restored(&loading, &loading));
    }
}
