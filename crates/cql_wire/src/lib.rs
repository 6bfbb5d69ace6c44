//! Framing for versions 4 and 5 of the Cassandra native protocol, shared by `client` and `cql_server`.
//!
//! A message is an [`envelope`], whose body is read with [`Reader`] and written with [`Put`]. In version 5, envelopes
//! travel inside checksummed [`segment`]s. The specification is `doc/native_protocol_v5.spec` in Apache Cassandra.
//!
//! The native-protocol codec is our own. `cassandra-protocol` 4.0.1 panics on short requests, does not parse custom
//! payloads and allocates each value.

pub mod compression;
pub mod envelope;
mod reader;
pub mod segment;
mod writer;

pub use reader::{DecodeError, Malformed, Reader};
pub use writer::{Put, truncate};
