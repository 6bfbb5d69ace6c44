//! The feed of a dropped keyspace whose closed shards stay, because another shard is blocked.

use super::super::{Outage, Outcome, POLL_TICKS, Scene};
use crate::hooks::SimHooks;
use crate::options::TICK;
use crate::reshape::Founding;
use cluster::Cluster;
use feed::{Context, Cursor, Env, Error, History, Position, Read, Reader, Request, Selection};
use protocol::message::{Message, ReadResolved};
use protocol::{Micros, NodeId, Range};
use serde_json::Value;

const READER: NodeId = NodeId(1);
const ROWS: usize = 4;

/// The requests after which a consumer that has not caught up counts as stuck.
const REQUESTS_MAX: usize = 50;

/// A cluster of five nodes, in which `gone` was dropped while node 3, a replica of `solo`, is fenced.
struct Dropped {
    scene: Scene,
    history: History,
    /// The shards of `gone`.
    range: Range,
    /// A place before its rows were written.
    start: Position,
}

impl Dropped {
    fn new(factor: u64) -> Result<Self, String> {
        let mut scene = Scene::new(Founding { journal_max: 10, has_capture: true, ..Founding::new(5, 5) }, None);
        scene.create_keyspaces(&[("solo", 1), ("gone", factor)])?;
        for table in ["lists.cells", "gone.probe"] {
            scene.world.run_ddl(READER, &format!("ALTER TABLE {table} WITH cdc = true"));
            scene.run_for(1000)?;
        }
        let range = Range::whole(scene.world.hosts[0].published.keyspaces["gone"].replication.group());
        let node = &scene.world.nodes[0];
        let start = Position::At(Cursor::before(node.clock.read(node.now(scene.world.time))));
        for key in 0..ROWS {
            scene.change_cells(1, &format!("INSERT INTO gone.probe (k) VALUES ({key})"))?;
        }
        scene.fence(3, Outage::Dead, 1)?;
        scene.world.run_ddl(READER, "DROP KEYSPACE gone");
        scene.until("the closing", |cluster| is_kept(cluster, range))?;
        scene.change_cells(1, "INSERT INTO lists.cells (k, c, v) VALUES (1, 1, 1)")?;
        scene.run_for(1000)?;
        Ok(Self { scene, history: History::default(), range, start })
    }

    /// Moves another shard. The retirement that ends the move raises the GC floor of the closed shards too.
    fn move_another_shard(&mut self) -> Outcome {
        self.scene.move_to_first(&self.scene.key_on("solo", &[5]))?;
        assert!(is_kept(&self.scene.world.newest_cluster(), self.range));
        Ok(())
    }

    fn remove_shards(&mut self) -> Outcome {
        let range = self.range;
        self.scene.world.end_outage(NodeId(3));
        self.scene.until("the removal", |cluster| cluster.topology.shards_in(range).next().is_none())?;
        self.scene.settle()
    }

    fn page(&mut self, position: Position) -> Result<feed::Page, Error> {
        let world = &mut self.scene.world;
        // Small pages make the consumer continue from places before the drop.
        let events_max = if position == Position::Oldest { 1000 } else { 2 };
        let request = Request { selection: Selection::parse("gone, lists")?, position, events_max };
        let mut read = Read::new(request, Micros(world.time));
        loop {
            let now = world.nodes[0].now(world.time);
            let host = &world.hosts[0];
            let nodes = Vec::from_iter(host.agent.statuses(now).keys().copied());
            let hooks = SimHooks::with_mutant(None);
            let topology = &host.agent.cluster().topology;
            let mut env = Env {
                now,
                clock: &world.nodes[0].clock,
                topology,
                nodes: &nodes,
                distances: protocol::Distances::NONE,
                hooks: &hooks,
                out: Vec::new(),
            };
            let mut context = Context {
                schema: &host.published,
                history: &mut self.history,
                floor: protocol::Hlc(0),
                delay: Micros(0),
            };
            if let Some(answer) = read.advance(&mut env, &mut context) {
                return answer?.render(&[0; 16]);
            }
            let requests = env.out;
            world.sent = Some(Vec::new());
            for (to, message) in requests {
                world.send(READER, to, &message);
            }
            world.run_until(world.time + POLL_TICKS * TICK);
            for sent in world.sent.take().unwrap_or_default() {
                if let Message::Reply(reply) = sent.message
                    && ReadResolved::is_answered_by(&reply)
                {
                    read.take(sent.from, reply);
                }
            }
        }
    }

    /// The inserts and drops from `position` on, each as its `op` and keyspace.
    fn changes(&mut self, mut position: Position) -> Result<Vec<String>, Error> {
        let mut changes = Vec::new();
        for _ in 0..REQUESTS_MAX {
            let page = self.page(position)?;
            for event in page.events {
                let event: Value = serde_json::from_str(&event.json).expect("an event is JSON");
                for change in event["changes"].as_array().expect("an array of changes") {
                    let text = |member: &str| change[member].as_str().expect("a name");
                    if matches!(text("op"), "insert" | "drop_table") {
                        changes.push(format!("{} {}", text("op"), text("keyspace")));
                    }
                }
            }
            let Some(next) = page.next else { return Ok(changes) };
            position = next;
        }
        panic!("the consumer does not catch up: {changes:?}")
    }
}

fn is_kept(cluster: &Cluster, range: Range) -> bool {
    cluster.topology.shards_in(range).any(|(_, shard)| shard.is_closed)
}

fn all_changes() -> Result<Vec<String>, Error> {
    Ok([&["insert gone"; ROWS][..], &["drop_table gone", "insert lists"]]
        .concat()
        .into_iter()
        .map(Into::into)
        .collect())
}

fn after_removal() -> Result<Vec<String>, Error> {
    Ok(vec!["drop_table gone".to_owned(), "insert lists".to_owned()])
}

#[test]
fn a_consumer_gets_the_last_changes_of_a_dropped_keyspace_for_as_long_as_its_shards_stay() -> Outcome {
    let mut dropped = Dropped::new(3)?;
    assert_eq!(dropped.changes(dropped.start.clone()), all_changes());
    dropped.move_another_shard()?;
    for start in [dropped.start.clone(), Position::Oldest] {
        assert_eq!(dropped.changes(start), all_changes());
    }
    dropped.remove_shards()?;
    assert_eq!(dropped.changes(dropped.start.clone()), Err(Error::KeyspaceDropped("gone".to_owned())));
    assert_eq!(dropped.changes(Position::Oldest), after_removal());
    dropped.scene.checked()
}

#[test]
fn no_consumer_waits_for_a_closed_shard_whose_only_replica_is_down() -> Outcome {
    let mut dropped = Dropped::new(1)?;
    dropped.move_another_shard()?;
    assert_eq!(dropped.changes(dropped.start.clone()), Err(Error::KeyspaceDropped("gone".to_owned())));
    assert_eq!(dropped.changes(Position::Oldest), after_removal());
    // A consumer that is past the drop does not need the shard.
    let now = dropped.scene.world.nodes[0].now(dropped.scene.world.time);
    let past = Position::At(Cursor::before(dropped.scene.world.nodes[0].clock.read(now)));
    dropped.scene.change_cells(1, "INSERT INTO lists.cells (k, c, v) VALUES (2, 2, 2)")?;
    dropped.scene.run_for(1000)?;
    assert_eq!(dropped.changes(past), Ok(vec!["insert lists".to_owned()]));
    dropped.scene.checked()
}
