//! A minimal client for versions 4 and 5 of the Cassandra native protocol.
//!
//! [`Connection`] pipelines requests over one socket. [`Session`] adds routing over several nodes, reconnection and a
//! statement cache. Neither retries a request that may have been applied; use [`Error::class`] to decide.
//!
//! `query` and `execute` return the whole result, which the server limits in size. `query_page` and `execute_page` return
//! one [`Page`] of a result of any size.
//!
//! [`Hardened`] signs the writes and verifies the reads of hardened tables. [`Session::connect_with_key`] uses it for those
//! tables.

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
mod ring;
mod rows;
mod session;
mod slot;
mod socket;
mod streams;
mod tls_options;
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
pub use payload::{BRANCHES_KEY, PATH_KEY, Payload, TRACE_KEY, TXN_ID_KEY};
pub use request::{Consistency, Page, RequestOptions};
pub use response::{Answer, Prepared, Response, SchemaChange};
pub use rows::{Row, Rows};
pub use session::{Session, SessionOptions, Statement};
pub use tls_options::TlsOptions;
pub use value::{Value, bigint, boolean, bytes, decode_bigint, decode_boolean, decode_int, decode_text, int, text};
