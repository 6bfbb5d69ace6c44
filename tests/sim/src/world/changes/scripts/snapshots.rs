//! Snapshots while their rows move.

use super::{Scene, check};
use crate::reshape::Founding;
use cluster::MovePhase;
use protocol::{Mutant, NodeId};

#[test]
fn a_snapshot_is_read_only_at_the_replicas_that_had_its_rows_before_a_move() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(3, 1), mutant);
        scene.write(1)?;
        scene.run_for(200)?;
        let snapshot = scene.world.open_snapshot(NodeId(1));
        scene.world.await_snapshot(snapshot).map_err(|error| error.to_string())?;
        scene.alter(1, 3);
        scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
        scene.until("its end", |cluster| cluster.phase() == MovePhase::Stable)?;
        scene.write(1)?;
        for node in 1..=3 {
            scene.world.read_snapshot(snapshot, NodeId(node));
            scene.world.await_snapshot(snapshot).map_err(|error| error.to_string())?;
        }
        scene.finish()
    };
    check(script, &[(Mutant::SnapshotIgnoresMoves, "T-SNAPSHOT")]);
}
