//! A model of Accord: one copy of the rows, and one order of execution.

use cql_txn::CqlSemantics;
use protocol::{Blob, Epoch, Hlc, Key, MemoryPartition, NodeId, Semantics, Timestamp, TxnId, TxnKind};
use quorum::conditions::Transaction;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Accord {
    rows: BTreeMap<Key, MemoryPartition>,
    /// The last execution time.
    clock: u64,
}

impl Accord {
    /// Executes a transaction whose coordinator proposes `time`. An ephemeral read takes that time, and leaves no trace.
    pub(super) fn execute(&mut self, Transaction { kind, key, body }: &Transaction, time: u64) -> Blob {
        let is_ordered = *kind != TxnKind::EphemeralRead;
        if is_ordered {
            self.clock = time.max(self.clock + 1);
        }
        let at = Timestamp::new(Epoch(1), Hlc(if is_ordered { self.clock } else { time }), 0, NodeId(0));
        let rows = self.rows.entry(key.clone()).or_default();
        rows.purge(&CqlSemantics, key.table, Hlc(self.clock.saturating_sub(1)));
        let data = CqlSemantics.read(body, key, &mut &*rows, at);
        let execution = CqlSemantics.execute(body, TxnId::NONE, at, &[(key.clone(), data.into())]);
        assert!(*kind == TxnKind::Write || execution.writes.is_empty(), "a read writes nothing");
        for (_, write) in &execution.writes {
            rows.apply(&CqlSemantics, key.table, at, write).expect("a known format");
        }
        execution.result
    }
}
