//! The settings of a capture, the rates of its faults, and what happens when.

use crate::checker::Rng;
use backup_commands::Mutant;
use feed::retention::Limits;
use protocol::Micros;

#[derive(Clone, Copy, Debug)]
pub(in crate::world) enum Action {
    Write,
    ChangeSchema,
    /// The nodes apply these limits of the feed.
    Trim(Limits),
    /// The store fails every request for this many ticks.
    StoreOutage(u64),
    DamageFile,
    /// The capture is killed after this many further effects.
    Kill(u64),
    /// It is asked to pause.
    Interrupt,
    /// It is suspended for this many ticks, and a second one starts.
    Rival(u64),
    /// With the period to keep.
    Prune(Micros),
    Verify,
    Graft,
    RestoreCluster,
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Whether a capture is started whenever none runs.
    pub(super) keeps_capturing: bool,
    /// Whether the faults still wait for the first full backup.
    pub(super) is_warming: bool,
    pub(super) period: Micros,
    pub(super) full_period: Micros,
    pub(super) part_bytes: usize,
    pub(super) feed_delay: Micros,
    pub(super) has_consumer: bool,
    /// Whether one node is taken down after the faults, until the other keyspaces have been captured without it.
    pub(super) has_last_outage: bool,
    /// Whether the stopped backup is pruned or damaged before its last restore.
    pub(super) has_last_removals: bool,
    /// Percentages of the requests and replies, and of the commands other than the capture.
    pub(super) store_failure_percent: u32,
    pub(super) call_failure_percent: u32,
    pub(super) delay_percent: u32,
    pub(super) kill_percent: u32,
    /// Kills go on after the other faults, because a restore gets far only while all nodes are up.
    pub(super) kills_left: u64,
    /// Each with its tick.
    pub(super) actions: Vec<(u64, Action)>,
    pub(super) mutant: Option<Mutant>,
}

impl Plan {
    /// A plan in which nothing happens.
    #[cfg(test)]
    pub(super) fn idle() -> Self {
        Self {
            keeps_capturing: false,
            is_warming: false,
            period: Micros::from_millis(500),
            full_period: Micros::from_secs(3),
            part_bytes: 200,
            feed_delay: Micros::from_millis(250),
            has_consumer: false,
            has_last_outage: false,
            has_last_removals: false,
            store_failure_percent: 0,
            call_failure_percent: 0,
            delay_percent: 0,
            kill_percent: 0,
            kills_left: 0,
            actions: Vec::new(),
            mutant: None,
        }
    }

    /// A plan for faults that last `span` ticks.
    pub(super) fn draw(rng: &mut Rng, span: u64) -> Self {
        Self {
            keeps_capturing: true,
            is_warming: rng.percent(75),
            period: Micros::from_millis([200, 500, 500, 1500][rng.index(4)]),
            full_period: Micros::from_millis([700, 1500, 3000][rng.index(3)]),
            part_bytes: [1, 300, 1 << 20][rng.index(3)],
            feed_delay: Micros::from_millis([0, 50, 250][rng.index(3)]),
            has_consumer: rng.percent(40),
            has_last_outage: rng.percent(10),
            has_last_removals: rng.percent(60),
            store_failure_percent: [0, 1, 1, 3][rng.index(4)],
            call_failure_percent: [0, 0, 1, 2][rng.index(4)],
            delay_percent: [0, 1, 3][rng.index(3)],
            kill_percent: [0, 50, 80][rng.index(3)],
            kills_left: 6,
            actions: draw_actions(rng, span),
            mutant: None,
        }
    }
}

fn draw_actions(rng: &mut Rng, span: u64) -> Vec<(u64, Action)> {
    let mut actions = Vec::new();
    for _ in 0..10 + rng.below(15) {
        actions.push((rng.below(span + 1), Action::Write));
    }
    for _ in 0..[0, 2, 6][rng.index(3)] {
        actions.push((rng.below(span + 1), Action::ChangeSchema));
    }
    for _ in 0..[0, 0, 1, 2][rng.index(4)] {
        actions.push((rng.below(span + 1), Action::Kill(rng.below(60))));
    }
    if rng.percent(30) {
        let limits = Limits { time: Micros::from_millis(1000 + rng.below(3000)), bytes: [600, u64::MAX][rng.index(2)] };
        actions.extend((0..span).step_by(700).map(|tick| (tick, Action::Trim(limits))));
    }
    // A second damaged file could be the record of the first, so there is at most one.
    let chances = [
        (30, Action::DamageFile),
        (25, Action::StoreOutage(rng.below(4000))),
        (15, Action::Interrupt),
        (10, Action::Rival(rng.below(5000))),
        (40, Action::Prune(Micros::from_millis(rng.below(3000)))),
        (30, Action::Prune(Micros(0))),
        (40, Action::Verify),
        (40, Action::Graft),
        (30, Action::RestoreCluster),
    ];
    // The backup needs some seconds to have files.
    let first = span / 3;
    for (percent, action) in chances {
        if rng.percent(percent) {
            actions.push((first + rng.below(span + 1 - first), action));
        }
    }
    actions
}
