//! The node's log as its stores see it: one journal, one batch per go of a store.

use crate::node::peers::metadata::Facts;
use crate::node::startup::failpoint;
use command_store::actor::{Loaded, Log, Position};
use journal::{Batch, Error, Journal, Kind, Lsn, Room, Stats, Stored};
use protocol::{Command, CommandDiff, Status, StoreId, TxnId, codec};
use std::cell::RefCell;
use std::path::Path;
use tokio::sync::oneshot;

/// Version of a delta record for the journal; the delta carries its own as well.
const DELTA_VERSION: u8 = 1;

/// The journal in the hands of the stores of one thread.
pub(crate) struct NodeLog {
    /// Gone once the node has closed it.
    journal: Option<Journal>,
    batch: Batch,
    buffer: Vec<u8>,
}

impl NodeLog {
    pub(crate) fn new(journal: Journal) -> Self {
        Self { batch: journal.batch(), journal: Some(journal), buffer: Vec::new() }
    }

    /// The journal, to be closed; stores that still run are told that it is gone.
    pub(crate) fn take(&mut self) -> Option<Journal> {
        self.journal.take()
    }

    /// Asks for a clock reservation; the position at which it is durable.
    pub(crate) fn reserve(&mut self, upto: u64) -> Result<Position, String> {
        let reserved = self.open().and_then(|journal| journal.reserve_hlc(upto));
        reserved.map(position).map_err(|error| error.to_string())
    }

    /// Writes down what the node must know after a restart; the position at which it is durable.
    pub(crate) fn note(&mut self, facts: &Facts) -> Result<Position, String> {
        let noted = self.open().and_then(|journal| {
            let mut batch = journal.batch();
            facts.push(&mut batch)?;
            journal.append(&mut batch)
        });
        noted.map(position).map_err(|error| error.to_string())
    }

    /// Gives up all segments that end by `end`. False if there was none.
    ///
    /// *Errors*: a journal that has failed, or files that cannot be removed.
    pub(crate) async fn give_up(log: &RefCell<Self>, end: Lsn) -> Result<bool, crate::Error> {
        let failed = |error: Error| crate::Error::Failed(error.to_string());
        loop {
            let (tell, told) = oneshot::channel();
            let done = move |forgotten| {
                // whoever waited may have been stopped
                let _ = tell.send(forgotten);
            };
            log.borrow_mut().open().and_then(|journal| journal.forget_below(end, done)).map_err(failed)?;
            let ended = |_| crate::Error::Failed("the journal has ended".to_owned());
            let mut forgotten = told.await.map_err(ended)?.map_err(failed)?;
            if forgotten.held.is_empty() {
                return Ok(!forgotten.segments.is_empty());
            }
            log.borrow_mut().open().and_then(|journal| journal.append(&mut forgotten.held)).map_err(failed)?;
        }
    }

    /// Position after the last append.
    pub(crate) fn appended(&self) -> Position {
        self.journal.as_ref().map_or(Position(0), |journal| position(journal.appended()))
    }

    /// Bytes that wait for the disk.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, Journal::pending_bytes)
    }

    /// What the disk has room for; a journal that is closed has room for nothing new, and that is not its fault.
    pub(crate) fn room(&self) -> Room {
        self.journal.as_ref().map_or(Room::Ample, Journal::room)
    }

    /// Leaves the rows what they need to be written down.
    pub(crate) fn leave_free(&self, bytes: u64) {
        if let Some(journal) = &self.journal {
            journal.leave_free(bytes);
        }
    }

    /// Why there is not ample room, and what to do.
    pub(crate) fn shortage(&self) -> Option<Error> {
        self.journal.as_ref().and_then(Journal::shortage)
    }

    /// Figures of the journal; `None` once it is closed.
    pub(crate) fn stats(&self) -> Option<Stats> {
        self.journal.as_ref().map(Journal::stats)
    }

    fn open(&mut self) -> Result<&mut Journal, Error> {
        self.journal.as_mut().ok_or(Error::Closed("journal"))
    }
}

fn position(lsn: Lsn) -> Position {
    Position(lsn.0)
}

impl Log for NodeLog {
    fn push(&mut self, store: StoreId, txn_id: TxnId, diff: &CommandDiff) -> Result<(), String> {
        match diff.status {
            Some(Status::PreAccepted) => failpoint::hit("store-pre-accept"),
            Some(Status::PreApplied | Status::Applied) => failpoint::hit("store-apply"),
            _ => {}
        }
        self.buffer.clear();
        codec::encode_diff(diff, &mut self.buffer);
        let id = txn_id.as_timestamp().to_bytes();
        let pushed = self.batch.push(Kind::COMMAND_DELTA, DELTA_VERSION, store.0, &id, &self.buffer);
        pushed.map_err(|error| format!("{txn_id}: {error}"))
    }

    fn commit(&mut self) -> Result<Position, String> {
        let mut batch = std::mem::take(&mut self.batch);
        let appended = self.open().and_then(|journal| journal.append(&mut batch));
        self.batch = batch;
        appended.map(position).map_err(|error| error.to_string())
    }

    fn load(&mut self, store: StoreId, txn_id: TxnId, answer: Loaded) -> Result<bool, String> {
        let id = txn_id.as_timestamp().to_bytes();
        let answer = Box::new(move |read: Result<Vec<Stored>, Error>| {
            answer(read.map_err(|error| error.to_string()).and_then(|records| fold(txn_id, &records)));
        });
        match self.open().and_then(|journal| journal.read(store.0, &id, answer)) {
            Ok(()) => Ok(true),
            Err(Error::ReadsFull { .. }) => Ok(false),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// The command that is the fold of its records.
fn fold(txn_id: TxnId, records: &[Stored]) -> Result<Command, String> {
    let mut command = Command::default();
    for record in records {
        record
            .kind
            .check_version(record.version, Path::new("journal"))
            .map_err(|error| format!("{txn_id}: {error}"))?;
        let diff = codec::decode_diff(&record.payload);
        command.fold(&diff.map_err(|error| format!("{txn_id}: delta in the journal: {error}"))?);
    }
    Ok(command)
}
