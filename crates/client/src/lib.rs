//! The Rust client of accordd. It speaks versions 4 and 5 of the Cassandra native protocol, and runs on tokio.
//!
//! | type | use it for |
//! |---|---|
//! | [`Session`] | an application: it routes requests over several nodes, reconnects, and caches prepared statements |
//! | [`Connection`] | one socket to one node, with pipelined requests and named or unset values |
//! | [`Transaction`] | several statements that commit together, with the application's logic between them |
//! | [`Feed`] | the committed changes of tables with `cdc = true` |
//! | [`Hardened`] | signed writes and verified reads of hardened tables; pass it to [`Session::connect_with_key`] |
//!
//! # Running statements
//!
//! Open one session with [`Session::connect`], and clone it for each task. List every node in [`SessionOptions`], because
//! a session connects only to those. Put a login into [`ConnectOptions::credentials`], and use [`Session::connect_with_tls`]
//! for TLS.
//!
//! [`Session::query`] runs a text. For a statement that runs often, call [`Session::prepare`] and then [`Session::execute`].
//! Name each table with its keyspace, because `USE` affects only one connection.
//!
//! A [`Value`] holds serialized bytes, or `None` for null. Make one for each `?` with [`int`], [`bigint`], [`text`],
//! [`boolean`] or [`bytes`]. Read a result through [`Response::rows`] and the methods of [`Row`].
//!
//! The examples below run against the single node of `accordd dev`, so their replication factor is 1. Use 3 in production.
//!
//! # Transactions and retries
//!
//! `query` and `execute` never repeat a write that may have been applied. [`Error::class`] tells the two cases apart:
//!
//! - [`Class::DefiniteNo`]: this attempt was not applied, so sending it again is safe.
//! - [`Class::Unknown`]: it may have been applied. Sending `balance -= 10` again could subtract 20.
//!
//! A request id makes both cases safe. Choose 16 random bytes for each operation, and send them with every attempt in the
//! [`Payload`], under the key `accord.request_id`.
//!
//! ```no_run
#![doc = include_str!("../examples/transfer.rs")]
//! ```
//!
//! # Interactive transactions
//!
//! [`Session::transaction`] runs a closure whose statements commit together, and runs it again after a conflict. It needs no
//! request id. Prefer one `BEGIN TRANSACTION` statement where that suffices: it takes one request and never conflicts.
//!
//! ```no_run
#![doc = include_str!("../examples/interactive.rs")]
//! ```
//!
//! # Paging
//!
//! `query` and `execute` return the whole result, which the server limits in size. [`Session::query_page`] and
//! [`Session::execute_page`] return one [`Page`] of a result of any size.
//!
//! ```no_run
#![doc = include_str!("../examples/paging.rs")]
//! ```
//!
//! # Following changes
//!
//! [`Session::feed`] returns one [`FeedEvent`] for each committed transaction, in serial order. It continues through another
//! node if one fails. To get the existing rows first, start at [`FeedStart::Snapshot`].
//!
//! ```no_run
#![doc = include_str!("../examples/follow.rs")]
//! ```

#![deny(missing_docs)]

mod bind;
mod column;
mod connection;
mod error;
mod feed;
mod frame;
mod handshake;
mod hardened;
mod inbox;
mod payload;
mod request;
mod response;
mod retry;
mod ring;
mod rows;
mod session;
mod slot;
mod snapshot;
mod socket;
mod streams;
mod tls_options;
mod transaction;
mod value;
mod wire;

pub use auth::ClientKey;
pub use bind::{Bind, Binds};
pub use column::{Column, ColumnType};
pub use connection::{ConnectOptions, Connection, Credentials};
pub use error::{Class, Detail, Error, ErrorCode, ServerError};
pub use feed::{Feed, FeedEvent, FeedStart};
pub use frame::Version;
pub use hardened::{Hardened, HardenedCounts, HardenedOptions, HardenedStatement, Proof};
pub use payload::{BRANCHES_KEY, PATH_KEY, Payload, TRACE_KEY, TRANSACTION_KEY, TXN_ID_KEY};
pub use request::{Consistency, Page, RequestOptions};
pub use response::{Answer, Prepared, Response, SchemaChange};
pub use retry::CommitRetries;
pub use rows::{Row, Rows};
pub use session::{Session, SessionOptions, Statement};
pub use snapshot::Snapshot;
pub use tls_options::TlsOptions;
pub use transaction::{Transaction, TransactionControl, TransactionOptions};
pub use value::{Value, bigint, boolean, bytes, decode_bigint, decode_boolean, decode_int, decode_text, int, text};
