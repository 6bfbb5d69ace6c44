//! Snapshots: reads of transactional tables as they were at one time T. See `docs/reference/snapshots.md`.
//!
//! A snapshot has exactly the transactions that execute below T. They are a prefix of the serial order.
//!
//! 1. The replicas pin their rows, and report the highest execution time that they have seen. T is above those of a
//!    majority of each shard, and so above every transaction that was acknowledged before.
//! 2. The replicas raise their vote floors to T, as for the feed. Each adds the writes below T to its pinned rows,
//!    whenever it applies them.
//! 3. For each read, replicas with that floor name the writes with ids below T. If they suffice for the feed, one of
//!    them has voted for each write that ever commits below T; [`feed::coverage`] explains why.
//! 4. One replica of each shard reads its pinned rows, once each named write is applied there or executes later.
//!
//! A read thus waits only for the transactions on its own keys, and no transaction waits for it. The client carries a
//! [`Token`], so any node can coordinate the next read.
//!
//! Local reads use [`Moments`], which replicas hold in advance.
//!
//! Any request may be repeated. A read changes nothing, and the replicas retain a snapshot after its last page.
//!
//! The crate performs no I/O, and reads no clock.
#![deny(missing_docs)]

mod binding;
mod error;
mod eviction;
mod moments;
mod open;
mod operation;
mod poll;
mod read;
mod readers;
mod token;

pub use binding::digest_of;
pub use error::Error;
pub use eviction::{HeldFiles, evictions};
pub use moments::{Moments, Recent, Wanted};
pub use operation::{Operation, Renewals, Request, Response};
pub use token::{Draft, Point, Token};
