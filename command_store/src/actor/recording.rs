//! Records a store's writes for a backup, from before its row files are pinned until its point is complete.

use super::{CommandStoreActor, Log};
use crate::Cut;
use actix::{Context, Handler, Message, MessageResult};
use protocol::{Bytes, Hlc, Key, RoutingKey, Timestamp, TxnId};
use std::collections::BTreeMap;

/// A recording is abandoned once it has this many bytes.
const BYTES_MAX: usize = 256 << 20;

/// The execution time and the local writes of a transaction.
pub type Recorded = (Timestamp, Vec<(Key, Bytes)>);

type KeyFilter = Box<dyn Fn(RoutingKey) -> bool + Send>;

struct Recording {
    /// Only writes below it are kept.
    point: Hlc,
    /// In the order in which they were applied.
    writes: Vec<Recorded>,
    bytes: usize,
    is_awaited: KeyFilter,
}

/// By a number that the node chooses. The node limits how many there are.
#[derive(Default)]
pub(super) struct Recordings(BTreeMap<u64, Recording>);

impl Recordings {
    pub(super) fn add(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        if self.0.is_empty() {
            return;
        }
        let size = |(key, write): &(Key, Bytes)| size_of::<(Key, Bytes)>() + key.partition.len() + write.len();
        for recording in self.0.values_mut().filter(|recording| at.hlc() < recording.point) {
            recording.bytes += size_of::<Recorded>() + writes.iter().map(size).sum::<usize>();
            recording.writes.push((at, writes.to_vec()));
        }
        self.0.retain(|_, recording| recording.bytes <= BYTES_MAX);
    }
}

/// Starts the recording with this number. Its probes count the unfinished writes to the keys that pass the filter.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StartRecording(pub u64, pub KeyFilter);

impl<L: Log> Handler<StartRecording> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, StartRecording(number, is_awaited): StartRecording, _: &mut Context<Self>) {
        self.0
            .borrow_mut()
            .recordings
            .0
            .insert(number, Recording { point: Hlc(u64::MAX), writes: Vec::new(), bytes: 0, is_awaited });
    }
}

/// Limits a recording to the writes below a point, if one is given. Returns their number with the store's state at the
/// same instant, or `None` if the recording was abandoned. The highest time includes the node's clock. The last field
/// has the transactions that the backup leaves out.
#[derive(Message)]
#[rtype(result = "Option<(u64, Cut)>")]
pub struct ProbeRecording(pub u64, pub Option<Hlc>, pub Option<Vec<TxnId>>);

impl<L: Log> Handler<ProbeRecording> for CommandStoreActor<L> {
    type Result = MessageResult<ProbeRecording>;

    fn handle(
        &mut self,
        ProbeRecording(number, point, left_out): ProbeRecording,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let runner = &mut *self.0.borrow_mut();
        if runner.has_failed {
            return MessageResult(None);
        }
        let Some(recording) = runner.recordings.0.get_mut(&number) else { return MessageResult(None) };
        if let Some(point) = point
            && point < recording.point
        {
            recording.point = point;
            recording.writes.retain(|(at, _)| at.hlc() < point);
        }
        let cut = runner.machine.cut_of(recording.point, &recording.is_awaited, left_out.as_deref());
        let highest = cut.highest.max(runner.clock.read((runner.callbacks.now)()));
        MessageResult(Some((recording.writes.len() as u64, Cut { highest, ..cut })))
    }
}

/// Ends a recording and returns it, unless it was abandoned.
#[derive(Message)]
#[rtype(result = "Option<Vec<Recorded>>")]
pub struct TakeRecording(pub u64);

impl<L: Log> Handler<TakeRecording> for CommandStoreActor<L> {
    type Result = MessageResult<TakeRecording>;

    fn handle(&mut self, TakeRecording(number): TakeRecording, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.0.borrow_mut().recordings.0.remove(&number).map(|recording| recording.writes))
    }
}
