//! The entries of hardened tables as a replica stores them, which depends on the revocations in its policy.

use protocol::{
    Blob, Bytes, Entry, Execution, Hlc, Key, PartitionReader, Purge, RangeReader, RowFormat, Semantics, TableId,
    Timestamp, TxnId, UnknownFormat,
};
use quorum_protocol::format::Format;
use quorum_protocol::hardened::{Policy, Rules, envelope};
use std::sync::Arc;

/// Like [`Format`], but the writes of a revoked client displace nothing, and are removed once they are void.
///
/// A replica may hold a write that the revocation does not countersign. If that displaced a later write with a lower
/// timestamp, the replica would acknowledge what it does not keep.
///
/// The function returns the replica's policy. It must follow `quorum::Effect::SavePolicy` before any later write.
#[derive(Clone, Copy, Debug)]
pub struct PolicyFormat<P>(pub P);

impl<P: Fn() -> Option<Arc<Policy>> + Send + Sync + 'static> RowFormat for PolicyFormat<P> {
    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Format.entries(table, at, write)
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Format.split(table, partition)
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        let policy = (self.0)();
        Ok(Format::merged_under(table, policy.as_ref().and_then(|policy| policy.rules(table)), name, one, other))
    }

    fn check(&self, table: TableId, name: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
        Format.check(table, name, value)
    }

    fn purge<'h>(&self, table: TableId, header: Option<&'h [u8]>, horizon: Hlc) -> Purge<'h> {
        let Some(policy) = (self.0)().filter(|policy| policy.rules(table).is_some_and(Rules::has_custodian)) else {
            return Format.purge(table, header, horizon);
        };
        let deleted = envelope::Deleted::new(policy.rules(table), header);
        Box::new(move |name, value| {
            let rules = policy.rules(table).expect("the policy has the table");
            deleted.purge_under(rules, name, value)
        })
    }

    fn is_void<'h>(&self, table: TableId, header: Option<&'h [u8]>) -> protocol::IsVoid<'h> {
        Format.is_void(table, header)
    }

    fn horizon_may_fall(&self) -> bool {
        Format.horizon_may_fall()
    }

    fn purge_due(&self, table: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        Format.purge_due(table, name, value, purged)
    }

    fn deleted_spans(&self, table: TableId, header: &[u8], horizon: Hlc) -> Vec<protocol::Span> {
        Format.deleted_spans(table, header, horizon)
    }

    fn indexer(&self, definition: &[u8]) -> Option<protocol::Indexer> {
        Format.indexer(definition)
    }
}

impl<P: Fn() -> Option<Arc<Policy>> + Send + Sync + 'static> Semantics for PolicyFormat<P> {
    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        Format::run_query(self, body, key, rows, at)
    }

    fn conditional_range_reader<'a>(&'a self, body: &'a Blob, condition: &[u8]) -> Option<Box<dyn RangeReader + 'a>> {
        Format.conditional_range_reader(body, condition)
    }

    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        Format.execute(body, id, at, data)
    }
}
