//! Sound changes of the cluster and the schema, which the simulator must run and accept.

use super::{Outage, Outcome, Scene};
use crate::mixed::Mix;
use crate::options::TICK;
use crate::reshape::{Founding, simple};
use crate::world::EVENTS_PER_TXN_MAX;
use protocol::NodeId;

impl Scene {
    /// Returns the version of the schema, which every node then has in its rows.
    fn add_column(&mut self) -> Result<u64, String> {
        let version = self.world.newest_schema().version + 1;
        self.world.run_ddl(NodeId(1), "ALTER TABLE lists.cells ADD w int");
        self.until_world("the column", |world| world.newest_schema().version == version)?;
        self.run_for(200)?;
        Ok(version)
    }
}

#[test]
fn a_node_restarts_with_the_schema_in_its_rows_if_its_file_is_older() -> Outcome {
    let mut scene = Scene::new(Founding::new(3, 3), None);
    scene.world.begin_outage(NodeId(3), Outage::FailingFiles);
    let version = scene.add_column()?;
    scene.world.begin_outage(NodeId(3), Outage::Dead);
    assert!(scene.world.hosts[2].stored.schema.version < version);
    scene.world.end_outage(NodeId(3));
    assert_eq!(scene.world.hosts[2].agent.schema().version, version);
    scene.finish()
}

#[test]
fn a_backup_has_the_first_schema_below_a_logged_change() -> Outcome {
    let mut scene = Scene::new(Founding::new(3, 3), None);
    scene.add_column()?;
    let outcomes = scene.world.ghost.txns.values().filter_map(|txn| txn.outcome.as_ref());
    let mut writes = outcomes.flat_map(|outcome| &outcome.writes);
    let (_, write) = writes.find(|(key, _)| key.table == cql_txn::SCHEMA_TABLE).expect("the schema has changed");
    assert!(write.len() < scene.world.founding().schema.encode().len(), "the write has only the change");
    scene.world.begin_scripted_backup((1..=3).map(NodeId).collect());
    scene.until_world("the backup", |world| world.counters.get("backup taken") == 1)?;
    scene.finish()
}

#[test]
fn a_statement_during_the_faults_raises_the_limit_on_events() {
    let mut world = Scene::new(Founding::new(3, 3), None).world;
    for (fault_end, allowance) in [(0, 0), (world.time / TICK + 1, EVENTS_PER_TXN_MAX)] {
        world.options.fault_end = fault_end;
        let before = world.events_max();
        world.write_cell(NodeId(1));
        assert_eq!(world.events_max() - before, allowance);
    }
}

#[test]
fn a_move_may_wait_while_a_refill_needs_a_dead_node() -> Outcome {
    let mut scene = Scene::new(Founding { mix: Some(Mix::idle(1, simple(3))), ..Founding::new(3, 3) }, None);
    scene.world.found_tables();
    scene.settle()?;
    scene.world.wipe(NodeId(2));
    scene.run_for(100)?;
    scene.world.end_outage(NodeId(2));
    scene.world.begin_outage(NodeId(3), Outage::Dead);
    scene.run_for(1000)?;
    scene.add(4);
    scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
    scene.world.await_moves_without(NodeId(3));
    scene.checked()?;
    assert!(scene.world.tables().is_refilling_besides(NodeId(3)));
    assert!(scene.world.newest_cluster().metadata.moving.is_some());
    scene.world.end_outage(NodeId(3));
    scene.settle()
}
