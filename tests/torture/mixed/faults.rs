//! The faults that need no operator: those of links, processes and clocks. Each ends after a time.

use super::stage::Stage;
use super::{Kind, draw, pick};
use sim::checker::Rng;
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub(super) const LINKS: [Kind; 4] = [Kind::Partition, Kind::OneWay, Kind::SlowLinks, Kind::ClosedLinks];
pub(super) const PROCESSES: [Kind; 3] = [Kind::Kill, Kind::KillMany, Kind::Pause];
pub(super) const CLOCKS: [Kind; 4] = [Kind::ClockAhead, Kind::ClockBehind, Kind::AllClocksAhead, Kind::AllClocksBehind];

/// The jumps of a clock, in seconds. The first two are within `max_clock_skew`.
const JUMPS: [f64; 7] = [2.0, 8.0, 15.0, 60.0, 600.0, 3600.0, 86_400.0];

/// How long a wrong clock waits to be reported by a node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// Injects one fault at a time, until each of `kinds` has had an effect. A longer run goes on until the operator is done.
///
/// Up to `gap_max` milliseconds pass before each fault.
pub(super) async fn repeat(stage: &Stage, kinds: &[Kind], gap_max: u64, mut rng: Rng) {
    loop {
        let missing = Vec::from_iter(kinds.iter().copied().filter(|kind| stage.count(*kind) == 0));
        if missing.is_empty() && stage.is_shortest() {
            return;
        }
        let kind = pick(&mut rng, if missing.is_empty() { kinds } else { &missing });
        let due = Instant::now() + draw(&mut rng, 1000, gap_max);
        stage.wait("the next fault", async || stage.is_over.get() || Instant::now() >= due).await;
        if stage.is_over.get() && missing.is_empty() {
            return;
        }
        // A fault has its own generator, so that the later ones do not depend on the state that it finds.
        let rng = &mut Rng::from_seed(rng.next_u64());
        let has_struck = match kind {
            Kind::Kill | Kind::KillMany | Kind::Pause => strike_processes(stage, rng, kind).await,
            _ if LINKS.contains(&kind) => strike_links(stage, rng, kind).await,
            _ => strike_clocks(stage, rng, kind).await,
        };
        if has_struck {
            stage.record(kind);
        }
        stage.wait_progress().await;
    }
}

/// Most outages are around the 3 s after which a node counts as down. Some outlast the timeouts of links and clients.
fn draw_outage(stage: &Stage, rng: &mut Rng) -> Duration {
    if rng.percent(10) && stage.has_time() { draw(rng, 5000, 15_000) } else { draw(rng, 200, 4500) }
}

/// `count` of the nodes, or all if there are fewer.
fn sample(rng: &mut Rng, mut nodes: Vec<usize>, count: usize) -> Vec<usize> {
    while nodes.len() > count {
        nodes.remove(rng.index(nodes.len()));
    }
    nodes
}

fn ids(nodes: &[usize]) -> Vec<usize> {
    nodes.iter().map(|node| node + 1).collect()
}

/// Returns whether the fault has met any traffic.
async fn strike_links(stage: &Stage, rng: &mut Rng, kind: Kind) -> bool {
    let outage = draw_outage(stage, rng);
    let delay = draw(rng, 5, 150);
    let members = stage.members();
    let count = 1 + rng.index(members.len() / 2);
    let near = sample(rng, members.clone(), count);
    let mut far = Vec::from_iter(members.into_iter().filter(|node| !near.contains(node)));
    // The nodes that are left out still reach both sides.
    if rng.percent(30) {
        let count = 1 + rng.index(far.len());
        far = sample(rng, far, count);
    }
    stage.note(&format!("{kind:?} from {:?} to {:?} for {outage:?}", ids(&near), ids(&far)));
    let hits = stage.links.hits();
    for (from, to) in near.iter().flat_map(|from| far.iter().map(move |to| (*from, *to))) {
        match kind {
            Kind::Partition => {
                stage.links.silence(from, to);
                stage.links.silence(to, from);
            }
            Kind::OneWay => stage.links.silence(from, to),
            Kind::SlowLinks => stage.links.delay(from, to, delay),
            _ => stage.links.cut(from, to),
        }
    }
    sleep(outage).await;
    stage.links.heal();
    stage.links.hits() > hits
}

/// Returns whether enough nodes were running.
async fn strike_processes(stage: &Stage, rng: &mut Rng, kind: Kind) -> bool {
    let outage = draw_outage(stage, rng);
    let count = if kind == Kind::KillMany { pick(rng, &[2, usize::MAX]) } else { 1 };
    stage.wait("right clocks", async || kind == Kind::Pause || stage.may_kill(count.min(2))).await;
    let victims = sample(rng, stage.free_nodes(), count);
    if victims.len() < count.min(2) {
        return false;
    }
    stage.note(&format!("{kind:?} {:?} for {outage:?}", ids(&victims)));
    if kind == Kind::Pause {
        stage.pause(victims[0]);
        sleep(outage).await;
        stage.resume(victims[0]);
    } else {
        stage.kill(&victims);
        sleep(outage).await;
        stage.restart(&victims).await;
    }
    true
}

/// Returns whether a node has reported the jump. None reports a jump of all clocks within `max_clock_skew`.
async fn strike_clocks(stage: &Stage, rng: &mut Rng, kind: Kind) -> bool {
    // After a minute the calendar time follows a jump of all clocks.
    let hold = if rng.percent(15) && stage.has_time() { draw(rng, 65_000, 80_000) } else { draw(rng, 1000, 12_000) };
    let jump = pick(rng, if stage.count(kind) == 0 { &JUMPS[2..] } else { &JUMPS });
    let shift = if matches!(kind, Kind::ClockAhead | Kind::AllClocksAhead) { jump } else { -jump };
    stage.wait("running nodes", async || kind != Kind::AllClocksAhead || stage.may_advance_all_clocks()).await;
    let witness = pick(rng, &stage.members());
    let node = matches!(kind, Kind::ClockAhead | Kind::ClockBehind).then_some(witness);
    let whose = node.map_or("all nodes".to_owned(), |node| format!("node {}", node + 1));
    stage.note(&format!("the clock of {whose} jumps by {shift} s for at least {hold:?}"));
    stage.shift_clocks(node, shift);
    let began = Instant::now();
    let mut is_reported = false;
    let is_done = async || {
        is_reported = is_reported || stage.reports(witness, &["clock_refused", "clock_skewed"]).await;
        let is_awaited = !is_reported && stage.count(kind) == 0 && began.elapsed() < REPORT_TIMEOUT;
        !is_awaited && (began.elapsed() >= hold || stage.is_over.get())
    };
    stage.wait("the end of a clock's jump", is_done).await;
    stage.shift_clocks(node, 0.0);
    stage.note(&format!("the clock of {whose} is right again"));
    is_reported
}
