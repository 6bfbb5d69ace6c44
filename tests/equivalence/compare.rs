//! Runs cases along paths, replays what each path has executed on the baseline, and compares the answers.

use super::cluster::Cluster;
use super::coverage::Fact;
use super::event::{Event, advance};
use super::path::{BASELINE, BASELINE_KEYSPACE, KEYSPACE, Path, Table, Wrap};
use super::render::Place;
use super::rules::{Rule, may_respell};
use super::run::Run;
use super::script::script;
use super::statement::{Case, Phase};
use super::times::Start;
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// A run that meets an obstacle so many times is a finding.
const ATTEMPTS_MAX: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Job<'a> {
    pub(super) case: &'a Case<'a>,
    pub(super) path: &'static Path,
}

#[derive(Clone)]
pub(super) struct Difference {
    /// The index of the first statement whose answers differ.
    pub(super) index: Option<usize>,
    /// What both paths have run, for `accordd cql`.
    pub(super) script: String,
}

#[derive(Default)]
pub(super) struct Verdict {
    pub(super) difference: Option<Difference>,
    pub(super) facts: Vec<Fact>,
    /// What has stopped the attempts before the last.
    pub(super) obstacles: Vec<String>,
}

/// Returns a verdict for each job.
pub(super) async fn compare(cluster: &Cluster, start: Start, jobs: &[Job<'_>]) -> Vec<Verdict> {
    let mut verdicts = Vec::from_iter(jobs.iter().map(|_| Verdict::default()));
    let mut open = Vec::from_iter(0..jobs.len());
    for attempt in 1..=ATTEMPTS_MAX {
        let runs = run_paths(cluster, start, &Vec::from_iter(open.iter().map(|index| jobs[*index]))).await;
        let (baselines, positions) = run_baselines(cluster, start, &runs).await;
        for ((index, run), position) in std::mem::take(&mut open).into_iter().zip(runs).zip(positions) {
            let baseline = &baselines[position];
            let verdict = &mut verdicts[index];
            match run.obstacle.as_ref().or(baseline.obstacle.as_ref()) {
                Some(obstacle) if attempt < ATTEMPTS_MAX => {
                    verdict.obstacles.push(obstacle.clone());
                    open.push(index);
                }
                _ => judge(run, baseline, verdict),
            }
        }
    }
    verdicts
}

fn judge(run: Run<'_>, baseline: &Run<'_>, verdict: &mut Verdict) {
    let mut differing = None;
    for (own, other) in run.exchanges.iter().zip(&baseline.exchanges) {
        if own.outcome.agrees_with(&other.outcome, true) {
            continue;
        }
        if own.is_interactive && own.outcome.agrees_with(&other.outcome.without_times(), true) {
            continue;
        }
        if (run.path.is_bundled || run.path.is_interactive) && own.outcome.agrees_with(&other.outcome, false) {
            verdict.facts.push(Fact::Rule(Rule::BundleWriteTime));
            continue;
        }
        if may_respell(run.path, &run.case().statements[..=own.index])
            && own.outcome.without_scales().agrees_with(&other.outcome.without_scales(), true)
        {
            verdict.facts.push(Fact::Rule(Rule::DecimalScale));
            continue;
        }
        differing = Some(own.index);
        break;
    }
    let fault = run.fault.as_ref().or(run.obstacle.as_ref()).or(baseline.obstacle.as_ref());
    if differing.is_some() || fault.is_some() {
        verdict.difference = Some(Difference { index: differing, script: script(baseline, &run, differing, fault) });
    }
    verdict.facts.extend(run.facts);
}

fn place<'a>(cluster: &Cluster, keyspace: &str, job: Job<'a>) -> Place<'a> {
    Place {
        case: job.case,
        table: job.path.table.name(keyspace, job.case.shape),
        id: cluster.next_number(),
        has_unique: job.path.table_in(Phase::Final).has_views(),
    }
}

async fn run_paths<'a>(cluster: &Cluster, start: Start, jobs: &[Job<'a>]) -> Vec<Run<'a>> {
    let mut keyspaces = BTreeMap::from([(None, KEYSPACE.to_owned())]);
    let mut runs = Vec::new();
    for job in jobs {
        if let Some(event) = job.path.event.filter(|_| !keyspaces.contains_key(&job.path.event)) {
            keyspaces.insert(job.path.event, event.keyspace(cluster).await);
        }
        let place = place(cluster, &keyspaces[&job.path.event], *job);
        runs.push(Run::new(job.path, place, start, (0..job.case.statements.len()).collect()));
    }
    let mut groups = BTreeMap::<Option<Event>, Vec<&mut Run<'a>>>::new();
    for run in &mut runs {
        groups.entry(run.path.event).or_default().push(run);
    }
    // A backup is refused during a change of mode, and is smaller before the other runs have written.
    if let Some(group) = groups.remove(&Some(Event::Restore)) {
        create_tables(cluster, KEYSPACE, &group).await;
        run_group(cluster, KEYSPACE, group).await;
    }
    // Builds change the schema often, after which every other statement would be prepared again.
    if let Some(group) = groups.remove(&Some(Event::Build)) {
        create_tables(cluster, &keyspaces[&Some(Event::Build)], &group).await;
        run_group(cluster, &keyspaces[&Some(Event::Build)], group).await;
    }
    for (event, group) in &groups {
        create_tables(cluster, &keyspaces[event], group).await;
    }
    join_all(groups.into_iter().map(|(event, group)| run_group(cluster, &keyspaces[&event], group))).await;
    runs
}

async fn create_tables(cluster: &Cluster, keyspace: &str, group: &[&mut Run<'_>]) {
    let referring = group.iter().filter(|run| run.path.wraps.contains(&Wrap::References));
    cluster.create_tables(KEYSPACE, referring.map(|run| (Table::Keys, run.case().shape))).await;
    cluster.create_tables(keyspace, group.iter().map(|run| (run.path.table, run.case().shape))).await;
}

/// Runs the cases of the paths with one event, or with none.
async fn run_group(cluster: &Cluster, keyspace: &str, mut group: Vec<&mut Run<'_>>) {
    match group[0].path.event {
        Some(event) => event.run(cluster, keyspace, &mut group).await,
        None => advance(cluster, &mut group, Phase::Final).await,
    }
}

/// Returns the baselines, and for each run the position of its own. Runs of the same statements share one.
async fn run_baselines<'a>(cluster: &Cluster, start: Start, runs: &[Run<'a>]) -> (Vec<Run<'a>>, Vec<usize>) {
    let mut known = BTreeMap::new();
    let mut baselines = Vec::new();
    let mut positions = Vec::new();
    for run in runs {
        let case = run.case();
        let position = known.entry((std::ptr::from_ref(case).addr(), run.order())).or_insert_with(|| {
            let place = place(cluster, BASELINE_KEYSPACE, Job { case, path: &BASELINE });
            baselines.push(Run::new(&BASELINE, place, start, run.order().into()));
            baselines.len() - 1
        });
        positions.push(*position);
    }
    cluster.create_tables(BASELINE_KEYSPACE, runs.iter().map(|run| (BASELINE.table, run.case().shape))).await;
    advance(cluster, &mut Vec::from_iter(&mut baselines), Phase::Final).await;
    (baselines, positions)
}
