//! The answers that go to a backup command in pieces, because the client port would close the connection.

use backup::pieces::{self, Piece};
use backup::wire::Reply;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// The largest response that the command's connection takes, and what the framing may add to an answer.
const BODY_MAX: u64 = 64 << 20;
const FRAMING_MAX: u64 = 64 << 10;

/// The most answers that a node keeps, and how long it keeps one whose command asks for no further piece.
const REPLIES_MAX: usize = 4;
const IDLE_MAX: Duration = Duration::from_secs(30);

struct Unsent {
    pieces: VecDeque<Piece>,
    used_at: Instant,
}

/// The rest of each answer, by the number of its connection.
#[derive(Clone, Default)]
pub(super) struct LargeReplies(Rc<RefCell<BTreeMap<u64, Unsent>>>);

/// Whether an encoded answer is too large for a connection that may have `output_max` unsent bytes.
pub(super) fn is_too_large(encoded: &[u8], output_max: u64) -> bool {
    pieces::is_large(encoded) && encoded.len() as u64 + FRAMING_MAX > output_max.min(BODY_MAX)
}

impl LargeReplies {
    /// Keeps the pieces of an answer, and returns the first.
    pub(super) fn begin(&self, connection: u64, pieces: VecDeque<Piece>) -> Result<Reply, String> {
        let mut all = self.0.borrow_mut();
        if all.len() >= REPLIES_MAX {
            return Err(format!("the node sends at most {REPLIES_MAX} very large rows at once"));
        }
        all.insert(connection, Unsent { pieces, used_at: Instant::now() });
        drop(all);
        spawn_local(self.clone().expire(connection));
        self.next(connection)
    }

    pub(super) fn next(&self, connection: u64) -> Result<Reply, String> {
        let mut all = self.0.borrow_mut();
        let unsent = all.get_mut(&connection).ok_or("the rest of the node's answer has expired")?;
        let piece = unsent.pieces.pop_front().expect("an answer is kept only while it has pieces");
        unsent.used_at = Instant::now();
        if unsent.pieces.is_empty() {
            all.remove(&connection);
        }
        Ok(Reply::Piece(piece))
    }

    async fn expire(self, connection: u64) {
        while self.0.borrow().get(&connection).is_some_and(|unsent| unsent.used_at.elapsed() < IDLE_MAX) {
            sleep(IDLE_MAX).await;
        }
        self.0.borrow_mut().remove(&connection);
    }
}
