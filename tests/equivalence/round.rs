//! One round: a new cluster, the shapes and cases of one seed, and their comparison on all paths.

use super::Settings;
use super::cluster::{Cluster, NODES, UNBUNDLED_NODE};
use super::compare::{Job, compare};
use super::coverage::{Coverage, Fact, Proof};
use super::draw::draw_case;
use super::path::{KEYSPACE, Path, Table};
use super::refusals::check_unsent;
use super::render::Place;
use super::rules::{self, Rule};
use super::shape::{Holds, SHAPES, Shape, draw_shapes};
use super::shrink::{Finding, shrink};
use super::statement::{Access, Body, Case, Kind, Phase, Statement};
use super::times::{Start, now};
use sim::checker::Rng;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The most findings of a round that are shrunk for one path, without and with an event.
const SHRUNK_MAX: [usize; 2] = [8, 2];

/// A round adds one case about arithmetic for so many others. Every path takes it.
const CASES_PER_STRICT_CASE: usize = 10;

#[derive(Default)]
pub(super) struct Report {
    /// How many were drawn, without the reads of the final rows.
    pub(super) statements: usize,
    pub(super) coverage: Coverage,
    /// The number of findings, by the path and the kinds of statement of their shrunk cases.
    pub(super) groups: BTreeMap<(&'static str, BTreeSet<Kind>), usize>,
    /// By path, the number of cases that differ, including those that were not shrunk.
    pub(super) differences: BTreeMap<&'static str, usize>,
}

fn kinds(case: &Case<'_>) -> BTreeSet<Kind> {
    case.statements.iter().flat_map(|statement| statement.kinds(case.shape)).collect()
}

pub(super) async fn run_round(seed: u64, settings: &Settings, report: &mut Report) {
    let start = Start(now());
    let mut rng = Rng::from_seed(seed);
    let shapes = draw_shapes(&mut rng);
    let end = settings.statements.min(report.statements + settings.round_statements);
    let mut cases = Vec::new();
    // For each case, the statements up to its end.
    let mut totals = Vec::new();
    while report.statements < end {
        let case = draw_case(&mut rng, &shapes[cases.len() % SHAPES], cases.len(), start);
        report.statements += case.statements.iter().filter(|statement| statement.phase != Phase::Final).count();
        totals.push(report.statements);
        cases.push(case);
    }
    for nth in 0..cases.len().div_ceil(CASES_PER_STRICT_CASE) {
        // Every fourth has counters.
        let shape = &shapes[SHAPES + usize::from(nth % 4 == 3)];
        totals.push(report.statements);
        cases.push(draw_case(&mut rng, shape, cases.len(), start));
    }
    let jobs = assign(&cases, &settings.paths, &mut report.coverage);
    let cluster = Cluster::start(&shapes).await;
    check_unsent(&cluster).await;
    let verdicts = compare(&cluster, start, &jobs).await;
    let mut findings = Vec::<Finding<'_>>::new();
    for (Job { case, path }, verdict) in jobs.into_iter().zip(verdicts) {
        report.coverage.count(path, verdict.facts);
        report.coverage.obstacles.extend(verdict.obstacles);
        let Some(difference) = verdict.difference else { continue };
        *report.differences.entry(path.name).or_default() += 1;
        // A case that differs on several paths most likely does so for one reason, and the first path is the cheapest.
        let is_new = findings.iter().all(|known| known.case.number != case.number);
        let known = findings.iter().filter(|known| known.path.name == path.name).count();
        if is_new && known < SHRUNK_MAX[usize::from(path.event.is_some())] {
            findings.push(Finding { case: case.clone(), path, difference });
        }
    }
    check_metrics(&cluster, &cases, settings, &mut report.coverage).await;

    println!("seed {seed}: {} statements so far; the cases that differ: {:?}", report.statements, report.differences);
    let deadline = Instant::now() + settings.shrink_time;
    findings.sort_by_key(|finding| finding.path.event.is_some());
    let quick_count = findings.partition_point(|finding| finding.path.event.is_none());
    let (quick, slow) = findings.split_at_mut(quick_count);
    shrink(&cluster, start, quick, deadline).await;
    shrink(&cluster, start, slow, deadline).await;
    for Finding { case, path, difference } in findings {
        let count = report.groups.entry((path.name, kinds(&case))).or_default();
        *count += 1;
        if *count == 1 {
            println!(
                "-- Seed {seed}, case {}, within the first {} statements: {} differs from alone.\n{}\n",
                case.number, totals[case.number], path.name, difference.script
            );
        }
    }
    // The tests that divide the paths have the same baseline, so one of them is enough.
    if settings.paths.iter().any(|path| path.name == "transactional") {
        for text in super::csv::round_trip(&cluster, &shapes).await {
            println!("-- Seed {seed}: a table has changed on its way through CSV.\n{text}");
            *report.differences.entry("CSV").or_default() += 1;
        }
        for text in super::jobs::compare(&cluster, &shapes).await {
            println!("-- Seed {seed}: a table has changed on its way through jobs.\n{text}");
            *report.differences.entry("jobs").or_default() += 1;
        }
    }
    if let Some(text) = cluster.processes.failed_check() {
        println!("-- Seed {seed}: `accordd check` has failed.\n{text}");
        *report.differences.entry("accordd check").or_default() += 1;
    }
}

/// Pairs each case with the paths that take it.
fn assign<'a>(cases: &'a [Case<'a>], paths: &[&'static Path], coverage: &mut Coverage) -> Vec<Job<'a>> {
    let mut jobs = Vec::new();
    for case in cases {
        let shape = case.shape;
        let keys = shape.clustering.iter().map(|column| column.domain).chain(shape.key);
        coverage.key_types.extend(keys.map(|domain| domain.name.as_str()));
        for part in case.statements.iter().flat_map(Statement::mutations).flat_map(|mutation| &mutation.parts) {
            if let (Kind::Assign, Holds::Whole(domain)) = (part.kind, shape.columns[part.column].holds) {
                coverage.value_types.insert(&domain.name);
            }
        }
        for &path in paths.iter().filter(|path| shape.tests_arithmetic || path.takes(case.number)) {
            let Some(rule) = rules::excludes_shape(path, shape) else {
                jobs.push(Job { case, path });
                continue;
            };
            coverage.count(path, case.statements.iter().map(|_| Fact::Rule(rule)));
            if rule == Rule::Counters {
                coverage.count(path, [Fact::Excepted(Kind::Increment)]);
            }
        }
    }
    jobs
}

