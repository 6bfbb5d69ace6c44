//! Lets the statements of one thread share their snapshots, so that many at once cost the replicas little more than a few.
//!
//! A statement joins only a snapshot whose opening has not begun. An earlier one might lack an acknowledged write.

use super::{ask, unexpected};
use crate::error::Error;
use crate::server::Server;
use protocol::TableId;
use protocol::message::SnapshotId;
use snapshot::{Point, Request, Response};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep_until};

/// This many snapshots of a table open without a pause.
const IMMEDIATE_MAX: usize = 4;

/// The pause before a further one doubles with each that is in use, up to this time.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a new snapshot of a table collects statements, if `held` others are in use. Each pin makes the writes to its
/// table dearer.
fn pause(held: usize) -> Duration {
    match held.checked_sub(IMMEDIATE_MAX) {
        Some(beyond) => Duration::from_millis(1 << beyond.min(16)).min(PAUSE_MAX),
        None => Duration::ZERO,
    }
}

/// The snapshots that the statements of one thread use, oldest first.
#[derive(Default)]
pub(crate) struct StatementSnapshots(RefCell<Vec<Weak<StatementSnapshot>>>);

/// A snapshot of one table, which ends with the last statement that uses it.
pub(crate) struct StatementSnapshot {
    server: Rc<Server>,
    id: SnapshotId,
    table: TableId,
    group: u8,
    /// When its opening begins.
    due: Instant,
    has_begun: Cell<bool>,
    opened: OnceCell<Result<Point, Error>>,
}

impl StatementSnapshot {
    /// A snapshot that will have every transaction which was acknowledged before this call.
    pub(crate) fn join(server: &Rc<Server>, table: TableId, group: u8) -> Rc<Self> {
        let mut all = server.statement_snapshots.0.borrow_mut();
        all.retain(|snapshot| snapshot.strong_count() > 0);
        let of_table = || all.iter().filter_map(Weak::upgrade).filter(|snapshot| snapshot.table == table);
        if let Some(waiting) = of_table().find(|snapshot| !snapshot.has_begun.get()) {
            return waiting;
        }
        let snapshot = Rc::new(Self {
            server: Rc::clone(server),
            id: SnapshotId::of_statements(u128::from_be_bytes(server.moment().random) as u64),
            table,
            group,
            due: Instant::now() + pause(of_table().count()),
            has_begun: Cell::new(false),
            opened: OnceCell::new(),
        });
        all.push(Rc::downgrade(&snapshot));
        snapshot
    }

    /// Opens the snapshot, unless another statement does.
    pub(crate) async fn point(&self) -> Result<Point, Error> {
        self.opened.get_or_init(|| self.open()).await.clone()
    }

    async fn open(&self) -> Result<Point, Error> {
        if Instant::now() < self.due {
            sleep_until(self.due).await;
        }
        self.has_begun.set(true);
        match ask(&self.server, Request::OpenTable(self.id, self.table, self.group)).await {
            Ok(Response::Opened(at, _)) => Ok(Point { id: self.id, at }),
            Ok(_) => Err(unexpected()),
            Err(error) if error == snapshot::Error::Full.into() => {
                Err(Error::Overloaded("too many scans and aggregates are running in the cluster; try again".into()))
            }
            Err(error) => Err(error),
        }
    }
}

impl Drop for StatementSnapshot {
    fn drop(&mut self) {
        if self.has_begun.get()
            && let Some(snapshots) = self.server.backend().snapshots()
        {
            snapshots.release(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_snapshots_in_use() {
        assert_eq!([0, 3, 4, 8, 14, usize::MAX].map(|held| pause(held).as_millis()), [0, 0, 1, 16, 1000, 1000]);
    }
}
