//! The client port: a server for the CQL native protocol, in front of one node.
//!
//! `codec` splits socket bytes into envelopes and `request` decodes them. A `session` answers each request from the
//! system tables or passes it to the node through [`Backend`]. Responses collect in the connection's `outbox` until its
//! task writes them in one batch. The port runs on one thread and makes no consensus decisions.

#[cfg(test)]
extern crate self as cql_server;

mod backend;
mod batch;
mod cache;
mod claims;
mod client_metadata;
mod clients;
mod closed_columns;
mod codec;
mod config;
mod connection;
mod envelope;
mod error;
mod files;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod guessing;
mod limits;
mod local_read;
mod local_reply;
mod members;
mod negotiate;
mod outbox;
mod payload;
mod port;
mod reply;
mod request;
mod requests;
mod response;
mod scan;
mod schema_events;
mod security;
mod server;
mod session;
mod snapshots;
mod statement;
mod statements;
mod statistics;
mod system;
mod timeout;
mod traces;
mod wire;
mod wire_type;

#[cfg(test)]
#[path = "../tests/one_node/mod.rs"]
mod one_node;
#[cfg(test)]
mod port_tests;

pub use backend::{
    Accord, Answer, Answered, Backend, Clock, Feed, Field, Form, Listed, NewTxn, NodeInfo, Peers, QuorumOptions,
    Reason, Relay, SchemaState, SizeTable, Snapshots, TxnOutcome, VirtualRow, VirtualTable,
};
pub use claims::{ClaimsHost, NodeClaims};
pub use clients::ClientInfo;
pub use config::PortConfig;
pub use error::{Error, Shortfall, WriteType};
pub use group::{PortGroup, PortMemory, RequestCounts};
pub use port::{ClientPort, PortHandle};
pub use requests::order::{PORT_PREFIX, RequestInfo, RequestReport};
pub use security::lease::WAITS_FOR_NODES;
pub use security::login::CANNOT_CHECK_LOGINS;
pub use security::{Caller, Security};
pub use snapshots::SnapshotLimits;
pub use statistics::{Answers, Call, Label, SlowStatement, StatementTotals, Statistics, StatisticsConfig, Totals};
pub use system::feed::FeedQuery;
