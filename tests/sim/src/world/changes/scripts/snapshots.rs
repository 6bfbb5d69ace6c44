//! Snapshots while their rows move.

use super::{Scene, check};
use crate::reshape::Founding;
use cluster::MovePhase;
use protocol::message::SnapshotLoss;
use protocol::{Mutant, NodeId};
use snapshot::Error;

#[test]
fn a_snapshot_is_read_only_at_the_replicas_that_had_its_rows_before_a_move() {
    let script = |mutant: Option<Mutant>| {
        let mut scene = Scene::new(Founding::new(3, 1), mutant);
        scene.write(1)?;
        scene.run_for(200)?;
        let snapshot = scene.world.open_snapshot(NodeId(1));
        scene.world.await_snapshot(snapshot).map_err(|error| error.to_string())?;
        // With three replicas the shards merge into one, of which no node had all rows.
        for (factor, error) in [(2, None), (3, Some(Error::Lost(SnapshotLoss::Moved)))] {
            scene.alter(1, factor);
            scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
            scene.until("its end", |cluster| cluster.phase() == MovePhase::Stable)?;
            scene.write(1)?;
            scene.world.read_snapshot(snapshot, NodeId(2));
            let read = scene.world.await_snapshot(snapshot);
            if mutant.is_none() {
                assert_eq!(read.err(), error);
            }
        }
        scene.finish()
    };
    check(script, &[(Mutant::SnapshotIgnoresMoves, "T-SNAPSHOT")]);
}
