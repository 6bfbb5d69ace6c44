//! Accord's data types and rules, and the interfaces between the workspace's crates. See `docs/internals/protocol.md`.
//!
//! This crate is deterministic: it uses no clock, randomness, threads, sockets or hash iteration order.
#![deny(missing_docs)]

#[cfg(feature = "actor")]
mod budget;
pub mod bundle;
mod bytes;
mod change;
pub mod codec;
mod command;
mod deps;
mod distances;
mod effect;
pub mod excerpt;
mod few;
mod group_set;
pub mod handshake;
mod hlc;
mod hooks;
mod id;
mod invariant;
mod key;
mod key_map;
mod latest_deps;
mod listable_map;
mod loss;
mod machine;
pub mod message;
mod node_set;
mod numbered;
mod outcome;
pub mod quorum;
mod reader;
mod route;
mod row_query;
mod rows;
mod semantics;
mod shard;
pub mod shared_record;
mod size;
pub mod stamp;
mod status;
mod store_report;
mod stream_pace;
mod suspicions;
mod tell;
mod time;
mod timer_wheel;
mod timestamp;
mod topology;
mod trust;
mod txn;
mod txn_trace;
mod unfinished;
mod vector_query;
mod version;

// `tests/clock_model.rs` compiles the clock with other atomics.
use std::sync::atomic;

#[cfg(feature = "actor")]
pub use budget::Budget;
pub use bytes::{Blob, Bytes};
pub use change::{
    CHANGE_TIME_BYTES, CHANGES_TABLE, ChangeKey, ChangeKind, ChangeLog, change_time, first_time_at, gap_key,
    time_of_change,
};
pub use command::{Command, CommandDiff, Outcome};
pub use deps::{Dep, DepSet, Deps};
pub use distances::Distances;
pub use effect::{
    BatchNumber, Behind, Effect, Effects, Learned, Note, ProgressCheck, Propagate, RecoveryBranch, Ticket,
};
pub use group_set::GroupSet;
pub use hlc::{NodeClock, RESERVATION};
pub use hooks::{Hooks, Mutant, NoHooks};
pub use id::{NodeId, RequestId, StoreId};
pub use key::{Key, Range, RoutingKey, TableId, Token, murmur3};
pub use key_map::{KeyMap, Prefetch, prefetch, prefetch_rest};
pub use latest_deps::{LatestAt, LatestDeps};
pub use listable_map::ListableMap;
pub use loss::Loss;
pub use machine::{Inbox, Machine};
pub use node_set::NodeSet;
pub use outcome::{ClientOutcome, NotApplied, Path, Shed, Waits};
pub use reader::Reader;
pub use route::{Participants, Route, Scope};
pub use row_query::{PinQuery, ReadId, Requester, RowAnswer, RowQuery};
pub use rows::{
    Entry, EntryList, HEADER, Indexer, IsVoid, MemoryPartition, PartitionReader, Purge, RowFormat, SOLE_ENTRY, Span,
};
pub use semantics::{Execution, KeyReader, RangeReader, Semantics, SizeLimits, UnknownFormat};
pub use shard::{Placement, Replicas, Sealing, Shard, StuckKey, VotingGroup};
pub use size::{Size, TinySizes};
pub use status::{DepsKnown, Durability, Status, StatusPhase};
pub use store_report::{DroppedTables, Enforced, StoreReport};
pub use stream_pace::StreamPace;
pub use suspicions::Suspicions;
pub use tell::Tell;
pub use time::{Micros, Now};
pub use timer_wheel::TimerWheel;
pub use timestamp::{BadTimestamp, BadTxnId, Ballot, Epoch, Hlc, TIMESTAMP_BYTES, Timestamp, TxnId, TxnShape};
pub use topology::{BadTopology, FastFloor, GROUP_MAX, ReplicaSet, ShardMap, Topology};
pub use trust::{Blame, Blames, Judgement, Rebuilds, Trust, WrongRow};
pub use txn::{Cardinality, Domain, FastPathKind, Txn, TxnKind};
pub use txn_trace::TxnTrace;
pub use unfinished::UnfinishedIds;
pub use vector_query::{Ranked, VectorQuery};
pub use version::ClusterVersion;
