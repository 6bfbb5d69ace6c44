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
//! A *statement snapshot* serves statements that must see whole transactions, but have not asked for a snapshot. It takes
//! the same steps, so the same argument holds. It pins one table, has no token, and counts against no client's limit. Each
//! round ends as soon as the replicas that have answered suffice, which is all that steps 1 and 2 need. Statements may share
//! it if they have begun before step 1, because T is then above every transaction that was acknowledged before any of them.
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
