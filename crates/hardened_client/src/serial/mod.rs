//! Statements on serial tables, which are linearizable within a partition and may have conditions.
//!
//! The writers of a partition agree on each write by Paxos, with three of its entries as registers in which the highest
//! value wins (`registers.rs`). Replicas store them like rows and decide nothing. So a liar can do no more to them than to
//! a row, and hints, repair, moves, revocation and backups carry them along. The writers must follow the protocol; one
//! that does not could also overwrite the rows.
//!
//! A write takes effect when its commit is read or stored on a quorum. Readers therefore need no ballot and no right to
//! write. `tests/sim/tests/serial_model.rs` is a model of the protocol.
//!
//! Replicas issue no certificates, because those would only restrain such a writer.

mod reading;
mod registers;
mod writing;

use super::Unsigned;
use cql_txn::by_timestamp::{self, PartitionChange};
use cql_txn::{At, Class, Error};
use protocol::{Blob, Bytes, Key, Micros, Now};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::query::{Answer, Query};
use reading::Reading;
use writing::Writing;

pub use registers::newly_proposed;

/// Writes to entries: the name of each, and a body whose signer is yet to be set. See [`super::Verifier::adopt`].
pub type Bodies = Vec<(Bytes, Bytes)>;

/// What a statement needs next. Call [`SerialRun::step`] again once that has succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SerialStep {
    /// Query these partitions, given by the index of their key, and pass each answer to [`SerialRun::found`].
    Read(Vec<(usize, Query)>),
    /// Check and encode this change of the only partition, and pass it to [`SerialRun::prepared`].
    Prepare(PartitionChange),
    /// Sign these, and write them to the only partition.
    Write(Bodies),
    /// Let another writer go on for this long.
    Pause(Micros),
    /// The result.
    Done(Blob),
}

/// Why a statement has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SerialError {
    /// The statement is invalid, and has written nothing.
    #[error("{0}")]
    Invalid(#[from] Error),
    /// The write may have been applied.
    #[error("too many other writes to the partition have followed to tell whether this one was applied")]
    Overtaken,
}

enum Machine {
    Reading(Box<Reading>),
    Writing(Box<Writing>),
}

/// One statement.
pub struct SerialRun {
    keys: Vec<Key>,
    machine: Machine,
}

fn invalid(message: &str) -> SerialError {
    Error::new(Class::Invalid, At::NOWHERE, message).into()
}

impl SerialRun {
    /// Starts the plan `body` on its `keys`. `id` must be random. Fails if it writes several partitions.
    pub fn new(now: Now, body: Blob, keys: Vec<Key>, id: u64, mutant: Option<Mutant>) -> Result<Self, SerialError> {
        let mutant = mutant.filter(|_| cfg!(feature = "mutants"));
        let machine = match &keys[..] {
            _ if !by_timestamp::writes(&body) => {
                Machine::Reading(Box::new(Reading::new(now, body, keys.clone(), mutant)))
            }
            [key] => Machine::Writing(Box::new(Writing::new(body, key.clone(), id, mutant))),
            _ => return Err(invalid("a statement or batch that writes a serial table must stay within one partition")),
        };
        Ok(Self { keys, machine })
    }

    /// The key with this index.
    pub fn key(&self, index: usize) -> &Key {
        &self.keys[index]
    }

    /// Whether the statement has writes.
    pub fn is_write(&self) -> bool {
        matches!(self.machine, Machine::Writing(_))
    }

    /// Whether the statement may be applied even if it is abandoned now.
    pub fn is_in_doubt(&self) -> bool {
        matches!(&self.machine, Machine::Writing(writing) if writing.is_in_doubt())
    }

    /// The next step.
    pub fn step(&mut self, now: Now) -> Result<SerialStep, SerialError> {
        match &mut self.machine {
            Machine::Reading(reading) => reading.step(),
            Machine::Writing(writing) => writing.step(now),
        }
    }

    /// Accepts the answer to a query of the last step.
    pub fn found(&mut self, index: usize, query: Query, answer: Answer) {
        match &mut self.machine {
            Machine::Reading(reading) => reading.found(index, query, answer),
            Machine::Writing(writing) => writing.found(query, answer),
        }
    }

    /// Accepts the result of [`SerialStep::Prepare`].
    pub fn prepared(&mut self, change: Unsigned) {
        if let Machine::Writing(writing) = &mut self.machine {
            writing.prepared(change.into_bodies());
        }
    }
}
