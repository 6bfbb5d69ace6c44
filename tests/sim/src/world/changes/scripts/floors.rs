//! The survivor of an unavailable shard receives another shard of a transaction that it has not finished.

use super::super::Purpose;
use super::{Outage, Outcome, Scene, World, check, row_count};
use crate::list_append::Operation;
use crate::reshape::{Founding, simple};
use crate::script::{Ruling, Setting};
use cluster::MovePhase;
use protocol::message::{Message, Request, Verb};
use protocol::{DepSet, Key, Mutant, NodeId, Status, TxnId, TxnKind};

const SURVIVOR: NodeId = NodeId(2);

fn has_row(world: &World<'_>, node: u32, key: &Key) -> bool {
    row_count(world, node, key) > 0
}

fn status_at_survivor(world: &World<'_>, id: TxnId) -> Option<Status> {
    world.nodes[1].stores[0].machine.command(id).map(protocol::Command::status)
}

impl Scene {
    /// Five nodes with one store each, so that one command serves both shards.
    fn with_single_stores(blocked: u64, received: u64, setting: Setting) -> Result<Self, String> {
        let founding = Founding { journal_max: 10, ..Founding::new(5, 5) };
        let mut scene = Self::with_setting(founding, Setting { store_count: 1, ..setting });
        scene.create_keyspaces(&[("blocked", blocked), ("received", received)])?;
        Ok(scene)
    }

    pub(super) fn start_append(&mut self, nth: u32, mut keys: Vec<Key>) {
        keys.sort();
        let body = Operation { number: u32::MAX / 2 + nth, reads: 1, appends: 1 }.to_body();
        self.world.start(NodeId(1), Purpose::Probe(keys[0].table, false), (TxnKind::Write, keys, body));
    }

    fn lose_two_nodes(&mut self) -> Outcome {
        self.world.begin_outage(NodeId(3), Outage::Dead);
        self.fence(4, Outage::Dead, 1)
    }

    fn return_two_nodes(&mut self) {
        self.world.end_outage(NodeId(3));
        self.world.end_outage(NodeId(4));
    }

    fn move_to_survivor(&mut self, key: &Key, factor: u64) -> Outcome {
        self.world.run_ddl(NodeId(1), &format!("ALTER KEYSPACE received WITH {}", simple(factor)));
        self.until("the move", |cluster| {
            cluster.topology.reads(SURVIVOR, key) && cluster.phase() == MovePhase::Stable
        })?;
        self.run_for(500)
    }

    /// The first key's replicas have voted for a write, and the second key's never hears of it.
    fn with_unseen_write(mutant: Option<Mutant>) -> Result<(Self, [Key; 2], TxnId), String> {
        let mut scene = Self::with_single_stores(4, 1, Setting { mutant, ..Setting::default() })?;
        let keys = [scene.key_on("blocked", &[1, 2, 3, 4]), scene.key_on("received", &[5])];
        let stuck = scene.start_stuck(keys.to_vec(), "any", &[5])?;
        scene.run_for(20)?;
        // The coordinator would otherwise give up, and propose an invalidation.
        scene.world.begin_outage(NodeId(1), Outage::Dead);
        scene.world.end_outage(NodeId(1));
        scene.run_for(500)?;
        scene.lose_two_nodes()?;
        Ok((scene, keys, stuck))
    }

    /// The survivor gets only the `heard` requests of a write that all others apply. The rest are held until it has
    /// received the second key's shard.
    fn with_missed_write(heard: &'static [&str], mutant: Option<Mutant>) -> Result<(Self, [Key; 2]), String> {
        let is_fast = !heard.contains(&"Accept");
        let mut scene =
            Self::with_single_stores(3, 1, Setting { mutant, is_fast, is_thrifty: is_fast, ..Setting::default() })?;
        let keys = [scene.key_on("blocked", &[2, 3, 4]), scene.key_on("received", &[1])];
        let blocked = keys[0].clone();
        scene.world.network.rule = Some(Box::new(move |from, to, message| {
            let is_own = matches!(message, Message::Request(request) if request.scope.keys().contains(&blocked));
            let is_held = is_own && [from, to].contains(&SURVIVOR) && !heard.contains(&message.name());
            if is_held { Ruling::Hold } else { Ruling::Pass }
        }));
        scene.start_append(0, keys.to_vec());
        scene.until_world("the write", |world| has_row(world, 1, &keys[1]))?;
        scene.run_for(200)?;
        scene.lose_two_nodes()?;
        scene.move_to_survivor(&keys[1], 2)?;
        assert!(!has_row(&scene.world, 2, &keys[0]) && has_row(&scene.world, 2, &keys[1]));
        Ok((scene, keys))
    }
}

