//! Schema changes beside a replica that cannot learn of a drop.

use super::{Outage, Outcome, Scene, check};
use crate::reshape::{Founding, simple};
use protocol::{Mutant, NodeId};

const CREATE: &str = "CREATE TABLE side.probe (k int PRIMARY KEY)";

impl Scene {
    /// Three nodes, each with the only copy of a part of `side.probe`.
    fn with_single_copies(mutant: Option<Mutant>) -> Result<Self, String> {
        let mut scene = Self::new(Founding::new(3, 3), mutant);
        assert!(scene.is_acknowledged(&format!("CREATE KEYSPACE side WITH {}", simple(1)))?);
        assert!(scene.is_acknowledged(CREATE)?);
        Ok(scene)
    }

    fn restart_first_node(&mut self, keeps_saved_drops: bool) -> Outcome {
        self.world.begin_outage(NodeId(1), Outage::Dead);
        if !keeps_saved_drops {
            self.world.hosts[0].stored.drops = Default::default();
        }
        self.world.end_outage(NodeId(1));
        self.run_for(1000)
    }

    /// Fails unless node 1 acknowledges statements on the keyspace `lists`.
    fn change_other_keyspace(&mut self) -> Outcome {
        for text in ["CREATE TABLE lists.more (k int PRIMARY KEY)", "DROP TABLE lists.more"] {
            let before = self.world.counters.get("schema agreed");
            self.world.run_ddl(NodeId(1), text);
            self.until_world(text, |world| world.counters.get("schema agreed") > before)?;
        }
        Ok(())
    }

    fn acknowledged_version(&self) -> u64 {
        self.world.changes.acknowledged.as_ref().map_or(0, |schema| schema.version)
    }

    /// Runs a statement that changes the schema at node 1.
    fn is_acknowledged(&mut self, text: &str) -> Result<bool, String> {
        let before = self.world.hosts[0].agent.schema().version;
        self.world.run_ddl(NodeId(1), text);
        self.until_world(text, |world| world.hosts[0].agent.schema().version > before)?;
        self.run_for(2000)?;
        Ok(self.acknowledged_version() > before)
    }
}

#[test]
fn a_statement_after_a_drop_waits_until_the_drop_is_enforced() {
    for (restarts, keeps_saved_drops) in [(false, true), (true, true), (true, false)] {
        let script = |mutant| -> Outcome {
            let mut scene = Scene::with_single_copies(mutant)?;
            scene.world.begin_outage(NodeId(3), Outage::Dead);
            if scene.is_acknowledged("DROP TABLE side.probe")? {
                return Err("the drop is acknowledged".to_owned());
            }
            if restarts {
                scene.restart_first_node(keeps_saved_drops)?;
            }
            assert!(!scene.is_acknowledged(CREATE)?, "node 3 would still serve the old table");
            let version = scene.world.hosts[0].agent.schema().version;
            scene.world.end_outage(NodeId(3));
            scene.run_for(2000)?;
            assert_eq!(scene.acknowledged_version(), version);
            scene.finish()
        };
        check(script, &[(Mutant::DropNotAwaited, "the drop is acknowledged")]);
    }
}

#[test]
fn a_drop_that_waits_delays_no_statement_on_another_keyspace() -> Outcome {
    let mut scene = Scene::with_single_copies(None)?;
    scene.world.begin_outage(NodeId(3), Outage::Dead);
    assert!(!scene.is_acknowledged("DROP TABLE side.probe")?);
    scene.change_other_keyspace()?;
    for keeps_saved_drops in [true, false] {
        scene.restart_first_node(keeps_saved_drops)?;
        scene.change_other_keyspace()?;
    }
    scene.world.end_outage(NodeId(3));
    scene.finish()
}

#[test]
fn after_a_restart_a_dropped_keyspace_delays_the_statements_with_its_name() -> Outcome {
    let mut scene = Scene::with_single_copies(None)?;
    scene.world.begin_outage(NodeId(3), Outage::Dead);
    assert!(!scene.is_acknowledged("DROP KEYSPACE side")?);
    scene.restart_first_node(true)?;
    scene.change_other_keyspace()?;
    assert!(!scene.is_acknowledged(&format!("CREATE KEYSPACE side WITH {}", simple(3)))?);
    scene.restart_first_node(false)?;
    assert!(!scene.is_acknowledged(CREATE)?, "node 3 would still serve the old table");
    scene.world.end_outage(NodeId(3));
    scene.finish()
}

#[test]
fn an_enforced_drop_delays_no_statement_in_a_later_outage() {
    let script = |mutant| -> Outcome {
        let mut scene = Scene::with_single_copies(mutant)?;
        // Node 1 has no statement waiting while the drop takes effect.
        scene.world.run_ddl(NodeId(2), "DROP TABLE side.probe");
        scene.run_for(2000)?;
        scene.world.begin_outage(NodeId(3), Outage::Dead);
        assert!(scene.is_acknowledged(CREATE)?);
        scene.restart_first_node(true)?;
        assert!(scene.is_acknowledged("ALTER TABLE side.probe ADD v int")?);
        scene.world.end_outage(NodeId(3));
        scene.finish()
    };
    check(script, &[]);
}
