//! Scripted faults during changes of the cluster. Each script passes, and fails with the bugs that it is about.

mod blame;
mod blocked;
mod cancelling;
mod cuts;
mod drops;
mod false_alarms;
mod fencing;
mod floors;
mod home;
mod large_rows;
mod leases;
mod rebuilds;
mod regions;
mod rejoin;
mod resends;
mod scaling;
mod snapshots;
mod stalled;

use super::super::World;
use super::ending::Outage;
use crate::faults::Leftover;
use crate::options::{Generator, Options, TICK};
use crate::reshape::{Founding, member, simple};
use crate::script::{Ruling, Setting};
use cluster::{Change, Cluster, Input, Member, MovePhase, State};
use protocol::{Ballot, ClientOutcome, Key, Mutant, NodeId};

/// Ticks within which a script's next event must happen. A move waits 4,000 for a node.
const WAIT_TICKS: u64 = 10_000;
const POLL_TICKS: u64 = 10;

const ALL_KEYS: u8 = 0b1111;

type Outcome = Result<(), String>;

struct Scene {
    world: World<'static>,
}

impl Scene {
    fn new(founding: Founding, mutant: Option<Mutant>) -> Self {
        Self::with_setting(founding, Setting { mutant, ..Setting::default() })
    }

    fn with_setting(founding: Founding, setting: Setting) -> Self {
        let calm = setting.options();
        let mut options = Options { generator: Generator::Reshape, compact_percent: 100, ..calm };
        options.found(founding);
        let mut scene = Self { world: World::new(7, options, None) };
        scene.world.changes.upgraded_at.fill(0);
        scene.until("the founding", |cluster| cluster.epoch().0 > 1).and_then(|()| scene.settle()).expect("no fault");
        scene
    }

    fn run_for(&mut self, ticks: u64) -> Outcome {
        self.world.run_until(self.world.time + ticks * TICK);
        self.checked()
    }

    fn checked(&self) -> Outcome {
        match &self.world.ghost.violation {
            Some(violation) => Err(format!("{}: {}", violation.checker, violation.verdict)),
            None => Ok(()),
        }
    }

    fn until(&mut self, what: &str, is_reached: impl Fn(&Cluster) -> bool) -> Outcome {
        self.until_world(what, |world| is_reached(&world.newest_cluster()))
    }

