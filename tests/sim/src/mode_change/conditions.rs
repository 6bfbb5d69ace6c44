//! Statements with IF and serial reads, by the real [`conditions::Conditions`] until their partition is converted.
//!
//! They have partitions of their own. Each write appends its id to a list there, which [`history`] checks at the end.

use super::accord::{Requester, Txn};
use super::clients::Action;
use super::world::{Waiter, World};
use crate::conditions::history::{self, Operation, Seen};
use crate::conditions::rows_of;
use protocol::{Blob, NodeId};
use quorum::Consistency;
use quorum::conditions::{self, Effect, Verdict};
use quorum::mode_change::TaskResult;
use std::collections::BTreeMap;
use std::ops::Range;

/// Few, so that statements contend.
pub(super) const PARTITIONS: Range<i32> = 100..104;

/// What the clients have sent and learned.
#[derive(Default)]
pub(super) struct Registers {
    /// Each with its partition and its start. A write is unknown until its client learns more, and a read is `None` until it ends.
    operations: Vec<(i32, u64, Option<Operation>)>,
    /// The last write to each partition that a client has heard of.
    last: BTreeMap<i32, i32>,
}

impl Registers {
    /// Records what the client of a write has learned. Does nothing for a read.
    pub(super) fn end_write(&mut self, index: usize, seen: impl FnOnce(i32) -> Seen, now: u64) {
        let Some(operation) = &mut self.operations[index].2 else { return };
        let Seen::Unknown(id) = operation.seen else { unreachable!("a write ends once") };
        operation.seen = seen(id);
        operation.end = now;
    }

    /// Call it after a last read of each partition.
    pub(super) fn check(&self) -> Result<(), String> {
        for partition in PARTITIONS {
            let own = self.operations.iter().filter(|(of, ..)| *of == partition);
            let operations: Vec<Option<Operation>> = own.map(|(.., operation)| operation.clone()).collect();
            let Some(Some(Operation { seen: Seen::Read(order), .. })) = operations.last() else {
                return Err(format!("partition {partition} cannot be read after the change"));
            };
            history::check(&Vec::from_iter(operations.iter().flatten().cloned()), order)?;
        }
        Ok(())
    }
}

impl World {
    /// Appends to the list of `partition`. If `is_swap`, the condition is that no other write has followed the last known one.
    pub(super) fn append(&mut self, node: NodeId, partition: i32, is_swap: bool, level: Consistency) {
        let index = self.registers.operations.len();
        let id = index as i32 + 1;
        let expected = is_swap.then(|| self.registers.last.get(&partition).copied());
        let condition = match expected {
            Some(Some(last)) => format!("= {last}"),
            Some(None) => "= null".to_owned(),
            None => "!= 0".to_owned(),
        };
        let operation = Operation { start: self.time, end: u64::MAX, expected, seen: Seen::Unknown(id) };
        self.registers.operations.push((partition, self.time, Some(operation)));
        let text = format!("UPDATE q.t SET log = log + [{id}], last = {id} WHERE p = {partition} IF last {condition}");
        self.begin(node, &text, Action::Serial(index), level);
    }

    pub(super) fn read_serially(&mut self, node: NodeId, partition: i32) {
        let index = self.registers.operations.len();
        self.registers.operations.push((partition, self.time, None));
        let text = format!("SELECT log FROM q.t WHERE p = {partition}");
        self.begin(node, &text, Action::Serial(index), Consistency::QUORUM);
    }

    pub(super) fn on_serial_result(&mut self, index: usize, result: &Blob, is_transaction: bool) {
        let row = rows_of(result).into_iter().next().unwrap_or_default();
        let (partition, start, operation) = &mut self.registers.operations[index];
        let partition = *partition;
        let last = if operation.is_none() {
            let writes = row.concat();
            let last = writes.last().copied();
            *operation = Some(Operation { start: *start, end: self.time, expected: None, seen: Seen::Read(writes) });
            self.report.count("serial reads");
            last
        } else if row[0] == [1] {
            self.registers.end_write(index, Seen::Applied, self.time);
            self.report.count(match is_transaction {
                true if self.accord.has_changed() => "conditions applied after the change",
                true => "conditions applied by Accord during the change",
                false if self.accord.table().mode_change().is_some() => {
                    "conditions applied by quorums during the change"
                }
                false => "conditions applied before the change",
            });
            Some(index as i32 + 1)
        } else {
            // The result has the tested column, unless the partition is empty.
            let last = row.get(1).and_then(|last| last.first().copied());
            self.registers.end_write(index, |id| Seen::Refused(id, last), self.time);
            self.report.count("conditions that were false");
            last
        };
        self.registers.last.extend(last.map(|last| (partition, last)));
    }

    pub(super) fn on_register_result(&mut self, node: NodeId, ticket: u64, result: TaskResult) {
        let verdict = match result {
            TaskResult::Executed(result) => Verdict::Executed(result),
            TaskResult::Failed(why) => Verdict::Refused(conditions::Error::Overloaded(why)),
            _ => Verdict::Unknown,
        };
        self.give_conditions(node, conditions::Input::Verdict(ticket, verdict));
    }

    pub(super) fn give_conditions(&mut self, node: NodeId, input: conditions::Input) {
        let now = self.now();
        let host = self.host_mut(node);
        let incarnation = host.incarnation;
        let Some(process) = &mut host.process else { return };
        for effect in process.conditions.step(now, input) {
            match effect {
                Effect::Submit(ticket, submission) => self.submit(node, submission, Waiter::Conditions(ticket)),
                Effect::Transact(ticket, transaction) => {
                    let txn = Txn { keys: vec![transaction.key], body: transaction.body };
                    self.transact(node, txn, Requester::Conditions(node, incarnation, ticket));
                }
                Effect::Answer(id, answer) => self.on_serial_answer(id, answer),
            }
        }
    }
}