async fn check_metrics(cluster: &Cluster, cases: &[Case<'_>], settings: &Settings, coverage: &mut Coverage) {
    if cluster.metric(UNBUNDLED_NODE, "accordd_bundles_total").await > 0 {
        coverage.unproven.insert("the baseline ran without bundles");
    }
    let mut logged = 0;
    for node in 0..NODES {
        logged += cluster.metric(node, "accordd_batches_logged_total").await;
    }
    if logged == 0 && settings.paths.iter().any(|path| path.proofs.contains(&Proof::BatchWroteQuorumTable)) {
        coverage.unproven.insert("a batch went through the batch log");
    }
    let uses_index = |path: &&Path| path.table == Table::Indexed && path.event.is_none();
    if settings.paths.iter().any(uses_index) && !is_index_used(cluster, cases).await {
        coverage.unproven.insert("an index has spared the replicas most partitions");
    }
}

/// Whether the index read of some case takes less than half the partition reads of a scan of its table.
async fn is_index_used(cluster: &Cluster, cases: &[Case<'_>]) -> bool {
    for case in cases {
        let Some(Body::Read(select)) = case.statements.last().map(|last| &last.body) else { continue };
        if select.access != Access::Index {
            continue;
        }
        let place = Place { case, table: Table::Indexed.name(KEYSPACE, case.shape), id: 0, has_unique: false };
        let mut select = select.clone();
        select.is_unbounded = true;
        let by_index = partition_reads(cluster, case.shape, &place.read(&select, Access::Index, true)).await;
        let by_scan = partition_reads(cluster, case.shape, &format!("SELECT id FROM {}", place.table)).await;
        if 2 * by_index < by_scan {
            return true;
        }
    }
    false
}

/// How many partitions of an indexed table the replicas read for a query.
async fn partition_reads(cluster: &Cluster, shape: &Shape, text: &str) -> i64 {
    let name = Table::Indexed.name(KEYSPACE, shape);
    let (keyspace, table) = name.split_once('.').expect("a keyspace");
    let query =
        format!("SELECT reads FROM accord.table_reads WHERE keyspace_name = '{keyspace}' AND table_name = '{table}'");
    let total = async || {
        let mut total = 0;
        for node in 0..NODES {
            let rows = cluster.run(node, &query).await.expect("rows");
            total += rows.row(0).and_then(|row| row.bigint(0).expect("a bigint")).expect("a count");
        }
        total
    };
    let before = total().await;
    cluster.run(UNBUNDLED_NODE, text).await;
    total().await - before
}
