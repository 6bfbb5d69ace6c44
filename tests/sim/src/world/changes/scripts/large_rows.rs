//! Transfers of a row that changes between any two of its pieces.

use super::{Outage, Outcome, Scene, with_small_journals};
use crate::reshape::{CELLS, Founding};
use crate::script::Ruling;
use cluster::Cluster;
use protocol::message::{Message, ReplyVerb};
use protocol::{NodeId, Size, TinySizes};

/// The row has at least this many pieces.
const PIECES: usize = 8;

/// Far more pieces than the row has.
const PIECES_MAX: usize = 60;

fn smallest_pieces() -> TinySizes {
    let piece = Size::new("piece of an entry", usize::MAX, 1);
    (1..1000).map(TinySizes::draw).find(|_| piece.get() == 1).expect("one seed in eight")
}

fn has_piece(message: &Message) -> bool {
    let Message::Reply(reply) = message else { return false };
    let page = match &reply.verb {
        ReplyVerb::EntriesFetched(page) => page,
        ReplyVerb::EntriesCompared(compared) => &compared.missing,
        _ => return false,
    };
    page.pieces.iter().any(|piece| piece.at.key.table == CELLS && piece.whole.is_some())
}

impl Scene {
    fn with_large_row(founding: Founding) -> Result<Self, String> {
        let mut scene = Self::new(founding, None);
        scene.world.run_ddl(NodeId(1), "ALTER TABLE lists.cells ADD large blob");
        scene.run_for(1000)?;
        scene
            .change_cells(1, &format!("INSERT INTO lists.cells (k, c, large) VALUES (0, 0, 0x{})", "ab".repeat(500)))?;
        Ok(scene)
    }

    /// Changes the row while each of its pieces is in flight.
    fn write_between_pieces(&mut self, is_done: impl Fn(&Cluster) -> bool) -> Outcome {
        self.world.network.rule =
            Some(Box::new(|_, _, message| if has_piece(message) { Ruling::Hold } else { Ruling::Pass }));
        for pieces in 0..PIECES_MAX {
            self.until_world("a piece", |world| !world.network.held.is_empty() || is_done(&world.newest_cluster()))?;
            if self.world.network.held.is_empty() {
                assert!(pieces >= PIECES, "a message has had more than a piece of the row");
                self.world.network.rule = None;
                return self.settle().and_then(|()| self.world.divergent_cell().map_or(Ok(()), Err));
            }
            self.change_cells(1, &format!("UPDATE lists.cells SET v = {pieces} WHERE k = 0 AND c = 0"))?;
            self.world.release_held(|_, _, _| true);
        }
        Err("the transfer does not end".to_owned())
    }
}

#[test]
fn a_move_ends_while_a_row_of_many_pieces_keeps_changing() -> Outcome {
    let _sizes = smallest_pieces();
    let mut scene = Scene::with_large_row(Founding::new(3, 2))?;
    scene.alter(1, 3);
    scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
    scene.write_between_pieces(|cluster| cluster.metadata.moving.is_none())?;
    scene.finish()
}

#[test]
fn a_rejoin_ends_while_a_row_of_many_pieces_keeps_changing() -> Outcome {
    let _sizes = smallest_pieces();
    let mut scene = Scene::with_large_row(with_small_journals(3))?;
    scene.fence(3, Outage::Dead, 1)?;
    scene.change_cells(1, "UPDATE lists.cells SET v = -1 WHERE k = 0 AND c = 0")?;
    scene.world.end_outage(NodeId(3));
    scene.write_between_pieces(|cluster| cluster.state_of(NodeId(3)) == "normal")?;
    scene.finish()
}