    fn until_world(&mut self, what: &str, is_reached: impl Fn(&World<'_>) -> bool) -> Outcome {
        for _ in 0..WAIT_TICKS / POLL_TICKS {
            if is_reached(&self.world) {
                return Ok(());
            }
            self.run_for(POLL_TICKS)?;
        }
        Err(format!("timed out before {what}: {:?}", self.world.newest_cluster().metadata))
    }

    /// Runs until the cluster is stable and its replicas agree.
    fn settle(&mut self) -> Outcome {
        self.world.await_stable();
        self.checked()
    }

    /// Appends to every list, which must succeed.
    fn write(&mut self, node: u32) -> Outcome {
        let number = self.world.begin_scripted(NodeId(node), ALL_KEYS, ALL_KEYS);
        while !self.world.answers.contains_key(&number) {
            self.run_for(POLL_TICKS)?;
        }
        match &self.world.answers[&number] {
            ClientOutcome::Applied { .. } => Ok(()),
            other => Err(format!("a write is {other:?}")),
        }
    }

    fn change_cells(&mut self, node: u32, text: &str) -> Outcome {
        self.world.run_on_cells(NodeId(node), text);
        self.run_for(200)
    }

    fn change(&mut self, node: u32, change: Change) {
        self.world.step_agent(NodeId(node), Some(Input::Change(0, change)));
    }

    fn add(&mut self, node: u32) {
        self.change(1, Change::Add(NodeId(node), Member { state: State::Joining(4), ..member(NodeId(node)) }));
    }

    fn alter(&mut self, node: u32, factor: u64) {
        self.world.run_ddl(NodeId(node), &format!("ALTER KEYSPACE lists WITH {}", simple(factor)));
    }

    /// Fills the journals through node `at` while `node` is out of service, until that is fenced.
    fn fence(&mut self, node: u32, outage: Outage, at: u32) -> Outcome {
        self.world.begin_outage(NodeId(node), outage);
        for _ in 0..10 {
            self.write(at)?;
        }
        self.until("the fence", |cluster| cluster.metadata.map.fenced.contains(NodeId(node)))
    }

    fn has_rows(&self, node: u32) -> bool {
        has_rows(&self.world, node)
    }

    fn waits_for(&self, node: u32) -> String {
        let index = node as usize - 1;
        self.world.hosts[index].agent.waits_for(self.world.nodes[index].now(self.world.time)).unwrap_or_default()
    }

    /// Runs the final checks of a random run.
    fn finish(mut self) -> Outcome {
        self.world.finish_changes();
        self.world.run();
        self.checked()?;
        self.world.close();
        self.checked()
    }
}

fn has_rows(world: &World<'_>, node: u32) -> bool {
    row_count(world, node, &crate::list_append::key_of(0, &world.options)) > 0
}

fn row_count(world: &World<'_>, node: u32, key: &Key) -> usize {
    let store = world.options.slices().store_of(key.routing);
    world.nodes[node as usize - 1].stores[usize::from(store.0)].rows.partition(key).0.len()
}

fn with_small_journals(count: u32) -> Founding {
    Founding { journal_max: 10, ..Founding::new(count, 3) }
}

/// The script passes, and with each mutant fails with a message that has these words.
fn check(script: impl Fn(Option<Mutant>) -> Outcome, bugs: &[(Mutant, &str)]) {
    assert_eq!(script(None), Ok(()));
    for (mutant, words) in bugs.iter().filter(|_| cfg!(feature = "mutants")) {
        let outcome = script(Some(*mutant));
        assert!(outcome.as_ref().is_err_and(|why| why.contains(words)), "{mutant:?}: {outcome:?}");
    }
}

#[test]
fn losing_a_learner_stops_no_transaction_and_its_removal_cancels_the_move() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(1, 1), mutant);
        scene.write(1)?;
        scene.add(2);
        scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
        scene.world.wipe(NodeId(2));
        scene.run_for(500)?;
        scene.write(1)?;
        scene.change(1, Change::Remove(NodeId(2)));
        scene.until("the removal", |cluster| cluster.state_of(NodeId(2)) == "left")?;
        scene.write(1)?;
        scene.world.end_outage(NodeId(2));
        scene.finish()
    };
    check(script, &[(Mutant::JoinerVotesAtOnce, "a write is")]);
}

#[test]
fn losing_a_promoted_joiner_cancels_the_move_unaided() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(1, 1), mutant);
        scene.write(1)?;
        scene.add(2);
        scene.until("the promotion", |cluster| cluster.metadata.moving.is_some() && !cluster.is_learning())?;
        scene.world.wipe(NodeId(2));
        scene.until("the cancellation", |cluster| cluster.metadata.moving.is_none())?;
        scene.write(1)?;
        scene.world.end_outage(NodeId(2));
        scene.finish()
    };
    check(script, &[(Mutant::JoinerVotesAtOnce, "before the cancellation")]);
}

#[test]
fn a_returning_node_keeps_its_rows_and_agents_propose_nothing_while_a_disk_is_lost() {
    let script = |mutant| {
        let mut scene = Scene::new(with_small_journals(3), mutant);
        scene.write(1)?;
        scene.run_for(500)?;
        scene.fence(3, Outage::Dead, 1)?;
        scene.until("the retirement", |cluster| cluster.phase() == MovePhase::Stable)?;
        scene.world.wipe(NodeId(2));
        scene.run_for(1000)?;
        scene.world.end_outage(NodeId(3));
        scene.run_for(3000)?;
        assert!(scene.has_rows(3));
        scene.world.end_outage(NodeId(2));
        scene.settle()?;
        scene.write(3)?;
        scene.finish()
    };
    check(script, &[(Mutant::FencedNodeErasesAtOnce, "T-KEEP"), (Mutant::ProposesWithoutQuorum, "T-ADMIT")]);
}

#[test]
fn a_node_that_sends_statuses_but_never_syncs_is_fenced_when_the_journals_fill() {
    let script = |mutant| {
        let mut scene = Scene::new(with_small_journals(3), mutant);
        // Node 1 also leads the sync points.
        scene.fence(1, Outage::StalledJournal, 2)?;
        scene.world.await_moves_without(NodeId(1));
        scene.world.end_outage(NodeId(1));
        scene.finish()
    };
    check(script, &[(Mutant::OnlySilenceFences, "before the fence")]);
}

