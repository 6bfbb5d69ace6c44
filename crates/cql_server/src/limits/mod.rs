//! The limits of the client port, in the order in which a request meets them.
//!
//! | module | limits | beyond the limit |
//! |---|---|---|
//! | [`intake`] | the bytes of requests that have not started, and the memory of those in flight | the port reads more slowly |
//! | [`load`] | the memory of one connection's requests | the connection's next request waits |
//! | [`admission`] | connections, and requests in flight | Overloaded |
//! | [`shares`] | a role's part of the node, while several are active | the request waits in its role's queue |
//! | [`heavy`] | large transactions and long computations at once | the request waits |
//! | [`pacing`] | very large transactions that delay small ones | the request waits |
//! | [`reservation`] | the memory for what a transaction reads and returns | the transaction waits for its allowance |
//! | [`scan_permits`] | the reads that scans have in flight | the scan waits |
//! | [`holding`] | the rows that requests hold until their response | the request drops them |
//!
//! `session::limits` applies the limits that an operator has set for a role.

pub(crate) mod admission;
pub(crate) mod heavy;
pub(crate) mod holding;
pub(crate) mod intake;
pub(crate) mod load;
pub(crate) mod pacing;
pub(crate) mod reservation;
pub(crate) mod scan_permits;
pub(crate) mod shares;
