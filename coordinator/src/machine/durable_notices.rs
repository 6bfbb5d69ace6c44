//! Batches `InformDurable` for each recipient.
//!
//! A batch for each set of recipients would give a node one message for every combination of replica sets. A notice only
//! lets a replica free memory and stop its progress checks, so no delay is unsafe.

use protocol::message::{InformDurable, Message};
use protocol::{Durability, Effect, Effects, Micros, NodeId, NodeSet, TxnId};
use smallvec::SmallVec;

/// Maximum transaction ids in one `InformDurable` message.
const IDS_MAX: usize = 256;

/// The pending notices. A recipient without one has no batch.
#[derive(Debug, Default)]
pub(super) struct DurableNotices {
    batches: Vec<Batch>,
    /// The earliest [`Batch::due`].
    due: Option<Micros>,
}

#[derive(Debug)]
struct Batch {
    to: NodeId,
    ids: SmallVec<TxnId, 16>,
    since: Micros,
    due: Micros,
}

impl DurableNotices {
    /// Tells each of `recipients` within `delay` that `id` is durable.
    pub(super) fn add(&mut self, recipients: &NodeSet, id: TxnId, now: Micros, delay: Micros, out: &mut Effects) {
        let due = now + delay;
        let mut is_any_full = false;
        for to in recipients.iter() {
            let index = self.batches.iter().position(|batch| batch.to == to).unwrap_or_else(|| {
                self.batches.push(Batch { to, ids: SmallVec::new(), since: now, due });
                self.batches.len() - 1
            });
            let batch = &mut self.batches[index];
            batch.ids.push(id);
            batch.due = batch.due.min(due);
            is_any_full |= batch.ids.len() >= IDS_MAX;
            self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
        }
        if is_any_full {
            self.send(|batch| batch.ids.len() >= IDS_MAX, out);
        }
    }

    pub(super) fn due(&self) -> Option<Micros> {
        self.due
    }

    pub(super) fn flush_due(&mut self, now: Micros, out: &mut Effects) {
        if self.due.is_some_and(|due| due <= now) {
            self.send(|batch| batch.due <= now, out);
        }
    }

    /// Sends the batches of `recipients` that began by `cutoff`. They then share the frame of an Apply, and wake no thread.
    pub(super) fn send_with_apply(&mut self, recipients: &NodeSet, cutoff: Micros, out: &mut Effects) {
        self.send(|batch| batch.since <= cutoff && recipients.contains(batch.to), out);
    }

    /// Equal batches become one message, which is encoded once.
    fn send(&mut self, is_chosen: impl Fn(&Batch) -> bool, out: &mut Effects) {
        let mut chosen: SmallVec<Batch, 3> = self.batches.extract_if(.., |batch| is_chosen(batch)).collect();
        while let Some(Batch { to, ids, .. }) = chosen.pop() {
            let equal = chosen.iter().filter(|other| other.ids == ids).map(|other| other.to);
            let to: NodeSet = equal.chain([to]).collect();
            chosen.retain(|other| !to.contains(other.to));
            let notice = InformDurable { durability: Durability::Majority, ids: ids[..].into() };
            out.push(Effect::Send { to, message: Message::InformDurable(notice) });
        }
        self.due = self.batches.iter().map(|batch| batch.due).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc, TxnShape};

    const DELAY: Micros = Micros(25);

    fn add(notices: &mut DurableNotices, to: &[u32], number: u64, delay: Micros, out: &mut Effects) {
        let id = TxnId::new(Epoch(1), Hlc(number), NodeId(1), TxnShape::default());
        notices.add(&to.iter().copied().map(NodeId).collect(), id, Micros(0), delay, out);
    }

    /// The recipients and the number of ids of each message.
    fn sent(out: &mut Effects) -> Vec<(Vec<u32>, usize)> {
        let describe = |effect| match effect {
            Effect::Send { to, message: Message::InformDurable(notice) } => {
                (to.iter().map(|node| node.0).collect(), notice.ids.len())
            }
            other => panic!("{other:?}"),
        };
        let mut sent = Vec::from_iter(out.drain().map(describe));
        sent.sort();
        sent
    }

    #[test]
    fn each_recipient_gets_one_message_by_its_earliest_deadline() {
        let mut notices = DurableNotices::default();
        let mut out = Effects::default();
        add(&mut notices, &[1, 2], 1, DELAY, &mut out);
        add(&mut notices, &[1, 2, 3, 4], 2, Micros(100), &mut out);
        add(&mut notices, &[1, 2, 3, 4, 5, 6], 3, Micros(100), &mut out);
        notices.flush_due(DELAY, &mut out);
        assert_eq!((sent(&mut out), notices.due()), (vec![(vec![1, 2], 3)], Some(Micros(100))));
        notices.send_with_apply(&[1, 3, 4].map(NodeId).into_iter().collect(), Micros(0), &mut out);
        assert_eq!(sent(&mut out), [(vec![3, 4], 2)]);
        notices.flush_due(Micros(100), &mut out);
        assert_eq!((sent(&mut out), notices.due()), (vec![(vec![5, 6], 1)], None));
    }

    #[test]
    fn a_full_batch_leaves_at_once() {
        let mut notices = DurableNotices::default();
        let mut out = Effects::default();
        for number in 0..IDS_MAX as u64 {
            add(&mut notices, if number == 0 { &[1] } else { &[1, 2] }, number, DELAY, &mut out);
        }
        assert_eq!((sent(&mut out), notices.due()), (vec![(vec![1], IDS_MAX)], Some(DELAY)));
    }
}