#[test]
fn a_move_names_the_node_that_it_waits_for_and_ends_without_it() {
    let outages = [
        (Outage::Dead, "node 4, which is down"),
        (Outage::Frozen, "node 4, which is down"),
        (Outage::StalledJournal, "node 4, which cannot vote"),
        (Outage::FailingFiles, "node 4, which has not stored"),
    ];
    for (outage, reason) in outages {
        let script = |mutant| {
            let mut scene = Scene::new(Founding::new(4, 3), mutant);
            scene.write(1)?;
            assert_eq!(scene.waits_for(1), "");
            scene.world.begin_outage(NodeId(4), outage);
            scene.add(5);
            scene.run_for(2000)?;
            assert!(scene.waits_for(1).starts_with(reason), "{outage:?}: {}", scene.waits_for(1));
            scene.until("the join", |cluster| cluster.state_of(NodeId(5)) == "normal")?;
            scene.world.end_outage(NodeId(4));
            scene.finish()
        };
        check(script, &[]);
    }
}

#[test]
fn a_move_of_quorum_tables_ends_without_a_new_node_that_cannot_store_the_schema() {
    // The node's files fail in each epoch of the move in turn.
    let lacks_only_the_schema = |steps: u64| {
        let mix = Some(crate::mixed::Mix::idle(1, simple(3)));
        let mut scene = Scene::new(Founding { mix, ..Founding::new(3, 3) }, None);
        scene.world.found_tables();
        scene.settle()?;
        scene.add(4);
        scene.until("the move", Cluster::is_learning)?;
        let epoch = scene.world.newest_cluster().move_stage().0 + steps;
        assert!(
            scene.world.run_for_at_most(WAIT_TICKS * TICK, |world| world.hosts[3].agent.cluster().epoch().0 >= epoch)
        );
        scene.world.begin_outage(NodeId(4), Outage::FailingFiles);
        scene.world.run_ddl(NodeId(1), "CREATE TABLE q.late (p int PRIMARY KEY) WITH transactional_mode = 'off'");
        scene.run_for(1000)?;
        let is_named = scene.waits_for(1).starts_with("node 4, which has not stored");
        let has_epoch = scene.world.newest_cluster().epoch() == scene.world.hosts[3].agent.cluster().epoch();
        scene.world.await_moves_without(NodeId(4));
        scene.checked().map(|()| is_named && has_epoch)
    };
    let outcomes = Vec::from_iter((0..3).map(lacks_only_the_schema));
    assert!(outcomes.iter().all(Result::is_ok) && outcomes.contains(&Ok(true)), "{outcomes:?}");
}

#[test]
fn a_move_says_when_it_stops_waiting_for_a_dead_node() {
    const SECOND: u64 = 1_000_000;
    for is_removed in [false, true] {
        let script = |mutant| {
            let mut scene = Scene::new(Founding::new(4, 3), mutant);
            scene.world.begin_outage(NodeId(4), Outage::Dead);
            if is_removed {
                scene.change(1, Change::Remove(NodeId(4)));
            } else {
                scene.add(5);
            }
            let forecast = |scene: &Scene| {
                let reason = scene.waits_for(1);
                reason.split_once("fence it in about ")?.1.strip_suffix(" s")?.parse::<u64>().ok()
            };
            let began = scene.world.time;
            let mut promised = Vec::new();
            while !scene.world.newest_cluster().bypassed().contains(NodeId(4)) {
                assert!(scene.world.time < began + WAIT_TICKS * TICK, "{}", scene.waits_for(1));
                promised.extend(forecast(&scene).map(|seconds| scene.world.time + seconds * SECOND));
                scene.run_for(POLL_TICKS)?;
            }
            let fenced_at = scene.world.time;
            assert!(!promised.is_empty() && promised.iter().all(|at| at.abs_diff(fenced_at) <= SECOND), "{promised:?}");
            scene.world.end_outage(NodeId(4));
            scene.finish()
        };
        check(script, &[]);
    }
}

#[test]
fn every_change_of_the_factor_keeps_the_writes_that_a_replica_has_missed() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(3, 3), mutant);
        for (factor, absent) in [(1, 3), (2, 0), (1, 0), (3, 0), (2, 2)] {
            if absent != 0 {
                scene.world.begin_outage(NodeId(absent), Outage::Dead);
            }
            scene.write(1)?;
            scene.change_cells(1, &format!("INSERT INTO lists.cells (k, c, v) VALUES ({factor}, 0, {absent})"))?;
            scene.change_cells(1, &format!("DELETE FROM lists.cells WHERE k = {}", factor % 3 + 1))?;
            scene.alter(1, factor);
            if absent != 0 {
                scene.world.end_outage(NodeId(absent));
            }
            scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
            scene.write(1)?;
            scene.settle()?;
        }
        scene.finish()
    };
    check(script, &[]);
}

