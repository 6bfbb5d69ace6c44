//! What the workers, the client port and the peers may ask of the services, which are built on top of the workers.

use crate::Boxed;
use crate::schema::board::SchemaBoard;
use cql_server::{Answer, Caller, Error, FeedQuery, NewTxn, VirtualRow, VirtualTable};
use protocol::message::Reply;
use protocol::{NodeId, TableId, TxnTrace};

/// The services of the first worker. Each callback is called once, unless the node stops first.
pub(crate) trait Services {
    /// Runs the ALTER that makes the quorum `table` transactional.
    fn alter_mode(&self, table: TableId, txn: NewTxn) -> Boxed<'static, Option<(Answer, Option<Box<TxnTrace>>)>>;

    /// Serves a request outside CQL.
    fn relay(&self, request: Vec<u8>, caller: Caller, answer: Box<dyn FnOnce(Vec<u8>)>);

    /// Serves one page of a query of the feed.
    fn read_feed(&self, query: FeedQuery, answer: Box<dyn FnOnce(Result<feed::Page, Error>)>);

    /// Opens, reads or ends a snapshot.
    fn use_snapshot(&self, request: snapshot::Request, answer: Box<dyn FnOnce(Result<snapshot::Response, Error>)>);

    /// Collects all rows of a virtual table.
    fn read_virtual_table(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>);

    /// See [`cql_server::Peers::when_schema_agreed`].
    fn when_schema_agreed(&self, version: u64, keyspace: Option<String>, agreed: Box<dyn FnOnce()>);

    /// Whether every member has stored this version of the schema.
    fn is_schema_everywhere(&self, version: u64) -> bool;

    /// Whether a quorum of some shard of a replication group has not reported this version of the schema.
    fn may_quorum_lack_schema(&self, group: u8, version: u64) -> bool;

    /// The node's schema, and the requests for a newer one.
    fn schema(&self) -> &SchemaBoard;

    /// Steps the agent of the metadata. Must not be called while the switch is borrowed.
    fn tell_agent(&self, input: cluster::Input);

    /// Takes a replica's reply to a round of the feed, a snapshot or a check.
    fn take_round_reply(&self, from: NodeId, reply: Reply);

    /// Passes a peer's message to the service that its prefix names.
    fn take_message(&self, from: NodeId, bytes: &[u8]);

    /// Stops the node after a fatal error.
    fn fail(&self, why: String);
}