#[test]
fn new_replicas_do_not_commit_a_transaction_that_their_shard_has_never_seen() {
    let script = |mutant| {
        let (mut scene, keys, stuck) = Scene::with_unseen_write(mutant)?;
        scene.move_to_survivor(&keys[1], 3)?;
        assert_eq!(status_at_survivor(&scene.world, stuck), Some(Status::PreAccepted));
        scene.return_two_nodes();
        let decided =
            scene.until_world("the decision", |world| status_at_survivor(world, stuck).is_none_or(Status::is_terminal));
        let status = status_at_survivor(&scene.world, stuck);
        let is_accepted = status.is_some_and(|status| status == Status::AcceptedSlow || status.is_committed());
        if is_accepted || keys.iter().any(|key| has_row(&scene.world, 2, key)) {
            return Err(format!("the transaction was accepted below the floor: {status:?}, {decided:?}"));
        }
        decided?;
        scene.lift_rule();
        scene.finish()
    };
    check(script, &[(Mutant::FloorIgnored, "accepted below the floor")]);
}

#[test]
fn a_new_replica_finishes_a_write_that_the_received_shard_has_collected() {
    for heard in [&["PreAccept"][..], &[]] {
        let script = |mutant| {
            let (mut scene, [blocked, _]) = Scene::with_missed_write(heard, mutant)?;
            scene.lift_rule();
            scene.return_two_nodes();
            scene.until_world("the missed write", |world| has_row(world, 2, &blocked))?;
            scene.finish()
        };
        check(script, &[(Mutant::FloorIgnored, "before the missed write")]);
    }
}

#[test]
fn a_late_outcome_is_not_applied_to_received_rows() {
    let script = |mutant| {
        let (mut scene, [blocked, received]) = Scene::with_missed_write(&["PreAccept"], mutant)?;
        scene.start_append(1, vec![received.clone()]);
        scene.run_for(200)?;
        // If the shards share a replica, and in earlier releases, an Apply has the deps of all keys.
        for (_, _, message) in &mut scene.world.network.held {
            if let Message::Request(Request { verb: Verb::Apply(apply), .. }) = message {
                apply.deps.set(&received, DepSet::default());
            }
        }
        scene.world.network.rule = None;
        scene.world.release_held(|_, _, message| message.name() == "Apply");
        scene.lift_rule();
        scene.until_world("the missed write", |world| has_row(world, 2, &blocked))?;
        scene.run_for(50)?;
        scene.world.begin_outage(SURVIVOR, Outage::Dead);
        scene.world.end_outage(SURVIVOR);
        scene.return_two_nodes();
        scene.finish()
    };
    check(script, &[(Mutant::FloorIgnored, "I3")]);
}

#[test]
fn an_unfinished_write_blocks_no_received_key_after_a_restart() {
    static ROUNDS: [&str; 3] = ["PreAccept", "Accept", "Stable"];
    for count in 1..=ROUNDS.len() {
        let script = |mutant| {
            let (mut scene, [blocked, received]) = Scene::with_missed_write(&ROUNDS[..count], mutant)?;
            scene.world.begin_outage(SURVIVOR, Outage::Dead);
            scene.world.end_outage(SURVIVOR);
            // The restarted clock is ahead for a while, and so may be a watermark that would reject the append.
            scene.run_for(2000)?;
            scene.start_append(1, vec![received.clone()]);
            scene.until_world("the later write", |world| row_count(world, 2, &received) == 2)?;
            assert!(!has_row(&scene.world, 2, &blocked));
            scene.lift_rule();
            scene.return_two_nodes();
            scene.until_world("the missed write", |world| has_row(world, 2, &blocked))?;
            scene.finish()
        };
        let bug = [(Mutant::FloorIgnored, "before the later write")];
        check(script, if count == ROUNDS.len() { &bug } else { &[] });
    }
}

#[test]
fn a_dropped_keyspace_still_answers_for_a_transaction_that_it_has_never_seen() -> Outcome {
    let (mut scene, [blocked, dropped], stuck) = Scene::with_unseen_write(None)?;
    scene.world.run_ddl(NodeId(1), "DROP KEYSPACE received");
    scene.until("the closing", |cluster| {
        cluster.topology.shard_of(dropped.routing).is_none_or(|shard| shard.is_closed)
    })?;
    scene.run_for(2000)?;
    scene.lift_rule();
    scene.return_two_nodes();
    scene.until_world("the decision", |world| status_at_survivor(world, stuck).is_none_or(Status::is_terminal))?;
    assert!(!has_row(&scene.world, 2, &blocked));
    scene.until("the removal", |cluster| cluster.topology.shard_of(dropped.routing).is_none())?;
    scene.finish()
}