/// The ids of node 2 are below the point, so the replicas vote for later times. Those must not outrank the next ids.
#[test]
fn a_vote_at_the_point_of_a_backup_is_not_ordered_by_the_epoch_of_the_topology() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(3, 3), mutant);
        scene.world.shift_clock(NodeId(1), 100 * TICK as i64);
        scene.world.begin_scripted_backup((1..=3).map(NodeId).collect());
        scene.until_world("the point", |world| world.counters.get("backup point chosen") == 1)?;
        scene.write(2)?;
        assert_eq!(scene.world.counters.get("backup taken"), 0, "the write is voted on during the backup");
        scene.until_world("the backup", |world| world.counters.get("backup taken") == 1)?;
        scene.run_for(200)?;
        scene.write(1)?;
        scene.finish()
    };
    check(script, &[]);
}

/// A store has only a record of the invalidation left when its keys return, and a compaction then loads that.
#[test]
fn an_invalidation_from_the_future_is_collected_after_its_keys_have_left_and_returned() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(3, 3), mutant);
        scene.world.options.compact_percent = 0;
        scene.write(1)?;
        scene.world.leave_over(Leftover::Invalidation, 3_600_000 * TICK);
        for factor in [1, 3] {
            scene.alter(1, factor);
            scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
            scene.settle()?;
        }
        scene.world.options.compact_percent = 100;
        scene.finish()
    };
    check(script, &[]);
}

/// The learner first hears of an append as a dependency, after the voters have invalidated and collected it.
#[test]
fn a_learner_gets_past_a_dependency_that_the_voters_have_collected() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(2, 2), mutant);
        let set_rule = |scene: &mut Scene, rule: fn(NodeId, &str) -> Ruling| {
            scene.world.network.rule = Some(Box::new(move |_, to, message| match message.name() {
                // Without rows, node 3 stays a learner.
                "FetchEntries" => Ruling::Drop,
                name => rule(to, name),
            }));
        };
        set_rule(&mut scene, |_, _| Ruling::Pass);
        scene.change(1, Change::Add(NodeId(3), Member { state: State::Replacing(NodeId(2)), ..member(NodeId(3)) }));
        scene.until("the learner", |cluster| cluster.is_learning() && cluster.phase() == MovePhase::Streaming)?;
        scene.run_for(200)?;

        set_rule(&mut scene, |to, name| if to.0 != 1 && name == "PreAccept" { Ruling::Drop } else { Ruling::Pass });
        let abandoned = scene.world.begin_scripted(NodeId(1), 0, 1);
        scene.run_for(POLL_TICKS)?;
        let abandoned = scene.world.ids[&abandoned];
        scene.world.kill_coordination(NodeId(1), abandoned, Ballot::ZERO);
        scene.run_for(50)?;
        set_rule(&mut scene, |to, name| match (to.0, name) {
            (3, "Apply") => Ruling::Hold,
            (3, "Forget" | "CommitInvalidate" | "Missed" | "CheckStatusReply" | "Stable") => Ruling::Drop,
            _ => Ruling::Pass,
        });
        scene.world.begin_scripted(NodeId(1), 0, 1);
        scene.until_world("the collection", |world| {
            let mut stores = world.nodes[..2].iter().flat_map(|node| &node.stores);
            stores.all(|store| store.machine.min_gc_before() > abandoned.hlc())
        })?;
        scene.run_for(200)?;
        assert!(!scene.has_rows(3));
        // The node that recovered the append would otherwise still retain its outcome.
        for node in [1, 2].map(NodeId) {
            scene.world.begin_outage(node, Outage::Dead);
            scene.world.end_outage(node);
        }

        scene.world.release_held(|_, _, _| true);
        scene.run_for(POLL_TICKS)?;
        set_rule(&mut scene, |_, _| Ruling::Pass);
        scene.until_world("the learner's write", |world| has_rows(world, 3))?;
        scene.world.network.rule = None;
        scene.finish()
    };
    check(script, &[]);
}
